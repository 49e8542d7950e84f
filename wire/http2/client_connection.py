"""The client's side of an HTTP/2 connection, without I/O.

Received frames go straight to their streams, and each distinct header block is decoded once.  A
request that fits the server's windows is sent at once, as HEADERS and one DATA frame; any other
waits until a window opens, short requests first.

h2 is not used, because it alone would take twice as long as a whole unary call does.  So this
module implements the rules of RFC 9113 itself; they are few for a client that accepts no pushes and
sends one HEADERS frame per stream.
Source: RFC 9113 §5, §6; grpc/doc/PROTOCOL-HTTP2.md.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from struct import Struct
from typing import Any, Generic, NamedTuple, TypeVar

from trioetcd.wire.http2.frames import (
    DEFAULT_WINDOW,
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
    rst_stream,
    unpadded,
    window_update,
)
from trioetcd.wire.http2.headers import (
    MAX_LIST_BYTES,
    BlockFrames,
    HeaderDecoder,
    Headers,
    Request,
    RequestEncoder,
)
from trioetcd.wire.http2.limits import Limits

STREAM_WINDOW = 1 << 20  # bytes of a response that the caller may leave unread
CONNECTION_WINDOW = 16 << 20  # bytes; given back as they arrive, not as a caller reads them
PREFIX_BYTES = 5  # of a body: gRPC's compressed flag and length
OUTPUT_BYTES = 1 << 20  # that the socket has not accepted; with as many, new streams wait
MAX_STREAM_ID = (1 << 31) - 1
CONTROL_FRAMES = 10_000  # answers to pings and settings that the socket has not accepted

_HEADERS_BYTES = 2 * HEADER_BYTES
_END_HEADERS, _END_STREAM = int(Flag.END_HEADERS), int(Flag.END_STREAM)
_pack = Struct(">xHHI").pack  # a frame's header, if it is not long: type and flags are one number
_WHOLE_HEADERS = Type.HEADERS << 8 | _END_HEADERS
_LAST_DATA = Type.DATA << 8 | _END_STREAM
_DATA, _HEADERS = int(Type.DATA), int(Type.HEADERS)
_LAST_HEADERS = _END_HEADERS | _END_STREAM
_PLAIN_HEADERS = (_END_HEADERS, _LAST_HEADERS)
_PADDED = int(Flag.PADDED)
_LARGEST_DATA = MAX_FRAME_BYTES << 8 | _DATA  # as the first four bytes of a frame
_unpack = HEADER.unpack_from
_ID_BYTES = 4  # the stream id, at the end of a frame's header

H = TypeVar("H")


class ClientStream(ABC, Generic[H]):
    """One stream: sends a request, and is called with the parts of the response.

    `H` is what a header block is translated into.  The connection deletes the stream before it
    calls `head` or `data` with `ended`, `was_reset` or `was_lost`, and calls nothing afterwards.
    """

    # Class attributes are defaults: a request that goes out at once sets its id alone.
    stream_id = 0  # given when it is opened
    send_window = 0
    ends = False  # the unsent bytes are the last ones
    is_open = False  # END_STREAM is not sent yet
    is_untouched = False  # all was sent at once, and nothing of a body has come back
    _data = b""
    _at = 0  # bytes of `_data` that were sent
    receive_window = STREAM_WINDOW
    owed = 0  # bytes consumed whose window is not given back yet

    # -- The request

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

    # -- The response

    @abstractmethod
    def head(self, head: H, ended: bool) -> None:
        """Handle a header block: the response's headers or its trailers."""

    @abstractmethod
    def data(self, data: bytes, taken: int, ended: bool) -> None:
        """Handle bytes of the body; they used `taken` bytes of the window, see `give_back`."""

    def whole_response(self, head: H, data: bytes, trailers: H) -> bool:
        """Handle a whole response at once.  False: `head` and `data` are called with its parts."""
        return False

    def similar_response(self, message: bytes) -> bool:
        """Handle a response that matches one given to `whole_response`, except for its message.

        `message` is the body after its first PREFIX_BYTES, see `ResponsePattern`.
        """
        return False

    @abstractmethod
    def was_reset(self, code: int) -> None:
        """Handle RST_STREAM from the server."""

    @abstractmethod
    def was_lost(self, why: str, maybe_sent: bool) -> None:
        """The connection has closed, or the server will not process this stream.

        `maybe_sent`: the server may have seen a part of the request.
        """


