"""What lies in a segment behind a record that cannot be read.

A power failure may keep any sectors of the last write, so intact records behind a hole do not show
damage by themselves.  A hard state does if it says that the log had been synced beyond the hole.

Frames begin at multiples of eight bytes, and are found by the bytes that all of them share.
Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018, §3.3.3.
"""

import re
from collections.abc import Iterator
from contextlib import closing
from typing import NamedTuple

from google.protobuf.message import DecodeError

from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.records import (
    FRAME,
    LENGTH_MASK,
    Kind,
    Record,
    parse_record,
    parse_state,
    synced_offset,
)
from trioetcd.actors.wal.segments import CHUNK_BYTES
from trioetcd.wire.support.crc import crc32c

# The upper half of a frame's length, then walpb.Record's type = 1 and the tag of crc = 2.
_FRAME_MIDDLE = re.compile(rb"\x00\x00\x00[\x00\x81-\x87]\x08[\x01\x02\x03\x05]\x10")
_BEFORE_MIDDLE = 4  # bytes
_ZEROS = bytes(CHUNK_BYTES)


class Frame(NamedTuple):
    """A record that can be parsed, and its place in the segment.  Its checksum is not verified."""

    start: int
    end: int
    record: Record


class Remainder:
    """The bytes of a segment from `offset` on, without the zeros at its end."""

    def __init__(self, disk: Disk, path: str, offset: int) -> None:
        self.offset = offset
        with closing(disk.open(path)) as file:
            end = offset
            for at in range(offset, file.size, CHUNK_BYTES):
                chunk = file.read(at, CHUNK_BYTES)
                if chunk != _ZEROS[: len(chunk)]:
                    end = at + len(chunk.rstrip(b"\0"))
            # The last record may end in zeros.
            self.data = file.read(offset, end - offset + 2 * FRAME.size) if end > offset else b""

    def frames(self) -> Iterator[Frame]:
        data = self.data
        for match in _FRAME_MIDDLE.finditer(data):
            at = match.start() - _BEFORE_MIDDLE
            if at < 0 or (self.offset + at) % FRAME.size:
                continue
            size = FRAME.unpack_from(data, at)[0] & LENGTH_MASK
            body = at + FRAME.size
            if body + size > len(data):
                continue
            try:
                record = parse_record(data[body : body + size])
            except DecodeError:
                continue
            yield Frame(self.offset + at, self.offset + body + size + (-size & 7), record)

    def shows_damage(self, last_index: int | None) -> bool:
        """Whether a later hard state shows that the record at `offset` had been synced.

        Those of earlier releases and of etcd do not say how far the log was synced.  For their
        logs, pass the index of the last readable entry: a commit index beyond it is taken as proof.
        """
        for start, _, (kind, _, data) in self.frames():
            if kind != Kind.STATE:
                continue
            try:
                synced, commit = synced_offset(data), parse_state(data).commit
            except DecodeError, ValueError:
                continue  # it is torn itself
            if synced is not None and self.offset < synced <= start:
                return True
            if synced is None and last_index is not None and commit > last_index:
                return True
        return False

    def next_intact(self) -> tuple[int, int] | None:
        """The offset of the first record behind `offset` that verifies, and the checksum before it.

        That checksum is in the record before, which cannot be verified itself.
        """
        before: Frame | None = None
        for frame in self.frames():
            if before is not None and before.end == frame.start:
                crc = before.record.crc
                if crc32c(frame.record.data, crc) == frame.record.crc:
                    return frame.start, crc
            if frame.start > self.offset:
                before = frame
        return None
