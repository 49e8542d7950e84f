"""The last resort for a damaged member: what is readable of its database, and then of its log.

The result is proved right if the checksums of one commit hold, or the log begins with the first
entry; the log is whole from there on; and no other member can have later writes.  Otherwise its
doubts say what may be wrong.  Everything blocks, and nothing in the data directory changes.
"""

import errno
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice, pairwise

from google.protobuf.message import DecodeError

from trioetcd.actors.apply.alarms import CORRUPT
from trioetcd.actors.apply.v2_request import UnknownEntry
from trioetcd.actors.backend import buckets
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import ALL, CONF_STATE, KEY, META, SCHEDULED_COMPACTION
from trioetcd.actors.backend.checksums import checksum_of, flipped_bit_finder
from trioetcd.actors.backend.engine import Engine, Row
from trioetcd.actors.backend.lmdb_salvage import Commit, DamagedFile
from trioetcd.actors.bolt.snapshot_contents import is_valid_row
from trioetcd.actors.cluster.member import conf_state_from_json
from trioetcd.actors.mvcc.rows import is_tombstone, key_of, parse_row, parse_row_key
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES
from trioetcd.actors.raft.types import ConfChangeType, ConfState, Entry, EntryType, conf_change_of
from trioetcd.actors.snapshot.transfer import batches, store_rows
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.log_end import LogEnd, read_end
from trioetcd.actors.wal.records import Kind, parse_entry, parse_snapshot, parse_state
from trioetcd.actors.wal.remainder import Remainder
from trioetcd.actors.wal.segments import LogCorrupt, SegmentScan, segments
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.integrity.rebuild import CannotRebuild, require_beginning
from trioetcd.server.storage.offline_state import OfflineState
from trioetcd.wire.go import go_quote
from trioetcd.wire.pb import etcdserverpb

SCAN_ROWS = 1000
MAX_SUSPECTS = 5  # keys that are named for a flipped bit
_END = b"\xff"  # after all rows of bucket KEY
_CONSEQUENCES = {
    META: "the log position and the compaction may be wrong",
    buckets.LEASE: "leases may be missing or have wrong TTLs; keys of missing leases never expire",
    buckets.ALARM: "quotas and alarms may be missing or wrong",
    buckets.AUTH: "authentication may be off: check `auth status`",
    buckets.AUTH_USERS: "users may be missing, or have wrong passwords or roles",
    buckets.AUTH_ROLES: "roles may be missing, or have wrong permissions",
    buckets.CLUSTER: "the log may have been applied by the rules of another cluster version",
}


@dataclass
class Salvaged:
    """A new database, and what may be wrong in it."""

    engine: Engine
    doubts: list[str] = field(default_factory=list)
    index: int = 0  # of its last log entry
    term: int = 0  # of that entry
    revision: int = 0
    members: set[int] = field(default_factory=set)  # of the cluster at that entry


