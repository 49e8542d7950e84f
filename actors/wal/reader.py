"""Reads a log back, from a snapshot on, and checks it.

Complete records are kept, a torn end is cut off, and a record that raft would never have written is
rejected.

A crash can tear only what was not synced yet, at the end of the last segment.  So an unreadable
record is damage if a later segment exists, or if a hard state in the `Remainder`, the bytes behind
that record, shows that it had been synced.  Each record's checksum continues that of the record
before it, also across segments; `chain` is this checksum at the end of the previous segment.
Source: etcd server/storage/wal/wal.go (ReadAll, ValidSnapshotEntries); Raft thesis §3.5, §3.6.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from itertools import islice, zip_longest
from typing import NamedTuple

from google.protobuf.message import DecodeError

from trioetcd.actors.raft.types import Entry, HardState
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.log_end import LogEnd
from trioetcd.actors.wal.records import (
    Kind,
    SnapshotRecord,
    parse_entry,
    parse_snapshot,
    parse_state,
    synced_offset,
)
from trioetcd.actors.wal.remainder import Remainder
from trioetcd.actors.wal.segments import LogCorrupt as LogCorrupt
from trioetcd.actors.wal.segments import (
    Segment,
    SegmentsBroken,
    SegmentScan,
    contiguous_tail,
    segments,
    segments_after,
)

RECENT_BYTES = 16 << 20  # of applied entries whose data are kept, for followers that lack them
MAX_DAMAGED_PLACES = 16  # that `read_past_damage` skips; each costs a pass over a segment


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
    cut_off: bytes = b""  # all that follows `end`, without trailing zeros
    later_snapshots: list[SnapshotRecord] = field(default_factory=list)  # than `snapshot`

    @property
    def last_index(self) -> int:
        return self.snapshot.index + len(self.entries)

    @property
    def position(self) -> LogEnd:
        return LogEnd(self.segments[-1].sequence, self.end)


class _Start(NamedTuple):
    """Where reading begins: the segments, and the offset and the checksum in the first."""

    segments: list[Segment]
    offset: int = 0
    crc: int = 0


def read_log(disk: Disk, directory: str, snapshot: SnapshotRecord, applied: int = 0) -> LogContents:
    """Read everything after `snapshot` (index 0: from the beginning).

    Entries through `applied` are validated, but only the last RECENT_BYTES of their data are kept:
    the log of an earlier release may have gigabytes after its snapshot.

    Raises:
        LogCorrupt: a record is damaged; names the file and offset.
        SegmentsBroken: a segment is missing.
        SnapshotUnknown: the log has no record of the snapshot.
    """
    found = _segments(disk, directory)
    reader = _LogReader(snapshot, applied)
    _read(disk, directory, _Start(segments_after(found, snapshot.index)), reader)
    if not reader.has_found_start:
        raise SnapshotUnknown(f"{directory} has no record of the snapshot at {snapshot.index}")
    return replace(reader.contents, segments=found)


def read_whole_log(disk: Disk, directory: str, applied: int) -> LogContents:
    """Read from the first entry on, for a replay up to `applied`.

    Raises:
        LogCorrupt: a record is damaged; names the file and offset.
        SegmentsBroken: entries are missing, with their segment or because of a leader's snapshot.
    """
    found, reader = _segments(disk, directory), _WholeLogReader(applied)
    _read(disk, directory, _Start(segments_after(found, 0)), reader)
    return replace(reader.contents, segments=found)


def read_past_damage(
    disk: Disk, directory: str, metadata: bytes, applied: SnapshotRecord
) -> LogContents | None:
    """Read everything after the applied entry, if all damage lies before it; else return None.

    The intact records behind the last damage must have a hard state, and must begin with the entry
    after `applied` or an earlier one.  Then no record before them matters.
    """
    found = segments(disk.list(directory))
    start: _Start | None = _Start(contiguous_tail(found))
    for _ in range(MAX_DAMAGED_PLACES):
        if start is None or not start.segments:
            break
        reader = _LogReader(start=applied, applied=0)  # no data are left out
        reader.has_found_start = True  # the applied entry has no snapshot record to look for
        reader.metadata(metadata)
        try:
            _read(disk, directory, start, reader)
        except LogCorrupt as damage:
            start = _behind(disk, start.segments, damage)
        else:
            return replace(reader.contents, segments=found) if reader.is_sufficient else None
    return None


def _behind(disk: Disk, found: list[Segment], damage: LogCorrupt) -> _Start | None:
    """The first intact record behind damage; None if there is none, or the disk cannot be read."""
    at = next(at for at, one in enumerate(found) if damage.path.endswith(one.name))
    try:
        intact = Remainder(disk, damage.path, damage.offset).next_intact()
    except OSError:
        return None
    return _Start(found[at + 1 :]) if intact is None else _Start(found[at:], *intact)


def snapshot_records(disk: Disk, directory: str) -> list[SnapshotRecord]:
    """The snapshots that the readable parts of the log record, the newest first."""
    records = _readable(disk, directory, Kind.SNAPSHOT, parse_snapshot)
    return sorted(records, key=lambda record: -record.index)


def read_metadata(disk: Disk, directory: str) -> bytes | None:
    """The metadata of a log that may be damaged, from the newest segment that has them."""
    with closing(_readable(disk, directory, Kind.METADATA, bytes)) as found:  # it has a file open
        return next(found, None)


def _readable[T](
    disk: Disk, directory: str, wanted: Kind, parse: Callable[[bytes], T]
) -> Generator[T]:
    """Yield the records of one kind, from each segment up to its damage, newest first."""
    for segment in reversed(segments(disk.list(directory))):
        path = f"{directory}/{segment.name}"
        with suppress(LogCorrupt), _scan(disk, path, chain=None, is_last=True) as scan:
            yield from (parse(data) for kind, _, data in scan.records() if kind == wanted)


def _segments(disk: Disk, directory: str) -> list[Segment]:
    found = segments(disk.list(directory))
    if not found:
        raise SegmentsBroken(f"no log in {directory}")
    return found


def _read(disk: Disk, directory: str, start: _Start, reader: _LogReader) -> None:
    """Pass all records from `start` on to `reader`.  Raises LogCorrupt."""
    contents = reader.contents
    chain: int | None = None
    paths = [f"{directory}/{segment.name}" for segment in start.segments]
    for path, successor in zip_longest(paths, paths[1:]):
        is_last = successor is None
        with _scan(disk, path, chain, is_last) as scan:
            if chain is None:
                scan.offset, scan.crc = start.offset, start.crc
            for kind, _, data in scan.records():
                if kind == Kind.ENTRY:
                    reader.entry(parse_entry(data))
                else:
                    reader.other(kind, data)
            remainder = Remainder(disk, path, scan.offset)
            is_cut = successor is not None and (remainder.data or _differs(disk, successor, scan))
            if not scan.offset or is_cut:
                # A segment gets its name after its first sync, and a successor after its last.
                raise _ImpossibleRecord("records that were synced to disk are missing")
            # Where hard states have no synced offset, a commit index beyond the log must show it.
            if remainder.shows_damage(None if reader.has_sync_offsets else contents.last_index):
                raise _ImpossibleRecord("later records show that synced records are missing")
            if is_last and reader.has_found_start:
                reader.finish()
        chain = scan.crc
        contents.crc, contents.end, contents.torn = scan.crc, scan.offset, scan.torn
        contents.cut_off = remainder.data
    reader.omit_applied()


def _differs(disk: Disk, successor: str, scan: SegmentScan) -> bool:
    """Whether the next segment is intact at its beginning, but continues other records."""
    with suppress(LogCorrupt), _scan(disk, successor, chain=None, is_last=True) as following:
        first = list(islice(following.records(), 2))  # the second verifies the first
        return len(first) == 2 and first[0].crc != scan.crc
    return False


@contextmanager
def _scan(disk: Disk, path: str, chain: int | None, is_last: bool) -> Iterator[SegmentScan]:
    """Open a segment, and raise what is wrong with a record as LogCorrupt with its position."""
    scan = SegmentScan(disk, path, chain, is_last=is_last)
    try:
        yield scan
    except _ImpossibleRecord as error:
        raise LogCorrupt(path, scan.offset, str(error)) from error
    except (DecodeError, ValueError) as error:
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
        self.has_found_start = start.index == 0  # the log has the record of that snapshot
        self._has_metadata = False
        # Term of the entry at the snapshot's index, as far as the log is read.
        self._term_at_start: int | None = 0 if start.index == 0 else None
        self._last_state = b""  # as it was written

    @property
    def has_sync_offsets(self) -> bool:
        """Whether the release that wrote the last hard state says in it how far it had synced."""
        return synced_offset(self._last_state) is not None

    @property
    def is_sufficient(self) -> bool:
        """Whether the records so far alone determine the hard state and the log after the start."""
        agrees_with_start = self._term_at_start in (None, self._start.term)
        reaches_start = self._term_at_start is not None or bool(self.contents.entries)
        return bool(self._last_state) and agrees_with_start and reaches_start

    def other(self, kind: int, data: bytes) -> None:
        """Handle a record that is no entry."""
        match kind:
            case Kind.STATE:
                self.state(parse_state(data))
                self._last_state = data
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
            self._check_replacement(entry, entries[position:])
            self._truncate(position)
        elif position > len(entries):
            raise _ImpossibleRecord(f"entry {entry.index} follows a gap")
        if entry.term < (entries[-1].term if entries else self._term_at_start or 0):
            raise _ImpossibleRecord(f"entry {entry.index} has a lower term than the previous entry")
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

    def _check_replacement(self, entry: Entry, old: Sequence[Entry]) -> None:
        if entry.index <= self.contents.hard_state.commit and entry.term != old[0].term:
            raise _ImpossibleRecord(f"committed entry {entry.index} is overwritten")

    def state(self, state: HardState) -> None:
        before = self.contents.hard_state
        if state.term < before.term:
            raise _ImpossibleRecord(f"the term decreases to {state.term}")
        if state.commit < before.commit:
            raise _ImpossibleRecord(f"the commit index decreases to {state.commit}")
        self.contents.hard_state = state

    def snapshot(self, record: SnapshotRecord) -> None:
        """Handle a record of a snapshot.

        A member's own snapshot keeps the entries after it; a leader's replaces the whole log. It is
        a leader's if the log does not have the snapshot's last entry, or has it in another term.
        """
        if record.index > self._start.index:
            self.contents.later_snapshots.append(record)
        if record.index != self._start.index:
            return
        if record.term != self._start.term:
            raise _ImpossibleRecord("snapshot term mismatch")
        if self._term_at_start != record.term:
            self._truncate(0)
        self._term_at_start = record.term
        self.has_found_start = True

    def finish(self) -> None:
        """Make the checks that need the whole log."""
        contents = self.contents
        if not self._has_metadata:
            raise _ImpossibleRecord("no metadata record before the end of the log")
        commit, last = contents.hard_state.commit, self._start.index + len(contents.entries)
        if commit > last:
            raise _ImpossibleRecord(
                f"entries up to {commit} are committed, but the log ends with entry {last}"
            )
        for record in contents.later_snapshots:
            if record.index > commit:
                continue  # its installation was interrupted
            if contents.entries[record.index - self._start.index - 1].term != record.term:
                raise _ImpossibleRecord(
                    f"the log's term does not match the snapshot of index {record.index}"
                )


class _WholeLogReader(_LogReader):
    """Stops at a leader's snapshot, which stands in for entries that the replay would need."""

    def __init__(self, replayed_through: int) -> None:
        super().__init__(SnapshotRecord(0, 0), applied=0)  # no data are left out
        self._replayed_through = replayed_through

    def snapshot(self, record: SnapshotRecord) -> None:
        terms = [entry.term for entry in self.contents.entries[record.index - 1 : record.index]]
        if 0 < record.index <= self._replayed_through and terms != [record.term]:
            raise SegmentsBroken(  # users see this only if that snapshot cannot be read
                f"the log needs the snapshot at {record.index}: a file is missing or was replaced"
            )
        super().snapshot(record)
