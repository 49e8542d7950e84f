"""Send queue of a connection: streams take turns, a frame each, as far as their windows allow.

Pure.  Streams that have no more than a frame to send go first.
A stream with bytes to send is a `QueuedStream`.  While its own window is closed it is
parked, so that it costs nothing.  Pieces are not copied, so that many streams can share one
encoding.
Source: RFC 9113 §5.2, §6.9.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable
from typing import Protocol

from h2.connection import H2Connection

from trioetcd.wire.http2.frames import HEADER, MAX_FRAME_BYTES

type Piece = bytes | memoryview
_pack_header = HEADER.pack


class QueuedStream(Protocol):
    """One stream's unsent bytes, and what has to be sent before and after them."""

    stream_id: int
    pieces: deque[Piece]
    size: int  # of all pieces, in bytes
    ends: bool  # the frame with the last of the pieces has END_STREAM

    @property
    def window(self) -> int:
        """Bytes that the peer lets this stream send."""
        ...

    def charge(self, count: int) -> None:
        """Subtract `count` bytes from the window."""
        ...

    def begin(self, output: list[Piece]) -> None:
        """Called before frames are sent: add a response's headers to `output`, the first time."""
        ...

    def sent(self, count: int, output: list[Piece]) -> None:
        """Called after frames of `count` bytes; after the last, add what follows the body."""
        ...


class SendQueue:
    """The queued streams of one connection.

    Invariant: a stream with unsent bytes is either in `ready` or in `_blocked`, by its id; `size`
    is the sum of their unsent bytes.
    """

    def __init__(
        self, connection: H2Connection, *, bypass: bool = True, in_turns: bool = True
    ) -> None:
        """With `bypass`, DATA frames are made here: h2 would copy each piece several times.

        Without `in_turns`, a stream that has begun sends all that it can before the next begins.
        """
        self._h2 = connection
        self.bypass = bypass
        self._in_turns = in_turns
        self._small: deque[int] = deque()  # streams in `ready` that go first; may be outdated
        # Streams that wait only for the connection's window or the socket; first in, first out.
        self.ready: OrderedDict[int, QueuedStream] = OrderedDict()
        self._blocked: dict[int, QueuedStream] = {}
        self.size = 0

    def __len__(self) -> int:
        return len(self.ready) + len(self._blocked)

    @property
    def has_window(self) -> bool:
        """Whether the connection's window lets the streams in `ready` send."""
        return self._h2.outbound_flow_control_window > 0

    @property
    def blocked(self) -> Iterable[int]:
        """The streams that wait for their own window."""
        return self._blocked

    def add(self, stream: QueuedStream, piece: bytes) -> None:
        if piece:
            self.add_all(stream, (piece,), len(piece))

    def add_all(self, stream: QueuedStream, pieces: Iterable[bytes], size: int) -> None:
        """Add pieces that have `size` bytes together, at least one."""
        stream.pieces.extend(pieces)
        stream.size += size
        self.size += size
        stream_id = stream.stream_id
        if stream_id not in self.ready and stream_id not in self._blocked:
            self.ready[stream_id] = stream
            if size <= MAX_FRAME_BYTES:
                self._small.append(stream_id)

    def drop(self, stream_id: int) -> bool:
        """Drop the unsent bytes of a closed stream.  False if it had none."""
        stream = self.ready.pop(stream_id, None) or self._blocked.pop(stream_id, None)
        if stream is None:
            return False
        if len(self._small) > 2 * len(self.ready):  # most are outdated
            self._small = deque(filter(self.ready.__contains__, dict.fromkeys(self._small)))
        self.size -= stream.size
        stream.pieces.clear()
        stream.size = 0
        return True

    def __contains__(self, stream_id: int) -> bool:
        return stream_id in self.ready or stream_id in self._blocked

    def window_opened(self, stream_id: int) -> None:
        stream = self._blocked.pop(stream_id, None)
        if stream is not None:
            self._resume(stream)

    def _resume(self, stream: QueuedStream) -> None:
        self.ready[stream.stream_id] = stream
        if not self._in_turns:
            self.ready.move_to_end(stream.stream_id, last=False)

    def windows_changed(self) -> None:
        """Check all streams again: every window may have opened."""
        blocked = self._blocked.values()
        for stream in blocked if self._in_turns else reversed(blocked):
            self._resume(stream)
        self._blocked.clear()

    def pump(self, limit: int, output: list[Piece]) -> int:
        """Add frames of about `limit` bytes to `output`, streams taking turns; return how many."""
        put_out = frames = 0
        ready, small, connection = self.ready, self._small, self._h2
        # grpcio allows frames of megabytes, within which no renewal could overtake a list.
        max_frame = min(connection.max_outbound_frame_size, MAX_FRAME_BYTES)
        while ready and put_out < limit and connection.outbound_flow_control_window > 0:
            stream_id = small.popleft() if small else next(iter(ready))
            stream = ready.pop(stream_id, None)
            if stream is None:
                continue
            window = stream.window
            if window <= 0 and stream.size:
                self._blocked[stream_id] = stream
                continue
            # A turn is one frame.  A stream that is alone gets the rest of `limit`, rounded up to
            # whole frames.
            is_alone = not (ready and self._in_turns)
            turn = max_frame * -(-(limit - put_out) // max_frame) if is_alone else max_frame
            count = min(stream.size, turn, window, connection.outbound_flow_control_window)
            frames += self._send(stream, count, max_frame, output)
            put_out += count
            if stream.size:
                self._resume(stream)
        return frames

    def _send(self, stream: QueuedStream, count: int, max_frame: int, output: list[Piece]) -> int:
        """Add `count` bytes of a stream to `output`; return the number of frames."""
        stream.begin(output)
        frames, rest, ends = 0, count, stream.ends and count == stream.size
        while rest or not frames:
            size = min(rest, max_frame)
            end_stream = ends and size == rest  # as a number, it is the flag
            if self.bypass:
                output.append(_pack_header(size << 8, end_stream, stream.stream_id))
                _move(stream.pieces, size, output)
            else:
                payload: list[Piece] = []
                _move(stream.pieces, size, payload)
                self._h2.send_data(stream.stream_id, b"".join(payload), end_stream)
                output.append(self._h2.data_to_send())
            rest -= size
            frames += 1
        stream.size -= count
        self.size -= count
        if self.bypass:
            self._h2.outbound_flow_control_window -= count
            stream.charge(count)
        stream.sent(count, output)
        return frames


def _move(pieces: deque[Piece], count: int, output: list[Piece]) -> None:
    """Move the first `count` bytes of `pieces` to `output`."""
    while count:
        piece = pieces.popleft()
        size = len(piece)
        if size > count:
            view = memoryview(piece)
            pieces.appendleft(view[count:])
            piece, size = view[:count], count
        output.append(piece)
        count -= size
