"""HTTP/2 of a client connection without I/O: gives frames to h2, and its events to the streams.

h2 keeps the state of the connection and its streams, and enforces RFC 9113.  This module adds what
h2 leaves to its user: requests that wait for a window, and which of them the server may have seen.
`client_fast_path.py` has a subclass that handles the usual frames first.
Source: RFC 9113 §6.8, §8.1, §8.7; grpc/doc/PROTOCOL-HTTP2.md.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from h2 import events

from trioetcd.wire.http2.client_stream import ClientStream
from trioetcd.wire.http2.frames import (
    HEADER_BYTES,
    MAX_WINDOW,
    TRANSFER_BYTES,
    Code,
    ConnectionFault,
    Type,
    frame_at,
)
from trioetcd.wire.http2.h2_adapter import H2Client
from trioetcd.wire.http2.headers import HeaderDecoder, Headers, Request, RequestEncoder
from trioetcd.wire.http2.limits import BANDWIDTH_PAYLOAD, BandwidthPings, Budget
from trioetcd.wire.http2.send_queue import Piece, SendQueue

STREAM_WINDOW = 1 << 20  # bytes of a response that the caller may leave unread
CONNECTION_WINDOW = 16 << 20  # bytes; given back as they arrive, not as a caller reads them
OUTPUT_BYTES = 1 << 20  # that the socket has not accepted; with as many, new streams wait
MAX_STREAM_ID = (1 << 31) - 1
CONTROL_FRAMES = 10_000  # answers to pings and settings that the socket has not accepted

type Block[H] = tuple[H, Headers]
"""A translated header block, and its `:status` field if the response is informational (1xx)."""


class Goaway(NamedTuple):
    """The server's GOAWAY: it processes no streams after `last`."""

    last: int
    code: int
    text: str