@dataclass(frozen=True)
class Salvager:
    """Reads the files of a stopped member."""

    disk: Disk
    databases: list[str]  # paths, the preferred first
    wal: str
    log_end: str  # path of the file of `actors/wal/log_end.py`
    settings: NodeSettings
    new_engine: Callable[[], Engine]  # closes and removes the one before

    def salvage(self) -> Salvaged:
        """Raises OSError."""
        found = self._from_best_source()
        if len(found.members) > 1:
            found.doubts.append(
                f"the cluster has {len(found.members)} members: other members may have later "
                "writes, and may have discarded this member's last writes; use the member with "
                "the highest term and, if the terms are equal, the highest log entry, but do not "
                "count members that have run on an earlier copy, or as a separate cluster"
            )
        return found

    def _from_best_source(self) -> Salvaged:
        """The first result without doubts, or else the one with the highest revision."""
        # Each attempt deletes the database of the one before, so the best may have to be repeated.
        # An attempt is ranked by its revision, then by its doubts, and then by its order.
        attempts: list[tuple[tuple[int, int, int], Callable[[], Salvaged]]] = []
        for attempt in self._sources():
            found = self._with_log(attempt())
            if not found.doubts:
                return found
            attempts.append(((-found.revision, len(found.doubts), len(attempts)), attempt))
        _, best = min(attempts)
        return found if best is attempt else self._with_log(best())

    def _sources(self) -> Iterator[Callable[[], Salvaged]]:
        """Yield a function for each commit that a database file still has, and one for none."""
        for path in self.databases:
            with closing(_Readable(self.disk, path)) as source:
                count = len(DamagedFile(source.read, source.size).commits())
            for number in range(count):
                yield partial(self._from_database, path, number)
        yield self._from_nothing

    def _from_nothing(self) -> Salvaged:
        found = Salvaged(self.new_engine())
        self._doubt_empty_start(found)
        return found

    def _doubt_empty_start(self, found: Salvaged) -> None:
        try:
            require_beginning(self.disk, self.wal)
        except CannotRebuild as error:
            found.doubts.append(
                f"no database is readable, and none can be rebuilt from the log ({error}): "
                "earlier data are missing, revisions are too low, and transactions may have "
                "other outcomes"
            )

    # -- The database

    def _from_database(self, path: str, number: int) -> Salvaged:
        found = Salvaged(self.new_engine())
        with closing(_Readable(self.disk, path)) as source:
            file = DamagedFile(source.read, source.size)
            commit = file.commits()[number]
            for bucket in ALL:
                if bucket != KEY:
                    _copy_bucket(file, commit, bucket, found)
            _copy_keys(file, commit, found)
        if not Backend(found.engine).applied_index and not found.doubts:  # a new, empty file
            self._doubt_empty_start(found)
        if commit.sums is None:
            found.doubts.append(f"{path} has no usable checksums: any row may be wrong")
        return found

    # -- The log

    def _with_log(self, found: Salvaged) -> Salvaged:
        """Apply the entries that the database lacks, also those not known to be committed."""
        times = self.settings.election_timeout, self.settings.heartbeat_interval
        offline = OfflineState(found.engine, 0, ConfState(), *times)
        rows, log = offline.rows, _ReadableLog(self.disk, self.wal, self.log_end)
        start, start_term = rows.applied_index, rows.applied_term
        found.members.update(offline.state.membership.members)
        if stored := rows.get(META, CONF_STATE):  # a second witness, if that bucket is damaged
            with suppress(ValueError):
                state = conf_state_from_json(stored)
                found.members.update(state.voters, state.learners)
        if not start and found.engine.scan(KEY, b"", None, 1):
            found.doubts.append(
                "the database's log position is lost: its last writes may be missing"
            )
        else:
            for entry in log.entries(start):
                if entry.index == start and entry.term != start_term:
                    found.doubts.append("the log does not belong to the database, and was ignored")
                    break
                if entry.index > start:
                    _apply(offline, entry, found)
            else:
                found.doubts += log.doubts
        for row in offline.state.alarms.get(CORRUPT):  # the members are those of the old cluster
            offline.state.alarms.deactivate(
                etcdserverpb.AlarmMember.FromString(row).memberID, CORRUPT
            )
        found.index, found.term = rows.applied_index, rows.applied_term
        found.revision = offline.state.store.revision
        offline.free_state()
        return found


def _apply(offline: OfflineState, entry: Entry, found: Salvaged) -> None:
    doubts = found.doubts
    if entry.index > (wanted := offline.rows.applied_index + 1):
        doubts.append(
            f"log entries {wanted} to {entry.index - 1} are lost: their writes are missing, and "
            "later ones may have other revisions and outcomes"
        )
    if entry.type:  # a restore replaces the members, whose rows may be lost
        for change in conf_change_of(entry).as_v2().changes if entry.data else ():
            if change.type is ConfChangeType.REMOVE_NODE:
                found.members.discard(change.node_id)
            elif change.type is not ConfChangeType.UPDATE_NODE:
                found.members.add(change.node_id)
        entry = Entry(EntryType.NORMAL, entry.term, entry.index, b"")
    try:
        offline.apply([entry])
    except UnknownEntry as error:
        doubts.append(f"log entry {entry.index} was skipped: {error}")
    offline.compact()


