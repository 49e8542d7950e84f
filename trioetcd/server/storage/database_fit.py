"""Checks whether a spare database, which has another name than `db.lmdb`, belongs to a log.

Its checksums have to hold, it has to list the log's member, and the log has to have its last entry
with the same term.  That is all which a startup asks of `db.lmdb`.  But a spare may be the backup
of an earlier cluster with the same names, whose ids, indexes and terms agree with ours.  So the
latest puts are compared, too.  A put that the member has refused looks like a difference, which
only leaves the decision to the operator.

Everything blocks, and no file changes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from pathlib import Path

from google.protobuf.message import DecodeError

from trioetcd.actors.backend import buckets
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.backend.errors import UnusableDatabase
from trioetcd.actors.backend.lmdb_engine import reading_rows
from trioetcd.actors.cluster.member import format_id
from trioetcd.actors.mvcc.rows import is_tombstone, parse_row
from trioetcd.actors.raft.types import Entry
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.wire.pb import etcdserverpb

COMPARED_PUTS = 10_000  # the latest ones

Rows = Callable[[str], Iterator[Row]]  # of a bucket, in no particular order


def why_unfit(disk: Disk, spare: str, wal: str) -> str:
    """Why the log in `wal` may not continue the database `spare`; empty if it does."""
    try:
        with reading_rows(Path(spare)) as rows:
            return _compare(rows, disk, wal, str(Path(spare).parent))
    except (UnusableDatabase, LogCorrupt, SegmentsBroken, DecodeError, OSError) as error:
        return str(error)


def _compare(rows: Rows, disk: Disk, wal: str, snap: str) -> str:
    meta = dict(rows(buckets.META))
    index = int.from_bytes(meta.get(buckets.CONSISTENT_INDEX, b""), "big")
    term = int.from_bytes(meta.get(buckets.TERM, b""), "big")
    log = recover(disk, wal, snap, applied=index)
    own = etcdserverpb.Metadata.FromString(log.metadata).NodeID
    if format_id(own).encode() not in dict(rows(buckets.MEMBERS)):
        return "it does not list this member"
    if (index, term) not in (log.position[:2], *((one.index, one.term) for one in log.entries)):
        return f"it ends with entry {index} of term {term}, which the log does not continue"
    # An operator may have deleted `db.lmdb` to be rid of these data.
    alarm = etcdserverpb.AlarmMember(memberID=own, alarm=etcdserverpb.CORRUPT)
    if alarm.SerializeToString() in dict(rows(buckets.ALARM)):
        return "it has a CORRUPT alarm"
    with closing(committed_entries(disk, wal, 1, index, term)) as slices:
        entries = (one for some in slices for one in some if one.index <= index)
        return "" if _has_same_puts(rows, entries, index) else "the log has other writes"


def _has_same_puts(rows: Rows, entries: Iterable[Entry], last_index: int) -> bool:
    """Whether the log has the database's newest put, and the database the log's latest values."""
    stored = max((row for row in rows(buckets.KEY) if not is_tombstone(row[0])), default=None)
    newest = None if stored is None else parse_row(stored[1])
    is_newest_logged, index = newest is None, 0
    latest = deque[tuple[bytes, int | None]](maxlen=COMPARED_PUTS)
    for entry in entries:
        if entry.index != index + 1:  # a leader's snapshot has replaced the entries in between
            latest.clear()
        index = entry.index
        for put, is_certain in _puts(entry):
            latest.append((put.key, hash(put.value) if is_certain else None))
            if newest is not None and put.key == newest.key:
                is_newest_logged |= put.ignore_value or put.value == newest.value
    if not latest or index != last_index:
        return True  # there is nothing to compare
    wanted = {key: value for key, value in dict(latest).items() if value is not None}
    return is_newest_logged and _has_values(rows, wanted)


def _has_values(rows: Rows, wanted: dict[bytes, int]) -> bool:
    """Whether each of these keys has a value with the given hash, or was deleted."""
    may_be_absent = buckets.SCHEDULED_COMPACTION in dict(rows(buckets.META))
    agrees = dict.fromkeys(wanted, (b"", may_be_absent))  # with the newest row of each key
    for row, value in rows(buckets.KEY):
        if (found := parse_row(value)).key in wanted:
            is_right = is_tombstone(row) or hash(found.value) == wanted[found.key]
            agrees[found.key] = max(agrees[found.key], (row, is_right))
    return all(is_right for _, is_right in agrees.values())


def _puts(entry: Entry) -> Iterator[tuple[etcdserverpb.PutRequest, bool]]:
    """The puts of an entry, and whether each one stores its value without a condition."""
    if entry.type:
        return
    try:
        request = etcdserverpb.InternalRaftRequest.FromString(entry.data)
    except DecodeError:  # a request of etcd's v2 API
        return
    if (put := request.put).key:
        yield put, not (put.lease or put.ignore_value or put.ignore_lease)
    operations = [*request.txn.success, *request.txn.failure]
    while operations:
        operation = operations.pop()
        operations += [*operation.request_txn.success, *operation.request_txn.failure]
        if operation.request_put.key:
            yield operation.request_put, False
