"""gRPC requests: unary ones from their headers to a complete call, and the frames of streams.

The fast path of `ServerProtocol` does the same for unary requests that come in one frame.
The errors for requests that are truncated or too long are those of etcd 3.4.23 and 3.5.1.
Source: RFC 9113 §5.1, §8.1; grpc/doc/PROTOCOL-HTTP2.md ("Requests").
"""

from __future__ import annotations

from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.grpc.framing import PREFIX, PREFIX_BYTES, decompress, too_large
from trioetcd.wire.grpc.server.request_admission import BUFFER_FULL, RequestAdmission
from trioetcd.wire.grpc.server.request_headers import CallBatch, CallHeaders, are_trailers
from trioetcd.wire.grpc.server.responses import Responses
from trioetcd.wire.grpc.server.service import BatchHandler, Method, Registry, UnaryCall
from trioetcd.wire.grpc.server.streaming_call import StreamingCall
from trioetcd.wire.http2.frames import (
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    Code,
    Flag,
    rst_stream,
    unpadded,
    window_update,
)
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.limits import Budget, Limits, ResetBudget

_END_STREAM, _PADDED = int(Flag.END_STREAM), int(Flag.PADDED)
PIECE_BYTES = 4096  # shorter DATA is joined as it comes, since each piece takes memory of its own
_REMEMBERED = 1000  # streams that either side has reset
_LATE_FRAME_BYTES = 64  # that a late frame is charged with at least


