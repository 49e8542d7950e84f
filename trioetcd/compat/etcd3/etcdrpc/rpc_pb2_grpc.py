"""The names of grpcio's stubs and servicers.  They can be imported, and raise when called."""

from typing import Any

from trioetcd.compat.etcd3 import unsupported

__all__ = [
    pattern.format(service)
    for service in ("Auth", "Cluster", "KV", "Lease", "Maintenance", "Watch")
    for pattern in ("{}Stub", "{}Servicer", "add_{}Servicer_to_server")
]


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return unsupported.function(name)
