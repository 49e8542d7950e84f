"""HTTP/2 of a server connection without I/O, with a fast path for the usual frames of gRPC.

h2's `H2Connection` holds the settings and the connection's windows, and handles SETTINGS and the
streams of plain HTTP.  For a gRPC call h2 would take about twenty times as long as the fast path,
the loop in `ServerProtocol._read_fast_path`.

- The fast path handles HEADERS and DATA of unary calls that are valid in every respect.  A frame
  that is unusual in any way must leave the fast path, never be rejected in it.  For the frames of
  streaming calls it calls the same functions as the general path.
- The general path (`ServerProtocol._frame`) handles every case of RFC 9113.  It passes a frame to
  `Requests` and `Responses` if the stream carries a gRPC call, and to `H2Adapter` if the stream is
  h2's.  It handles PING, GOAWAY, the connection's WINDOW_UPDATE and frames of closed streams
  itself.
- Of gRPC calls h2 learns only that their stream ids are used up.  All header blocks are decoded
  here, since a connection has one HPACK decoder, and re-encoded for h2 without a dynamic table.

Frames that are cheap for the peer and costly for us (pings, settings, streams that are opened only
to be reset) are counted; beyond `Limits` the connection closes with GOAWAY ENHANCE_YOUR_CALM.
Tests: tests/wire/grpc/server/test_differential.py compares this with h2 alone, for any bytes.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md.
"""

from __future__ import annotations

import struct

from trioetcd.wire.grpc.framing import PREFIX, PREFIX_BYTES
from trioetcd.wire.grpc.server.h2_adapter import H2Adapter, ReceiveWindows, new_connection
from trioetcd.wire.grpc.server.request_admission import RequestAdmission
from trioetcd.wire.grpc.server.request_headers import (
    TOO_MANY_HEADERS,
    CallHeaders,
    ClassifiedHeaders,
    HeaderClassifier,
)
from trioetcd.wire.grpc.server.requests import Requests
from trioetcd.wire.grpc.server.responses import Responses, Transport
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.grpc.server.streaming_call import StreamingCall
from trioetcd.wire.http2.frames import (
    HEADER,
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    PREFACE,
    STREAM_MASK,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame,
)
from trioetcd.wire.http2.headers import BlockFrames, HeaderDecoder, StatelessEncoder
from trioetcd.wire.http2.limits import BANDWIDTH_PING, BandwidthPings, Budget, Limits, ResetBudget
from trioetcd.wire.http2.send_queue import SendQueue
from trioetcd.wire.net.network import Peer

_END_STREAM, _END_HEADERS = int(Flag.END_STREAM), int(Flag.END_HEADERS)
_ACK = int(Flag.ACK)
# grpc-go sends the last two often, and members of an enum are slow to look up.
_CONTINUATION, _WINDOW_UPDATE, _PING = map(int, (Type.CONTINUATION, Type.WINDOW_UPDATE, Type.PING))
_PING_BYTES = 8
_PING_ANSWER = frame(Type.PING, _ACK, 0, bytes(_PING_BYTES))[:HEADER_BYTES]
_KNOWN = frozenset(Type)  # other frames are ignored, RFC 9113 §5.5


_DATA, _HEADERS = int(Type.DATA), int(Type.HEADERS)
_RESET = 4 << 8 | Type.RST_STREAM  # its length and type
_FAST_TYPES = (_DATA, _HEADERS)  # for which the fast path is tried; trying is not free
_TYPE_AT = 3  # in a frame's header
_header_at = HEADER.unpack_from
_MESSAGE = struct.Struct(HEADER.format + PREFIX.format[1:])  # a frame header, a message's prefix
_data_at = _MESSAGE.unpack_from
_DATA_BYTES = _MESSAGE.size


