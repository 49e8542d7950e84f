"""python-etcd3's exceptions, and the replacement for the errors that it passes on from grpcio."""

import sys
from enum import Enum
from functools import cache
from typing import Any

from trioetcd.wire.errors import Status

# Like `grpc.StatusCode`, whose members print as `StatusCode.NAME` and have pairs as values.
StatusCode = Enum(  # type: ignore[misc]
    "StatusCode", {one.name: (one.value, one.name.lower().replace("_", " ")) for one in Status}
)


class Etcd3Exception(Exception):
    """Base class of python-etcd3's own exceptions."""


class WatchTimedOut(Etcd3Exception):
    """A watch was not confirmed in time, or `watch_once` has received no event in time."""


class InternalServerError(Etcd3Exception):
    """A call has ended with the status INTERNAL."""


class ConnectionFailedError(Etcd3Exception):
    """No server was reached, or the server cannot serve the call now."""

    def __str__(self) -> str:
        return "etcd connection failed"


class ConnectionTimeoutError(Etcd3Exception):
    """The server has not responded within the client's `timeout`."""

    def __str__(self) -> str:
        return "etcd connection timeout"


class PreconditionFailedError(Etcd3Exception):
    """A call has ended with the status FAILED_PRECONDITION, as for a lease id that is in use."""


class RevisionCompactedError(Etcd3Exception):
    """A watch needs compacted events.  `compacted_revision` is the oldest that can be watched."""

    def __init__(self, compacted_revision: int) -> None:
        super().__init__(compacted_revision)
        self.compacted_revision = compacted_revision

    def __str__(self) -> str:
        return ""  # as in python-etcd3; `args` has the revision, so that the error can be pickled


class LockLostError(Etcd3Exception):
    """A `with` block has outlasted its lock.  python-etcd3 has no such exception."""


class NoServerAvailableError(Etcd3Exception):
    """All endpoints had failed before the call, and none of them has recovered."""


class NotSupportedError(NotImplementedError, AttributeError):
    """A feature needs grpcio; the message names the alternative.

    It is an AttributeError so that `hasattr` and `inspect.getmembers` work on a client.
    """


class RpcError(Exception):
    """A call has failed with a status for which python-etcd3 has no exception of its own.

    In a program that has imported grpcio, the error is also a `grpc.RpcError`.
    """

    def __init__(self, status: Status, details: str) -> None:
        super().__init__(status, details)
        self._status = status
        self._details = details

    def code(self) -> Any:
        """The status: a `grpc.StatusCode` if grpcio is imported, else an enum of the same names."""
        return getattr(sys.modules.get("grpc"), "StatusCode", StatusCode)[self._status.name]

    def details(self) -> str:
        """The server's message."""
        return self._details

    def __str__(self) -> str:
        return f"StatusCode.{self._status.name}: {self._details}"

    def __reduce__(self) -> tuple[object, ...]:
        return rpc_error, self.args


def rpc_error(status: Status, details: str) -> RpcError:
    """Make an RpcError.  Only programs that import grpcio can catch its class, so we never do."""
    base = getattr(sys.modules.get("grpc"), "RpcError", None)
    return (RpcError if base is None else _derived_from(base))(status, details)


@cache
def _derived_from(base: type[Exception]) -> type[RpcError]:
    return type("RpcError", (RpcError, base), {"__module__": __name__})


_BY_STATUS_NAME: dict[str, type[Etcd3Exception]] = {
    "DEADLINE_EXCEEDED": ConnectionTimeoutError,
    "FAILED_PRECONDITION": PreconditionFailedError,
    "INTERNAL": InternalServerError,
    "UNAVAILABLE": ConnectionFailedError,
}


def translated(error: Exception) -> Exception:
    """python-etcd3's exception for the `code()` of an error, or else the error itself."""
    kind = _BY_STATUS_NAME.get(error.code().name) if hasattr(error, "code") else None
    if kind is None:
        return error
    translation = kind()
    translation.__cause__ = error
    return translation
