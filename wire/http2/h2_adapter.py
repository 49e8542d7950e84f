"""h2's connection, with the few changes that gRPC needs.

h2 closes the whole connection for most errors of one stream, and at any GOAWAY; here the other
streams continue.  No other module uses private names of h2, and pyproject.toml admits only tested
minor releases.
Source: RFC 9113 §5.1, §5.4.2, §6.8, §6.9; h2's documentation, "Flow Control".
"""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from h2.config import H2Configuration
from h2.connection import ConnectionState, H2Connection, H2ConnectionStateMachine
from h2.events import ConnectionTerminated, Event, StreamReset
from h2.exceptions import ProtocolError, StreamClosedError
from h2.frame_buffer import FrameBuffer
from h2.settings import SettingCodes, Settings
from h2.stream import H2Stream, StreamClosedBy, StreamState
from h2.utilities import SizeLimitDict
from h2.windows import WindowManager

from trioetcd.wire.http2.frames import (
    HEADER_BYTES,
    MAX_WINDOW,
    STREAM_MASK,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame,
    rst_stream,
)
from trioetcd.wire.http2.headers import MAX_LIST_BYTES, Headers, StatelessEncoder
from trioetcd.wire.http2.limits import BANDWIDTH_PAYLOAD, Limits

_ALTSVC, _UNKNOWN = 0xA, b"\xff"  # frame types; we ignore both, RFC 7838 §4
_OPEN, _HALF_CLOSED = StreamState.OPEN, StreamState.HALF_CLOSED_REMOTE
_SETTINGS = frozenset(SettingCodes)
_ENDED_HERE, _CLOSED = StreamState.HALF_CLOSED_LOCAL, StreamState.CLOSED
type _Result = tuple[list[Any], list[Event]]  # frames to send, and events

type Decode = Callable[[bytes], Headers]
"""Decodes a header block, and returns the fields that h2 is to see."""


class _Decoder:
    """Replaces h2's decoder."""

    def __init__(self, decode: Decode) -> None:
        self._decode = decode

    def decode(self, block: bytes, raw: bool) -> Headers:
        return self._decode(block)


def _configuration(*, client_side: bool) -> H2Configuration:
    """Leave header fields to the gRPC layer, which accepts what etcd and its clients accept."""
    return H2Configuration(
        client_side=client_side,
        header_encoding=None,
        validate_inbound_headers=False,
        normalize_inbound_headers=False,
        validate_outbound_headers=False,
        normalize_outbound_headers=False,
    )