class Requests:
    """The receiving half of the streams that carry gRPC calls.

    Invariant: a streaming call is in `streams` until it is closed.  A unary call is in
    `incomplete` until its request is complete: as `CallHeaders` until DATA comes in, then as an
    `IncompleteRequest`.  After that it is in `responses.open` until it is answered.
    """

    def __init__(
        self,
        registry: Registry,
        limits: Limits,
        admission: RequestAdmission,
        responses: Responses,
        controls: Budget,
        resets: ResetBudget,
    ) -> None:
        self.incomplete: dict[int, CallHeaders | IncompleteRequest] = {}
        self.streams: dict[int, StreamingCall] = {}
        self.consumer: StreamingCall | None = None
        self.admission = admission
        self.ready: list[CallBatch] = []  # batches that have calls
        self.soonest = float("inf")  # no open call has a deadline before this Trio time
        self._window = limits.stream_window  # of a new stream, as the peer knows it
        self.registry = registry
        self._limits = limits
        self.responses = responses
        self._controls = controls
        self._resets = resets
        self._batches: dict[BatchHandler, CallBatch] = {}
        self._reset: dict[int, int] = {}  # by stream that was reset: bytes that may still come

    def batch_for(self, method: Method) -> CallBatch:
        """Return the batch that collects a method's calls."""
        handler = method.batch or method.each_message or self.responses.transport
        found = self._batches.get(handler)
        if found is None:
            found = self._batches[handler] = CallBatch(handler)
        return found

    def __contains__(self, stream: int) -> bool:
        """Whether a stream carries a gRPC call that is open."""
        responses = self.responses
        return (
            stream in self.streams
            or stream in self.incomplete
            or stream in responses.open
            or stream in responses.queued
        )

    # -- What the peer sends

    def open(self, stream: int, head: CallHeaders, flags: int, now: float) -> None:
        """Begin a call that the fast path did not handle."""
        head.counts.started += 1
        ended = bool(flags & _END_STREAM)
        if head.method.stream is not None:
            self._open_stream(stream, head, now, ended=ended)
            return
        self.incomplete[stream] = head
        if head.fault is not None:
            self._answer_early(stream, head, head.fault, ended=ended)
        elif ended:
            self._complete(stream, now)

    def _incomplete_request(self, stream: int) -> IncompleteRequest:
        found = self.incomplete[stream]
        if isinstance(found, IncompleteRequest):
            return found
        request = IncompleteRequest(stream, found, self._window, self.admission, self.responses)
        self.incomplete[stream] = request
        return request

    def window_changed(self, size: int) -> None:
        """Move the windows of open streams by the change of the initial one, RFC 9113 §6.9.2."""
        difference, self._window = size - self._window, size
        for request in list(self.incomplete.values()):
            if isinstance(request, IncompleteRequest):
                request.window += difference
                request.check_window()
        for call in self.streams.values():
            call.receive_window += difference
            call.window_changed(self._limits.stream_window, size)

    def trailers(self, stream: int, flags: int, headers: Headers, now: float) -> None:
        """End the request with its trailers, whose fields mean nothing in gRPC."""
        if not flags & _END_STREAM or not are_trailers(headers):
            self.reset(stream, Code.PROTOCOL_ERROR)
        elif stream in self.streams:
            self.stream_data(self.streams[stream], _END_STREAM, b"")
        else:
            self._complete(stream, now)

    def data(self, stream: int, flags: int, payload: bytes, now: float) -> None:
        """Add DATA to an incomplete request."""
        request = self._incomplete_request(stream)
        request.window -= len(payload)
        if request.window < 0 and payload:
            self.reset(stream, Code.FLOW_CONTROL_ERROR)
            return
        if flags & _PADDED:
            payload = unpadded(payload, flags)
        expected = request.head.body_bytes
        if expected is not None and request.received + len(payload) > expected:
            self.reset(stream, Code.PROTOCOL_ERROR)  # RFC 9113 §8.1.1
            return
        ended = bool(flags & _END_STREAM)
        if not payload and not ended:
            self._controls.spend()
        try:
            request.add(payload, self._limits.message_bytes)
        except Refused as error:
            self._answer_early(stream, request.head, error, ended=ended)
            return
        if ended:
            self._complete(stream, now)
        else:
            request.check_window()

    def peer_reset(self, stream: int) -> None:
        """Handle RST_STREAM for an open stream."""
        self.close(stream)
        self._resets.peer_reset(stream)
        self.note_reset(stream)

    def refuse(self, stream: int, code: Code = Code.REFUSED_STREAM) -> None:
        """Reset a closed stream a limit, or whose headers are, before it begins."""
        self._resets.spend()
        self.responses.put(rst_stream(stream, code))
        self.note_reset(stream, expect_late=True)

    def reset(self, stream: int, code: Code) -> None:
        """Reset a stream on which the peer has violated the protocol."""
        self._resets.spend()
        is_uploading = stream in self.incomplete or stream in self.streams
        self.close(stream)
        self.responses.put(rst_stream(stream, code))
        self.note_reset(stream, expect_late=is_uploading)

    # -- Streaming calls

    def _open_stream(self, stream: int, head: CallHeaders, now: float, *, ended: bool) -> None:
        limits = self._limits
        call = StreamingCall(self, stream, head, self._window, limits.message_bytes)
        self.streams[stream] = call
        if head.timeout is not None:
            call.deadline = now + head.timeout
            self.soonest = min(self.soonest, call.deadline)
        if self._window < limits.stream_window:
            call.window_changed(limits.stream_window, self._window)
        call.ended = ended
        call.start()
        if ended and stream in self.streams:
            call.end()

    def stream_data(self, call: StreamingCall, flags: int, payload: bytes) -> None:
        """Handle DATA of a streaming call."""
        count, ended = len(payload), flags & _END_STREAM
        if flags & _PADDED:
            payload = unpadded(payload, flags)
        call.receive_window -= count
        call.received += len(payload)
        expected = call.head.body_bytes
        if call.ended:
            self.reset(call.stream_id, Code.STREAM_CLOSED)
        elif count and call.receive_window < 0:
            self.reset(call.stream_id, Code.FLOW_CONTROL_ERROR)
        elif expected is not None and (
            call.received != expected if ended else call.received > expected
        ):
            self.reset(call.stream_id, Code.PROTOCOL_ERROR)  # RFC 9113 §8.1.1
        else:
            if not payload and not ended:
                self._controls.spend()
            if count:
                call.feed(payload, count)
            if ended:
                call.end()

    def is_receiving(self, stream: int) -> bool:
        """Whether the client may send more on the stream of a call."""
        call = self.streams.get(stream)
        return stream in self.incomplete if call is None else not call.ended

    def stream_closed(self, call: StreamingCall, *, stop_client: bool) -> None:
        """Forget a call; with `stop_client`, tell its client to stop sending, RFC 9113 §8.1."""
        del self.streams[call.stream_id]
        if stop_client:
            self.responses.put(rst_stream(call.stream_id, Code.NO_ERROR))
            self.note_reset(call.stream_id, expect_late=True)

    # -- Streams that were reset

    def note_reset(self, stream: int, *, expect_late: bool = False) -> None:
        """Remember a reset stream: frames may come until the peer knows of it, RFC 9113 §5.1."""
        self._reset[stream] = self._limits.stream_window if expect_late else 0
        if len(self._reset) > _REMEMBERED:
            del self._reset[next(iter(self._reset))]

    def was_reset(self, stream: int) -> bool:
        return stream in self._reset

    def is_late(self, stream: int, count: int = 0) -> bool:
        """Whether a frame of `count` bytes may have been sent before the peer knew of our reset."""
        left = self._reset.get(stream, 0)
        if left <= 0:
            return False
        self._reset[stream] = left - max(count, _LATE_FRAME_BYTES)
        return True

    # -- Closing of a request

    def _complete(self, stream: int, now: float) -> None:
        """Turn a request that has ended into a call, or refuse it."""
        request = self._incomplete_request(stream)
        head = request.head
        if head.body_bytes not in (None, request.received):
            self.reset(stream, Code.PROTOCOL_ERROR)  # RFC 9113 §8.1.1
            return
        try:
            message = request.message(self._limits.message_bytes)
        except Refused as error:
            self._answer_early(stream, request.head, error, ended=True)
            return
        self._forget(stream)
        context, batch = head.context, head.batch
        deadline = None
        if context.timeout is not None:
            deadline = now + context.timeout
            self.soonest = min(self.soonest, deadline)
        call = UnaryCall(self.responses, stream, head.method, context, message, deadline)
        self.responses.open[stream] = call
        if not batch.calls:
            self.ready.append(batch)
        batch.calls.append(call)
        head.counts.received += 1
        self.registry.received_bytes += len(message)

    def _answer_early(
        self, stream: int, head: CallHeaders, error: EtcdError, *, ended: bool
    ) -> None:
        """Refuse a request that does not become a call; `ended`: the client has sent all of it."""
        self._forget(stream)
        head.method.counts.end(error.status)
        self.responses.put_status(stream, error.status, str(error), head.context.content_type)
        if not ended:
            self._resets.spend()
            self.responses.put(rst_stream(stream, Code.NO_ERROR))  # stop sending, RFC 9113 §8.1
            self.note_reset(stream, expect_late=True)

    def close(self, stream: int) -> None:
        if stream in self.streams:
            self.streams[stream].close()
        found = self.incomplete.get(stream)
        if found is not None:
            head = found.head if isinstance(found, IncompleteRequest) else found
            head.method.counts.end(Status.CANCELLED)
        self._forget(stream)
        self.responses.close(stream)

    def _forget(self, stream: int) -> None:
        found = self.incomplete.pop(stream, None)
        if isinstance(found, IncompleteRequest):
            found.release()


