"""Direct I/O on streams, the base class of in-memory streams, and lingering close.

Trio's `send_all` and `receive_some` have checkpoints, and waking a task for them costs more than
all the work for a unary call.  A socket nearly always accepts all data at once, so `sender_of`
tries that first; `receiver_of` reads without futile system calls.
"""

import operator
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cached_property
from math import inf
from typing import NamedTuple, Protocol, TypeGuard

import trio

from trioetcd.wire.net.network import acknowledged_by
from trioetcd.wire.support.portability import os_sockets
from trioetcd.wire.support.portability.os_sockets import real_os

WHOLE_BYTES = 16384  # sent in one `send_all` to any stream
PIECE_BYTES = 4096  # of longer data, to a stream that does not count what the peer has received
LINGER_SECONDS = 1.0  # for the peer to close its half; grpc-go's value
LINGER_BYTES = 1 << 20  # that the peer may still send
READ_BYTES = 65536
SAMPLE_SECONDS = 0.5  # at least, between two samples of an `UploadMeter`; more than a round trip

type SendNow = Callable[[bytes], int]
"""Sends a prefix of the bytes without waiting, and returns its length, which may always be 0.

Call it only while no task is in `send_all`.  After a partial send, the remainder must be the next
bytes that are sent.  An error counts as 0 bytes sent: the `send_all` that follows raises it.
"""

type Receive = Callable[[int], Awaitable[bytes | bytearray]]
"""Like `receive_some` of a stream."""

type WaitReadable = Callable[[int], Awaitable[None]]
"""Like `trio.lowlevel.wait_readable`, for a file descriptor."""


class SocketInput(NamedTuple):
    """Input of a socket, for a task that waits for many sockets."""

    descriptor: int
    # Returns b"" at the end, and None if there is no complete input.  Raises BrokenResourceError.
    read: Callable[[int], bytes | None]
    # Like `read`, for input that was read from the socket before and is still buffered.
    ahead: Callable[[], bytes | None]


class LayeredStream(Protocol):
    """A stream on top of another one, with direct I/O of its own: `TLSStream`."""

    transport: trio.abc.Stream

    def send_now(self, data: bytes) -> int: ...

    async def receive(self, limit: int) -> bytes: ...

    def input(self) -> SocketInput | None: ...


def _is_layered(stream: object) -> TypeGuard[LayeredStream]:
    return hasattr(stream, "transport") and hasattr(stream, "send_now")


# -- Sending


def sender_of(stream: trio.abc.Stream) -> SendNow:
    """Return a function that sends on `stream` without waiting."""
    return stream.send_now if _is_layered(stream) else transport_sender(stream)


def transport_sender(stream: trio.abc.Stream) -> SendNow:
    """Like `sender_of`, for a stream without TLS."""
    if isinstance(stream, CheckedStream):
        return stream.send_now
    if not isinstance(stream, trio.SocketStream) or not os_sockets.SOCKETS_ARE_FILES:
        return lambda data: 0
    fileno = stream.socket.fileno

    def send_now(data: bytes) -> int:
        try:
            return real_os.write(fileno(), data)
        except OSError:
            return 0

    return send_now


