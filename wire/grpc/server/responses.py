"""Output of a server connection: responses to unary calls, and all other bytes, in order.

A successful response is three frames, built from constants around its message and charged to the
connection's send window, which h2 keeps.  A response that does not fit a window or a frame waits in
the send queue.
Source: grpc/doc/PROTOCOL-HTTP2.md ("Responses").
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import lru_cache
from typing import Protocol

import trio
from h2.connection import H2Connection

from trioetcd.wire.errors import ClientStalled, EtcdError, Status
from trioetcd.wire.grpc.framing import PREFIX, PREFIX_BYTES
from trioetcd.wire.grpc.metadata import status_headers
from trioetcd.wire.grpc.server.handlers import wait_unless_stalled
from trioetcd.wire.grpc.server.service import GRPC, BatchHandler, UnaryCall
from trioetcd.wire.http2.frames import (
    HEADER,
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame,
)
from trioetcd.wire.http2.headers import StatelessEncoder, encode
from trioetcd.wire.http2.send_queue import Piece, SendQueue

_END_STREAM, _END_HEADERS = int(Flag.END_STREAM), int(Flag.END_HEADERS)
_LAST = int(Flag.END_HEADERS | Flag.END_STREAM)
_RESPONSE_BLOCK = encode([(b":status", b"200"), (b"content-type", GRPC)])
_OK_BLOCK = encode([(b"grpc-status", b"0"), (b"grpc-message", b"")])

# The frames of a successful response; "#" is the stream id, the last 4 bytes of a frame's header:
#   HEADERS:  _HEADERS # _RESPONSE_BLOCK
#   DATA:     header # prefix message
#   HEADERS:  _TRAILERS # _OK_BLOCK
_pack_number = struct.Struct(">I").pack
_HEADERS = HEADER.pack(len(_RESPONSE_BLOCK) << 8 | Type.HEADERS, _END_HEADERS, 0)[:-4]
_TRAILERS = HEADER.pack(len(_OK_BLOCK) << 8 | Type.HEADERS, _LAST, 0)[:-4]
_FIXED_BYTES = 3 * HEADER_BYTES + len(_RESPONSE_BLOCK) + len(_OK_BLOCK)


@lru_cache(maxsize=4096)
def _around(size: int) -> tuple[bytes, bytes]:
    """Return what stands before and after the stream id of a DATA frame of `size` bytes.

    Before it: the response's header block and the DATA frame's length, type and flags.  After it:
    gRPC's prefix, which is part of `size`.
    """
    header = HEADER.pack(size << 8 | Type.DATA, 0, 0)[:-4]
    return _RESPONSE_BLOCK + header, PREFIX.pack(0, max(size - PREFIX_BYTES, 0))


@lru_cache(maxsize=16)
def _response_block(content_type: bytes) -> bytes:
    return encode([(b":status", b"200"), (b"content-type", content_type)])


class QueuedResponse:
    """A successful response in the send queue: the `QueuedStream` of a unary call."""

    __slots__ = ("begun", "content_type", "pieces", "responses", "size", "stream_id")

    def __init__(self, responses: Responses, call: UnaryCall) -> None:
        self.responses = responses
        self.stream_id = call.stream_id
        self.content_type = call.context.content_type
        self.pieces: deque[Piece] = deque()
        self.size = 0
        self.begun = False

    @property
    def window(self) -> int:
        return self.responses.window(self.stream_id)

    def charge(self, count: int) -> None:
        self.responses.charge(self.stream_id, count)

    def begin(self, output: list[Piece]) -> None:
        if not self.begun:
            self.begun = True
            self.responses.put_head(self.stream_id, self.content_type)

    def sent(self, count: int, output: list[Piece]) -> None:
        self.responses.queued_bytes -= count
        self.responses.sent_bytes += count
        if not self.size:
            del self.responses.queued[self.stream_id]
            output.append(frame(Type.HEADERS, _LAST, self.stream_id, _OK_BLOCK))
            self.responses.forget_window(self.stream_id)


class StreamBacklog:
    """The unsent responses of a connection's calls over plain HTTP."""

    def __init__(self, max_bytes: int) -> None:
        self.sent_bytes = 0  # shows that the client reads
        self._max_bytes = max_bytes
        self._bytes = 0
        self._responses: dict[int, tuple[int, Callable[[], None]]] = {}  # by stream
        self._shrunk = trio.lowlevel.ParkingLot()

    @property
    def is_full(self) -> bool:
        return self._bytes > self._max_bytes

    def add(self, stream_id: int, size: int, give_up: Callable[[], None]) -> None:
        self._responses[stream_id] = size, give_up
        self._bytes += size

    def remove(self, stream_id: int) -> None:
        """A stream has closed."""
        if stream_id in self._responses:
            self._bytes -= self._responses.pop(stream_id)[0]
            if not self.is_full:
                self._shrunk.unpark_all()

    async def wait(self) -> None:
        """Wait until it is not full.  Raises ClientStalled."""
        await wait_unless_stalled(self._wait_until_shrunk, lambda: self.sent_bytes)

    async def _wait_until_shrunk(self) -> None:
        while self.is_full:
            await self._shrunk.park()

    def drop(self) -> None:
        for _, give_up in list(self._responses.values()):
            give_up()