class H2Endpoint(H2Connection):
    """Either side of a connection; it gets one whole frame at a time.

    Its owner calls `forget` for each stream that has closed.
    """

    decoder: _Decoder  # type: ignore[assignment]
    MAX_CLOSED_STREAMS = 1000  # reset streams that are remembered, for frames that were under way

    def __init__(
        self, settings: dict[SettingCodes, int], window: int, decode: Decode, *, client_side: bool
    ) -> None:
        """The output begins with our `settings` and the connection's `window`."""
        super().__init__(_configuration(client_side=client_side))
        self.has_settings = False  # the peer's first SETTINGS have arrived
        self.decoder = _Decoder(decode)
        settings = {**settings, SettingCodes.MAX_HEADER_LIST_SIZE: MAX_LIST_BYTES}
        self.local_settings = Settings(client_side, settings)
        self.initiate_connection()
        self._window = window
        self.increment_flow_control_window(window - self.inbound_flow_control_window)
        # h2 would stay idle until it sees HEADERS, which the fast path may never show it.
        state = ConnectionState.CLIENT_OPEN if client_side else ConnectionState.SERVER_OPEN
        self.state_machine.state = state

    @property
    def is_in_header_block(self) -> bool:
        """Whether only CONTINUATION may follow."""
        return bool(self.incoming_buffer._headers_buffer)

    def receive_frame(self, data: bytes, stream_id: int) -> list[Event]:
        """Like `receive_data`, for one frame.  Raises ConnectionFault."""
        kind, payload = data[3], data[HEADER_BYTES:]
        if not self.has_settings and (kind != Type.SETTINGS or data[4] & Flag.ACK):
            raise ConnectionFault(Code.PROTOCOL_ERROR, "the first frame is not SETTINGS")
        self.has_settings = True
        if kind == Type.CONTINUATION and not self.is_in_header_block:  # §6.10
            # h2 would close the stream without an event, and then raise when its call responds.
            raise ConnectionFault(Code.PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        if kind == _ALTSVC:
            data = data[:3] + _UNKNOWN + data[4:]
        elif kind == Type.WINDOW_UPDATE and len(payload) == 4:
            payload = bytes((payload[0] & 0x7F,)) + payload[1:]  # h2 rejects the reserved bit
            data = data[:HEADER_BYTES] + payload
            if not any(payload) and stream_id in self.streams and not self.is_in_header_block:
                return self._stream_error(stream_id, Code.PROTOCOL_ERROR)
        try:
            return self.receive_data(data)
        except ProtocolError as error:
            # hyperframe 6.2 checks SETTINGS itself, and h2 drops the code of hyperframe's error.
            code = getattr(error.__cause__, "error_code", error.error_code)
            raise ConnectionFault(Code(code), str(error) or repr(error)) from error

    def restore_window(self, bypassed: int = 0) -> None:
        """Give the connection's window back in large steps, whatever the handlers have received.

        `bypassed`: bytes of DATA that h2 has not seen.  Raises ConnectionFault.
        """
        manager = self._inbound_flow_control_window_manager
        manager.current_window_size -= bypassed
        if manager.current_window_size < 0:
            raise ConnectionFault(Code.FLOW_CONTROL_ERROR, "DATA exceeds the connection's window")
        if manager.current_window_size <= self._window // 2:
            self.increment_flow_control_window(self._window - manager.current_window_size)

    def send_goaway(self, code: Code, why: bytes) -> None:
        """Like `close_connection`, but open streams continue."""
        last = self.highest_inbound_stream_id.to_bytes(4, "big")
        self._data_to_send += frame(Type.GOAWAY, 0, 0, last + code.to_bytes(4, "big") + why)

    def forget(self, stream_id: int) -> None:
        """Delete a stream that has closed."""
        closed_by = self.streams.pop(stream_id).closed_by
        if closed_by in (StreamClosedBy.SEND_RST_STREAM, StreamClosedBy.RECV_RST_STREAM):
            self._closed_streams[stream_id] = closed_by

    def reset(self, stream_id: int, code: Code) -> None:
        """Like `reset_stream`, in any state: the peer may have ended a stream that we refuse."""
        machine = self.streams[stream_id].state_machine
        machine.state, machine.stream_closed_by = StreamState.CLOSED, StreamClosedBy.SEND_RST_STREAM
        self._data_to_send += rst_stream(stream_id, code)

    def is_late(self, stream_id: int) -> bool:
        """Whether we have reset the stream, so that its frames are ignored, RFC 9113 §5.1."""
        return self._closed_streams.get(stream_id) is StreamClosedBy.SEND_RST_STREAM

    def _is_idle(self, stream_id: int) -> bool:
        """Whether the client has not opened this stream; a server opens none."""
        highest = self.highest_inbound_stream_id or self.highest_outbound_stream_id
        return stream_id > highest or not stream_id & 1

    # -- For the fast paths

    def _new_stream(self, stream_id: int, inbound: int, outbound: int) -> H2Stream:
        stream = self.streams[stream_id] = H2Stream(stream_id, self.config, inbound, outbound)
        stream.max_outbound_frame_size = self.max_outbound_frame_size
        return stream

    @staticmethod
    def take_data(stream: H2Stream, count: int, ends: int) -> bool:
        """Account for DATA that bypasses h2; False if the stream's state or window forbids it."""
        window, machine = stream._inbound_window_manager, stream.state_machine
        may_receive = machine.state is _OPEN or (machine.state is _ENDED_HERE and not ends)
        if not (may_receive and machine.headers_received) or count > window.current_window_size:
            return False
        window.current_window_size -= count
        if ends:
            machine.state = _HALF_CLOSED
        return True

    def take_window(self, stream_id: int, increment: int) -> bool:
        """Apply a WINDOW_UPDATE that bypasses h2; False if h2 has to see it."""
        owner = self.streams.get(stream_id) if stream_id else self
        if owner is None:
            return False
        if is_valid := 0 < increment <= MAX_WINDOW - abs(owner.outbound_flow_control_window):
            owner.outbound_flow_control_window += increment
        return is_valid

    # -- Overrides

    @property
    def open_inbound_streams(self) -> int:
        return 0  # h2 would go through all streams for each new one; the owner counts them

    def _terminate_connection(self, error_code: object) -> None:
        pass  # the owner sends a GOAWAY that says why

    def _receive_frame(self, frame: Any) -> list[Event]:
        try:
            return super()._receive_frame(frame)
        except ProtocolError as error:
            is_of_stream = frame.type <= Type.HEADERS and frame.stream_id in self.streams
            if not is_of_stream or self.inbound_flow_control_window < 0:
                raise
            return self._stream_error(frame.stream_id, Code(error.error_code))

    def _stream_error(self, stream_id: int, code: Code) -> list[Event]:
        self.reset(stream_id, code)
        return [StreamReset(stream_id=stream_id, error_code=code, remote_reset=False)]

    def _receive_data_frame(self, frame: Any) -> _Result:
        stream = self.streams.get(frame.stream_id)
        if stream is None or frame.flow_controlled_length:
            return super()._receive_data_frame(frame)
        # An empty frame is valid even if new SETTINGS have made the window negative, §6.9.2.
        window = stream._inbound_window_manager
        size, window.current_window_size = window.current_window_size, 0
        result = super()._receive_data_frame(frame)
        window.current_window_size = size
        return result

    def _handle_data_on_closed_stream(
        self, events: list[Event], exc: StreamClosedError, frame: Any
    ) -> _Result:
        if self.is_late(frame.stream_id):
            return [], []
        return super()._handle_data_on_closed_stream(events, exc, frame)

    def _receive_rst_stream_frame(self, frame: Any) -> _Result:
        if self._is_idle(frame.stream_id):
            raise ProtocolError(f"RST_STREAM on stream {frame.stream_id}, which is idle")  # §6.4
        return super()._receive_rst_stream_frame(frame)

    def _receive_settings_frame(self, frame: Any) -> _Result:
        # h2 would store each unknown setting, of which a peer can send 65,000.
        frame.settings = {name: one for name, one in frame.settings.items() if name in _SETTINGS}
        return super()._receive_settings_frame(frame)

    def _receive_priority_frame(self, frame: Any) -> _Result:
        frame.depends_on = 0  # priorities are ignored, also one that names its own stream, §5.3.2
        return super()._receive_priority_frame(frame)

    def _receive_ping_frame(self, frame: Any) -> _Result:
        acks, events = super()._receive_ping_frame(frame)
        return [] if frame.opaque_data == BANDWIDTH_PAYLOAD else acks, events  # `BandwidthPings`

    def _receive_goaway_frame(self, frame: Any) -> _Result:
        event = ConnectionTerminated()
        event.last_stream_id = frame.last_stream_id & STREAM_MASK
        event.error_code, event.additional_data = frame.error_code, frame.additional_data
        return [], [event]


class H2Server(H2Endpoint):
    """The server's side of a connection."""

    encoder: StatelessEncoder  # type: ignore[assignment]

    def __init__(self, limits: Limits, decode: Decode) -> None:
        settings = {
            SettingCodes.MAX_CONCURRENT_STREAMS: limits.concurrent_streams,
            SettingCodes.INITIAL_WINDOW_SIZE: limits.stream_window,
        }
        super().__init__(settings, limits.connection_window, decode, client_side=False)
        self.encoder = StatelessEncoder()

    def copy(self, decode: Decode) -> H2Server:
        """Copy a connection that has received only a preface, and whose output has been taken.

        That is many times as fast as handling the preface again.  The copy shares the objects that
        hold the settings, so these are replaced before each change.
        """
        new = object.__new__(H2Server)
        for name, value in vars(self).items():  # `vars(new)` would slow each later access
            setattr(new, name, value)
        new.state_machine = H2ConnectionStateMachine()
        new.state_machine.state = self.state_machine.state
        new.encoder, new.decoder = StatelessEncoder(), _Decoder(decode)
        new.encoder.owes_update = self.encoder.owes_update
        new.streams, new._header_frames, new._data_to_send = {}, [], bytearray()
        new.incoming_buffer = FrameBuffer()
        new._closed_streams = SizeLimitDict(size_limit=self.MAX_CLOSED_STREAMS)
        new._inbound_flow_control_window_manager = WindowManager(self._window)
        handlers = self._frame_dispatch_table.items()
        new._frame_dispatch_table = {kind: getattr(new, one.__name__) for kind, one in handlers}
        return new

    def end(self) -> None:
        """Break reference cycles, for which the garbage collector would stop the event loop."""
        self._frame_dispatch_table.clear()
        del self.decoder

    # -- For the fast path

    def adopt(self, stream_id: int, inbound: int, outbound: int, *, has_ended: bool) -> None:
        """Take over a stream, with these windows, whose request h2 has not seen."""
        machine = self._new_stream(stream_id, inbound, outbound).state_machine
        machine.state = _HALF_CLOSED if has_ended else _OPEN
        machine.client, machine.headers_received = False, True

    @staticmethod
    def note_headers(stream: H2Stream, ends: bool) -> None:
        """Account for HEADERS that are sent without h2."""
        machine = stream.state_machine
        machine.headers_sent = True
        if ends:
            machine.state = _ENDED_HERE if machine.state is _OPEN else _CLOSED

    # -- Overrides

    def update_settings(self, new_settings: dict[SettingCodes | int, int]) -> None:
        self.local_settings = _unshared(self.local_settings)
        super().update_settings(new_settings)

    def _receive_settings_frame(self, frame: Any) -> _Result:
        if frame.settings:
            self.remote_settings = _unshared(self.remote_settings)
        return super()._receive_settings_frame(frame)


class H2Client(H2Endpoint):
    """The client's side of a connection.

    It ignores the frames of all closed streams, as grpc-go does: a program may cancel any number of
    calls whose responses are under way.
    """

    def __init__(self, stream_window: int, connection_window: int, decode: Decode) -> None:
        settings = {SettingCodes.ENABLE_PUSH: 0, SettingCodes.INITIAL_WINDOW_SIZE: stream_window}
        super().__init__(settings, connection_window, decode, client_side=True)
        # h2 would resize its own encoder, which logs that.
        self.encoder = SimpleNamespace()  # type: ignore[assignment]

    def send_block(self, stream_id: int, block: bytes) -> H2Stream:
        """Like `send_headers` for a new stream, with fields that the owner has encoded."""
        self.encoder = SimpleNamespace(encode=lambda _: block)  # type: ignore[assignment]
        self.send_headers(stream_id, ())
        return self.streams[stream_id]

    def forget(self, stream_id: int) -> None:
        self.streams.pop(stream_id, None)

    def is_late(self, stream_id: int) -> bool:
        return stream_id not in self.streams

    # -- For the fast path

    def adopt(self, stream_id: int, inbound: int, outbound: int) -> H2Stream:
        """Take over a stream, with these windows, whose HEADERS were sent without h2."""
        stream = self._new_stream(stream_id, inbound, outbound)
        machine = stream.state_machine
        machine.state, machine.client, machine.headers_sent = _OPEN, True, True
        return stream

    @staticmethod
    def end_request(stream: H2Stream) -> None:
        """Account for END_STREAM that was sent without h2."""
        stream.state_machine.state = _ENDED_HERE

    @staticmethod
    def take_headers(stream: H2Stream) -> bool:
        """Account for a response's headers that bypass h2; False if they are not the first."""
        machine = stream.state_machine
        is_first, machine.headers_received = not machine.headers_received, True
        return is_first

    # -- Overrides

    @property
    def open_outbound_streams(self) -> int:
        return 0  # see `open_inbound_streams`

    def _receive_headers_frame(self, frame: Any) -> _Result:
        if self._is_idle(frame.stream_id):
            raise ProtocolError(f"HEADERS on stream {frame.stream_id}, which is idle")  # §5.1
        if self.is_late(frame.stream_id):
            self.decoder.decode(frame.data, raw=True)  # it may change HPACK's table
            return [], []
        return super()._receive_headers_frame(frame)


def _unshared(settings: Settings) -> Settings:
    new = Settings(settings._client)
    new._settings = {name: values.copy() for name, values in settings._settings.items()}
    return new
