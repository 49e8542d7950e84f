"""Texts of a server's errors, as etcdctl prints them."""

from __future__ import annotations

from trioetcd.client.errors import MaybeApplied, NotApplied
from trioetcd.wire.errors import EtcdError, Refused, Status

# grpc-go's names of status codes.
_NAMES = {
    Status.CANCELLED: "Canceled",
    Status.UNKNOWN: "Unknown",
    Status.INVALID_ARGUMENT: "InvalidArgument",
    Status.DEADLINE_EXCEEDED: "DeadlineExceeded",
    Status.NOT_FOUND: "NotFound",
    Status.ALREADY_EXISTS: "AlreadyExists",
    Status.PERMISSION_DENIED: "PermissionDenied",
    Status.RESOURCE_EXHAUSTED: "ResourceExhausted",
    Status.FAILED_PRECONDITION: "FailedPrecondition",
    Status.ABORTED: "Aborted",
    Status.OUT_OF_RANGE: "OutOfRange",
    Status.UNIMPLEMENTED: "Unimplemented",
    Status.INTERNAL: "Internal",
    Status.UNAVAILABLE: "Unavailable",
    Status.DATA_LOSS: "DataLoss",
    Status.UNAUTHENTICATED: "Unauthenticated",
}


def error_text(error: EtcdError) -> str:
    """The text of etcd's own errors; other errors have code and text, as grpc-go writes them.

    For a write whose connection broke, the text says that it may have been applied.
    """
    cause = error.__cause__
    if isinstance(error, NotApplied | MaybeApplied) and isinstance(cause, EtcdError):
        is_unknown = isinstance(error, MaybeApplied) and hasattr(cause, "maybe_sent")
        return error_text(cause) + (" (maybe applied)" if is_unknown else "")
    if not isinstance(error, Refused):
        return str(error)
    if error.text.startswith("context "):
        return error.text
    return grpc_error_text(error)


def grpc_error_text(error: EtcdError) -> str:
    """An error's code and text, as grpc-go writes them."""
    return f"rpc error: code = {_NAMES.get(error.status, error.status)} desc = {error.text}"
