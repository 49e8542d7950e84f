"""Segment files of the WAL: their names, and reading the records of one.

A name is `%016x-%016x.wal`: the sequence number, and the first index that may be inside.

Each record is in a *frame*: an eight-byte length, the record, and padding to a multiple of eight
bytes, which is `-size & 7` long. The length's top byte is 0 without padding, and otherwise PADDED
plus the padding's length. A record's checksum continues that of the record before it.

A crash during a write leaves any of its 512-byte sectors on the disk, and zeros for the others. So
the log may end in a record that contains a sector of zeros, in one that the end of the file cuts
short, or, if the record's first sector is missing, in zeros. Such torn records were never
acknowledged and are cut off, unless a witness shows otherwise (`remainder.py`, `log_end.py`). Any
other record that does not match its checksum was complete once: it is rejected as corrupt, with the
file and the offset.

A damaged length must not be mistaken for a torn record, because everything after it would be lost.
A record therefore counts as torn only if its remaining bytes agree with its frame's length. etcd
looks only for a sector of zeros, so this check is stricter.
Source: etcd server/storage/wal/util.go, decoder.go (isTornEntry), repair.go.
"""

import errno
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from google.protobuf.message import DecodeError

from trioetcd.actors.wal.disk import Disk, ReadableFile
from trioetcd.actors.wal.records import (
    FRAME,
    LENGTH_MASK,
    PADDED,
    Kind,
    Record,
    parse_record,
    stated_size,
)
from trioetcd.wire.support.crc import crc32c

# Size of a preallocated segment; the next one begins beyond it; etcd's value.
SEGMENT_BYTES = 64_000_000
_NAME = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.wal")


class Segment(NamedTuple):
    """Name of one segment file."""

    sequence: int
    first_index: int

    @property
    def name(self) -> str:
        return f"{self.sequence:016x}-{self.first_index:016x}.wal"


class SegmentsBroken(Exception):
    """The directory's segments are incomplete: one is missing, or none holds what is needed."""


def segments(names: Iterable[str]) -> list[Segment]:
    """The segments among the names in a directory, in order."""
    return sorted(
        Segment(int(match[1], 16), int(match[2], 16))
        for name in names
        if (match := _NAME.fullmatch(name))
    )


def contiguous_tail(found: list[Segment]) -> list[Segment]:
    """The last segments, as far back as none is missing."""
    for at in reversed(range(1, len(found))):
        if found[at].sequence != found[at - 1].sequence + 1:
            return found[at:]
    return found


def segments_after(found: list[Segment], index: int) -> list[Segment]:
    """The segments from the one that holds the entry after `index` on.

    Earlier ones do not matter: a crash may leave some of those that were being removed.

    Raises:
        SegmentsBroken: the entry is in none, or one is missing.
    """
    for at in reversed(range(len(found))):
        if found[at].first_index <= index:
            break
    else:
        raise SegmentsBroken(f"no segment holds index {index}: the first is {found[0].name}")
    usable = contiguous_tail(found)
    if len(usable) < len(found) - at:
        before = found[-len(usable) - 1]
        raise SegmentsBroken(f"a segment is missing between {before.name} and {usable[0].name}")
    return found[at:]


# -- Reading a segment

CHUNK_BYTES = 1 << 20  # bytes read at once
# A disk writes a sector completely or not at all; all disks' sectors are this or a multiple.
SECTOR_BYTES = 512
_STATED_BYTES = 24  # a record's size is within its first bytes


class LogCorrupt(Exception):
    """A record that was complete once has changed, or is gone."""

    def __init__(self, path: str, offset: int, why: str) -> None:
        super().__init__(f"{path}: {why} at offset {offset}")
        self.path = path
        self.offset = offset


class _Torn(Exception):
    """The log ends within this record."""


