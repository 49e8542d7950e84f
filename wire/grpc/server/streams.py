"""The streams of a server connection that h2 knows, and the connection's output.

h2 keeps a stream's state and windows.  A `Stream` adds what h2 leaves to its user: who gets the
request, and the bytes of the response that wait for a window.  Its subclasses are
`UnaryStream`, `StreamingCall` and `HTTPCall`.

A response passes two queues.  It waits in its stream's `pieces` until the `SendQueue` makes frames
of it, as far as the peer's windows allow.  The frames then wait in `Streams.output` for the
connection's next *flush*, which writes them to the socket.

Every byte that a stream holds is counted, so that a client cannot exhaust the memory:

    request bytes   in `RequestAdmission`, until the request is answered or its message is received
    `pieces`        in the stream's `_account`, which is one of the three of the `Backlog`
    `output`        in `Backlog.short`, until the connection has written it

Source: RFC 9113 §5.1, §6.9, §8.1.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from functools import lru_cache
from typing import Protocol

import trio
from h2.settings import SettingCodes

from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.request_admission import SMALL_WINDOW, RequestAdmission
from trioetcd.wire.grpc.server.request_headers import CallBatch
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http2.frames import (
    HEADER,
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    TRANSFER_BYTES,
    Code,
    Flag,
    Type,
    frame,
)
from trioetcd.wire.http2.h2_adapter import H2Server
from trioetcd.wire.http2.headers import Headers, encode
from trioetcd.wire.http2.limits import Limits, ResetBudget
from trioetcd.wire.http2.send_queue import Piece, SendQueue

PIECE_BYTES = 4096  # shorter DATA is joined as it comes, since each piece takes memory of its own
_OPENING, _ENDING = Flag.END_HEADERS, Flag.END_HEADERS | Flag.END_STREAM  # flags of HEADERS
PROGRESS_SECONDS = 0.5  # between two signs to a client that its upload is arriving
_encode = lru_cache(maxsize=8)(encode)  # nearly all responses have the same headers and trailers


class Transport(Protocol):
    """What the protocol needs of its connection."""

    backlog: Backlog

    def start_task(self, run: Callable[[], Awaitable[None]]) -> None: ...

    def error_response(self, path: str, error: Exception) -> EtcdError:
        """Return the error that the client is sent for a handler's exception."""
        ...

    def flush(self) -> None:
        """Write the output now, as far as the socket accepts it."""
        ...

    def flush_soon(self) -> None:
        """Have the output written after the current step."""
        ...

    def peer_progress(self) -> int:
        """See `Sender.progress`."""
        ...