class IncompleteRequest:
    """A unary request of which some DATA has arrived.

    It keeps the first message and its prefix.  What follows is counted and dropped, as etcd does.
    """

    __slots__ = (
        "_admission",
        "_pieces",
        "_responses",
        "_size",
        "_stream",
        "head",
        "kept_bytes",
        "received",
        "window",
    )

    def __init__(
        self,
        stream: int,
        head: CallHeaders,
        window: int,
        admission: RequestAdmission,
        responses: Responses,
    ) -> None:
        self.head = head
        self.kept_bytes = 0  # of prefix and first message
        self._pieces: list[bytes | bytearray] = []  # joined once, at the end
        self.received = 0  # bytes of DATA without padding
        self.window = window  # bytes the peer may still send; may fall below 0 with new settings
        self._stream = stream
        self._size = PREFIX_BYTES  # of prefix and first message; exact once the prefix is here
        self._admission = admission
        self._responses = responses

    def add(self, data: bytes, limit: int) -> None:
        """Add DATA that came in.

        Raises:
            Refused: the message is larger than `limit`, or the connection buffers too many bytes.
        """
        pieces = self._pieces
        if len(data) >= PIECE_BYTES:
            pieces.append(data)
        elif pieces and isinstance(pieces[-1], bytearray):
            pieces[-1] += data
        else:
            pieces.append(bytearray(data))
        self.kept_bytes += len(data)
        self.received += len(data)
        self._admission.add(len(data))
        if self.kept_bytes >= PREFIX_BYTES:
            _, size = PREFIX.unpack_from(self._start())
            if size > limit:
                raise too_large(size, limit)
            self._size = PREFIX_BYTES + size
            # A unary call has one message: bytes after it are ignored.
            excess = self.kept_bytes - self._size
            if excess > 0:
                pieces[-1] = pieces[-1][:-excess]
                self.kept_bytes -= excess
                self._admission.buffered_bytes -= excess
        if self._admission.is_full:
            raise BUFFER_FULL

    def _start(self) -> bytes | bytearray:
        """Return the first piece, which has the whole prefix once that has arrived."""
        pieces = self._pieces
        if len(pieces) > 1 and len(pieces[0]) < PREFIX_BYTES:
            pieces[:] = [b"".join(pieces)]
        return pieces[0] if pieces else b""

    def check_window(self) -> None:
        """Request a larger window if the rest of the message does not fit into this one.

        The window never stays at 0, since a client may send more than the message.
        """
        if self.window < max(1, self._size - self.kept_bytes):
            self._admission.ask(self, self._size)

    def open_window(self) -> None:
        """Let the client send the rest; see `WaitingRequest.open_window`."""
        rest = max(MAX_FRAME_BYTES, self._size - self.kept_bytes)
        increment = min(rest, MAX_WINDOW) - self.window
        if increment > 0:
            self.window += increment
            self._responses.put(window_update(self._stream, increment))
            self._responses.transport.flush_soon()

    def message(self, limit: int) -> bytes:
        """Return the message of a request that has ended.

        Raises:
            Refused: there is none, or it is incomplete or badly compressed.
        """
        if self.kept_bytes < PREFIX_BYTES:
            raise Refused(Status.UNKNOWN, "unexpected EOF" if self.kept_bytes else "EOF")
        start = self._start()
        flag, size = PREFIX.unpack_from(start)
        if self.kept_bytes - PREFIX_BYTES < size:
            raise Refused(Status.UNKNOWN, "unexpected EOF")
        message = b"".join((memoryview(start)[PREFIX_BYTES:], *self._pieces[1:]))
        return decompress(flag, message, self.head.context.encoding, limit)

    def release(self) -> None:
        """Release the request's bytes and capacity in `RequestAdmission`."""
        self._admission.buffered_bytes -= self.kept_bytes
        self._admission.leave(self)
