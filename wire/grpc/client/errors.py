"""Errors of client calls that are not etcd's answers: no connection, a broken one, a timeout.

Each says in `maybe_sent` whether the server may have seen the request, because a write that may
have been applied must not be repeated.
`failures.py` says what each error means.  The messages are grpc-go's.
"""

from typing import NamedTuple

from trioetcd.wire.errors import (
    DeadlineExceeded,
    EtcdError,
    NoAnswer,
    Refused,
    Status,
    Unanswered,
)
from trioetcd.wire.net.connection_problems import ConnectionProblem

CLOSED = "the connection was closed"  # by the program, which has closed the channel


class Breakdown(NamedTuple):
    """How an attempt to connect, or a connection, has failed."""

    problem: ConnectionProblem = ConnectionProblem.OTHER
    was_reading: bool = False  # from the server, so dialing and the TLS handshake had succeeded


UNEXPLAINED = Breakdown()


class Unavailable(Refused, NoAnswer):
    """The server cannot be reached, or the connection has broken."""

    def __init__(self, text: str, *, maybe_sent: bool, breakdown: Breakdown = UNEXPLAINED) -> None:
        super().__init__(Status.UNAVAILABLE, text)
        self.breakdown = breakdown
        self.maybe_sent = maybe_sent  # the server may have acted on the request


class Unreachable(Unavailable):
    """No connection could be opened, or the server has not responded on a new one in time."""


class Unseen(Unavailable):
    """The server has not processed the call and never will, so it can be repeated at once."""

    def __init__(self, text: str, breakdown: Breakdown = UNEXPLAINED) -> None:
        super().__init__(text, maybe_sent=False, breakdown=breakdown)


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


class Outdated(Exception):
    """A stream still works, but its channel has a connection with a newer client certificate."""


def lost_error(why: str, maybe_sent: bool, breakdown: Breakdown = UNEXPLAINED) -> EtcdError:
    """Return the error of a unary call whose connection has closed, or that GOAWAY excludes."""
    if why == CLOSED:
        return ChannelClosed(maybe_sent=maybe_sent)
    if maybe_sent:
        return Unavailable(why, maybe_sent=True, breakdown=breakdown)
    return Unseen(why, breakdown)


def has_not_connected(error: BaseException | None) -> bool:
    """Whether the call has failed because no connection could be made."""
    return isinstance(error, Unavailable) and not (error.maybe_sent or isinstance(error, Unseen))
