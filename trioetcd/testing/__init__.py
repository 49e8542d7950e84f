"""Servers and simulations for testing programs that use etcd.

`open_cluster` and `serve` run servers inside the test process.  `simulate` runs a program together
with a simulated cluster, in a way that a seed makes reproducible.  `CallHistory` checks that the
results of concurrent calls are consistent. pytest finds the fixtures in `trioetcd.testing.fixtures`
automatically.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from trioetcd.testing.linearizability import CallHistory, NotLinearizable
    from trioetcd.testing.nodes import Cluster, open_cluster
    from trioetcd.testing.server import Server, serve
    from trioetcd.testing.simulation import SimulatedCluster, simulate

_HOMES = {
    "CallHistory": "trioetcd.testing.linearizability",
    "NotLinearizable": "trioetcd.testing.linearizability",
    "Cluster": "trioetcd.testing.nodes",
    "open_cluster": "trioetcd.testing.nodes",
    "Server": "trioetcd.testing.server",
    "serve": "trioetcd.testing.server",
    "SimulatedCluster": "trioetcd.testing.simulation",
    "simulate": "trioetcd.testing.simulation",
}

__all__ = [
    "CallHistory",
    "Cluster",
    "NotLinearizable",
    "Server",
    "SimulatedCluster",
    "open_cluster",
    "serve",
    "simulate",
]


if not TYPE_CHECKING:  # or type checkers would accept any misspelt name

    def __getattr__(name: str) -> object:
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module

        return getattr(import_module(_HOMES[name]), name)
