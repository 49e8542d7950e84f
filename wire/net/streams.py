"""Direct socket I/O: sending without waiting, and reading without futile system calls.

Waking a task that calls `send_all` takes two passes of Trio's scheduler, which is more than all the
work for a unary call.  A TCP socket nearly always takes all data at once, so that is tried first.
"""

from __future__ import annotations

import operator
import os
import sys
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

import trio

# -- Base class for Trio streams that are not sockets.
#
# It keeps the rules that Trio sets for streams: one sender and one receiver at a time, a checkpoint
# in every call, and `ClosedResourceError` after the stream was closed.  Subclasses move the bytes.
# Source: Trio's documentation, "The abstract Stream API".


class CheckedStream(trio.abc.HalfCloseableStream):
    """Checks every call, and leaves the bytes to `_send`, `_receive` and `_room`."""

    def __init__(self) -> None:
        self.peer_name = ""
        self.sent_bytes = 0  # accepted by the other side's buffer
        self._sending = False
        self._receiving = False

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        with self._one_sender():
            await trio.lowlevel.checkpoint()
            self._check_sending()
            rest = memoryview(data)
            while rest:
                await self._room()
                count = self._send(rest)
                self.sent_bytes += count
                rest = rest[count:]

    def send_now(self, data: bytes) -> int:
        """Send as much as fits, without waiting; return the number of bytes."""
        if self._sending:
            return 0
        try:
            self._check_sending()
            count = self._send(memoryview(data))
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            return 0
        self.sent_bytes += count
        return count

    async def wait_send_all_might_not_block(self) -> None:
        with self._one_sender():
            await trio.lowlevel.checkpoint()
            self._check_sending()
            await self._room()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if max_bytes is not None and operator.index(max_bytes) < 1:
            raise ValueError("max_bytes must be >= 1")
        if self._receiving:
            raise trio.BusyResourceError("another task is receiving on this stream")
        self._receiving = True
        try:
            await trio.lowlevel.checkpoint()
            return await self._receive(max_bytes)
        finally:
            self._receiving = False

    @contextmanager
    def _one_sender(self) -> Iterator[None]:
        if self._sending:
            raise trio.BusyResourceError("another task is sending on this stream")
        self._sending = True
        try:
            yield
        finally:
            self._sending = False

    @abstractmethod
    def _check_sending(self) -> None:
        """Raise ClosedResourceError or BrokenResourceError if sending is impossible."""

    @abstractmethod
    async def _room(self) -> None:
        """Wait until at least one byte fits; raises what `_check_sending` raises."""

    @abstractmethod
    def _send(self, rest: memoryview) -> int:
        """Send as much of `rest` as fits; return the number of bytes."""

    @abstractmethod
    async def _receive(self, most: int | None) -> bytes:
        """Wait for bytes and return up to `most` of them; b"" at the end of the stream."""


IS_PYPY = sys.implementation.name == "pypy"
SHORT_BYTES = 8192  # that `read_in_parts` asks for first: most requests are shorter

SendNow = Callable[[bytes], int]
"""Sends a prefix of the bytes, and returns its length.

After a part only, the rest must be the next bytes that are sent to that stream.
"""


Receive = Callable[[int], Awaitable[bytes | bytearray]]
"""`receive_some` of a stream."""


class SocketInput(NamedTuple):
    """Input of a socket, for a task that waits for many sockets."""

    descriptor: int
    # Returns b"" at the end, and None if nothing complete has come.  Raises BrokenResourceError.
    read: Callable[[int], bytes | None]
    # Returns what was read from the socket before and not been asked for, as `read` does.
    ahead: Callable[[], bytes | None]


def socket_sender(stream: trio.abc.Stream) -> SendNow | None:
    """Return a function that sends on a socket's stream without waiting; None for other streams.

    Call it only while no task is in `send_all`.  An error counts as 0 bytes sent: the `send_all`
    that follows raises it.
    """
    if not isinstance(stream, trio.SocketStream) or sys.platform == "win32":
        return None
    socket = stream.socket

    def send_now(data: bytes) -> int:
        try:
            return os.write(socket.fileno(), data)
        except OSError:
            return 0

    return send_now


def transport_sender(stream: trio.abc.Stream) -> SendNow:
    """Return a function that sends TLS records without waiting; it may always send 0 bytes."""
    if isinstance(stream, CheckedStream):
        return stream.send_now
    return socket_sender(stream) or _take_nothing


def _take_nothing(_: bytes) -> int:
    return 0


def socket_receiver(stream: trio.abc.Stream) -> Receive:
    """Return a function that reads from `stream` with the fewest system calls and task switches.

    Trio's `receive_some` reads first and waits if there was nothing.  After everything has been
    read that costs a system call and an exception for nothing.  If there was something, it adds a
    checkpoint.  The function returned here waits first, and then reads without a checkpoint.
    """
    source = socket_input(stream)
    if source is None:
        return stream.receive_some
    assert isinstance(stream, trio.SocketStream)
    socket, read = stream.socket, source.read

    async def receive(limit: int) -> bytes:
        while True:
            await trio.lowlevel.wait_readable(socket)
            data = read(limit)
            if data is not None:
                return data

    return receive


def socket_input(stream: trio.abc.Stream) -> SocketInput | None:
    """Return the input of a socket's stream; None for other streams."""
    if not isinstance(stream, trio.SocketStream) or sys.platform == "win32":
        return None
    socket, read = stream.socket, read_in_parts if IS_PYPY else os.read

    def read_now(limit: int) -> bytes | None:
        try:
            return read(socket.fileno(), limit)
        except BlockingIOError:  # a spurious wake-up
            return None
        except OSError as error:
            raise trio.BrokenResourceError from error

    return SocketInput(socket.fileno(), read_now, _nothing)


def _nothing() -> None:
    return None


def read_in_parts(descriptor: int, limit: int) -> bytes:
    """Do as `os.read`, which on PyPy allocates `limit` bytes even if only a few have come.

    With 64 KiB for each request, the garbage collector would have to run after every few dozen.
    """
    data = os.read(descriptor, min(limit, SHORT_BYTES))
    if len(data) == SHORT_BYTES < limit:
        with suppress(OSError):  # there is no more, or the next call finds out why
            data += os.read(descriptor, limit - SHORT_BYTES)
    return data


# -- Lingering close: lets the peer read the last output before the socket is closed.
#
# Closing a socket with unread input resets the connection.  The peer's system may then drop unread
# data: the alert, GOAWAY or error response that says why the connection closes.
# Source: RFC 9112 §9.6.


LINGER_SECONDS = 1.0  # for the peer to close its half; grpc-go's value
LINGER_BYTES = 1 << 20  # that the peer may still send
READ_BYTES = 65536


async def end_and_drain(stream: trio.abc.Stream, seconds: float = LINGER_SECONDS) -> None:
    """End our half of the connection, and read and drop input until the peer ends its half.

    Afterwards `stream` can be closed without loss.  No other task may be using it.
    """
    rest = LINGER_BYTES
    with trio.move_on_after(seconds), suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        if isinstance(stream, trio.abc.HalfCloseableStream):
            await stream.send_eof()
        while rest > 0 and (data := await stream.receive_some(READ_BYTES)):
            rest -= len(data)
