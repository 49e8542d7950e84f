"""A distributed, strongly consistent key-value store that implements etcd v3 on Trio.

    async with trioetcd.open_client("http://127.0.0.1:2379") as client: ...
    async with trioetcd.open_node() as node, node.client() as client: ...

`open_client` connects to a running cluster, and `open_node` runs a member inside your program.
`trioetcd.aio` has both functions for asyncio, and `trioetcd.blocking` has them for code without
`async`.  The client's other classes are in `trioetcd.client`, all errors are in `trioetcd.errors`,
and `trioetcd.testing` provides servers and simulations for tests.

Names are imported on first use, so a program that only needs the client does not load the server.
"""

import os
import sys

# pip checks this at installation, but an editable installation gets new code with each `git pull`.
if sys.version_info < (3, 14):  # noqa: UP036
    raise ImportError("trioetcd needs Python 3.14 or newer: install it into a new environment")

# In the repository `wire` and `actors` are next to this package, which has symbolic links to them.
# A checkout without links, as on Windows, has small text files in their place.
if not os.path.isdir(os.path.join(__path__[0], "wire")):
    __path__.append(os.path.dirname(__path__[0]))

TYPE_CHECKING = False  # not from `typing`, whose import takes as long as Python's startup
if TYPE_CHECKING:
    from trioetcd import aio, blocking, client, errors, op, testing
    from trioetcd.actors.auth.tokens import JWTSettings
    from trioetcd.actors.snapshot.actor import Retention
    from trioetcd.client import (
        STM,
        Client,
        Compacted,
        DoNotRetry,
        EtcdError,
        LeaseLost,
        MaybeApplied,
        NoAnswer,
        NotAcquired,
        NotApplied,
        RetryLater,
        SizeMismatch,
        TLSSettings,
        open_client,
    )
    from trioetcd.embedding.trio_node import Node, open_node
    from trioetcd.process.signals import leave_signals_alone
    from trioetcd.server.config.node_settings import (
        CompactionSettings,
        NodeSettings,
        SimpleTokenSettings,
        TracingSettings,
    )
    from trioetcd.server.errors import StartError
    from trioetcd.server.node.embedded_node import NodeStopped

    __version__: str

_HOMES = {
    **dict.fromkeys(
        (
            *("STM", "Client", "Compacted", "EtcdError", "LeaseLost", "MaybeApplied"),
            *("NoAnswer", "NotAcquired", "NotApplied", "TLSSettings", "open_client"),
            *("DoNotRetry", "RetryLater", "SizeMismatch"),
        ),
        "trioetcd.client",
    ),
    "leave_signals_alone": "trioetcd.process.signals",
    "Node": "trioetcd.embedding.trio_node",
    "NodeStopped": "trioetcd.server.node.embedded_node",
    "open_node": "trioetcd.embedding.trio_node",
    "StartError": "trioetcd.server.errors",
    "JWTSettings": "trioetcd.actors.auth.tokens",
    "Retention": "trioetcd.actors.snapshot.actor",
    **dict.fromkeys(
        ("CompactionSettings", "NodeSettings", "SimpleTokenSettings", "TracingSettings"),
        "trioetcd.server.config.node_settings",
    ),
}
_MODULES = {"aio", "blocking", "client", "errors", "op", "testing"}

__all__ = [
    "STM",
    "Client",
    "Compacted",
    "CompactionSettings",
    "DoNotRetry",
    "EtcdError",
    "JWTSettings",
    "LeaseLost",
    "MaybeApplied",
    "NoAnswer",
    "Node",
    "NodeSettings",
    "NodeStopped",
    "NotAcquired",
    "NotApplied",
    "Retention",
    "RetryLater",
    "SimpleTokenSettings",
    "SizeMismatch",
    "StartError",
    "TLSSettings",
    "TracingSettings",
    "aio",
    "blocking",
    "client",
    "errors",
    "leave_signals_alone",
    "op",
    "open_client",
    "open_node",
    "testing",
]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, "__version__"} - {"TYPE_CHECKING", "annotations", "os"})


if not TYPE_CHECKING:  # or type checkers would accept any misspelt name

    def __getattr__(name: str) -> object:
        from importlib import import_module

        if name == "__version__":
            return import_module("importlib.metadata").version(__name__)
        if name not in _MODULES and name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

        if name in _MODULES:
            return import_module(f"trioetcd.{name}")
        return getattr(import_module(_HOMES[name]), name)
