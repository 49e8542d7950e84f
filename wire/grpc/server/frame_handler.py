"""Frames of a server connection, one at a time: the path that knows every case of RFC 9113.

`ServerProtocol` cuts the bytes into frames and takes the usual ones of unary calls itself (the fast
path).  Every other frame comes here, and goes where its stream belongs:

- to `UnaryRequests` and `Responses`, if the stream carries a unary call;
- to h2, which looks after all other streams and SETTINGS;
- to neither: WINDOW_UPDATE of the connection, PING, GOAWAY, and frames of streams that are over.

Header blocks are decoded here for both, since a connection has one HPACK decoder.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md.
"""

from __future__ import annotations

from trioetcd.wire.grpc.server.h2_adapter import ConnectionWindow, H2Adapter, new_connection
from trioetcd.wire.grpc.server.request_headers import (
    TOO_MANY_HEADERS,
    ClassifiedHeaders,
    HeaderClassifier,
)
from trioetcd.wire.grpc.server.responses import Responses, Transport
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.grpc.server.unary_requests import UnaryRequests
from trioetcd.wire.http2 import bandwidth_pings
from trioetcd.wire.http2.budget import Budget, ResetBudget
from trioetcd.wire.http2.frames import (
    HEADER_BYTES,
    MAX_WINDOW,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame,
)
from trioetcd.wire.http2.headers import BlockFrames, HeaderDecoder, StatelessEncoder
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.http2.send_queue import SendQueue
from trioetcd.wire.net.network import Peer

_END_STREAM, _END_HEADERS = int(Flag.END_STREAM), int(Flag.END_HEADERS)
_ACK = int(Flag.ACK)
# grpc-go sends the last two often, and members of an enum are slow to look up.
_CONTINUATION, _WINDOW_UPDATE, _PING = map(int, (Type.CONTINUATION, Type.WINDOW_UPDATE, Type.PING))
_PING_BYTES = 8
_PING_ANSWER = frame(Type.PING, _ACK, 0, bytes(_PING_BYTES))[:HEADER_BYTES]
_KNOWN = frozenset(Type)  # other frames are ignored, RFC 9113 §5.5


class FrameHandler:
    """State of one server connection, and what each frame does to it.

    Invariant: a stream belongs to `requests` and `responses`, or to h2, and never to both.
    """

    def __init__(
        self, registry: Registry, limits: Limits, peer: Peer, transport: Transport
    ) -> None:
        self.pings = 0  # received; the connection's keepalive policy has not counted them yet
        self.bandwidth_pings = bandwidth_pings.BandwidthPings()  # the connection answers them
        self.is_open = False  # preface and SETTINGS have come
        self.is_accepting = True  # False: draining, new streams are refused
        self.peer_leaves = False  # its GOAWAY has come
        self._limits = limits
        self._controls = Budget(limits.control_frames, "control frames")
        self._resets = ResetBudget(limits.resets, limits.open_streams)
        encoder = StatelessEncoder()
        self.h2 = new_connection(limits, encoder)
        self.send_queue = SendQueue(self.h2)
        self.responses = Responses(
            transport, self.h2, encoder, self.send_queue, limits.output_bytes
        )
        self.requests = UnaryRequests(
            registry, limits, transport, self.responses, self._controls, self._resets
        )
        self.h2_adapter = H2Adapter(self.h2, self.responses, self.requests, self._resets)
        self._receive_window = ConnectionWindow(self.h2, self.responses, limits.connection_window)
        self._decoder: HeaderDecoder[ClassifiedHeaders] = HeaderDecoder(
            HeaderClassifier(registry, peer, self.requests.batch_for), TOO_MANY_HEADERS
        )
        self._block: BlockFrames | None = None  # a header block whose CONTINUATION is missing
        self._max_streams = min(limits.concurrent_streams, limits.open_streams)
        self.responses.put_h2()  # our SETTINGS

    def _streams_left(self) -> int:
        """How many more streams the peer may open; 0 or less: none."""
        responses, requests, limits = self.responses, self.requests, self._limits
        if (
            not self.is_accepting
            or responses.queued_bytes > limits.unsent_bytes
            or self.send_queue.size > limits.streamed_bytes
            or requests.admission.is_full
        ):
            return 0
        unary = len(responses.open) + len(requests.incomplete) + len(responses.queued)
        return self._max_streams - unary - len(self.h2.streams)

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
        """Handle a decoded block: trailers, a late frame, a new request, or a broken rule."""
        connection, requests = self.h2, self.requests
        if stream in requests.incomplete:
            requests.trailers(stream, flags, head.headers, now)
        elif requests.is_late(stream):
            pass
        elif stream in connection.streams:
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
            self._receive_window.uncharged += count
            self.requests.data(stream, flags, data[HEADER_BYTES:], now)
        elif self.requests.is_late(stream, count) or self.h2_adapter.handle_data(
            stream, flags, data
        ):
            self._receive_window.uncharged += count
        elif self.h2_adapter.has_stream(stream):
            padding = data[HEADER_BYTES] + 1 if flags & Flag.PADDED and count else 0
            if count == padding and not flags & _END_STREAM:
                self._controls.spend()
            self._receive_window.charged += count
            self.h2_adapter.receive_frame(data)
        else:
            self._refuse_idle(stream, "DATA")
            self._receive_window.uncharged += count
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
        if data == bandwidth_pings.PING:
            self.bandwidth_pings.unanswered += 1
        else:
            self.responses.put(_PING_ANSWER + data[HEADER_BYTES:])

    def _goaway(self, stream: int, data: bytes) -> None:
        """Note that the peer will end the connection once its streams are over."""
        if stream:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "GOAWAY on a stream")
        if len(data) - HEADER_BYTES < 8:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "GOAWAY of a wrong size")
        self.peer_leaves = True
