"""Output of a client connection: requests, as far as the server's windows allow.

Pure.  A request that fits goes out at once, as HEADERS and one DATA; any other waits until a window
opens, short requests first.
Source: RFC 9113 §5.2, §6.9.
"""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from typing import Any, Generic, TypeVar

from trioetcd.wire.http2.frames import (
    DEFAULT_WINDOW,
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame,
    rst_stream,
    window_update,
)
from trioetcd.wire.http2.hpack_decoder import Headers
from trioetcd.wire.http2.request_encoder import Request, RequestEncoder

OUTPUT_BYTES = 1 << 20  # that the socket has not taken; with as many, new streams wait
MAX_STREAM_ID = (1 << 31) - 1
CONTROL_FRAMES = 10_000  # answers to pings and settings that the socket has not taken

_HEADERS_BYTES = 2 * HEADER_BYTES
_END_HEADERS, _END_STREAM = int(Flag.END_HEADERS), int(Flag.END_STREAM)
_pack = Struct(">xHHI").pack  # a frame's header, if it is not long: type and flags are one number
_WHOLE_HEADERS = Type.HEADERS << 8 | _END_HEADERS
_LAST_DATA = Type.DATA << 8 | _END_STREAM


class OutgoingRequest:
    """The sending half of one stream.  Subclasses add the receiving half."""

    # Class attributes are defaults: a request that goes out at once sets its id alone.
    stream_id = 0  # given when it is opened
    send_window = 0
    ends = False  # the unsent bytes are the last ones
    is_open = False  # END_STREAM is not sent yet
    is_untouched = False  # all was sent at once, and nothing of a body has come back
    _data = b""
    _at = 0  # of `_data`, so much has gone out

    @property
    def unsent(self) -> int:
        """Bytes that wait for the server's windows."""
        return len(self._data) - self._at

    def add(self, data: bytes) -> None:
        self._data = self._data[self._at :] + data
        self._at = 0

    def next_piece(self, size: int) -> bytes:
        """Take the next bytes to send."""
        piece = self._data[self._at : self._at + size]
        self._at += len(piece)
        return piece

    def drop(self) -> None:
        """Drop the unsent bytes; nothing more is sent."""
        self.is_open = False
        self._data = b""
        self._at = 0

    def progressed(self) -> None:
        """Called after bytes of the request were sent."""


S = TypeVar("S", bound=OutgoingRequest)