class Transport(BatchHandler, Protocol):
    """What the protocol needs of its connection.  `submit` runs methods that are coroutines."""

    def cancel_task(self, stream_id: int) -> None:
        """Cancel the coroutine of a call, if it has one."""
        ...

    def start_task(self, run: Callable[[], Awaitable[None]]) -> None:
        """Run the handler of a streaming call."""
        ...

    def error_response(self, path: str, error: Exception) -> EtcdError:
        """Return the error that the client is sent for a handler's exception."""
        ...

    def flush(self) -> None:
        """Write the output now, as far as the socket accepts it."""
        ...

    def flush_soon(self) -> None:
        """Have the output written after the current step."""
        ...

    def status_sent(self) -> None:
        """Note that a response without a message was added to the output."""
        ...

    def peer_progress(self) -> int:
        """See `Sender.progress`."""
        ...


class Responses:
    """The connection's output, its open unary calls, and their send windows.

    Invariants: `open` holds the calls that were given to handlers and are neither answered nor
    closed.  `_windows` holds only streams of gRPC calls that are open.
    """

    def __init__(
        self,
        transport: Transport,
        connection: H2Connection,
        encoder: StatelessEncoder,
        send_queue: SendQueue,
        output_bytes: int,
    ) -> None:
        """`output_bytes`: with more than that waiting, `is_backlogged` is true."""
        self.transport = transport
        self._output_bytes = output_bytes
        self._drained = trio.lowlevel.ParkingLot()
        self.open: dict[int, UnaryCall] = {}
        self.encoder = encoder
        self.send_queue = send_queue
        self.stream_backlog = StreamBacklog(output_bytes)
        self.output_bytes = 0  # in `_output`
        # Two counters that the connection reads and resets: for budgets and for metrics.
        self.answers = 0  # responses, and DATA frames from the send queue
        self.message_bytes = 0  # of responses
        self.queued: dict[int, QueuedResponse] = {}  # by stream: responses in the send queue
        self.queued_bytes = 0  # of `queued`
        self.sent_bytes = 0  # of responses that have been in the send queue
        self.has_cancelled = False  # a call was closed that its handler may not have received yet
        self.is_idle = False  # no flush is due: call `flush_soon` after adding output
        self._is_corked = False  # `uncork` will flush
        self._h2 = connection
        self._output: list[Piece] = []
        self._windows: dict[int, int] = {}  # of streams whose window is not the initial one
        self._initial = connection.remote_settings.initial_window_size
        self._max_frame = 0  # bytes of the largest DATA frame that every new stream may send
        self.settings_changed()

    # -- Answers

    def answer(self, call: UnaryCall, message: bytes) -> None:
        """Send OK and a message; see `UnaryCall.reply`."""
        stream_id = call.stream_id
        del self.open[stream_id]
        call.method.counts.ok += 1
        count = len(message)
        size = count + PREFIX_BYTES
        self.message_bytes += count
        self.answers += 1
        connection = self._h2
        if (
            size > self._max_frame
            or size > connection.outbound_flow_control_window
            or self.send_queue.ready
            or self.encoder.owes_update
            or call.context.content_type != GRPC
        ):
            self._queue(call, size, (PREFIX.pack(0, count), message))
        else:
            connection.outbound_flow_control_window -= size
            number = _pack_number(stream_id)
            before, after = _around(size)
            self._output += (
                _HEADERS, number, before, number, after, message, _TRAILERS, number, _OK_BLOCK
            )  # fmt: skip
            self.output_bytes += size + _FIXED_BYTES
            if self._windows:
                self._windows.pop(stream_id, None)
        if self.is_idle:
            self.transport.flush_soon()

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        """Send OK and a long message without joining it; see `UnaryCall.reply_in_pieces`."""
        count = sum(map(len, pieces))
        size = count + PREFIX_BYTES
        if size <= self._max_frame:
            self.answer(call, b"".join(pieces))
            return
        del self.open[call.stream_id]
        call.method.counts.ok += 1
        self.message_bytes += count
        self.answers += 1
        self._queue(call, size, (PREFIX.pack(0, count), *pieces))
        if self.is_idle:
            self.transport.flush_soon()

    def _queue(self, call: UnaryCall, size: int, pieces: Iterable[bytes]) -> None:
        """Put a response of `size` bytes, prefix and message, into the send queue."""
        reply = self.queued[call.stream_id] = QueuedResponse(self, call)
        self.queued_bytes += size
        self.send_queue.add_all(reply, pieces, size)

    def cork(self) -> None:
        """Delay output until `uncork`; see `Responder.cork`."""
        self._is_corked, self.is_idle = self.is_idle, False

    def uncork(self) -> None:
        """Write the delayed output; see `Responder.uncork`."""
        if self._is_corked:
            self._is_corked = False
            self.transport.flush()

    def refuse(self, call: UnaryCall, status: Status, text: str) -> None:
        """Send a status and no message; see `UnaryCall.refuse`."""
        del self.open[call.stream_id]
        call.method.counts.end(status)
        self.answers += 1
        self.put_status(call.stream_id, status, text, call.context.content_type)
        if self.is_idle:
            self.transport.flush_soon()

    def put_head(self, stream_id: int, content_type: bytes) -> None:
        """Add the headers of a response that has messages."""
        self._put_block(stream_id, 0, _response_block(content_type))

    def put_status(
        self, stream_id: int, status: Status, text: str, content_type: bytes | None = GRPC
    ) -> None:
        """End a response with its status.  `content_type` is None if its headers were sent."""
        self.transport.status_sent()
        self._windows.pop(stream_id, None)
        block = encode(status_headers(status, text)) if status or text else _OK_BLOCK
        if content_type is not None:
            block = _response_block(content_type) + block
        self._put_block(stream_id, _END_STREAM, block)

    def _put_block(self, stream_id: int, flags: int, block: bytes) -> None:
        kind, block = Type.HEADERS, self.encoder.take_update() + block
        while len(block) > MAX_FRAME_BYTES:
            self.put(frame(kind, flags, stream_id, block[:MAX_FRAME_BYTES]))
            kind, flags, block = Type.CONTINUATION, 0, block[MAX_FRAME_BYTES:]
        self.put(frame(kind, flags | _END_HEADERS, stream_id, block))

    def close(self, stream_id: int) -> None:
        """Cancel the call of a stream that was reset, by the peer or for a protocol violation."""
        self._windows.pop(stream_id, None)
        call = self.open.pop(stream_id, None)
        if call is not None:
            call.method.counts.end(Status.CANCELLED)
            call.close()
            self.has_cancelled = True
            self.transport.cancel_task(stream_id)
        elif stream_id in self.queued:
            self.queued_bytes -= self.queued.pop(stream_id).size
            self.send_queue.drop(stream_id)
            self.backlog_shrunk()

    def end(self) -> None:
        """Drop all output of a closed connection, and wake the tasks that wait for the backlog."""
        for stream_id in list(self.queued):
            self.close(stream_id)
        self._output.clear()
        self.output_bytes = 0
        self.backlog_shrunk()

    # -- Output, in order

    def put(self, data: bytes) -> None:
        self._output.append(data)
        self.output_bytes += len(data)

    def put_h2(self) -> None:
        """Append what h2 has to send to the output."""
        data = self._h2.data_to_send()
        if data:
            self.put(data)

    def take(self, burst: int) -> bytes:
        """Take all output, with up to `burst` bytes from the send queue."""
        if self.send_queue.ready:
            self.put_h2()
            self.answers += self.send_queue.pump(burst, self._output)
        data = b"".join(self._output)
        self._output.clear()
        self.output_bytes = 0
        return data

    @property
    def is_backlogged(self) -> bool:
        """See `Responder.is_backlogged`.  Streaming calls do not count: they limit themselves."""
        return self.output_bytes + self.queued_bytes > self._output_bytes

    async def wait_for_backlog(self) -> None:
        """Wait until `is_backlogged` is false; see `Responder.wait_for_backlog`."""
        await wait_unless_stalled(
            self._wait_until_drained, lambda: (self.sent_bytes, self.transport.peer_progress())
        )

    async def _wait_until_drained(self) -> None:
        while self.is_backlogged:
            await self._drained.park()

    def drop_backlog(self) -> None:
        """See `Responder.drop_backlog`."""
        for stream_id, response in list(self.queued.items()):
            self.close(stream_id)
            content_type = None if response.begun else response.content_type
            self.put_status(stream_id, ClientStalled.status, ClientStalled.text, content_type)
        if self.is_idle:
            self.transport.flush_soon()

    def backlog_shrunk(self) -> None:
        """The backlog has shrunk: the socket has accepted output, or some need not be sent."""
        if self._drained:
            self._drained.unpark_all()

    # -- Send windows of gRPC calls

    def window(self, stream_id: int) -> int:
        return self._windows.get(stream_id, self._initial)

    def charge(self, stream_id: int, count: int) -> None:
        self._windows[stream_id] = self.window(stream_id) - count

    def forget_window(self, stream_id: int) -> None:
        self._windows.pop(stream_id, None)

    def open_window(self, stream_id: int, increment: int) -> bool:
        """Handle WINDOW_UPDATE of a call; False if it makes the window too large."""
        window = self.window(stream_id) + increment
        if window > MAX_WINDOW:
            return False
        self._windows[stream_id] = window
        self.send_queue.window_opened(stream_id)
        return True

    def settings_changed(self) -> None:
        """Handle the peer's SETTINGS: a new initial window moves open ones too, RFC 9113 §6.9.2."""
        initial = self._h2.remote_settings.initial_window_size
        difference, self._initial = initial - self._initial, initial
        for stream_id in self._windows:
            self._windows[stream_id] += difference
            if self._windows[stream_id] > MAX_WINDOW:
                raise ConnectionFault(Code.FLOW_CONTROL_ERROR, "window grows past 2^31-1")
        self._max_frame = min(initial, self._h2.max_outbound_frame_size)
        self.send_queue.windows_changed()
