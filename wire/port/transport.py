"""Fast sending and receiving on a connection's stream, and a count of what the peer has taken."""

from __future__ import annotations

from collections.abc import Callable

import trio

from trioetcd.wire.net.network import acknowledged_by
from trioetcd.wire.net.streams import (
    CheckedStream,
    Receive,
    SendNow,
    SocketInput,
    socket_input,
    socket_receiver,
    transport_sender,
)
from trioetcd.wire.tls.stream import TLSStream

WHOLE_BYTES = 16384  # sent in one `send_all` to any stream
PIECE_BYTES = 4096  # of longer data, to a stream that does not tell how much was taken


def sender_of(stream: trio.abc.Stream) -> SendNow:
    """Return a function that sends on `stream` without waiting; it may always send 0 bytes.

    Call it only while no task is in `send_all`.
    """
    return stream.send_now if isinstance(stream, TLSStream) else transport_sender(stream)


def receiver_of(stream: trio.abc.Stream) -> Receive:
    """Return a function that reads from `stream` with the fewest system calls and task switches."""
    return stream.receive if isinstance(stream, TLSStream) else socket_receiver(stream)


def input_of(stream: trio.abc.Stream) -> SocketInput | None:
    """Return the input of `stream` if it comes from a socket, with TLS or without."""
    return stream.input() if isinstance(stream, TLSStream) else socket_input(stream)


class Sender:
    """`send_all` of a stream, with a way to see whether the peer takes anything meanwhile.

    A socket's buffer holds megabytes: `send_all` may wait for minutes for a peer that reads
    steadily, but slowly.
    """

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._count = _taken_from(stream)
        self._pieces = 0  # sent to a stream without a count
        self._sends = 0
        self._is_sending = False
        self._seen = (0, 0)  # at the last check: number of the `send_all`, and the count
        self._moves = 0

    async def send_all(self, data: bytes) -> None:
        self._sends += 1
        self._is_sending = True
        try:
            if self._count is not None or len(data) <= WHOLE_BYTES:
                await self._stream.send_all(data)
                return
            for start in range(0, len(data), PIECE_BYTES):
                await self._stream.send_all(data[start : start + PIECE_BYTES])
                self._pieces += 1
        finally:
            self._is_sending = False

    def progress(self) -> int:
        """Return a number that changes while the peer reads.

        It changes between two checks if the same `send_all` still waits and the peer has taken
        something.  Frames that pass at once, as answers to pings, do not count.
        """
        if self._is_sending:
            seen = self._sends, self._pieces if self._count is None else self._count()
            if seen[0] == self._seen[0] and seen[1] != self._seen[1]:
                self._moves += 1
            self._seen = seen
        return self._moves


def _taken_from(stream: trio.abc.Stream) -> Callable[[], int] | None:
    """Return a function that counts the bytes taken by the peer; None if the stream has none."""
    if isinstance(stream, TLSStream):
        return _taken_from(stream.transport)
    if isinstance(stream, CheckedStream):
        return lambda: stream.sent_bytes
    return acknowledged_by(stream)