class SegmentScan:
    """Reads a segment. Afterwards `offset` is the end of its complete records."""

    def __init__(self, disk: Disk, path: str, chain: int | None, *, is_last: bool) -> None:
        """`chain` is the checksum at the end of the segment before, or None if it is unknown."""
        self._path = path
        self._file: ReadableFile = disk.open(path)
        self._is_last = is_last
        self._chain = chain
        self._buffer = b""
        self._buffer_at = 0
        self.crc = chain or 0
        self.offset = 0
        self.torn = False  # the record at `offset` was half written

    def close(self) -> None:
        self._file.close()

    def records(self) -> Iterator[Record]:
        """Yield the records; meanwhile `offset` is where the yielded one begins.

        Raises:
            LogCorrupt: a record is damaged.
        """
        while True:
            yield from self._buffered_records()
            try:
                found = self._next()
            except _Torn:
                if not self._is_last:
                    raise self._corrupt("a record is cut short") from None
                self.torn = True
                return
            if found is None:
                return
            record, size = found
            if self.offset == 0 and record.kind != Kind.CRC:
                raise self._corrupt("no checksum where a segment begins")
            yield record
            self.offset += size

    def _buffered_records(self) -> Iterator[Record]:
        """Yield the records in the buffer, up to the first that needs a closer look.

        Startup reads hundreds of thousands of records, and this halves its time.
        """
        buffer, at = self._buffer, self.offset - self._buffer_at
        last_header = len(buffer) - FRAME.size
        while 0 < at <= last_header:
            [length] = FRAME.unpack_from(buffer, at)
            size = length & LENGTH_MASK
            start, padding = at + FRAME.size, -size & 7
            end = start + size
            if not size or length >> 56 != (PADDED | padding if padding else 0):
                return
            if end + padding > len(buffer):
                return
            try:
                record = parse_record(buffer[start:end])
            except DecodeError:
                return
            kind, expected, data = record
            if kind == Kind.CRC:
                return
            crc = crc32c(data, self.crc)
            if crc != expected:
                return
            self.crc = crc
            yield record
            at = end + padding
            self.offset = self._buffer_at + at

    def _corrupt(self, why: str) -> LogCorrupt:
        return LogCorrupt(self._path, self.offset, why)

    def _next(self) -> tuple[Record, int] | None:
        """The record at `offset` and the size of its frame; None at the end of the log."""
        header = self._read(self.offset, FRAME.size)
        if not any(header):
            self._check_unwritten()
            return None
        if len(header) < FRAME.size:
            raise _Torn
        [length] = FRAME.unpack(header)
        size, top = length & LENGTH_MASK, length >> 56
        padding = top - PADDED if top else 0
        if padding != -size & 7 or top == PADDED:
            raise self._corrupt("an invalid record length")
        available = self._file.size - self.offset - FRAME.size
        body = self._read(self.offset + FRAME.size, min(size + padding, available))
        if len(body) < size + padding:
            if self._fits_size(body, size):
                raise _Torn
            raise self._corrupt("a length beyond the end of the file")
        return self._check(body, size), FRAME.size + size + padding

    def _check_unwritten(self) -> None:
        """Check that a length of zero is unwritten space.

        If it were a damaged length, the record's bytes would begin in the same sector.
        """
        rest = SECTOR_BYTES - self.offset % SECTOR_BYTES
        if any(self._read(self.offset, min(rest, self._file.size - self.offset))):
            raise self._corrupt("a record without a length")

    def _check(self, body: bytes, size: int) -> Record:
        """Parse a record and check its checksum."""
        try:
            record = parse_record(body[:size])
        except DecodeError as error:
            self._raise_if_torn(body, size)
            raise self._corrupt(f"an undecodable record ({error})") from error
        if record.kind == Kind.CRC:
            if self._chain is not None and record.crc != self.crc:
                raise self._corrupt("crc mismatch between segments")
            self.crc = self._chain = record.crc
            return record
        crc = crc32c(record.data, self.crc)
        if crc != record.crc:
            self._raise_if_torn(body, size)
            raise self._corrupt("crc mismatch")
        self.crc = crc
        return record

    def _raise_if_torn(self, body: bytes, size: int) -> None:
        """Raise _Torn if a crash can explain the damage of this record."""
        torn = any(not any(piece) for piece in self._sectors(body))
        if self._is_last and torn and self._fits_size(body, size):
            raise _Torn

    def _sectors(self, body: bytes) -> Iterator[bytes]:
        """The parts of a record's body that are in different sectors."""
        start = 0
        while start < len(body):
            stop = start + SECTOR_BYTES - (self.offset + FRAME.size + start) % SECTOR_BYTES
            yield body[start:stop]
            start = stop

    def _fits_size(self, body: bytes, size: int) -> bool:
        """Whether the rest of a torn record can be the beginning of one of `size` bytes."""
        first = next(self._sectors(body), b"")
        if not any(first):
            return True
        try:
            return stated_size(first) == size
        except ValueError:
            return len(first) < _STATED_BYTES

    def _read(self, offset: int, count: int) -> bytes:
        start = offset - self._buffer_at
        if start < 0 or start + count > len(self._buffer):
            try:
                self._buffer = self._file.read(offset, max(count, CHUNK_BYTES))
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                raise self._corrupt("an unreadable sector (input/output error)") from error
            self._buffer_at, start = offset, 0
        return self._buffer[start : start + count]