class Streams:
    """What the streams of one connection share.

    Invariant: `by_id` has the same streams as h2, between two frames.  `backlog` counts every byte
    in `output` and `send_queue`.

    Code that adds output calls `transport.flush_soon`, unless `is_flush_due`.  The connection sets
    that flag while a flush is sure to follow: one is scheduled or running, or it is handling input.
    `UnaryResponses.cork` sets it until `uncork`.  Each flush clears it.  It begins as True, because
    the first output is taken by whoever has created the protocol.
    """

    def __init__(
        self, h2: H2Server, registry: Registry, limits: Limits, transport: Transport
    ) -> None:
        self.h2 = h2
        self.registry = registry
        self.limits = limits
        self.transport = transport
        self.backlog = transport.backlog
        self.by_id: dict[int, Stream] = {}
        self.resets = ResetBudget(limits.resets, limits.open_streams)
        self.admission = RequestAdmission(
            limits.unread_bytes, registry.backlogs, self._shrink_windows
        )
        self.ready_batches: list[CallBatch] = []  # whose calls the connection has yet to submit
        self.has_closed_calls = False  # so the connection must filter those batches first
        # Called when the port's batch ends, to begin the work for the messages of streams.
        self.consumer_flushes: list[Callable[[bool], None]] = []
        self.before_write: list[Callable[[], None]] = []  # the next flush calls these first
        self.earliest_deadline = math.inf  # no open call has a deadline before this Trio time
        self.output: list[Piece] = []  # frames that wait only for the socket
        self.send_queue = SendQueue(h2, bypass=registry.fast_path)
        self.is_flush_due = True
        # Responses and DATA frames since the last write.  Each refills the budgets against floods.
        self.answers = 0
        self.capacity_waiters = trio.lowlevel.ParkingLot()  # for `Backlog.has_capacity`
        self.has_settings_ack = False  # the peer has acknowledged our first SETTINGS
        self._upload_sign_at = math.inf  # when `note_upload` next gives a window back

    def note_upload(self, count: int, now: float) -> None:
        """Note DATA of a request that continues, and now and then give its window back at once.

        On a slow network the client's pings wait behind its upload, and our windows are so wide
        that it would hear nothing else for a long time.
        """
        if self._upload_sign_at == math.inf:
            self._upload_sign_at = now + PROGRESS_SECONDS
        elif now >= self._upload_sign_at and count >= TRANSFER_BYTES:
            self._upload_sign_at = now + PROGRESS_SECONDS
            self.h2.increment_flow_control_window(count)
            self.put_h2()

    def put(self, data: bytes) -> None:
        """Add frames to the output."""
        if data:
            self.output.append(data)
            self.backlog.short.unsent += len(data)
            if not self.is_flush_due:
                self.transport.flush_soon()

    def put_h2(self) -> None:
        """Add what h2 has to send; call it after each call of h2, to keep the order."""
        self.put(self.h2.data_to_send())

    def call_before_write(self, add_output: Callable[[], None]) -> None:
        """Have the connection's next flush call `add_output`, and make sure that one is due."""
        self.before_write.append(add_output)
        if not self.is_flush_due:
            self.transport.flush_soon()

    def take(self, burst: int) -> bytes:
        """Take the output, with up to `burst` bytes from the send queue; it stays in `backlog`."""
        queue = self.send_queue
        if queue.ready:
            before = queue.size
            frames = queue.pump(burst, self.output)
            self.answers += frames
            # These bytes have left their streams' accounts, and have got the headers of frames.
            self.backlog.short.unsent += before - queue.size + frames * HEADER_BYTES
        data = b"".join(self.output)
        self.output.clear()
        return data

    def check_capacity(self) -> None:
        """Update `Backlog.stalled`, and wake the first waiting stream if there is capacity.

        The bytes of streams whose own window is closed are stalled.  They do not use up the
        capacity, so a client that ignores one of its watches still gets the events of the others.
        """
        backlog = self.backlog
        backlog.stalled = 0
        if backlog.streams.is_full:
            blocked = (self.by_id.get(stream_id) for stream_id in self.send_queue.blocked)
            backlog.stalled = sum(stream.streamed_bytes for stream in blocked if stream is not None)
        if backlog.has_capacity:
            self.capacity_waiters.unpark()

    def deadline_after(self, now: float, timeout: float | None) -> float | None:
        if timeout is None:
            return None
        self.earliest_deadline = min(self.earliest_deadline, now + timeout)
        return now + timeout

    def _shrink_windows(self) -> None:
        """Announce SMALL_WINDOW, but not before h2 can tell which SETTINGS an ACK is for."""
        if self.has_settings_ack:
            window = min(SMALL_WINDOW, self.limits.stream_window)
            self.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: window})
            self.put_h2()

    def settings_acknowledged(self, shrunk_by: int) -> None:
        """The peer knows our SETTINGS, which took this much from each stream's window."""
        if not self.has_settings_ack:
            self.has_settings_ack = True
            if self.admission.is_crowded:
                self._shrink_windows()
        elif shrunk_by:
            for stream in list(self.by_id.values()):
                stream.window_shrunk(shrunk_by)


