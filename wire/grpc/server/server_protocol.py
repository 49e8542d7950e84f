"""HTTP/2 of a server connection without I/O: gives frames to h2, and its events to the streams.

h2 keeps the state of the connection and its streams, and enforces RFC 9113.  `fast_path.py` takes
the usual frames first, unless `Registry.fast_path` is off.

Frames that are cheap for the peer and costly for us (pings, settings, streams that are opened only
to be reset) are counted; beyond `Limits` the connection closes with GOAWAY ENHANCE_YOUR_CALM.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md.
"""

from collections.abc import Callable

from h2 import events
from h2.settings import SettingCodes

from trioetcd.wire.grpc.server.fast_path import FastPath
from trioetcd.wire.grpc.server.request_headers import (
    TOO_MANY_HEADERS,
    ClassifiedHeaders,
    HeaderClassifier,
    are_trailers,
)
from trioetcd.wire.grpc.server.service import BatchHandler, Registry
from trioetcd.wire.grpc.server.streaming_call import StreamingCall
from trioetcd.wire.grpc.server.streams import Streams, Transport
from trioetcd.wire.grpc.server.unary_calls import UnaryResponses, UnaryStream
from trioetcd.wire.http2.frames import (
    HEADER,
    HEADER_BYTES,
    PREFACE,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame_at,
)
from trioetcd.wire.http2.h2_adapter import H2Server
from trioetcd.wire.http2.headers import HeaderDecoder, Headers
from trioetcd.wire.http2.limits import BANDWIDTH_PAYLOAD, BandwidthPings, Budget, Limits
from trioetcd.wire.net.network import Peer

# The headers of these frames, whose payload has eight bytes.
_PING, _PING_ACK = (HEADER.pack(8 << 8 | Type.PING, flags, 0) for flags in (0, Flag.ACK))
_ACK = HEADER.pack(Type.SETTINGS, Flag.ACK, 0)  # the whole frame that acknowledges SETTINGS

type OpenPlain = Callable[[Streams, int, ClassifiedHeaders], object]
"""Makes the `Stream` of a request that is not gRPC."""


