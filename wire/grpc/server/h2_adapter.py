"""Adapter for h2, which owns SETTINGS, the connection's windows and the streams of plain HTTP.

h2 gets whole frames.  Two parts of it are replaced: how the peer's window is given back
(`ReceiveWindows`) and how headers are compressed (`StatelessEncoder`).

h2 closes the whole connection for most errors of a single stream.  So it never gets a frame with
such an error: headers are checked before in `request_headers.py`, and bodies here.  No other module
uses private attributes of h2; pyproject.toml admits only tested minor releases.
Source: RFC 9113 §5.2, §5.4.2, §6.9, §8.1.1; h2's documentation, "Flow Control".
"""

from __future__ import annotations

from typing import Any

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h2.settings
from h2.stream import H2Stream, StreamState

from trioetcd.wire.grpc.server.request_admission import SMALL_WINDOW
from trioetcd.wire.grpc.server.request_headers import are_trailers
from trioetcd.wire.grpc.server.requests import Requests
from trioetcd.wire.grpc.server.responses import Responses
from trioetcd.wire.http2.frames import (
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame,
)
from trioetcd.wire.http2.frames import window_update as window_update_frame
from trioetcd.wire.http2.headers import MAX_LIST_BYTES, Headers, StatelessEncoder, encode
from trioetcd.wire.http2.limits import Limits, ResetBudget

LAZY_PART = 16  # window / LAZY_PART bytes may come in before h2's window is charged with them

_INITIAL_WINDOW = h2.settings.SettingCodes.INITIAL_WINDOW_SIZE
_END_STREAM, _END_HEADERS = int(Flag.END_STREAM), int(Flag.END_HEADERS)
_PADDED = int(Flag.PADDED)
_TYPE_AT = 3  # in a frame's header
_RECEIVING = frozenset({StreamState.OPEN, StreamState.HALF_CLOSED_LOCAL})  # the peer may send


class ServerH2Connection(h2.connection.H2Connection):
    """h2's connection without its count of open streams, and without priorities, RFC 9113 §5.3.2.

    For every new stream h2 goes through all streams to count the open and delete the closed ones,
    which takes seconds for thousands of streams.  Here `ServerProtocol` counts, and `H2Calls`
    deletes closed streams.
    """

    @property
    def open_inbound_streams(self) -> int:
        return 0

    def _receive_priority_frame(self, frame: object) -> tuple[list[Any], list[h2.events.Event]]:
        return [], []


def new_connection(limits: Limits, encoder: StatelessEncoder) -> ServerH2Connection:
    """An h2 connection whose output begins with our SETTINGS and windows."""
    config = h2.config.H2Configuration(
        client_side=False, header_encoding=None, validate_inbound_headers=False
    )
    connection = ServerH2Connection(config)
    connection.encoder = encoder  # type: ignore[assignment]
    settings = h2.settings.SettingCodes
    connection.local_settings = h2.settings.Settings(
        client=False,
        initial_values={
            settings.MAX_CONCURRENT_STREAMS: limits.concurrent_streams,
            settings.INITIAL_WINDOW_SIZE: limits.stream_window,
            settings.MAX_HEADER_LIST_SIZE: MAX_LIST_BYTES,
        },
    )
    connection.initiate_connection()
    connection.increment_flow_control_window(
        limits.connection_window - connection.inbound_flow_control_window
    )
    return connection


