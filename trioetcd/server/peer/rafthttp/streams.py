"""The two framings of raft messages in etcd's streams.

    message  8 bytes of length, then the message; a heartbeat from 0 to 0 is a link heartbeat
    msgapp   one byte for what follows: 0 nothing (a link heartbeat), 2 a message as above,
             1 the short form of an APPEND that continues the one before it

Both ends of `msgapp` remember the term and index of the last entry.  Numbers are 8 bytes,
big-endian.  Pure.
Source: etcd server/etcdserver/api/rafthttp/message.go, msgappv2_codec.go.
"""

from collections.abc import Iterator
from struct import Struct

from trioetcd.server.peer.rafthttp.messages import BadMessage, parse, parse_entry
from trioetcd.wire.pb import raftpb

MAX_BYTES = 512 << 20  # of one message; etcd's limit
MESSAGE, APPENDS = "message", "msgapp"  # the streams' names, as in their paths

_NUMBER = Struct(">Q")
_APPEND = 3  # the type of an APPEND
_HEARTBEAT = 8
_ALIVE, _SHORT, _FULL = 0, 1, 2
_SHORT_HEAD = b"\1"
_FULL_HEAD = b"\2"


def framed(message: raftpb.Message) -> bytes:
    data = message.SerializeToString()
    return _NUMBER.pack(len(data)) + data


class MessageWriter:
    """Writes stream `message`."""

    alive = framed(raftpb.Message(type=_HEARTBEAT))

    def write(self, message: raftpb.Message) -> bytes:
        return framed(message)


class AppendWriter:
    """Writes stream `msgapp`."""

    alive = bytes((_ALIVE,))

    def __init__(self) -> None:
        self._term = self._index = 0

    def write(self, message: raftpb.Message) -> bytes:
        entries = message.entries
        here = (self._index, self._term, self._term)
        if self._term and (message.index, message.logTerm, message.term) == here:
            parts = [_SHORT_HEAD, _NUMBER.pack(len(entries))]
            for entry in entries:
                data = entry.SerializeToString()
                parts += (_NUMBER.pack(len(data)), data)
            self._index += len(entries)
            return b"".join((*parts, _NUMBER.pack(message.commit)))
        self._term = message.term
        self._index = entries[-1].Index if entries else message.index
        return _FULL_HEAD + framed(message)


class MessageReader:
    """Reads stream `message`."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[raftpb.Message]:
        """Yield the messages that `data` completes.  Raises BadMessage."""
        self._buffer += data
        at = 0
        while (end := _frame_end(self._buffer, at)) <= len(self._buffer):
            message = parse(bytes(self._buffer[at + _NUMBER.size : end]))
            at = end
            if message.to:  # else it is a link heartbeat
                yield message
        del self._buffer[:at]


class AppendReader:
    """Reads stream `msgapp`, of APPENDs from `sender` to `to`."""

    def __init__(self, sender: int, to: int) -> None:
        self._sender = sender
        self._to = to
        self._term = self._index = 0
        self._buffer = bytearray()
        self._needed = 0  # bytes in the buffer before the next message can be complete

    def feed(self, data: bytes) -> Iterator[raftpb.Message]:
        """Yield the messages that `data` completes.  Raises BadMessage."""
        buffer = self._buffer
        buffer += data
        at = 0
        while at < len(buffer) and len(buffer) - at >= self._needed:
            if buffer[at] == _ALIVE:
                at += 1
                continue
            end = self._end(at)
            if end > len(buffer):
                self._needed = end - at
                break
            message = self._read(at, end)
            at, self._needed = end, 0
            self._term = message.term
            self._index = message.entries[-1].Index if message.entries else message.index
            yield message
        del buffer[:at]

    def _end(self, at: int) -> int:
        """Return the end of the message at `at`, or a lower bound if it is incomplete."""
        buffer, kind = self._buffer, self._buffer[at]
        if kind == _FULL:
            return _frame_end(buffer, at + 1)
        if kind != _SHORT:
            raise BadMessage(f"a message of unknown form {kind} on stream {APPENDS}")
        at += 1 + _NUMBER.size
        if at > len(buffer):
            return at
        (count,) = _NUMBER.unpack_from(buffer, at - _NUMBER.size)
        for _ in range(count):
            at = _frame_end(buffer, at)
            if at > len(buffer):
                return at
        return at + _NUMBER.size

    def _read(self, at: int, end: int) -> raftpb.Message:
        """Parse the message in `_buffer[at:end]`."""
        buffer = self._buffer
        if buffer[at] == _FULL:
            return parse(bytes(buffer[at + 1 + _NUMBER.size : end]))
        (commit,) = _NUMBER.unpack_from(buffer, end - _NUMBER.size)
        message = raftpb.Message(
            type=_APPEND,
            to=self._to,
            sender=self._sender,
            term=self._term,
            logTerm=self._term,
            index=self._index,
            commit=commit,
        )
        at += 1 + _NUMBER.size
        while at < end - _NUMBER.size:
            after = _frame_end(buffer, at)
            message.entries.append(parse_entry(bytes(buffer[at + _NUMBER.size : after])))
            at = after
        return message


def _frame_end(buffer: bytearray, at: int) -> int:
    """Return the end of the frame at `at`, or a lower bound if it is incomplete."""
    start = at + _NUMBER.size
    if start > len(buffer):
        return start
    (size,) = _NUMBER.unpack_from(buffer, at)
    if size > MAX_BYTES:
        raise BadMessage(f"a message of {size} bytes is too large")
    return start + int(size)