class ServerProtocol:
    """One server connection's protocol: bytes in, calls and bytes out.

    Feed it with `receive` and `step`.  After each step, handle `streams.ready_batches` and
    `pings`, and send what `streams.take` returns.  After a `ConnectionFault`, call `send_goaway`,
    send the remaining output and close.
    """

    def __init__(
        self,
        registry: Registry,
        limits: Limits,
        peer: Peer,
        transport: Transport,
        tasks: BatchHandler,
        open_plain: OpenPlain,
        template: ServerProtocol | None = None,
    ) -> None:
        """`tasks` gets the calls of methods that are coroutines.

        `template` has handled a client's preface and nothing else; this one continues from there.
        """
        self.pings = 0  # received; the connection's keepalive policy has not counted them yet
        self.bandwidth_pings = BandwidthPings()  # the connection acknowledges them
        self.is_accepting = True  # False: draining, new streams are refused
        self.has_peer_goaway = False
        self.header_bytes = 0  # of an incomplete header block, which h2 holds
        self._limits = limits
        self._open_plain = open_plain
        self._controls: Budget = Budget(limits.control_frames, "control frames")
        self._decoder = HeaderDecoder(HeaderClassifier(registry, peer, tasks), TOO_MANY_HEADERS)
        # The latest header block that h2 has had decoded.  Its first value is never used.
        self._block = TOO_MANY_HEADERS
        self._h2: H2Server = (
            template._h2.copy(self._decode) if template else H2Server(limits, self._decode)
        )
        self.streams: Streams = Streams(self._h2, registry, limits, transport)
        self.streams.put_h2()  # our SETTINGS
        self._fast = FastPath(self.streams, self._decoder)  # stays empty if it is turned off
        self._responses = self._fast if registry.fast_path else UnaryResponses(self.streams)
        # Whether the next frame may take the fast path.  h2 must see the first SETTINGS, and every
        # frame that follows an incomplete header block.
        self._may_bypass = registry.fast_path and self.is_open
        self._max_streams = min(limits.concurrent_streams, limits.open_streams)
        self._buffer = b""
        self._at = 0  # in `_buffer`: where the first frame starts that has not been handled
        self._has_preface = template is not None
        if template is not None:
            self._controls.spent = template._controls.spent
            self.streams.has_settings_ack = template.streams.has_settings_ack

    @property
    def is_open(self) -> bool:
        """Whether preface and SETTINGS have arrived."""
        return self._h2.has_settings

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
        if not self._has_preface and not self._take_preface():
            return False
        streams, buffer, size = self.streams, self._buffer, len(self._buffer)
        streams.resets.note_input(self._h2.highest_inbound_stream_id, now)
        calls_left = self._limits.calls_in_batch
        while True:
            at = self._at
            if self._may_bypass:
                at = self._at = self._fast.read(buffer, at, self._streams_left(), calls_left, now)
            if at == size or not (found := frame_at(buffer, at)):
                return False
            kind, flags, stream_id, end = found
            calls_found = sum([len(batch.calls) for batch in streams.ready_batches])
            calls_left = self._limits.calls_in_batch - calls_found
            # A block that the fast path has decoded and put back must reach h2 in this step.
            if calls_left <= 0 and self._decoder.pending is None:
                return True
            self._at = end
            if self._may_bypass and buffer.startswith(_PING, at):
                self._acknowledge_ping(buffer[at + HEADER_BYTES : end])
            elif self._may_bypass and not streams.has_settings_ack and buffer.startswith(_ACK, at):
                # h2 has applied our first SETTINGS from the start.
                streams.settings_acknowledged(shrunk_by=0)
                self._controls.spend()
            else:
                self._frame(kind, flags, stream_id, buffer[at:end], now)
            if end == size:
                return False

    def _acknowledge_ping(self, payload: bytes) -> None:
        """The fast path of a PING, which gRPC's clients send after most responses."""
        self._count_ping(payload)
        if payload != BANDWIDTH_PAYLOAD:
            self.streams.put(_PING_ACK + payload)
        self._controls.spend()

    def _count_ping(self, payload: bytes) -> None:
        self.pings += 1
        self.bandwidth_pings.unanswered += payload == BANDWIDTH_PAYLOAD

    def _take_preface(self) -> bool:
        """Check the connection preface, RFC 9113 §3.4; False while it is incomplete."""
        head = self._buffer[: len(PREFACE)]
        if not PREFACE.startswith(head):
            raise ConnectionFault(Code.PROTOCOL_ERROR, "no HTTP/2 preface")
        if head == PREFACE:
            self._has_preface, self._at = True, len(PREFACE)
            self._h2.receive_data(PREFACE)
        return self._has_preface

    def _streams_left(self) -> int:
        """How many more streams the peer may open."""
        return self._max_streams - self.open_streams if self.is_accepting else 0

    @property
    def open_streams(self) -> int:
        return len(self.streams.by_id) + len(self._fast.open) + len(self._fast.incomplete)

    # -- The general path

    def _frame(self, kind: int, flags: int, stream_id: int, data: bytes, now: float) -> None:
        """Give h2 one whole frame, with its header, and handle the events."""
        h2, streams = self._h2, self.streams
        if kind == Type.SETTINGS:
            # It may change the windows of the fast path's streams.  An ACK changes only the windows
            # for requests, which matter only to the streams whose request is incomplete.
            self._fast.adopt_all(only_incomplete=bool(flags & Flag.ACK))
        self._fast.adopt(stream_id)
        # A frame that brings no call forward is charged to the budget of control frames.  DATA is
        # free if it is late, which means that it was under way when we reset its stream.
        is_late = h2.is_late(stream_id) and len(data) > HEADER_BYTES
        is_useful = False
        for event in h2.receive_frame(data, stream_id):
            is_useful |= self._handle(event, now)
        if kind == Type.DATA:
            h2.restore_window()
            if not flags & Flag.END_STREAM:  # also of a closed stream, which also takes bandwidth
                streams.note_upload(len(data) - HEADER_BYTES, now)
        streams.put_h2()
        self.header_bytes = self.header_bytes + len(data) if h2.is_in_header_block else 0
        self._may_bypass = streams.registry.fast_path and not self.header_bytes
        if kind == Type.RST_STREAM:  # also of a closed stream: it may have crossed our response
            streams.resets.highest = h2.highest_inbound_stream_id
            streams.resets.peer_reset(stream_id)
        elif not (is_useful or (is_late and kind == Type.DATA) or h2.is_in_header_block):
            self._controls.spend()

    def _decode(self, block: bytes) -> Headers:
        """Decode a header block for h2, and keep its meaning for the event."""
        self._block = self._decoder.decode(block)
        return self._block.for_h2

    def _handle(self, event: events.Event, now: float) -> bool:
        """Handle an event; False if it has brought no call forward."""
        streams = self.streams
        stream = streams.by_id.get(getattr(event, "stream_id", 0))
        match event:
            case events.RequestReceived():
                self._open(event.stream_id, self._block, now)
            case events.DataReceived() if stream:
                ends = event.stream_ended is not None
                stream.receive_data(event.data, event.flow_controlled_length, ends)
                return ends or bool(event.data)
            case events.TrailersReceived() if stream and not are_trailers(self._block.headers):
                streams.resets.spend()
                stream.reset(Code.PROTOCOL_ERROR)
            case events.StreamEnded() if stream and not stream.request_ended:
                stream.receive_data(b"", 0, True)
            case events.StreamReset() if stream:
                stream.close()  # before `spend` may raise: h2 can send nothing on this stream
                if not event.remote_reset:
                    streams.resets.spend()
            case events.WindowUpdated():
                streams.send_queue.window_opened(event.stream_id)
            case _:
                self._handle_control(event)
                return False
        return True

    def _handle_control(self, event: events.Event) -> None:
        match event:
            case events.PingReceived():
                self._count_ping(event.ping_data)
            case events.RemoteSettingsChanged():
                self._fast.settings_changed()
                self.streams.send_queue.windows_changed()
            case events.SettingsAcknowledged():
                self._fast.settings_changed()
                change = event.changed_settings.get(SettingCodes.INITIAL_WINDOW_SIZE)
                shrunk_by = 0 if change is None else (change.original_value or 0) - change.new_value
                self.streams.settings_acknowledged(shrunk_by)
            case events.ConnectionTerminated():  # the peer closes once its streams are over
                self.has_peer_goaway = True

    def _open(self, stream_id: int, block: ClassifiedHeaders, now: float) -> None:
        streams, head = self.streams, block.call
        refusal = Code.REFUSED_STREAM if self._streams_left() <= 0 else block.refusal
        if refusal is not None:
            self._h2.reset(stream_id, refusal)
            self._h2.forget(stream_id)
            streams.resets.spend()
        elif head is None:
            self._open_plain(streams, stream_id, block)
        else:
            head.counts.started += 1
            deadline = streams.deadline_after(now, head.timeout)
            if head.method.stream is not None:
                StreamingCall(streams, stream_id, head, deadline).start()
                return
            stream = UnaryStream(streams, self._responses, stream_id, head, deadline)
            if head.fault is not None:
                stream.refuse(head.fault)

    # -- Deadlines, budgets and closing

    def expire_calls(self, now: float) -> None:
        """End the calls whose deadline has passed."""
        earliest = self._fast.adopt_overdue(now)
        for stream in list(self.streams.by_id.values()):
            if stream.deadline is not None and stream.deadline > now:
                earliest = min(earliest, stream.deadline)
            elif stream.deadline is not None and not stream.is_closed:
                stream.expire()
        self.streams.earliest_deadline = earliest

    def refill(self, answers: int) -> None:
        """Refill the budgets for this number of sent responses."""
        resets = self.streams.resets
        if self._controls.spent:
            self._controls.refill(answers)
        if resets.flood.spent or resets.cancelled.spent:
            resets.refill(answers)

    def refill_share(self, share: float) -> None:
        """Refill a share of the budgets, from 0 to 1, because time has passed."""
        self._controls.refill_share(share)
        self.streams.resets.refill_share(share)

    @property
    def is_over(self) -> bool:
        """Whether either side has sent GOAWAY, and there is no call to wait for."""
        if self.is_accepting:
            return self.has_peer_goaway and not self.open_streams
        streams = self.streams.by_id.values()
        return self.open_streams == len(streams) and all(one.long_lived for one in streams)

    def send_goaway(self, code: Code = Code.NO_ERROR, why: str = "") -> None:
        """Send GOAWAY: no stream after the last one seen will be processed."""
        self.is_accepting = False
        self._h2.send_goaway(code, why.encode("ascii", "replace")[:100])
        self.streams.put_h2()

    def end(self) -> None:
        """Cancel the calls and release all state, because the connection has closed."""
        self._fast.adopt_all()
        for stream in list(self.streams.by_id.values()):
            stream.close()
        self.streams.output.clear()
        self.streams.ready_batches.clear()
        self.streams.before_write.clear()
        self.streams.admission.shrink_windows = lambda: None
        self._h2.end()