class Sender:
    """`send_all` of a stream, with a way to see whether the peer makes progress meanwhile.

    A socket's buffer holds megabytes: `send_all` may wait for minutes for a peer that reads
    steadily, but slowly.
    """

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._pieces = 0  # sent to a stream without a count
        self._sends = 0
        self._is_sending = False
        self._seen = (0, 0)  # at the last check: number of the `send_all`, and the count
        self._progress = 0

    @cached_property
    def _count(self) -> Callable[[], int] | None:
        """Looking for it takes a system call, and most connections never wait for their peer."""
        return _received_by_peer(self._stream)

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

        It changes between two checks if the same `send_all` still waits and the peer has received
        more.  Frames that are sent without waiting, such as ping ACKs, do not count.
        """
        if self._is_sending:
            seen = self._sends, self._pieces if self._count is None else self._count()
            if seen[0] == self._seen[0] and seen[1] != self._seen[1]:
                self._progress += 1
            self._seen = seen
        return self._progress


def _received_by_peer(stream: trio.abc.Stream) -> Callable[[], int] | None:
    """Return a function that counts the bytes that the peer has received, if the stream can."""
    if isinstance(stream, CheckedStream):
        return lambda: stream.sent_bytes
    return _received_by_peer(stream.transport) if _is_layered(stream) else acknowledged_by(stream)


class UploadMeter:
    """Tells whether a slow network is delivering output that is queued in a TCP socket.

    The system of a frozen peer acknowledges bytes too, but it does so at once or not at all.  So
    only a queue counts that has become shorter between two samples without running empty.
    """

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream.transport if _is_layered(stream) else stream
        self._sampled_at = -inf
        self._acknowledged = self._queued = 0  # at that time

    def has_advanced(self, now: float, unwritten: int) -> bool:
        """Take a sample.  `unwritten`: bytes that wait for the socket.  False without a count."""
        if not isinstance(self._stream, trio.SocketStream) or self._stream.socket.fileno() < 0:
            return False
        if now < self._sampled_at + SAMPLE_SECONDS:
            return False
        try:
            acknowledged = os_sockets.acknowledged_bytes(self._stream.socket)
            queued = os_sockets.unacknowledged_bytes(self._stream.socket) + unwritten
        except OSError:
            return False
        has_advanced = 0 < acknowledged - self._acknowledged < self._queued
        self._sampled_at, self._acknowledged, self._queued = now, acknowledged, queued
        return has_advanced


# -- Receiving


def receiver_of(
    stream: trio.abc.Stream, wait_readable: WaitReadable = trio.lowlevel.wait_readable
) -> Receive:
    """Return a function that reads from `stream` with the fewest system calls and task switches.

    A layered stream was given its `wait_readable` when it was made.
    """
    return stream.receive if _is_layered(stream) else socket_receiver(stream, wait_readable)


def socket_receiver(stream: trio.abc.Stream, wait_readable: WaitReadable) -> Receive:
    """Like `receiver_of`, for a stream without TLS.

    Trio's `receive_some` reads first and waits if there was nothing, which wastes a system call and
    an exception once all input has been read.  If there was input, it adds a checkpoint.  The
    function returned here waits first, and then reads without a checkpoint.
    """
    source = socket_input(stream)
    if source is None:
        return stream.receive_some
    assert isinstance(stream, trio.SocketStream)
    fileno, read = stream.socket.fileno, source.read

    async def receive(limit: int) -> bytes:
        while True:
            if (descriptor := fileno()) < 0:
                raise trio.ClosedResourceError
            await wait_readable(descriptor)
            data = read(limit)
            if data is not None:
                return data

    return receive


def has_input(stream: trio.abc.Stream) -> bool:
    """Whether input waits in the socket of `stream`; False if there is no socket."""
    if _is_layered(stream):
        return has_input(stream.transport)
    if not isinstance(stream, trio.SocketStream):
        return False
    return stream.socket.fileno() >= 0 and stream.socket.is_readable()


def input_of(stream: trio.abc.Stream) -> SocketInput | None:
    """Return the input of `stream` if it comes from a socket, with TLS or without."""
    return stream.input() if _is_layered(stream) else socket_input(stream)


def socket_input(stream: trio.abc.Stream) -> SocketInput | None:
    """Like `input_of`, for a stream without TLS."""
    if not isinstance(stream, trio.SocketStream) or not os_sockets.SOCKETS_ARE_FILES:
        return None
    fileno, read = stream.socket.fileno, real_os.read

    def read_now(limit: int) -> bytes | None:
        try:
            return read(fileno(), limit)
        except BlockingIOError:  # a spurious wake-up
            return None
        except OSError as error:
            raise trio.BrokenResourceError from error

    return SocketInput(fileno(), read_now, _nothing_ahead)


def _nothing_ahead() -> None:
    """A socket without TLS buffers no input."""


async def end_and_drain(stream: trio.abc.Stream, seconds: float = LINGER_SECONDS) -> None:
    """Lingering close: close our half, and discard input until the peer closes its half.

    Closing a socket with unread input resets the connection.  The peer's system may then drop
    unread data: the alert, GOAWAY or error response that says why the connection closes.  After
    this call `stream` can be closed without loss.  No other task may be using it.
    Source: RFC 9112 §9.6.
    """
    rest = LINGER_BYTES
    with trio.move_on_after(seconds), suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        if isinstance(stream, trio.abc.HalfCloseableStream):
            await stream.send_eof()
        while rest > 0 and (data := await stream.receive_some(READ_BYTES)):
            rest -= len(data)


# -- In-memory streams


class CheckedStream(trio.abc.HalfCloseableStream):
    """Base class for streams that are not sockets; subclasses move the bytes.

    It enforces Trio's rules for streams: one sender and one receiver at a time, a checkpoint in
    every call, and `ClosedResourceError` after the stream was closed.
    Source: Trio's documentation, "The abstract Stream API".
    """

    def __init__(self) -> None:
        self.peer_name = ""
        self.local_port = 0
        self.sent_bytes = 0  # accepted by the other side's buffer
        self._sending = False
        self._receiving = False

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        with self._one_sender():
            await trio.lowlevel.checkpoint()
            self._check_sending()
            rest = memoryview(data)
            while rest:
                await self._wait_for_capacity()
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
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return 0
        self.sent_bytes += count
        return count

    async def wait_send_all_might_not_block(self) -> None:
        with self._one_sender():
            await trio.lowlevel.checkpoint()
            self._check_sending()
            await self._wait_for_capacity()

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
    async def _wait_for_capacity(self) -> None:
        """Wait until at least one byte fits; raises what `_check_sending` raises."""

    @abstractmethod
    def _send(self, rest: memoryview) -> int:
        """Send as much of `rest` as fits; return the number of bytes."""

    @abstractmethod
    async def _receive(self, limit: int | None) -> bytes:
        """Wait for bytes and return up to `limit` of them; b"" at the end of the stream."""
