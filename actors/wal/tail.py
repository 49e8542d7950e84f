"""Reads committed entries from the log of a running member, in slices.

Unlike `reader.py` it needs no snapshot to start from, and holds few entries in memory.
"""

from collections import deque
from collections.abc import Generator, Iterator
from contextlib import closing

from trioetcd.actors.raft.types import Entry
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.records import (
    FRAME,
    LENGTH_MASK,
    Kind,
    parse_entry,
    parse_record,
    parse_snapshot,
    parse_state,
)
from trioetcd.actors.wal.segments import CHUNK_BYTES, SegmentScan, contiguous_tail, segments

SLICE_BYTES = 256 << 10  # of records that are parsed in one step: some milliseconds


def committed_entries(
    disk: Disk, directory: str, first: int, last: int, last_term: int
) -> Generator[list[Entry]]:
    """Yield the entries from index `first` through the applied entry (`last`, `last_term`).

    Each list takes one step, and may be empty.  Entries that the log does not have are left out:
    old segments are removed, and a leader's snapshot replaces entries.  If the log lacks that
    applied entry, all that is committed is read.

    Raises:
        LogCorrupt, DecodeError, OSError: a segment is damaged, or was removed meanwhile.
    """
    found = contiguous_tail(segments(disk.list(directory)))
    start = max((at for at, one in enumerate(found) if one.first_index <= first), default=0)
    log = _Uncommitted(first)
    chain: int | None = None  # shows a segment that has lost its last records
    for segment in found[start:]:
        path = f"{directory}/{segment.name}"
        with closing(SegmentScan(disk, path, chain, is_last=True)) as scan:
            if segment is found[start]:
                # The loop moves the scan forward, and leaves it at the last of these offsets.
                for scan.offset, scan.crc in _skip(disk, path, first):
                    yield []
            pause_at = scan.offset + SLICE_BYTES
            for kind, _, data in scan.records():
                if kind == Kind.ENTRY:
                    entry = parse_entry(data)
                    log.append(entry)
                    if entry.index == last and entry.term == last_term:
                        yield log.take(last)
                        return
                elif kind == Kind.STATE:
                    log.commit = parse_state(data).commit
                elif kind == Kind.SNAPSHOT:
                    yield log.take(log.commit)
                    record = parse_snapshot(data)
                    log.snapshot(record.index, record.term)
                if scan.offset >= pause_at:
                    pause_at = scan.offset + SLICE_BYTES
                    yield log.take(log.commit)
        chain = scan.crc
    yield log.take(log.commit)


class _Uncommitted:
    """Entries that were read, until a commit index shows that no later leader replaces them."""

    def __init__(self, first: int) -> None:
        self.commit = 0
        self._first = first
        self._entries: deque[Entry] = deque()

    def append(self, entry: Entry) -> None:
        entries = self._entries
        while entries and entries[-1].index >= entry.index:
            entries.pop()
        if entry.index >= self._first:
            entries.append(entry)

    def snapshot(self, index: int, term: int) -> None:
        """A snapshot that the entries do not lead to is a leader's, and replaces them."""
        entries = self._entries
        is_later = entries and entries[0].index <= index
        if is_later and not any(one.index == index and one.term == term for one in entries):
            entries.clear()

    def take(self, through: int) -> list[Entry]:
        entries, taken = self._entries, []
        while entries and entries[0].index <= through:
            taken.append(entries.popleft())
        if taken:
            self._first = taken[-1].index + 1
        return taken


def _skip(disk: Disk, path: str, index: int) -> Iterator[tuple[int, int]]:
    """Yield ever later offsets, with their checksums, before which no entry from `index` on counts.

    It follows the lengths of the frames and parses one entry per chunk, ten times as fast as a
    scan.  Entries before one with a lower index have been replaced by it.
    """
    offset = 0
    with closing(disk.open(path)) as file:
        while True:
            chunk = file.read(offset, CHUNK_BYTES)
            at = 0
            start = size = end = 0  # the chunk's last whole entry: its record, and its frame's end
            while at + FRAME.size + 2 <= len(chunk):
                length = FRAME.unpack_from(chunk, at)[0] & LENGTH_MASK
                body = at + FRAME.size
                at = body + (length + 7 & ~7)
                if not length or at > len(chunk):
                    break
                if chunk[body + 1] == _ENTRY:  # walpb.Record: type = 1
                    start, size, end = body, length, at
            if not end:
                return
            record = parse_record(chunk[start : start + size])
            if parse_entry(record.data).index >= index:
                return
            offset += end
            yield offset, record.crc


_ENTRY = int(Kind.ENTRY)  # a plain number compares faster