class H2Adapter:
    """Gives frames to h2 and collects its events."""

    def __init__(
        self,
        connection: h2.connection.H2Connection,
        responses: Responses,
        requests: Requests,
        resets: ResetBudget,
        windows: ReceiveWindows,
    ) -> None:
        self.connection = connection
        self.events: list[h2.events.Event] = []  # of the last step
        self._responses = responses
        self._requests = requests
        self._resets = resets
        self._windows = windows

    def _acknowledged(self, event: h2.events.SettingsAcknowledged) -> None:
        change = event.changed_settings.get(_INITIAL_WINDOW)
        if change is not None:
            self._requests.window_changed(change.new_value)
        else:
            self._windows.settings_acknowledged()

    def end(self) -> None:
        """Break reference cycles after the connection has closed.

        Otherwise the garbage collector would have to find it, and would stop the event loop for
        that.
        """
        self.connection._frame_dispatch_table.clear()

    def has_stream(self, stream: int) -> bool:
        """Whether a stream is h2's, and open."""
        found = self.connection.streams.get(stream)
        return found is not None and not found.closed

    def receive_frame(self, data: bytes) -> None:
        """Give h2 one whole frame.

        Raises:
            ConnectionFault: h2 has found a fault that closes the connection.
        """
        try:
            found = self.connection.receive_data(data)
        except h2.exceptions.ProtocolError as error:
            code, why = Code(int(error.error_code)), type(error).__name__
            if data[_TYPE_AT] != Type.HEADERS:  # for these h2 quotes values, which may be secret
                why = str(error) or why
            raise ConnectionFault(code, why) from error
        for event in found:
            self._note(event)
        self._responses.put_h2()

    def _note(self, event: h2.events.Event) -> None:
        if isinstance(event, h2.events.RemoteSettingsChanged):
            self._responses.settings_changed()
        elif isinstance(event, h2.events.SettingsAcknowledged):
            self._acknowledged(event)
        elif isinstance(event, h2.events.StreamReset):
            if event.remote_reset:
                self._resets.peer_reset(event.stream_id)
            else:
                self._resets.spend()
            self._responses.send_queue.drop(event.stream_id)
            self._requests.note_reset(event.stream_id, expect_late=not event.remote_reset)
        self.events.append(event)

    def reset(self, stream: int, code: Code) -> None:
        """Reset a stream on which the peer has violated the protocol."""
        self.connection.reset_stream(stream, code)
        self._note(h2.events.StreamReset(stream_id=stream, error_code=code, remote_reset=False))
        self._responses.put_h2()

    def handle_data(self, stream: int, flags: int, data: bytes) -> bool:
        """Handle DATA of one of h2's streams; False if the frame has to go to `receive_frame`.

        An invalid frame resets the stream.  A usual frame, without END_STREAM and
        padding, only charges the stream's window and becomes an event, for which h2 takes about a
        dozen times as long.  The caller charges the connection's window.
        """
        found = self.connection.streams.get(stream)
        if found is None or found.state_machine.state not in _RECEIVING:
            return False
        count = len(data) - HEADER_BYTES
        window = found._inbound_window_manager
        if not count and window.current_window_size < 0:
            window.current_window_size = 0  # below that h2 accepts no frame, not even an empty one
        if count > window.current_window_size:
            self.reset(stream, Code.FLOW_CONTROL_ERROR)
            return True
        if found._expected_content_length is not None:
            padding = data[HEADER_BYTES] + 1 if flags & _PADDED and count else 0
            if not _fits(found, count - padding, is_last=bool(flags & _END_STREAM)):
                self.reset(stream, Code.PROTOCOL_ERROR)
                return True
            return False
        if flags or not count:
            return False
        window.window_consumed(count)
        event = h2.events.DataReceived(stream_id=stream)
        event.data = data[HEADER_BYTES:]
        event.flow_controlled_length = count
        self.events.append(event)
        return True

    def open_window(self, stream: int, increment: int) -> None:
        """Handle WINDOW_UPDATE of one of h2's streams."""
        found = self.connection.streams[stream]
        if found.outbound_flow_control_window + increment <= MAX_WINDOW:
            found.outbound_flow_control_window += increment
        else:  # h2 resets the stream. The frame is rebuilt, since h2 rejects the reserved bit.
            self.receive_frame(window_update_frame(stream, increment))

    def trailers(self, stream: int, flags: int, headers: Headers) -> None:
        """End a request with its trailers, whose fields mean nothing here."""
        if self.connection.streams[stream].state_machine.state not in _RECEIVING:
            self.reset(stream, Code.STREAM_CLOSED)
        elif not flags & _END_STREAM or not are_trailers(headers):
            self.reset(stream, Code.PROTOCOL_ERROR)
        else:
            end = frame(Type.DATA, _END_STREAM, stream, b"")
            if not self.handle_data(stream, _END_STREAM, end):
                self.receive_frame(end)

    def receive_headers(self, stream: int, flags: int, headers: Headers) -> None:
        """Give h2 a decoded header block, re-encoded so that it needs no dynamic table."""
        block = encode(headers)
        kind, end_stream = Type.HEADERS, flags & _END_STREAM
        while len(block) > MAX_FRAME_BYTES:
            self.receive_frame(frame(kind, end_stream, stream, block[:MAX_FRAME_BYTES]))
            block = block[MAX_FRAME_BYTES:]
            kind, end_stream = Type.CONTINUATION, 0
        self.receive_frame(frame(kind, end_stream | _END_HEADERS, stream, block))


def _fits(stream: H2Stream, count: int, *, is_last: bool) -> bool:
    """Whether `count` more bytes agree with the request's content-length, RFC 9113 §8.1.1."""
    expected = stream._expected_content_length or 0
    received = stream._actual_content_length + count
    return received == expected if is_last else received <= expected


class ReceiveWindows:
    """The connection's receive window, and the initial window of its streams.

    The connection's window is given back as bytes arrive, whatever their stream.  A handler that
    does not receive its messages is limited by its stream's window, so it blocks no other stream.
    """

    def __init__(
        self, connection: h2.connection.H2Connection, responses: Responses, window: int
    ) -> None:
        self.uncharged = 0  # DATA bytes that did not go through h2
        self.charged = 0  # DATA bytes that h2 has seen
        self.settles_at = window // LAZY_PART  # sum of both at which `settle` is due
        self._connection = connection
        self._manager = connection._inbound_flow_control_window_manager
        self._responses = responses
        self._is_acknowledged = False  # the peer has acknowledged our first SETTINGS
        self._is_small = False

    def shrink_initial_window(self) -> None:
        """Announce SMALL_WINDOW as the initial window of streams.

        An acknowledgement does not say which SETTINGS it is for, so the second SETTINGS wait until
        the first are acknowledged.
        """
        self._is_small = True
        if self._is_acknowledged:
            window = min(SMALL_WINDOW, self._connection.local_settings.initial_window_size)
            self._connection.update_settings({_INITIAL_WINDOW: window})
            self._responses.put_h2()

    def settings_acknowledged(self) -> None:
        if not self._is_acknowledged:
            self._is_acknowledged = True
            if self._is_small:
                self.shrink_initial_window()

    def settle(self) -> None:
        """Charge the window for the bytes that came in, and let the peer send as many again.

        Raises:
            ConnectionFault: the peer has sent more than the window allowed.
        """
        owed = self.charged + self.uncharged
        try:
            self._manager.window_consumed(self.uncharged)
        except h2.exceptions.FlowControlError as error:
            raise ConnectionFault(Code.FLOW_CONTROL_ERROR, str(error)) from error
        self.charged = self.uncharged = 0
        increment = self._manager.process_bytes(owed)
        if increment:
            self._responses.put(window_update_frame(0, increment))
