"""Reads a log back, from a snapshot on, and checks it.

Complete records are kept, a torn end is cut off, and a record that raft would never have written is
rejected.
Source: etcd server/storage/wal/wal.go (ReadAll, ValidSnapshotEntries); Raft thesis §3.5, §3.6.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from google.protobuf.message import DecodeError

from trioetcd.actors.raft.types import ConfChangeMalformed, Entry, HardState
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.records import (
    Kind,
    SnapshotRecord,
    parse_entry,
    parse_snapshot,
    parse_state,
)
from trioetcd.actors.wal.segments import LogCorrupt as LogCorrupt
from trioetcd.actors.wal.segments import (
    Segment,
    SegmentsBroken,
    SegmentScan,
    segments,
    segments_after,
)

RECENT_BYTES = 16 << 20  # of applied entries whose data are kept, for followers that lack them


class SnapshotUnknown(SegmentsBroken):
    """The log has no record of the snapshot: a crash came after its file was saved."""


@dataclass
class LogContents:
    """Contents of a log, from a snapshot on."""

    snapshot: SnapshotRecord
    metadata: bytes = b""
    hard_state: HardState = field(default_factory=HardState)
    entries: list[Entry] = field(default_factory=list)  # entries after the snapshot
    omitted: int = 0  # the first so many entries are applied already, and their data are left out
    segments: list[Segment] = field(default_factory=list)  # all segments in the directory
    crc: int = 0  # checksum of the chain at the end
    end: int = 0  # offset in the last segment at which the next record goes
    torn: bool = False  # what follows `end` is a torn record, which is ignored


def read_log(disk: Disk, directory: str, snapshot: SnapshotRecord, applied: int = 0) -> LogContents:
    """Read everything after `snapshot` (index 0: from the beginning).

    Entries through `applied` are validated, but only the last RECENT_BYTES of their data are kept:
    the log of an earlier release may have gigabytes after its snapshot.

    Raises:
        LogCorrupt: a record is damaged; names the file and offset.
        SegmentsBroken: a segment is missing.
        SnapshotUnknown: the log has no record of the snapshot.
    """
    found = segments(disk.list(directory))
    if not found:
        raise SegmentsBroken(f"no log in {directory}")
    reader = _LogReader(snapshot, applied)
    contents = reader.contents
    contents.segments = found
    chain: int | None = None
    for segment in segments_after(found, snapshot.index):
        with _scan(disk, f"{directory}/{segment.name}", chain, segment is found[-1]) as scan:
            for kind, _, data in scan.records():
                if kind == Kind.ENTRY:
                    reader.entry(parse_entry(data))
                else:
                    reader.other(kind, data)
            if segment is found[-1] and reader.matched:
                reader.finish()
        chain = scan.crc
        contents.crc, contents.end, contents.torn = scan.crc, scan.offset, scan.torn
    if not reader.matched:
        raise SnapshotUnknown(f"{directory} has no record of the snapshot at {snapshot.index}")
    reader.omit_applied()
    return contents


@contextmanager
def _scan(disk: Disk, path: str, chain: int | None, is_last: bool) -> Iterator[SegmentScan]:
    """Open a segment, and raise what is wrong with a record as LogCorrupt with its position."""
    scan = SegmentScan(disk, path, chain, is_last=is_last)
    try:
        yield scan
    except _ImpossibleRecord as error:
        raise LogCorrupt(path, scan.offset, str(error)) from error
    except (DecodeError, ConfChangeMalformed) as error:
        raise LogCorrupt(path, scan.offset, f"a malformed record ({error})") from error
    finally:
        scan.close()


class _ImpossibleRecord(Exception):
    """A record that no member writes."""


class _LogReader:
    """Rebuilds the log from its records, in the order in which they were written.

    The checksum does not cover a record's type, so a flipped bit can turn an entry into a hard
    state. Therefore raft's guarantees are checked, too: terms never fall, the commit index never
    falls, and a committed entry never changes.
    """

    def __init__(self, start: SnapshotRecord, applied: int) -> None:
        self.contents = LogContents(start)
        self._start = start
        self._applied = applied
        self._new_bytes = 0  # of the entries that were read since `omit_applied`
        self.matched = start.index == 0
        self._has_metadata = False
        # Term of the entry at the snapshot's index, as far as the log is read.
        self._term_at_start: int | None = 0 if start.index == 0 else None
        self._snapshots: list[SnapshotRecord] = []  # snapshots after the one to start from

    def other(self, kind: int, data: bytes) -> None:
        """Handle a record that is no entry."""
        match kind:
            case Kind.STATE:
                self.state(parse_state(data))
            case Kind.METADATA:
                self.metadata(data)
            case Kind.SNAPSHOT:
                self.snapshot(parse_snapshot(data))
            case Kind.CRC:
                pass
            case _:
                raise _ImpossibleRecord(f"a record of unknown type {kind}")

    def metadata(self, metadata: bytes) -> None:
        if self._has_metadata and self.contents.metadata != metadata:
            raise _ImpossibleRecord("metadata of another member")
        self.contents.metadata = metadata
        self._has_metadata = True

    def entry(self, entry: Entry) -> None:
        """Append an entry, which replaces those from its index on: a new leader overwrote them."""
        entries = self.contents.entries
        position = entry.index - self._start.index - 1
        if position < 0:
            # An entry before the snapshot matters only for the entries that it replaces.
            self._truncate(0)
            self._term_at_start = entry.term if position == -1 else None
            return
        if position < len(entries):
            self._replace(entry, entries[position:])
            self._truncate(position)
        elif position > len(entries):
            raise _ImpossibleRecord(f"entry {entry.index} follows a gap")
        if entry.term < (entries[-1].term if entries else self._term_at_start or 0):
            raise _ImpossibleRecord(
                f"entry {entry.index} is of an earlier term than the one before"
            )
        entries.append(entry)
        self._new_bytes += len(entry.data)
        if self._new_bytes > RECENT_BYTES // 2:
            self.omit_applied()

    def _truncate(self, count: int) -> None:
        del self.contents.entries[count:]
        self.contents.omitted = min(self.contents.omitted, count)

    def omit_applied(self) -> None:
        """Free the data of applied entries, except the last RECENT_BYTES."""
        contents, entries = self.contents, self.contents.entries
        self._new_bytes = 0
        end, size = min(self._applied - self._start.index, len(entries)), 0
        while end > contents.omitted and size + len(entries[end - 1].data) <= RECENT_BYTES:
            end -= 1
            size += len(entries[end].data)
        while contents.omitted < end:
            entries[contents.omitted] = entries[contents.omitted]._replace(data=b"")
            contents.omitted += 1

    def _replace(self, entry: Entry, old: Sequence[Entry]) -> None:
        if entry.index <= self.contents.hard_state.commit and entry.term != old[0].term:
            raise _ImpossibleRecord(f"entry {entry.index} changes though it is committed")

    def state(self, state: HardState) -> None:
        before = self.contents.hard_state
        if state.term < before.term:
            raise _ImpossibleRecord(f"term {state.term} follows a later one")
        if state.commit < before.commit:
            raise _ImpossibleRecord(f"commit index {state.commit} follows a later one")
        self.contents.hard_state = state

    def snapshot(self, record: SnapshotRecord) -> None:
        """Handle a record of a snapshot.

        A member's own snapshot keeps the entries after it; a leader's replaces the whole log. It is
        a leader's if the log does not have the snapshot's last entry, or has it in another term.
        """
        if record.index > self._start.index:
            self._snapshots.append(record)
        if record.index != self._start.index:
            return
        if record.term != self._start.term:
            raise _ImpossibleRecord("a snapshot of another term")
        if self._term_at_start != record.term:
            self._truncate(0)
        self._term_at_start = record.term
        self.matched = True

    def finish(self) -> None:
        """Make the checks that need the whole log."""
        contents = self.contents
        if not self._has_metadata:
            raise _ImpossibleRecord("no metadata until the end")
        commit, last = contents.hard_state.commit, self._start.index + len(contents.entries)
        if commit > last:
            raise _ImpossibleRecord(
                f"entries up to {commit} are committed, but there are {last}, the end"
            )
        for record in self._snapshots:
            if record.index > commit:
                continue  # its installation was interrupted
            if contents.entries[record.index - self._start.index - 1].term != record.term:
                raise _ImpossibleRecord(f"the log does not lead to the snapshot at {record.index}")
