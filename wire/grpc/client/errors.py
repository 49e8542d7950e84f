"""Errors of client calls that are not etcd's answers: no connection, a broken one, a timeout.

Each says in `maybe_sent` whether the server may have seen the request, because a write that may
have been applied must not be repeated.
Source: grpc/doc/statuscodes.md,
http-grpc-status-mapping.md, PROTOCOL-HTTP2.md ("Errors"); the messages are grpc-go's.
"""

from __future__ import annotations

from trioetcd.wire.errors import (
    DeadlineExceeded,
    EtcdError,
    NoAnswer,
    Refused,
    Status,
    Unanswered,
    from_status,
)
from trioetcd.wire.grpc.metadata import decode_message
from trioetcd.wire.http2.frames import Code
from trioetcd.wire.http2.headers import Headers

CLOSED = "the connection was closed"  # by the program, which has closed the channel


class Unavailable(Refused, NoAnswer):
    """The server cannot be reached, or the connection has broken."""

    def __init__(self, text: str, *, maybe_sent: bool) -> None:
        super().__init__(Status.UNAVAILABLE, text)
        self.maybe_sent = maybe_sent  # the server may have acted on the request


class Unreachable(Unavailable):
    """No connection could be opened, or the server has not responded on a new one in time."""


class Unseen(Unavailable):
    """The server has not processed the call and never will, so it can be repeated at once."""

    def __init__(self, text: str) -> None:
        super().__init__(text, maybe_sent=False)


class TimedOut(DeadlineExceeded):
    """The timeout that the caller gave has passed."""

    def __init__(self, *, maybe_sent: bool) -> None:
        super().__init__()
        self.maybe_sent = maybe_sent


class CallReset(Refused, NoAnswer):
    """The server, or a proxy in front of it, has reset the call without a status."""

    maybe_sent = True


class NotGRPC(Refused):
    """The response is HTTP, but not gRPC: it comes from a proxy, or another kind of server."""


class UnansweredNotGRPC(NotGRPC, Unanswered):
    """The response is not gRPC, such as HTTP status 502, and the call's outcome is unknown."""


class ChannelClosed(Refused, NoAnswer):
    """The program closed the client before the call was answered."""

    def __init__(self, *, maybe_sent: bool) -> None:
        super().__init__(Status.CANCELLED, "grpc: the client connection is closing")
        self.maybe_sent = maybe_sent


def lost_error(why: str, maybe_sent: bool) -> EtcdError:
    """Return the error of a unary call whose connection has closed, or that GOAWAY excludes."""
    if why == CLOSED:
        return ChannelClosed(maybe_sent=maybe_sent)
    return Unavailable(why, maybe_sent=True) if maybe_sent else Unseen(why)


class ResponseHeaders:
    """A header block of a response: its headers, its trailers, or both in one."""

    __slots__ = ("encoding", "fault", "headers", "status", "text")

    def __init__(self, headers: Headers) -> None:
        found = dict(headers)
        self.headers = headers
        self.encoding = found.get(b"grpc-encoding", b"identity")
        self.status = _grpc_status(found.get(b"grpc-status"))  # None: the field is missing
        self.text = decode_message(found.get(b"grpc-message", b""))
        http_status = found.get(b":status")
        self.fault: EtcdError | None = None  # why this cannot be the beginning of a response
        if http_status is not None and self.status is None:
            self.fault = _no_grpc(http_status, found.get(b"content-type", b""))

    def outcome(self) -> EtcdError | None:
        """Return the error of a call that ends with this block; None if it has succeeded."""
        if self.status is None:
            text = "server closed the stream without sending trailers"
            return self.fault or UnansweredNotGRPC(Status.INTERNAL, text)
        if self.status is Status.OK:
            return None
        return from_status(self.status, self.text)


def _grpc_status(value: bytes | None) -> Status | None:
    if value is None:
        return None
    try:
        return Status(int(value))
    except ValueError:
        return Status.UNKNOWN


_BY_HTTP_STATUS = {
    b"400": Status.INTERNAL,
    b"401": Status.UNAUTHENTICATED,
    b"403": Status.PERMISSION_DENIED,
    b"404": Status.UNIMPLEMENTED,
    b"429": Status.UNAVAILABLE,
    b"502": Status.UNAVAILABLE,
    b"503": Status.UNAVAILABLE,
    b"504": Status.UNAVAILABLE,
}


def _no_grpc(http_status: bytes, content_type: bytes) -> EtcdError | None:
    if http_status != b"200":
        status = _BY_HTTP_STATUS.get(http_status, Status.UNKNOWN)
        shown = _http_status_text(http_status.decode("ascii", "replace"))
        kind = UnansweredNotGRPC if status in (Status.UNAVAILABLE, Status.INTERNAL) else NotGRPC
        return kind(status, f"unexpected HTTP status code received from server: {shown}")
    if not content_type.startswith(b"application/grpc"):
        shown = content_type.decode("ascii", "replace")
        text = f'unexpected HTTP status code received from server: 200 (OK); content-type "{shown}"'
        return NotGRPC(Status.UNKNOWN, text)
    return None


def _http_status_text(code: str) -> str:
    from http import HTTPStatus  # loaded only when it is needed

    try:
        return f"{code} ({HTTPStatus(int(code)).phrase})"
    except ValueError:
        return code


_BY_CODE = {
    Code.REFUSED_STREAM: Status.UNAVAILABLE,
    Code.CANCEL: Status.CANCELLED,
    Code.ENHANCE_YOUR_CALM: Status.RESOURCE_EXHAUSTED,
    Code.INADEQUATE_SECURITY: Status.PERMISSION_DENIED,
}


def reset_error(code: int) -> EtcdError:
    """Return the error for RST_STREAM.  After REFUSED_STREAM the call may be repeated."""
    try:
        name = Code(code).name
    except ValueError:
        name = str(code)
    text = f"stream terminated by RST_STREAM with error code: {name}"
    if code == Code.REFUSED_STREAM:
        return Unseen(text)
    return CallReset(_BY_CODE.get(code, Status.INTERNAL), text)  # type: ignore[call-overload]