class Stream:
    """One open stream; a `QueuedStream`.  Subclasses serve its request.

    A subclass gets the request through `_feed`.  It responds by setting `_unsent_headers`, calling
    `_queue` for each part of the body, and calling `_finish`.  The headers are sent before the
    first DATA, or else together with the trailers.  The stream closes after its end or a reset.
    """

    ends = False  # the send queue never sets END_STREAM, because `_send_end` ends the response

    def __init__(self, streams: Streams, stream_id: int, body_bytes: int | None) -> None:
        """`body_bytes` is the request's content-length."""
        self.stream_id = stream_id
        self.h2 = streams.h2.streams[stream_id]
        self.deadline: float | None = None  # Trio time
        self.request_ended = False  # the client has sent END_STREAM
        self.is_closed = False
        self.pieces: deque[Piece] = deque()
        self.size = 0  # bytes in `pieces`
        self._streams = streams
        self._account = streams.backlog.streams  # counts `pieces`; a subclass may choose another
        self._held = 0  # further bytes in it: a message that the JSON gateway is still converting
        self._length_left = body_bytes  # of the content-length; None if the request has none
        self._buffered = 0  # bytes of the request that `RequestAdmission` counts
        self._unsent_headers: Headers = ()  # of the response
        self._trailers: Headers | None = None  # set by `_finish`; they follow the unsent bytes
        self._send_waiters: trio.lowlevel.ParkingLot | None = None  # most streams never wait
        streams.by_id[stream_id] = self

    # -- The request

    def takes_joined_frames(self) -> bool:
        """Whether the next DATA frames have the same effect together as one after the other."""
        return self._length_left is None

    def receive_data(self, data: bytes, window_bytes: int, ends: bool) -> None:
        """Handle DATA, or the end of the request; with its padding it took `window_bytes`."""
        if self._length_left is not None:
            self._length_left -= len(data)
            if self._length_left < 0 or (ends and self._length_left):
                self._streams.resets.spend()
                self.reset(Code.PROTOCOL_ERROR)  # RFC 9113 §8.1.1
                return
        self.request_ended = ends
        self._feed(data, window_bytes)

    def _feed(self, data: bytes, window_bytes: int) -> None:
        raise NotImplementedError

    @property
    def unfinished_bytes(self) -> int:
        """The part of a request or message whose rest the client is free to send."""
        can_send = not self.request_ended and self.h2.inbound_flow_control_window > 0
        return self._incomplete_bytes() if can_send else 0

    def _incomplete_bytes(self) -> int:
        return self._buffered

    def window_shrunk(self, count: int) -> None:
        """The initial window has become smaller, and this stream's with it, RFC 9113 §6.9.2."""
        raise NotImplementedError

    def expire(self) -> None:
        """The deadline has passed."""
        raise NotImplementedError

    @property
    def long_lived(self) -> bool:
        """Whether it lasts until its client ends it, so that a draining server does not wait."""
        return False

    def stop(self) -> None:
        """The server has begun to drain."""

    def _count_buffered(self, count: int) -> None:
        self._buffered += count
        self._streams.admission.add(count)

    def _grant(self, count: int) -> None:
        """Let the client send `count` more bytes."""
        if count > 0 and not self.request_ended and not self.is_closed:
            self._streams.h2.increment_flow_control_window(count, self.stream_id)
            self._streams.put_h2()

    # -- The response

    def _queue(self, pieces: Iterable[bytes], size: int) -> None:
        """Add `size` bytes to the response, at least one."""
        streams = self._streams
        self._account.unsent += size
        streams.send_queue.add_all(self, pieces, size)
        if not streams.is_flush_due:
            streams.transport.flush_soon()

    def _put_whole(self, data: bytes) -> bool:
        """The fast path of `_queue`: a frame that fits the windows skips the send queue.

        Only a connection without other output takes it, so a client that does not read still
        fills the queue, which is what slows its stream.
        """
        streams, size = self._streams, len(data)
        own, h2 = self.h2, streams.h2
        if (
            streams.backlog.short.unsent
            or self.size
            or self._unsent_headers
            or size > MAX_FRAME_BYTES
            or size > own.outbound_flow_control_window
            or size > h2.outbound_flow_control_window
            or not streams.send_queue.bypass
        ):
            return False
        own.outbound_flow_control_window -= size
        h2.outbound_flow_control_window -= size
        streams.answers += 1
        streams.put(HEADER.pack(size << 8, 0, self.stream_id) + data)
        return True

    async def drained(self, below: int) -> None:
        """Wait until fewer than `below` bytes are unsent."""
        while self.size >= below:
            await self._wait_for_sending()

    async def _wait_for_sending(self) -> None:
        if self._send_waiters is None:
            self._send_waiters = trio.lowlevel.ParkingLot()
        await self._send_waiters.park()

    @property
    def streamed_bytes(self) -> int:
        """This stream's part of `Backlog.streams`."""
        return self.size + self._held if self._account is self._streams.backlog.streams else 0

    def accepts(self, size: int) -> bool:
        """See `ServerStream.accepts`."""
        return self._streams.backlog.accepts(size, self.size + self._held)

    async def wait_for_capacity(self) -> None:
        """Wait until it is worth asking `accepts` again.

        While the account is full, a stream first has to send its own bytes.  Then the streams
        continue one by one, so that few prepare a message that does not fit.
        """
        backlog, capacity_waiters = self._streams.backlog, self._streams.capacity_waiters
        while backlog.streams.is_full and self.streamed_bytes:
            await self._wait_for_sending()
        if capacity_waiters or not backlog.has_capacity:
            try:
                await capacity_waiters.park()
            finally:
                if backlog.has_capacity:  # this stream may send nothing, and so cause no flush
                    capacity_waiters.unpark()

    def _finish(self, trailers: Headers) -> None:
        """End the response, after the bytes that are not sent yet."""
        if not self.is_closed:
            self._trailers = trailers
            if not self.size:
                self._send_end(trailers)

    def _send_end(self, trailers: Headers) -> None:
        streams = self._streams
        if self._unsent_headers or trailers:
            self._send_headers(self._unsent_headers + trailers, ends=True)
        else:
            streams.h2.end_stream(self.stream_id)
            streams.put_h2()
        streams.answers += 1
        self._response_ended()

    def _send_headers(self, headers: Headers, *, ends: bool) -> None:
        """The fast path writes a block that fits one frame."""
        streams, h2 = self._streams, self._streams.h2
        may_bypass = streams.registry.fast_path and not h2.encoder.owes_update
        if may_bypass and len(block := _encode(headers)) <= MAX_FRAME_BYTES:
            h2.note_headers(self.h2, ends)
            streams.put(frame(Type.HEADERS, _ENDING if ends else _OPENING, self.stream_id, block))
        else:
            h2.send_headers(self.stream_id, headers, end_stream=ends)
            streams.put_h2()

    def _response_ended(self) -> None:
        if self.h2.closed:
            self.close()
        else:
            self.reset(Code.NO_ERROR)  # the client has to stop sending, RFC 9113 §8.1

    def _discard(self) -> None:
        """Drop the bytes that are not sent yet."""
        if self.size:
            self._account.unsent -= self.size
            self._streams.send_queue.drop(self.stream_id)
            if self._send_waiters:
                self._send_waiters.unpark_all()

    def reset(self, code: Code) -> None:
        self._streams.h2.reset(self.stream_id, code)
        self._streams.put_h2()
        self.close()

    def close(self) -> None:
        """Release everything, because the stream or its connection has closed.  Called once."""
        self.is_closed = True
        self._discard()
        streams = self._streams
        streams.admission.buffered_bytes -= self._buffered
        self._buffered = 0
        del streams.by_id[self.stream_id]
        streams.h2.forget(self.stream_id)

    # -- For the send queue; see `QueuedStream`

    @property
    def window(self) -> int:
        return self.h2.outbound_flow_control_window

    def charge(self, count: int) -> None:
        self.h2.outbound_flow_control_window -= count

    def begin(self, output: list[Piece]) -> None:
        if self._unsent_headers:
            self._send_headers(self._unsent_headers, ends=False)
            self._unsent_headers = ()

    def sent(self, count: int, output: list[Piece]) -> None:
        self._account.unsent -= count
        if self._send_waiters:
            self._send_waiters.unpark_all()
        if self._trailers is not None and not self.size:
            self._send_end(self._trailers)