class _Readable:
    """A file whose unreadable sectors are left out."""

    def __init__(self, disk: Disk, path: str) -> None:
        self._file = disk.open(path)
        self.size, self.close = self._file.size, self._file.close

    def read(self, offset: int, count: int) -> bytes:
        try:
            return self._file.read(offset, count)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return b""


def _store(engine: Engine, bucket: str, rows: Iterable[Row]) -> None:
    for _, some in batches((bucket, [row]) for row in rows):
        store_rows(engine, {bucket: some}, append_only=False)


def _copy_bucket(file: DamagedFile, commit: Commit, bucket: str, found: Salvaged) -> None:
    read = list(file.rows(commit, bucket))
    rows = [row for row in read if row is not None]
    if commit.sums is None or commit.sums[bucket] != checksum_of(rows):
        rows = [row for row in rows if is_valid_row(bucket, row)]
        if bucket in _CONSEQUENCES and (commit.sums is not None or len(rows) < len(read)):
            found.doubts.append(f"bucket {bucket} is damaged: {_CONSEQUENCES[bucket]}")
    _store(found.engine, bucket, rows)


def _copy_keys(file: DamagedFile, commit: Commit, found: Salvaged) -> None:
    """Copy the rows of all keys' revisions from LMDB's B-tree.

    A damaged page hides the pages below it, which leaves a *gap* in the revisions.  Their rows may
    still be found as *stray* rows, by reading the pages of the file that the tree does not lead to.
    """
    engine, gaps = found.engine, list[tuple[bytes, bytes]]()
    _store(engine, KEY, _noting_gaps(file.rows(commit, KEY), gaps))
    if gaps:
        # The "t" marks a deletion, so this bound includes a deletion at the compacted revision.
        compacted = (engine.get(META, SCHEDULED_COMPACTION) or b"") + b"t"

        def is_missing(key: bytes, is_free: bool) -> bool:
            at = bisect_left(gaps, (key,)) - 1
            # A row never changes, but a free page may have one that a compaction has removed.
            return at >= 0 and key < gaps[at][1] and not (is_free and key <= compacted)

        stray = (row for row, is_free in file.stray_rows(commit) if is_missing(row[0], is_free))
        _store(engine, KEY, filter(_is_revision, stray))
    # By how much the checksum of the copied rows differs from the stored one; None without that.
    excess = None if commit.sums is None else checksum_of(_keys(engine)) - commit.sums[KEY]
    if excess == 0:
        return
    found.doubts += [_describe_gap(*gap) for gap in gaps]
    if excess is None:
        return
    found.doubts.append("the checksum of the keys is wrong: any key or value may have changed")
    suspects = () if gaps else filter(flipped_bit_finder(excess), _keys(engine))
    for row, value in islice(suspects, MAX_SUSPECTS):
        found.doubts.append(
            f"one flipped bit would explain that, in key {go_quote(key_of(value))} at revision "
            f"{parse_row_key(row)[0]}"
        )


def _noting_gaps(rows: Iterator[Row | None], gaps: list[tuple[bytes, bytes]]) -> Iterator[Row]:
    """Yield the valid rows, and add the keys around each run of lost ones to `gaps`."""
    last, is_in_gap = b"", False
    valid = (row if row and _is_revision(row) else None for row in rows)
    for row, following in pairwise(chain(valid, [None])):
        # Only its neighbours can show that the revision of a deletion is too high.
        is_too_high = row and following and is_tombstone(row[0]) and last < following[0] < row[0]
        if row is None or row[0] <= last or is_too_high:
            is_in_gap = True
            continue
        if is_in_gap:
            gaps.append((last, row[0]))
        last, is_in_gap = row[0], False
        yield row
    if is_in_gap:
        gaps.append((last, _END))


def _is_revision(row: Row) -> bool:
    """Whether a row can be one of bucket KEY: a put repeats its revision."""
    if not is_valid_row(KEY, row):
        return False
    if is_tombstone(row[0]) or not row[1]:  # etcdutl's --bump-revision writes an empty put
        return True
    return parse_row(row[1]).mod_revision == parse_row_key(row[0])[0]