class ServerProtocol:
    """One server connection's protocol: bytes in, calls and bytes out.

    Feed it with `receive` and `step`.  After each step, handle `requests.ready`,
    `h2_adapter.events` and `pings`, and send what `responses.take` returns.  After a
    `ConnectionFault`, call `fail`, send the remaining output and close.

    Invariant: a stream belongs to `requests` and `responses`, or to h2, and never to both.
    """

    def __init__(
        self, registry: Registry, limits: Limits, peer: Peer, transport: Transport
    ) -> None:
        self.pings = 0  # received; the connection's keepalive policy has not counted them yet
        self.bandwidth_pings = BandwidthPings()  # the connection acknowledges them
        self.is_open = False  # preface and SETTINGS have arrived
        self.is_accepting = True  # False: draining, new streams are refused
        self.has_peer_goaway = False  # the peer has sent GOAWAY
        self._limits = limits
        self._controls = Budget(limits.control_frames, "control frames")
        self._resets = ResetBudget(limits.resets, limits.open_streams)
        encoder = StatelessEncoder()
        self.h2 = new_connection(limits, encoder)
        self.send_queue = SendQueue(self.h2)
        self.responses = Responses(
            transport, self.h2, encoder, self.send_queue, limits.output_bytes
        )
        self._windows = ReceiveWindows(self.h2, self.responses, limits.connection_window)
        admission = RequestAdmission(limits.unread_bytes, self._windows.shrink_initial_window)
        self.requests = Requests(
            registry, limits, admission, self.responses, self._controls, self._resets
        )
        self.h2_adapter = H2Adapter(
            self.h2, self.responses, self.requests, self._resets, self._windows
        )
        self._decoder: HeaderDecoder[ClassifiedHeaders] = HeaderDecoder(
            HeaderClassifier(registry, peer, self.requests.batch_for), TOO_MANY_HEADERS
        )
        self._block: BlockFrames | None = None  # a header block whose CONTINUATION is missing
        self._max_streams = min(limits.concurrent_streams, limits.open_streams)
        self.responses.put_h2()  # our SETTINGS
        self._registry = registry
        self._buffer = b""
        self._at = 0  # in `_buffer`: where the first frame starts that has not been handled
        self._has_preface = False
        self._fast_message_bytes = min(limits.message_bytes, MAX_FRAME_BYTES - PREFIX_BYTES)

    # -- Receiving

    def receive(self, data: bytes) -> None:
        """Add bytes from the socket, for `step` to handle."""
        self._buffer = self._buffer[self._at :] + data if self._at < len(self._buffer) else data
        self._at = 0

    def step(self, now: float) -> bool:
        """Handle as much of the input as makes one batch of calls; `now` is Trio's time.

        Returns True if there is more input: handle this step's results, then call it again.

        Raises:
            ConnectionFault: the connection must close; the calls of this step are dropped.
        """
        self.h2_adapter.events.clear()
        if not self._has_preface and not self._take_preface():
            return False
        self._resets.note_input(self.h2.highest_inbound_stream_id, now)
        buffer, size = self._buffer, len(self._buffer)
        try:
            while True:
                at = self._at
                if at + _TYPE_AT < size and buffer[at + _TYPE_AT] in _FAST_TYPES:
                    at = self._read_fast_path(now)
                if size - at < HEADER_BYTES:
                    return False
                first, flags, stream = _header_at(buffer, at)
                start = at + HEADER_BYTES
                end = start + (first >> 8)
                if end - start > MAX_FRAME_BYTES:
                    raise ConnectionFault(Code.FRAME_SIZE_ERROR, f"frame of {end - start} bytes")
                if end > size:
                    return False
                if self.requests.ready and self._calls_left() <= 0:
                    return True
                self._at = end
                self._frame(first & 0xFF, flags, stream & STREAM_MASK, buffer[at:end], now)
        finally:
            windows = self._windows
            if windows.charged + windows.uncharged >= windows.settles_at:
                windows.settle()

    def lone_message(self, data: bytes, call: StreamingCall) -> bytes | None:
        """Return the message if `data` is one for this call, in one frame, and no more.

        It is charged to the connection's window, and must not go to `receive`.
        """
        if self._at < len(self._buffer) or self._block is not None or len(data) < _DATA_BYTES:
            return None
        first, flags, number, compressed, count = _data_at(data, 0)
        size = count + PREFIX_BYTES
        if (
            number != call.stream_id
            or first != size << 8
            or flags
            or compressed
            or len(data) != HEADER_BYTES + size
            or size > call.receive_window
            or call.head.body_bytes is not None
        ):
            return None
        windows = self._windows
        windows.uncharged += size
        if windows.charged + windows.uncharged >= windows.settles_at:
            windows.settle()
        return data[_DATA_BYTES:]

    def _read_fast_path(self, now: float) -> int:
        """Handle the usual frames of calls; return where the first other frame starts.

        This loop is most of what a call costs, so it works on local names and writes the counters
        back at its end.  Leaving it (`break`) is always correct: the general path handles any
        frame, and checks everything that is checked here.
        """
        buffer, at, size = self._buffer, self._at, len(self._buffer)
        responses, requests, max_bytes = self.responses, self.requests, self._fast_message_bytes
        known, incomplete, open_calls = self._decoder.get, requests.incomplete, responses.open
        streaming, highest = requests.streams, self.h2.highest_inbound_stream_id
        streams = calls = message_bytes = 0
        # With both at 0 no frame passes the checks below: CONTINUATION or SETTINGS has to come
        # first.
        streams_left = calls_left = 0
        if self._block is None and self.is_open:
            streams_left, calls_left = self._streams_left(), self._calls_left()
        while size - at >= _DATA_BYTES:
            # Every frame is read as DATA that holds a message: frame header (length and type in
            # `first`), then gRPC's prefix (compressed flag, length).  For others the last two are
            # meaningless.
            first, flags, stream, compressed, count = _data_at(buffer, at)
            kind = first & 0xFF
            if kind == _HEADERS and flags == _END_HEADERS:
                # A new stream.  Its number must be odd and rise, RFC 9113 §5.1.1.  The flags
                # exclude padding, priority, CONTINUATION and requests without a body.
                end = at + HEADER_BYTES + (first >> 8)
                if (
                    end > size
                    or not highest < stream <= MAX_WINDOW
                    or not stream & 1
                    or streams >= streams_left
                ):
                    break
                block = buffer[at + HEADER_BYTES : end]
                head = known(block) or self._decoder.decode(block)
                fast_call = head.fast_call
                if fast_call is None:  # a streaming call, plain HTTP, or a fault in the headers
                    self.h2.highest_inbound_stream_id = highest
                    self._request(stream, flags, head, now)
                else:
                    incomplete[stream] = fast_call
                    fast_call.counts.started += 1
                highest = stream
                at = end
                streams += 1
            elif stream in streaming and kind == _DATA:
                start = at + HEADER_BYTES
                stop = start + (first >> 8)
                if stop > size or stop - start > MAX_FRAME_BYTES or calls >= calls_left:
                    break
                streamed = streaming[stream]
                arrivals = streamed.head.counts
                calls_left += arrivals.received
                requests.stream_data(streamed, flags, buffer[start:stop])
                calls_left -= arrivals.received  # each new message may have become a call
                self._windows.uncharged += stop - start
                at = stop
            elif kind == _DATA and flags == _END_STREAM:
                # The whole request in one frame: one message, not compressed, and nothing after it.
                # `incomplete` has CallHeaders until DATA comes, and then an IncompleteRequest.
                start = at + _DATA_BYTES
                stop = start + count
                found = incomplete.get(stream)
                if (
                    found.__class__ is not CallHeaders
                    or first != (count + PREFIX_BYTES) << 8
                    or compressed
                    or count > max_bytes
                    or stop > size
                    or calls >= calls_left
                    or (found.body_bytes is not None and found.body_bytes != count + PREFIX_BYTES)
                ):
                    break
                del incomplete[stream]
                timeout, batch = found.timeout, found.batch
                deadline = None
                if timeout is not None:
                    deadline = now + timeout
                    if deadline < requests.soonest:
                        requests.soonest = deadline
                call = UnaryCall(
                    responses, stream, found.method, found.context, buffer[start:stop], deadline
                )
                open_calls[stream] = call
                if not batch.calls:
                    requests.ready.append(batch)
                batch.calls.append(call)
                found.counts.received += 1
                at = stop
                calls += 1
                message_bytes += count
            elif kind == _DATA and not flags and stream in incomplete and calls < calls_left:
                # Part of a request that takes several frames, as large values do.
                payload, flags, stop = _joined_data(buffer, at, stream)
                if not payload:
                    break
                requests.data(stream, flags, payload, now)
                calls_left -= flags  # with END_STREAM it may have become a call
                self._windows.uncharged += len(payload)
                at = stop
            elif first == _RESET and calls_left > 0:
                # Go's client cancels the stream of each single keep-alive.
                self.h2.highest_inbound_stream_id = highest
                stop = at + HEADER_BYTES + 4
                self._rst_stream(stream & STREAM_MASK, buffer[at:stop])
                at = stop
            else:
                break
        self._at = at
        self.h2.highest_inbound_stream_id = highest
        self._windows.uncharged += message_bytes + calls * PREFIX_BYTES
        self._registry.received_bytes += message_bytes
        return at

    def _streams_left(self) -> int:
        """How many more streams the peer may open; 0 or less: none."""
        responses, requests, limits = self.responses, self.requests, self._limits
        if (
            not self.is_accepting
            or responses.queued_bytes > limits.unsent_bytes
            or self.send_queue.size > limits.streamed_bytes
            or requests.admission.buffered_bytes > requests.admission.max_bytes
        ):
            return 0
        unary = len(responses.open) + len(requests.incomplete) + len(responses.queued)
        return self._max_streams - unary - len(requests.streams) - len(self.h2.streams)

    def _calls_left(self) -> int:
        """How many more calls fit into this batch."""
        limit = self._limits.calls_in_batch
        ready = self.requests.ready
        return limit - sum([len(batch.calls) for batch in ready]) if ready else limit

    def _take_preface(self) -> bool:
        """Check the connection preface, RFC 9113 §3.4; False while it is incomplete."""
        head = self._buffer[: len(PREFACE)]
        if not PREFACE.startswith(head):
            raise ConnectionFault(Code.PROTOCOL_ERROR, "no HTTP/2 preface")
        if len(head) < len(PREFACE):
            return False
        self._has_preface = True
        self._at = len(PREFACE)
        self.h2.receive_data(PREFACE)
        return True

    # -- The general path: one frame at a time

    def _frame(self, kind: int, flags: int, stream: int, data: bytes, now: float) -> None:
        """Handle one whole frame; `data` is all of it, with its header."""
        if self._block is not None or kind == _CONTINUATION:
            self._continue_block(kind, flags, stream, data[HEADER_BYTES:], now)
        elif not self.is_open:
            self._first(kind, flags, data)
        elif kind == _WINDOW_UPDATE:
            self._window_update(stream, data)
        elif kind == _PING:
            self._controls.spend()
            self._ping(stream, flags, data)
        elif kind == Type.DATA:
            self._data(stream, flags, data, now)
        elif kind == Type.HEADERS:
            self._headers(stream, flags, data[HEADER_BYTES:], now)
        elif kind == Type.RST_STREAM:
            self._rst_stream(stream, data)
        else:
            self._controls.spend()
            if kind == Type.GOAWAY:
                self._goaway(stream, data)
            elif kind == Type.PUSH_PROMISE:
                raise ConnectionFault(Code.PROTOCOL_ERROR, "PUSH_PROMISE from a client")
            elif kind in _KNOWN:
                self.h2_adapter.receive_frame(data)

    def _first(self, kind: int, flags: int, data: bytes) -> None:
        """Handle the first frame, which has to be SETTINGS, RFC 9113 §3.4."""
        if kind != Type.SETTINGS or flags & Flag.ACK:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "the first frame is not SETTINGS")
        self.h2_adapter.receive_frame(data)
        self.is_open = True

    # -- HEADERS and CONTINUATION

    def _headers(self, stream: int, flags: int, payload: bytes, now: float) -> None:
        if stream == 0:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "HEADERS on stream 0")
        block = BlockFrames(stream, flags, payload, self._limits)
        if flags & _END_HEADERS:
            self._whole_block(stream, flags, self._decoder.decode(block.bytes), now)
        else:
            self._block = block

    def _continue_block(
        self, kind: int, flags: int, stream: int, payload: bytes, now: float
    ) -> None:
        """Add CONTINUATION to the header block; no other frame may interrupt it, RFC 9113 §6.10."""
        block = self._block
        if block is None or kind != Type.CONTINUATION or stream != block.stream:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "header block interrupted")
        block.add(payload)
        if flags & _END_HEADERS:
            self._block = None
            self._whole_block(stream, block.flags, self._decoder.decode(block.bytes), now)

    def _whole_block(self, stream: int, flags: int, head: ClassifiedHeaders, now: float) -> None:
        """Handle a decoded block: trailers, a late frame, a new request, or a violation."""
        connection, requests = self.h2, self.requests
        if requests.is_receiving(stream):
            requests.trailers(stream, flags, head.headers, now)
        elif requests.is_late(stream):
            pass
        elif self.h2_adapter.has_stream(stream):
            self.h2_adapter.trailers(stream, flags, head.headers)
        elif stream in requests or requests.was_reset(stream):
            requests.reset(stream, Code.STREAM_CLOSED)
        elif stream <= connection.highest_inbound_stream_id or not stream & 1:
            raise ConnectionFault(Code.PROTOCOL_ERROR, f"stream {stream} cannot be opened")
        elif self._streams_left() <= 0:
            connection.highest_inbound_stream_id = stream
            requests.refuse(stream)
        else:
            self._request(stream, flags, head, now)

    def _request(self, stream: int, flags: int, head: ClassifiedHeaders, now: float) -> None:
        """Open the stream of a request that is within the limits."""
        if head.refusal is not None:
            self.h2.highest_inbound_stream_id = stream
            self.requests.refuse(stream, head.refusal)
        elif head.call is None:
            self.h2_adapter.receive_headers(stream, flags, head.headers)
        else:
            self.h2.highest_inbound_stream_id = stream
            self.requests.open(stream, head.call, flags, now)

    # -- DATA, and the windows it uses

    def _data(self, stream: int, flags: int, data: bytes, now: float) -> None:
        count = len(data) - HEADER_BYTES
        if stream in self.requests.incomplete:
            self._windows.uncharged += count
            self.requests.data(stream, flags, data[HEADER_BYTES:], now)
        elif stream in self.requests.streams:
            self._windows.uncharged += count
            self.requests.stream_data(self.requests.streams[stream], flags, data[HEADER_BYTES:])
        elif self.requests.is_late(stream, count) or self.h2_adapter.handle_data(
            stream, flags, data
        ):
            self._windows.uncharged += count
        elif self.h2_adapter.has_stream(stream):
            padding = data[HEADER_BYTES] + 1 if flags & Flag.PADDED and count else 0
            if count == padding and not flags & _END_STREAM:
                self._controls.spend()
            self._windows.charged += count
            self.h2_adapter.receive_frame(data)
        else:
            self._refuse_idle(stream, "DATA")
            self._windows.uncharged += count
            self.requests.reset(stream, Code.STREAM_CLOSED)

    def _refuse_idle(self, stream: int, what: str) -> None:
        """Raise ConnectionFault for a frame on a stream that was never opened, RFC 9113 §5.1."""
        if stream > self.h2.highest_inbound_stream_id or not stream & 1:
            raise ConnectionFault(Code.PROTOCOL_ERROR, f"{what} on stream {stream}")

    # -- Other frames

    def _window_update(self, stream: int, data: bytes) -> None:
        if len(data) - HEADER_BYTES != 4:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "WINDOW_UPDATE of a wrong size")
        increment = int.from_bytes(data[HEADER_BYTES:], "big") & MAX_WINDOW
        if stream == 0:
            window = self.h2.outbound_flow_control_window + increment
            if increment == 0:
                raise ConnectionFault(Code.PROTOCOL_ERROR, "WINDOW_UPDATE by nothing")
            if window > MAX_WINDOW:
                raise ConnectionFault(Code.FLOW_CONTROL_ERROR, "window grows past 2^31-1")
            self.h2.outbound_flow_control_window = window
        elif increment == 0:
            self._refuse_idle(stream, "WINDOW_UPDATE")
            self.requests.reset(stream, Code.PROTOCOL_ERROR)
        elif stream in self.requests:
            if not self.responses.open_window(stream, increment):
                self.requests.reset(stream, Code.FLOW_CONTROL_ERROR)
        elif self.h2_adapter.has_stream(stream):
            self.h2_adapter.open_window(stream, increment)
            self.send_queue.window_opened(stream)
        elif not self.requests.is_late(stream):
            self._refuse_idle(stream, "WINDOW_UPDATE")
            self._controls.spend()

    def _rst_stream(self, stream: int, data: bytes) -> None:
        if len(data) - HEADER_BYTES != 4:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "RST_STREAM of a wrong size")
        self._resets.highest = self.h2.highest_inbound_stream_id
        if stream in self.requests:
            self.requests.peer_reset(stream)
        elif self.h2_adapter.has_stream(stream):
            self.h2_adapter.receive_frame(data)
        elif not self.requests.is_late(stream):
            self._refuse_idle(stream, "RST_STREAM")
            self._resets.peer_reset(stream)  # our response has ended it; the two have crossed

    def _ping(self, stream: int, flags: int, data: bytes) -> None:
        """Answer a ping, or leave it to `bandwidth_pings`; h2 would take as long as for a call."""
        if stream:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "PING on a stream")
        if len(data) - HEADER_BYTES != _PING_BYTES:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "PING of a wrong size")
        if flags & _ACK:
            return
        self.pings += 1
        if data == BANDWIDTH_PING:
            self.bandwidth_pings.unanswered += 1
        else:
            self.responses.put(_PING_ANSWER + data[HEADER_BYTES:])

    def _goaway(self, stream: int, data: bytes) -> None:
        """Note that the peer will close the connection once its streams are closed."""
        if stream:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "GOAWAY on a stream")
        if len(data) - HEADER_BYTES < 8:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "GOAWAY of a wrong size")
        self.has_peer_goaway = True

    # -- Budgets and closing

    def refill(self, answers: int) -> None:
        """Refill the budgets for this number of sent responses."""
        if self._controls.spent:
            self._controls.refill(answers)
        if self._resets.flood.spent or self._resets.cancelled.spent:
            self._resets.refill(answers)

    def refill_share(self, share: float) -> None:
        """Refill a share of the budgets, from 0 to 1, because time has passed."""
        self._controls.refill_share(share)
        self._resets.refill_share(share)

    @property
    def is_busy(self) -> bool:
        """Whether any unary call is open; streams and plain HTTP are not counted."""
        return bool(self.responses.open or self.requests.incomplete or self.responses.queued)

    def fail(self, fault: ConnectionFault) -> None:
        """Send GOAWAY with the fault's code, in place of what h2 may have prepared."""
        self.h2.clear_outbound_data_buffer()
        self.send_goaway(fault.code, fault.why.encode("ascii", "replace")[:100])

    def send_goaway(self, code: Code = Code.NO_ERROR, why: bytes = b"") -> None:
        """Send GOAWAY: no stream after the last one seen will be processed."""
        self.is_accepting = False
        last = self.h2.highest_inbound_stream_id
        payload = last.to_bytes(4, "big") + code.to_bytes(4, "big") + why
        self.responses.put(frame(Type.GOAWAY, 0, 0, payload))

    def end(self) -> None:
        """Cancel the calls and release all state, because the connection has closed."""
        for stream in (*self.responses.open, *self.requests.incomplete, *self.requests.streams):
            self.requests.close(stream)
        self.responses.end()
        self.h2_adapter.end()


def _joined_data(buffer: bytes, at: int, stream: int) -> tuple[bytes, int, int]:
    """Join the DATA frames of `stream` that follow each other from `at` on, up to END_STREAM.

    Returns their payload, the flags of the last frame, and its end.  The payload is empty if the
    first frame is, or is incomplete or too long.
    """
    view, size, flags = memoryview(buffer), len(buffer), 0
    payloads: list[memoryview] = []
    while not flags and size - at >= HEADER_BYTES:
        first, next_flags, next_stream = _header_at(buffer, at)
        start = at + HEADER_BYTES
        stop = start + (first >> 8)
        if (
            first & 0xFF != _DATA
            or next_stream != stream
            or next_flags & ~_END_STREAM
            or stop > size
            or not 0 < stop - start <= MAX_FRAME_BYTES
        ):
            break
        payloads.append(view[start:stop])
        flags, at = next_flags, stop
    return b"".join(payloads), flags, at