class BufferedStream(Stream):
    """A stream whose request is served once all of it has arrived; a `WaitingRequest`.

    The request counts in `RequestAdmission` until it is answered.  So windows slow a client whose
    large requests wait, and its connection can still be read.
    """

    def __init__(self, streams: Streams, stream_id: int, body_bytes: int | None) -> None:
        super().__init__(streams, stream_id, body_bytes)
        self._body: list[bytes | bytearray] = []  # joined once, at the end
        self._expected = 1  # bytes of the whole body; a subclass raises it as it learns more

    def _add(self, data: bytes) -> None:
        body = self._body
        if len(data) >= PIECE_BYTES:
            body.append(data)
        elif body and isinstance(body[-1], bytearray):
            body[-1] += data
        else:
            body.append(bytearray(data))
        self._count_buffered(len(data))

    def window_shrunk(self, count: int) -> None:
        self._check_window()

    def _check_window(self) -> None:
        """Request admission if the rest does not fit the window, which never stays at 0."""
        rest = max(1, self._expected - self._buffered)
        if not self.request_ended and self.h2.inbound_flow_control_window < rest:
            self._streams.admission.ask(self, self._expected)

    def open_window(self) -> None:
        """The request is admitted: let the client send all the rest, and at least one frame."""
        rest = min(max(MAX_FRAME_BYTES, self._expected - self._buffered), MAX_WINDOW // 2)
        self._grant(rest - self.h2.inbound_flow_control_window)

    def _release_request(self) -> None:
        self._body.clear()
        self._count_buffered(-self._buffered)
        self._streams.admission.leave(self)

    def close(self) -> None:
        super().close()
        self._streams.admission.leave(self)