class Setting:
    """Identifiers in SETTINGS, RFC 9113 §6.5.2."""

    HEADER_TABLE_SIZE = 1
    ENABLE_PUSH = 2
    MAX_CONCURRENT_STREAMS = 3
    INITIAL_WINDOW_SIZE = 4
    MAX_FRAME_SIZE = 5
    MAX_HEADER_LIST_SIZE = 6


class Goaway(NamedTuple):
    """The server's GOAWAY: it processes no streams after `last`."""

    last: int
    code: int
    text: str


class ClientConnection(Generic[H]):
    """One client connection's protocol: feed it with `receive`, and send what `take` returns.

    After a `ConnectionFault`, call `fail`, send what `take` returns and close.  `H` is what a
    header block is translated into.

    Invariants: `streams` holds the open streams, with odd ids below `_next_id`.  `_blocked` holds
    exactly those with unsent bytes, oldest first.
    """

    def __init__(
        self, interpret: Callable[[Headers], H], fields_of: Callable[[Any], Headers] = tuple
    ) -> None:
        """`interpret` translates response headers; `fields_of` gives the fields of a request."""
        self.streams: dict[int, ClientStream[H]] = {}
        self.max_streams = MAX_STREAM_ID  # until the server says otherwise
        self.is_accepting = True  # False: no new streams, GOAWAY has arrived or all ids are used
        self._next_id = 1
        self._last_sent_id = 0  # the last stream of which the server may have seen a part
        self.window = DEFAULT_WINDOW  # of the connection
        self.initial_window = DEFAULT_WINDOW  # of a new stream
        # The largest body that one frame of a new stream can hold
        self._one_frame_bytes = MAX_FRAME_BYTES
        self.frame_bytes = MAX_FRAME_BYTES  # the largest DATA that the server accepts
        self._blocked: dict[int, ClientStream[H]] = {}
        self._short: dict[int, ClientStream[H]] = {}  # those of them that fitted one frame
        self._output: list[bytes] = []
        self._controls = 0  # control frames in `_output`
        self._headers = RequestEncoder(fields_of)
        self.output_bytes = 0
        self._decoder = HeaderDecoder(interpret)
        self._limits = Limits()
        self._buffer = b""
        self._block: BlockFrames | None = None
        self.unreturned = 0  # DATA bytes for which the connection's window is not given back
        self._last_size = 0  # bytes of the last response that was handled whole
        self._pattern: ResponsePattern | None = None
        self.is_ready = False  # the server's first SETTINGS have arrived
        self.goaway: Goaway | None = None
        self.pongs = 0
        self.window_updates = 0  # of streams
        self._send_preface()

    def _send_preface(self) -> None:
        settings = (
            (Setting.ENABLE_PUSH, 0),
            (Setting.INITIAL_WINDOW_SIZE, STREAM_WINDOW),
            (Setting.MAX_HEADER_LIST_SIZE, MAX_LIST_BYTES),
        )
        payload = b"".join(k.to_bytes(2, "big") + v.to_bytes(4, "big") for k, v in settings)
        self.put(PREFACE + frame(Type.SETTINGS, 0, 0, payload))
        self.give_window(0, CONNECTION_WINDOW - DEFAULT_WINDOW)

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
        self._last_sent_id = self._next_id - 2
        data = b"".join(self._output)
        self._output.clear()
        self.output_bytes = self._controls = 0
        return data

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

    def send(self, stream: ClientStream[H], data: bytes, *, end: bool) -> None:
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

    def reset(self, stream: ClientStream[H], code: Code = Code.CANCEL) -> None:
        """Reset a stream, unless it is closed."""
        if self.streams.pop(stream.stream_id, None) is not None:
            self.forget(stream)
            self.put(rst_stream(stream.stream_id, code))

    def forget(self, stream: ClientStream[H]) -> None:
        """Drop the unsent bytes of a closed stream."""
        stream.drop()
        self._blocked.pop(stream.stream_id, None)
        self._short.pop(stream.stream_id, None)

    def flush(self) -> None:
        """Send what the windows allow: short requests first, then those of the oldest streams.

        The server keeps every request until it is complete.  If large requests were sent
        concurrently, it would have to keep them all, and might refuse some.
        """
        for stream in [*self._short.values(), *self._blocked.values()]:
            if self.window <= 0:  # thousands may wait
                return
            while stream.stream_id in self._blocked and self._send_frame(stream):
                pass

    def _send_frame(self, stream: ClientStream[H]) -> bool:
        """Send one frame; False if the windows are closed."""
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

    def resize_table(self, limit: int) -> None:
        """Limit the server's HPACK table to `limit` bytes."""
        self._headers.resize(limit)

    def give_window(self, stream_id: int, increment: int) -> None:
        """Let the server send `increment` more bytes on a stream, or, with 0, on the connection."""
        self.put(window_update(stream_id, increment))

    def give_back(self, stream: ClientStream[H], count: int) -> None:
        """Let the server send `count` more bytes on a stream, because as many were consumed."""
        stream.owed += count
        if stream.owed >= STREAM_WINDOW // 4 and stream.stream_id in self.streams:
            stream.receive_window += stream.owed
            self.give_window(stream.stream_id, stream.owed)
            stream.owed = 0

    def ping(self, payload: bytes) -> None:
        """Send a PING with eight bytes; `pongs` counts the answers."""
        self.put(frame(Type.PING, 0, 0, payload))

    # -- Receiving

    def receive(self, data: bytes) -> None:
        """Handle bytes from the socket.

        Raises:
            ConnectionFault: the server has violated the protocol; close the connection.
        """
        buffer = self._buffer + data if self._buffer else data
        at, size = self._read_similar(buffer, 0) if self._block is None else 0, len(buffer)
        unpack, streams, known = _unpack, self.streams, self._decoder.get
        while size - at >= HEADER_BYTES:
            kind, flags, stream_id = unpack(buffer, at)
            length, kind = kind >> 8, kind & 0xFF
            start = at + HEADER_BYTES
            at = start + length
            if length > MAX_FRAME_BYTES:
                is_old = not self.is_ready and buffer.startswith(b"HTTP/1")
                why = "it speaks HTTP/1, not gRPC" if is_old else f"frame of {length} bytes"
                raise ConnectionFault(Code.FRAME_SIZE_ERROR, why)
            if at > size:
                at = start - HEADER_BYTES
                break
            payload = buffer[start:at]
            stream = streams.get(stream_id)
            if stream is None or self._block is not None:
                self._other_frame(kind, flags, stream_id & STREAM_MASK, payload)
            elif kind == _HEADERS and flags in _PLAIN_HEADERS:
                head = known(payload)
                if head is None:
                    head = self._decoder.decode(payload)
                if flags != _END_HEADERS:
                    self._end_stream(stream)
                    stream.head(head, True)
                elif end := self._whole(stream, head, buffer, at):
                    self._remember_pattern(buffer[start - HEADER_BYTES : end])
                    at = self._read_similar(buffer, end)
                else:
                    stream.head(head, False)
            elif kind == _DATA and not flags & _PADDED:
                self._data(stream, flags, payload, length)
            else:
                self._other_frame(kind, flags, stream_id, payload)
        self._buffer = buffer[at:] if at < size else b""
        if self.unreturned >= CONNECTION_WINDOW // 4:
            self.give_window(0, self.unreturned)
            self.unreturned = 0

    def _whole(self, stream: ClientStream[H], head: H, buffer: bytes, at: int) -> int:
        """Handle a response whose DATA and trailers start at `at`; return where they end, or 0.

        Nearly all responses are HEADERS, one DATA and HEADERS that come together.  Handling them as
        one is a third faster than frame by frame.  0 means that this response is another kind.
        """
        size, stream_id = len(buffer), stream.stream_id
        start = at + HEADER_BYTES
        if start > size or stream.receive_window != STREAM_WINDOW:
            return 0  # the frames are incomplete, or there was DATA before
        length, flags, owner = _unpack(buffer, at)
        middle = start + (length >> 8)
        last = middle + HEADER_BYTES
        if length & 0xFF or length > _LARGEST_DATA or flags or owner != stream_id or last > size:
            return 0
        length, flags, owner = _unpack(buffer, middle)
        end: int = last + (length >> 8)
        if length & 0xFF != _HEADERS or flags != _LAST_HEADERS or owner != stream_id or end > size:
            return 0
        trailers = self._decoder.get(buffer[last:end])
        if trailers is None:
            return 0
        if not stream.whole_response(head, buffer[start:middle], trailers):
            return 0
        self.unreturned += middle - start
        self._end_stream(stream)
        return end

    def _remember_pattern(self, answer: bytes) -> None:
        """Make a pattern of a response if the one before had the same size: more may follow."""
        if len(answer) == self._last_size:
            self._pattern = ResponsePattern(answer, self._decoder.changes)
        self._last_size = len(answer)

    def _read_similar(self, buffer: bytes, at: int) -> int:
        """Handle all responses from `at` on that match the pattern; return where they end."""
        pattern = self._pattern
        if pattern is None or pattern.table_changes != self._decoder.changes:
            return at
        end = pattern.deliver(buffer, at, self.streams)
        self.unreturned += (end - at) // pattern.size * pattern.body_bytes
        return end

    def _data(self, stream: ClientStream[H], flags: int, data: bytes, taken: int) -> None:
        self.unreturned += taken
        stream.receive_window -= taken
        stream.is_untouched = False
        if stream.receive_window < 0:
            raise ConnectionFault(Code.FLOW_CONTROL_ERROR, "more data than the window allows")
        ended = bool(flags & _END_STREAM)
        if ended:
            self._end_stream(stream)
        stream.data(data, taken, ended)

    def _end_stream(self, stream: ClientStream[H]) -> None:
        """End a stream whose response is complete; unsent data is dropped, RFC 9113 §8.1."""
        if stream.is_open:
            self.reset(stream, Code.NO_ERROR)
        else:
            del self.streams[stream.stream_id]

    def _other_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        """Handle any frame that is not an ordinary one of an open stream."""
        if self._block is not None:
            self._continue_block(kind, flags, stream_id, payload)
        elif not self.is_ready and kind != Type.SETTINGS:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "the first frame is not SETTINGS")
        elif kind == Type.SETTINGS:
            self._settings(flags, stream_id, payload)
        elif kind == Type.PING:
            self._ping(flags, stream_id, payload)
        elif kind == Type.GOAWAY:
            self._goaway(stream_id, payload)
        elif kind == Type.WINDOW_UPDATE:
            self._window_update(stream_id, payload)
        elif kind == Type.RST_STREAM:
            self._rst_stream(stream_id, payload)
        elif kind == Type.HEADERS:
            self._check_known(stream_id)
            self._block = BlockFrames(stream_id, flags, payload, self._limits)
            if flags & _END_HEADERS:
                self._block_done()
        elif kind == Type.DATA:
            self._unusual_data(flags, stream_id, payload)
        elif kind in (Type.PUSH_PROMISE, Type.CONTINUATION):
            raise ConnectionFault(Code.PROTOCOL_ERROR, f"unexpected {Type(kind).name}")
        elif kind == Type.PRIORITY and len(payload) != 5:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "PRIORITY has a wrong size")

    def _check_known(self, stream_id: int) -> None:
        """Raise ConnectionFault unless this side has opened the stream; it may be closed."""
        if not stream_id & 1 or stream_id >= self._next_id:
            raise ConnectionFault(Code.PROTOCOL_ERROR, f"stream {stream_id} was never opened")

    # -- Header blocks

    def _continue_block(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        assert self._block is not None
        if kind != Type.CONTINUATION or stream_id != self._block.stream:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "header block interrupted")
        self._block.add(payload)
        if flags & _END_HEADERS:
            self._block_done()

    def _block_done(self) -> None:
        """Decode a complete block, also for a closed stream: it may change HPACK's table."""
        assert self._block is not None
        block, self._block = self._block, None
        head = self._decoder.decode(block.bytes)
        stream = self.streams.get(block.stream)
        if stream is not None:
            ended = bool(block.flags & _END_STREAM)
            if ended:
                self._end_stream(stream)
            stream.head(head, ended)

    # -- Other frames

    def _unusual_data(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Handle DATA that has padding, or belongs to a closed stream."""
        self._check_known(stream_id)
        stream = self.streams.get(stream_id)
        if stream is not None:
            self._data(stream, flags, unpadded(payload, flags), len(payload))
        else:
            self.unreturned += len(payload)

    def _settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "SETTINGS on a stream")
        if len(payload) % 6 or (flags & Flag.ACK and payload):
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "SETTINGS has a wrong size")
        if flags & Flag.ACK:
            return
        for at in range(0, len(payload), 6):
            name = int.from_bytes(payload[at : at + 2], "big")
            self._set(name, int.from_bytes(payload[at + 2 : at + 6], "big"))
        self.is_ready = True
        # The acknowledgement goes first: only then does the server expect the new windows.
        self.put_control(frame(Type.SETTINGS, Flag.ACK, 0, b""))
        self.flush()

    def _set(self, name: int, value: int) -> None:
        if name == Setting.HEADER_TABLE_SIZE:
            self.resize_table(value)
        elif name == Setting.ENABLE_PUSH and value:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "the server set SETTINGS_ENABLE_PUSH")
        elif name == Setting.MAX_CONCURRENT_STREAMS:
            self.max_streams = value
        elif name == Setting.INITIAL_WINDOW_SIZE:
            if value > MAX_WINDOW:
                raise ConnectionFault(Code.FLOW_CONTROL_ERROR, "initial window is too large")
            self.set_initial_window(value)
        elif name == Setting.MAX_FRAME_SIZE:
            if not MAX_FRAME_BYTES <= value < 1 << 24:
                raise ConnectionFault(Code.PROTOCOL_ERROR, "impossible frame size")
            self.frame_bytes = value

    def _ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "PING on a stream")
        if len(payload) != 8:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "PING has a wrong size")
        if flags & Flag.ACK:
            self.pongs += 1
        else:
            self.put_control(frame(Type.PING, Flag.ACK, 0, payload))

    def _window_update(self, stream_id: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "WINDOW_UPDATE has a wrong size")
        increment = int.from_bytes(payload, "big") & STREAM_MASK
        if not stream_id:
            if not increment:
                raise ConnectionFault(Code.PROTOCOL_ERROR, "WINDOW_UPDATE with an increment of 0")
            self.open_window(increment)
            return
        self._check_known(stream_id)
        stream = self.streams.get(stream_id)
        if stream is None:
            return
        stream.send_window += increment
        self.window_updates += 1
        if not increment or stream.send_window > MAX_WINDOW:
            code = Code.FLOW_CONTROL_ERROR if increment else Code.PROTOCOL_ERROR
            self.reset(stream, code)
            stream.was_reset(code)
        else:
            self.flush()

    def _rst_stream(self, stream_id: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "RST_STREAM has a wrong size")
        self._check_known(stream_id)
        stream = self.streams.pop(stream_id, None)
        if stream is not None:
            self.forget(stream)
            stream.was_reset(int.from_bytes(payload, "big"))

    # -- Closing

    def _goaway(self, stream_id: int, payload: bytes) -> None:
        """End the streams that the server will not process; they may be tried on another server."""
        if stream_id:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "GOAWAY on a stream")
        if len(payload) < 8:
            raise ConnectionFault(Code.FRAME_SIZE_ERROR, "GOAWAY has a wrong size")
        last = int.from_bytes(payload[:4], "big") & STREAM_MASK
        code = int.from_bytes(payload[4:8], "big")
        if self.goaway is not None and last > self.goaway.last:
            raise ConnectionFault(Code.PROTOCOL_ERROR, "GOAWAY increases the last stream ID")
        self.goaway = Goaway(last, code, payload[8:].decode("utf-8", "replace"))
        self.is_accepting = False
        for stream in [one for one in self.streams.values() if one.stream_id > last]:
            del self.streams[stream.stream_id]
            self.forget(stream)
            stream.was_lost("the server is going away", False)

    def lose(self, why: str) -> None:
        """Fail every stream, because the connection has closed."""
        self.is_accepting = False
        streams = list(self.streams.values())
        self.streams.clear()
        for stream in streams:
            self.forget(stream)
            stream.was_lost(why, self.maybe_sent(stream))
        if streams:
            self.take()  # dropped, since a server that is still connected would act on it

    def fail(self, fault: ConnectionFault) -> None:
        """Send GOAWAY with the fault's code."""
        why = fault.why.encode("ascii", "replace")
        payload = (0).to_bytes(4, "big") + fault.code.to_bytes(4, "big") + why
        self.put(frame(Type.GOAWAY, 0, 0, payload))


class ResponsePattern:
    """The layout of one response (HEADERS, DATA, HEADERS), to be matched with those after it.

    Responses to calls of one kind differ only in the stream id and the message.  Unpacking a whole
    run with one `struct` takes a third of the time that parsing frame by frame takes.
    """

    __slots__ = ("_fixed", "_row", "body_bytes", "size", "table_changes")

    def __init__(self, answer: bytes, table_changes: int) -> None:
        """`table_changes`: the pattern is valid while the HPACK decoder has this count."""
        fixed = HEADER_BYTES - _ID_BYTES
        head_bytes = _length_at(answer, 0)
        body_bytes = _length_at(answer, HEADER_BYTES + head_bytes)
        trailer_bytes = len(answer) - head_bytes - body_bytes - 3 * HEADER_BYTES
        self._row = Struct(
            f">{fixed}sI{head_bytes + fixed}sI{PREFIX_BYTES}s{body_bytes - PREFIX_BYTES}s"
            f"{fixed}sI{trailer_bytes}s"
        )
        self._fixed = self._row.unpack(answer)[::2]
        self.size = len(answer)
        self.body_bytes = body_bytes
        self.table_changes = table_changes

    def deliver(self, buffer: bytes, at: int, streams: dict[int, ClientStream[H]]) -> int:
        """Give the messages, without prefix, to their streams, and delete those from `streams`.

        Returns where the first frame starts that does not match.
        """
        size, fixed = self.size, self._fixed
        end = len(buffer) - (len(buffer) - at) % size
        for row in self._row.iter_unpack(buffer[at:end]):
            a, stream_id, b, second, c, message, d, third, e = row
            stream = streams.get(stream_id)
            if (a, b, c, d, e) != fixed or not stream_id == second == third or stream is None:
                break
            if not (stream.is_untouched and stream.similar_response(message)):
                break
            del streams[stream_id]
            at += size
        return at


def _length_at(frames: bytes, at: int) -> int:
    """Return the payload's length of the frame that starts at `at`."""
    return int.from_bytes(frames[at : at + 3], "big")