class ClientConnection[H]:
    """One client connection's protocol: feed it with `receive`, and send what `take` returns.

    After a `ConnectionFault`, call `fail`, send what `take` returns and close.  `H` is what a
    header block is translated into.

    Invariants: `streams` holds the open streams.  A stream's HEADERS enter the output when it is
    opened, so the server may have seen exactly the streams that were opened before a `take`.
    """

    def __init__(
        self, interpret: Callable[[Headers], H], fields_of: Callable[[Any], Headers] = tuple
    ) -> None:
        """`interpret` translates response headers; `fields_of` gives the fields of a request."""
        self.streams: dict[int, ClientStream[H]] = {}
        self.max_streams = MAX_STREAM_ID  # until the server says otherwise
        self.is_ready = False  # the server's first SETTINGS are in effect
        self.is_accepting = True  # False: no new streams, as after GOAWAY or the last id
        self.goaway: Goaway | None = None
        self.output_bytes = 0
        # Totals of what has arrived, which show that the server is alive.
        self.data_bytes = 0
        self.pongs = 0
        self.window_updates = 0  # of streams, and those of the connection from TRANSFER_BYTES on
        self.bandwidth_pings = BandwidthPings()
        self._next_id = 1
        self._last_sent_id = 0  # the last stream of which the server may have seen a part
        self._buffer = b""  # an incomplete frame
        self._output: list[Piece] = []
        self._controls = Budget(CONTROL_FRAMES, "control frames")
        self._encoder = RequestEncoder(fields_of)
        self._decoder: HeaderDecoder[Block[H]] = HeaderDecoder(partial(_translate, interpret))
        self._head: H  # the latest block that h2 has had decoded
        self._h2 = H2Client(STREAM_WINDOW, CONNECTION_WINDOW, self._decode)
        # The server keeps every request until it is complete, and might refuse one of many.
        self._queue = SendQueue(self._h2, bypass=False, in_turns=False)
        self._put_h2()

    # -- Output

    def take(self) -> bytes:
        """Take all output; from here on the server may have seen it."""
        self._last_sent_id = self._next_id - 2
        data = b"".join(self._output)
        self._output.clear()
        self.output_bytes = self._controls.spent = 0
        return data

    def _put(self, data: Piece) -> None:
        self._output.append(data)
        self.output_bytes += len(data)

    def _put_h2(self) -> None:
        """Add what h2 has to send; call it after each call of h2, to keep the order."""
        if data := self._h2.data_to_send():
            self._put(data)

    def _pump(self) -> None:
        """Add as much of the waiting requests as the server's windows allow."""
        start = len(self._output)
        self._queue.pump(MAX_WINDOW, self._output)
        self.output_bytes += sum(map(len, self._output[start:]))

    # -- Requests

    @property
    def free_streams(self) -> int:
        """How many more streams the server accepts now."""
        return max(self.max_streams - len(self.streams), 0)

    def has_capacity(self) -> bool:
        """Whether `open` may be called."""
        return (
            len(self.streams) < self.max_streams
            and self.output_bytes < OUTPUT_BYTES
            and self.is_accepting
        )

    def maybe_sent(self, stream: ClientStream[H]) -> bool:
        """Whether the server may have seen anything of the stream."""
        return 0 < stream.stream_id <= self._last_sent_id

    def open(
        self, stream: ClientStream[H], request: Request, literals: bytes, body: bytes | None
    ) -> None:
        """Begin a stream with its headers and its whole body; None: `send` follows with the body.

        `literals` are encoded header fields that only this stream has.
        """
        block = self._encoder.encode(request) + literals
        stream_id = stream.stream_id = self._next_id
        self._next_id = stream_id + 2
        if stream_id == MAX_STREAM_ID:
            self.is_accepting = False
        self.streams[stream_id] = stream
        self._send_request(stream, block, body)

    def _send_request(self, stream: ClientStream[H], block: bytes, body: bytes | None) -> None:
        stream.h2, stream.pieces = self._h2.send_block(stream.stream_id, block), deque()
        self._put_h2()
        if body is not None:
            self.send(stream, body, end=True)

    def send(self, stream: ClientStream[H], data: bytes, *, end: bool) -> None:
        """Send more of a request; `end`: these are its last bytes."""
        stream.ends = end
        if data:
            self._queue.add(stream, data)
            self._pump()
        elif end and not stream.size:  # an empty frame needs no window
            self._h2.end_stream(stream.stream_id)
            self._put_h2()

    def reset(self, stream: ClientStream[H], code: Code = Code.CANCEL) -> None:
        """Reset a stream, unless it is closed."""
        if stream.stream_id in self.streams:
            self._h2.reset(stream.stream_id, code)
            self._put_h2()
            self._forget(stream)

    def _forget(self, stream: ClientStream[H]) -> None:
        """Delete a closed stream, with its unsent bytes."""
        del self.streams[stream.stream_id]
        self._h2.forget(stream.stream_id)
        if stream.size:
            self._queue.drop(stream.stream_id)

    def give_back(self, stream: ClientStream[H], count: int) -> None:
        """Let the server send `count` more bytes on a stream, because as many were consumed."""
        stream.owed += count
        if stream.owed >= STREAM_WINDOW // 4 and stream.stream_id in self.streams:
            self._h2.increment_flow_control_window(stream.owed, stream.stream_id)
            self._put_h2()
            stream.owed = 0

    def ping(self, payload: bytes) -> None:
        """Send a PING with eight bytes; `pongs` counts the answers."""
        self._h2.ping(payload)
        self._put_h2()

    @property
    def is_blocked(self) -> bool:
        """Whether a request waits for the server's windows."""
        return self._queue.size > 0

    def acknowledge_bandwidth_pings(self, now: float, *, was_blocked: bool) -> None:
        """Send the acknowledgements that are due.  `was_blocked`: `is_blocked` before the input."""
        if acks := self.bandwidth_pings.take_acks(now, is_output_waiting=was_blocked):
            self._put(acks)

    # -- Input

    def receive(self, data: bytes) -> None:
        """Handle bytes from the socket.

        Raises:
            ConnectionFault: the server has violated the protocol; close the connection.
        """
        buffer = self._buffer + data if self._buffer else data
        if not self.is_ready and buffer.startswith(b"HTTP/1"):
            raise ConnectionFault(Code.PROTOCOL_ERROR, "it speaks HTTP/1, not gRPC")
        self._buffer = buffer[self._read(buffer) :]
        if self._queue.ready:
            self._pump()

    @property
    def has_partial_frame(self) -> bool:
        return bool(self._buffer)

    def _read(self, buffer: bytes) -> int:
        """Handle all whole frames; return where they end."""
        at = 0
        while found := frame_at(buffer, at):
            kind, _, stream_id, end = found
            self._frame(kind, stream_id, buffer[at:end])
            at = end
        return at

    def _frame(self, kind: int, stream_id: int, data: bytes) -> None:
        """Give h2 one whole frame, with its header, and handle the events."""
        found = self._h2.receive_frame(data, stream_id)
        if kind == Type.DATA:
            self.data_bytes += len(data) - HEADER_BYTES
            self._h2.restore_window()
        self._put_h2()
        for event in found:
            if (stream := self.streams.get(stream_id)) is not None:
                self._handle(stream, event)
            else:
                self._handle_control(event)

    def _decode(self, block: bytes) -> Headers:
        """Decode a header block for h2, and keep its meaning for the event."""
        self._head, informational = self._decoder.decode(block)
        return informational

    def _handle(self, stream: ClientStream[H], event: events.Event) -> None:
        if ended := getattr(event, "stream_ended", None) is not None:
            self._end_stream(stream)
        match event:
            case events.DataReceived():
                stream.data(event.data, event.flow_controlled_length, ended)
            case events.ResponseReceived() | events.TrailersReceived():
                stream.head(self._head, ended)
            case events.StreamReset():
                self._forget(stream)
                stream.was_reset(int(event.error_code))
            case events.WindowUpdated():
                self._window_opened(stream)

    def _end_stream(self, stream: ClientStream[H]) -> None:
        """End a stream whose response is complete; unsent data is dropped, RFC 9113 §8.1."""
        if stream.ends and not stream.size:
            self._forget(stream)
        else:
            self.reset(stream, Code.NO_ERROR)

    def _window_opened(self, stream: ClientStream[H]) -> None:
        self.window_updates += 1
        self._queue.window_opened(stream.stream_id)

    def _handle_control(self, event: events.Event) -> None:
        match event:
            case events.PingReceived():
                self.bandwidth_pings.unanswered += event.ping_data == BANDWIDTH_PAYLOAD
                self._controls.spend()
            case events.PingAckReceived():
                self.pongs += 1
            case events.WindowUpdated(stream_id=0, delta=int(increment)):
                self.window_updates += increment >= TRANSFER_BYTES
            case events.RemoteSettingsChanged():
                self._controls.spend()
                self._settings_changed()
            case events.ConnectionTerminated(last_stream_id=int(last), error_code=int(code)):
                text = (event.additional_data or b"").decode("utf-8", "replace")
                self._going_away(Goaway(last, code, text))

    def _settings_changed(self) -> None:
        settings = self._h2.remote_settings
        self.is_ready, self.max_streams = True, settings.max_concurrent_streams
        self._encoder.resize(settings.header_table_size)
        self._queue.windows_changed()

    # -- Closing

    def _going_away(self, goaway: Goaway) -> None:
        """End the streams that the server will not process; they may be tried on another server."""
        if self.goaway is not None and goaway.last > self.goaway.last:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "GOAWAY increases the last stream ID")
        self.goaway, self.is_accepting = goaway, False
        for stream in [one for one in self.streams.values() if one.stream_id > goaway.last]:
            self._forget(stream)
            stream.was_lost("the server is going away", False)

    def lose(self, why: str) -> None:
        """Fail every stream, because the connection has closed."""
        self.is_accepting = False
        streams = list(self.streams.values())
        for stream in streams:
            self._forget(stream)
            stream.was_lost(why, self.maybe_sent(stream))
        if streams:
            self.take()  # dropped, since a server that is still connected would act on it

    def fail(self, fault: ConnectionFault) -> None:
        """Send GOAWAY with the fault's code."""
        self._h2.send_goaway(fault.code, fault.why.encode("ascii", "replace"))
        self._put_h2()


def _translate[H](interpret: Callable[[Headers], H], headers: Headers) -> Block[H]:
    status = dict(headers).get(b":status", b"")
    return interpret(headers), ((b":status", status),) if status.startswith(b"1") else ()
