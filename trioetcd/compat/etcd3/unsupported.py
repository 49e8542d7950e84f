"""Placeholders for the parts of python-etcd3 that are objects of grpcio."""

from collections.abc import Callable
from typing import Any, NoReturn

from trioetcd.compat.etcd3.exceptions import NotSupportedError

INSTEAD_OF_STUBS = (
    "use the client's methods, or trioetcd.blocking.open_client(), whose client has `auth`, "
    "`cluster`, `maintenance`, and `call(path, request, response_class)` for any other RPC"
)
INSTEAD_OF_CHANNEL = f"to disconnect, call client.close(); otherwise {INSTEAD_OF_STUBS}"


def function(name: str, alternative: str = INSTEAD_OF_STUBS) -> Callable[..., NoReturn]:
    """A function that can be imported, and raises NotSupportedError when it is called."""

    def refuse(*arguments: object, **named: object) -> NoReturn:
        raise NotSupportedError(f"trioetcd.compat.etcd3 has no gRPC `{name}`: {alternative}")

    return refuse


def attribute(name: str, alternative: str = INSTEAD_OF_STUBS) -> Any:
    """A property that raises NotSupportedError when it is read or assigned."""
    refuse = function(name, alternative)
    return property(refuse, refuse, doc=f"Not supported: {alternative}.")