def _keys(engine: Engine) -> Iterator[Row]:
    start = b""
    while some := engine.scan(KEY, start, None, SCAN_ROWS, SLICE_BYTES):
        yield from some
        start = some[-1][0] + b"\0"


def _describe_gap(before: bytes, after: bytes) -> str:
    first = parse_row_key(before)[0] if before else 0
    last = "the last one" if after == _END else parse_row_key(after)[0]
    return (
        f"changes between revision {first} and {last} may be lost: their keys may be missing, "
        "have older values, or be back after a deletion"
    )


class _ReadableLog:
    """The entries of a log, read past its damage."""

    def __init__(self, disk: Disk, directory: str, log_end: str) -> None:
        self._disk, self._directory, self._log_end = disk, directory, log_end
        self._end = LogEnd()
        self._damage = ""  # since the last record
        self.doubts: list[str] = []  # about the end of the log, once it is read

    def entries(self, first: int) -> Iterator[Entry]:
        """Yield the entries from index `first` on that no later record replaces.

        A new leader can overwrite uncommitted entries, so each entry waits until a record shows it
        to be committed, or the log ends.
        """
        waiting: deque[Entry] = deque()
        applied = first  # the database's last entry; `first` moves on with each that is yielded
        commit = 0
        last, term = 0, 0  # of the entry that was read last; a snapshot may raise the index
        metadata = b""
        for kind, data in self._records(first):
            # A record's kind has no checksum; an entry with a wrong one leaves a gap.
            with suppress(DecodeError, ValueError):
                if kind == Kind.ENTRY:
                    entry = parse_entry(data)
                    while waiting and waiting[-1].index >= entry.index:
                        waiting.pop()
                    # The term has changed within the damage, which may hide a new leader's entries.
                    if self._damage and last > applied and term not in (0, entry.term):
                        self.doubts.append(
                            f"{self._damage}: earlier entries may have been replaced"
                        )
                    self._damage, last, term = "", entry.index, entry.term
                    if entry.index >= first:
                        waiting.append(entry)
                elif kind == Kind.STATE:
                    commit = max(commit, parse_state(data).commit)
                elif kind == Kind.SNAPSHOT:
                    last = max(last, parse_snapshot(data).index)
                elif kind == Kind.METADATA:
                    metadata = data
            while waiting and waiting[0].index <= commit:
                first = waiting[0].index + 1
                yield waiting.popleft()
        yield from waiting
        # Without the log's metadata, the recorded end cannot be verified.
        is_short = last < max(commit, applied) or not (self._end.offset and metadata)
        recorded = read_end(self._disk, self._log_end, metadata)
        if not (applied or self._damage or is_short) and recorded == LogEnd():
            self.doubts.append(
                f"cannot verify that the log is complete without a database or {self._log_end}: "
                "the last writes may be missing"
            )
        elif self._damage or is_short or self._end < recorded:
            why = self._damage or f"the log in {self._directory} is truncated or missing"
            self.doubts.append(f"{why}: the last writes may be missing")

    def _records(self, first: int) -> Iterator[tuple[int, bytes]]:
        found = segments(self._disk.list(self._directory))
        start = max((at for at, one in enumerate(found) if one.first_index <= first), default=0)
        for segment in found[start:]:
            path = f"{self._directory}/{segment.name}"
            position: tuple[int, int] | None = 0, 0  # the offset and the CRC at which to read on
            while position is not None:
                with closing(SegmentScan(self._disk, path, None, is_last=True)) as scan:
                    scan.offset, scan.crc = position
                    with suppress(LogCorrupt):  # what is left unread shows it
                        yield from ((kind, data) for kind, _, data in scan.records())
                self._end = LogEnd(segment.sequence, scan.offset)
                position = self._behind_damage(path, scan.offset)

    def _behind_damage(self, path: str, offset: int) -> tuple[int, int] | None:
        """Note any damage at `offset`, and return where the next intact record is, if anywhere."""
        damage = f"{path} is unreadable at offset {offset}"
        try:
            remainder = Remainder(self._disk, path, offset)
        except OSError:
            self._damage = damage
            return None
        if remainder.data:
            self._damage = damage
        return remainder.next_intact()