class ClientOutput(Generic[S]):
    """The streams of a client connection, its output, and the server's windows.

    Invariants: `streams` holds the streams that were opened and are not over, with odd numbers
    below `_next_id`.  `_blocked` holds exactly those with unsent bytes, oldest first.
    """

    def __init__(self, fields_of: Callable[[Any], Headers]) -> None:
        self.streams: dict[int, S] = {}
        self.most_streams = MAX_STREAM_ID  # until the server says otherwise
        self.is_accepting = True  # False: no new streams, GOAWAY has come or all ids are used
        self._next_id = 1
        self._handed_over = 0  # the last stream of which the server may have seen a part
        self.window = DEFAULT_WINDOW  # of the connection
        self.initial_window = DEFAULT_WINDOW  # of a new stream
        # The largest body that one frame of a new stream can hold
        self._one_frame_bytes = MAX_FRAME_BYTES
        self.frame_bytes = MAX_FRAME_BYTES  # the largest DATA the server takes
        self._blocked: dict[int, S] = {}
        self._short: dict[int, S] = {}  # those of them that one frame could end when they began
        self._output: list[bytes] = []
        self._controls = 0  # control frames in `_output`
        self._headers = RequestEncoder(fields_of)
        self.output_bytes = 0

    # -- Output

    def put(self, data: bytes) -> None:
        self._output.append(data)
        self.output_bytes += len(data)

    def put_control(self, data: bytes) -> None:
        """Add the answer to a PING or SETTINGS frame.

        Raises:
            ConnectionFault: the server causes more of them than it reads.
        """
        self._controls += 1
        if self._controls > CONTROL_FRAMES:
            raise ConnectionFault(Code.ENHANCE_YOUR_CALM, "too many control frames")
        self.put(data)

    def take(self) -> bytes:
        """Take all output; from here on the server may have seen it."""
        self._handed_over = self._next_id - 2
        data = b"".join(self._output)
        self._output.clear()
        self.output_bytes = self._controls = 0
        return data

    # -- Requests

    @property
    def free_streams(self) -> int:
        """How many more streams the server accepts now."""
        return max(self.most_streams - len(self.streams), 0)

    def has_room(self) -> bool:
        """Whether `open` may be called."""
        return (
            len(self.streams) < self.most_streams
            and self.output_bytes < OUTPUT_BYTES
            and self.is_accepting
        )

    def maybe_sent(self, stream: OutgoingRequest) -> bool:
        """Whether the server may have seen anything of the stream."""
        return 0 < stream.stream_id <= self._handed_over

    def open(self, stream: S, request: Request, literals: bytes, body: bytes | None) -> None:
        """Begin a stream with its headers and its whole body; None: `send` follows with the body.

        `literals` are encoded header fields that only this stream has.
        """
        stream_id = stream.stream_id = self._next_id
        self._next_id = stream_id + 2
        if stream_id == MAX_STREAM_ID:
            self.is_accepting = False
        self.streams[stream_id] = stream
        block = self._headers.encode(request) + literals
        size = len(block)
        if body is not None and size <= MAX_FRAME_BYTES:
            length = len(body)
            if length <= self._one_frame_bytes and length <= self.window:
                self.window -= length
                stream.is_untouched = True
                self._output += (
                    _pack(size, _WHOLE_HEADERS, stream_id),
                    block,
                    _pack(length, _LAST_DATA, stream_id),
                    body,
                )
                self.output_bytes += size + length + _HEADERS_BYTES
                return
        stream.is_open = True
        stream.send_window = self.initial_window
        self._put_block(stream_id, block)
        if body is not None:
            self.send(stream, body, end=True)

    def _put_block(self, stream_id: int, block: bytes) -> None:
        first, rest = block[:MAX_FRAME_BYTES], block[MAX_FRAME_BYTES:]
        self.put(frame(Type.HEADERS, 0 if rest else _END_HEADERS, stream_id, first))
        while rest:
            piece, rest = rest[:MAX_FRAME_BYTES], rest[MAX_FRAME_BYTES:]
            self.put(frame(Type.CONTINUATION, 0 if rest else _END_HEADERS, stream_id, piece))

    def send(self, stream: S, data: bytes, *, end: bool) -> None:
        """Send more of a request; `end`: these are its last bytes."""
        size = len(data)
        if (
            0 < size <= min(self.window, stream.send_window, self.frame_bytes)
            and stream.stream_id not in self._blocked
        ):
            self.put(frame(Type.DATA, _END_STREAM if end else 0, stream.stream_id, data))
            self.window -= size
            stream.send_window -= size
            stream.ends, stream.is_open = end, not end
            return
        stream.add(data)
        stream.ends = stream.ends or end
        if stream.stream_id not in self._blocked:  # else it waits, and no window has changed
            self._blocked[stream.stream_id] = stream
            if stream.unsent <= self.frame_bytes:
                self._short[stream.stream_id] = stream
            while self._send_frame(stream) and stream.stream_id in self._blocked:
                pass

    def reset(self, stream: S, code: Code = Code.CANCEL) -> None:
        """Reset a stream, unless it is over."""
        if self.streams.pop(stream.stream_id, None) is not None:
            self.forget(stream)
            self.put(rst_stream(stream.stream_id, code))

    def forget(self, stream: S) -> None:
        """Drop what a stream has not sent; it is over."""
        stream.drop()
        self._blocked.pop(stream.stream_id, None)
        self._short.pop(stream.stream_id, None)

    def flush(self) -> None:
        """Send what the windows allow: short requests first, then those of the oldest streams.

        The server keeps every request until it is complete.  If large requests went out side by
        side, it would have to keep them all, and might refuse some.
        """
        for stream in [*self._short.values(), *self._blocked.values()]:
            if self.window <= 0:  # thousands may wait
                return
            while stream.stream_id in self._blocked and self._send_frame(stream):
                pass

    def _send_frame(self, stream: S) -> bool:
        """Send one frame; False if the windows are shut."""
        size = min(self.window, stream.send_window, self.frame_bytes, stream.unsent)
        if size <= 0 and stream.unsent:
            return False
        piece = stream.next_piece(max(size, 0))
        is_last = stream.ends and not stream.unsent
        if not stream.unsent:
            del self._blocked[stream.stream_id]
            self._short.pop(stream.stream_id, None)
        if piece or is_last:
            flags = _END_STREAM if is_last else 0
            self.put(frame(Type.DATA, flags, stream.stream_id, piece))
            self.window -= len(piece)
            stream.send_window -= len(piece)
            stream.is_open = not is_last
            stream.progressed()
        return True

    # -- The server's windows and settings

    def open_window(self, increment: int) -> None:
        """Handle WINDOW_UPDATE of the connection."""
        self.window += increment
        if self.window > MAX_WINDOW:
            raise ConnectionFault(Code.FLOW_CONTROL_ERROR, "window grows past 2^31-1")
        self.flush()

    def set_initial_window(self, size: int) -> None:
        """Move the windows of open streams, too, RFC 9113 §6.9.2.  The caller has to `flush`."""
        difference, self.initial_window = size - self.initial_window, size
        self._one_frame_bytes = min(size, MAX_FRAME_BYTES)
        for stream in self.streams.values():
            stream.send_window += difference
            if stream.send_window > MAX_WINDOW:
                raise ConnectionFault(Code.FLOW_CONTROL_ERROR, "window grows past 2^31-1")

    def resize_table(self, most: int) -> None:
        """Limit the server's HPACK table to `most` bytes."""
        self._headers.resize(most)

    def give_window(self, stream_id: int, increment: int) -> None:
        """Let the server send `increment` more bytes on a stream, or, with 0, on the connection."""
        self.put(window_update(stream_id, increment))
