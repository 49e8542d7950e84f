"""Checks whether a spare database, which has another name than `db.lmdb`, belongs to a log.

Its checksums have to hold, it has to list the log's member, and the log has to have its last entry
with the same term.  That is all which a startup asks of `db.lmdb`.  But a spare may be the backup
of an earlier cluster with the same names, whose ids, indexes and terms agree with ours.  So the
latest puts are compared, too.  A put may be absent if an alarm or the user's permissions explain
that.  Any other refused put looks like a difference, which leaves the decision to the operator.

Everything blocks, and no file changes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from pathlib import Path

from google.protobuf.message import DecodeError

from trioetcd.actors.auth.store import ROOT, AuthStore
from trioetcd.actors.auth.tokens import NoTokens, Principal
from trioetcd.actors.backend import buckets
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine, Row
from trioetcd.actors.backend.errors import UnusableDatabase
from trioetcd.actors.backend.lmdb_files import reading_rows
from trioetcd.actors.cluster.member import format_id
from trioetcd.actors.mvcc.rows import is_tombstone, parse_row
from trioetcd.actors.raft.types import Entry
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb

COMPARED_PUTS = 10_000  # the latest ones
_REFUSING_ALARMS = etcdserverpb.NOSPACE, etcdserverpb.CORRUPT
_OTHER_WRITES = "the log has other writes, or puts that were refused, for example by a quota"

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
        return "" if _has_same_puts(rows, entries, index) else _OTHER_WRITES


def _has_same_puts(rows: Rows, entries: Iterable[Entry], last_index: int) -> bool:
    """Whether the log has the database's newest put, and the database the log's latest values."""
    stored = max((row for row in rows(buckets.KEY) if not is_tombstone(row[0])), default=None)
    newest = None if stored is None else parse_row(stored[1])
    is_newest_logged, index = newest is None, 0
    latest = deque[tuple[bytes, int | None]](maxlen=COMPARED_PUTS)
    auth, alarms = _auth_store(rows), set[tuple[int, int]]()
    for entry in entries:
        if entry.index != index + 1:  # a leader's snapshot has replaced the entries in between
            latest.clear()
            alarms.clear()
        index = entry.index
        request = _request(entry)
        _follow_alarms(request.alarm, alarms)
        for put, is_plain in _puts(request):
            if is_plain and alarms:
                continue
            is_certain = is_plain and _was_permitted(request, auth)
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


def _auth_store(rows: Rows) -> AuthStore:
    copy = Backend(MemoryEngine())
    for bucket in (buckets.AUTH, buckets.AUTH_USERS, buckets.AUTH_ROLES):
        for key, value in rows(bucket):
            copy.put(bucket, key, value)
    return AuthStore(copy, NoTokens())


def _was_permitted(request: etcdserverpb.InternalRaftRequest, auth: AuthStore) -> bool:
    """Whether the database's users and roles prove that this put was permitted."""
    user = Principal(request.header.username, request.header.auth_revision)
    if user.username == ROOT or not auth.enabled:
        return user.username in (ROOT, "")
    try:
        auth.require_write(user, request.put.key)
    except EtcdError:
        return False
    return True


def _follow_alarms(request: etcdserverpb.AlarmRequest, active: set[tuple[int, int]]) -> None:
    if request.action == request.DEACTIVATE:
        active.discard((request.memberID, request.alarm))
    elif request.action == request.ACTIVATE and request.alarm in _REFUSING_ALARMS:
        active.add((request.memberID, request.alarm))


def _request(entry: Entry) -> etcdserverpb.InternalRaftRequest:
    """The request of an entry; an empty one for a change of the members, or etcd's v2 API."""
    try:
        return etcdserverpb.InternalRaftRequest.FromString(b"" if entry.type else entry.data)
    except DecodeError:
        return etcdserverpb.InternalRaftRequest()


def _puts(
    request: etcdserverpb.InternalRaftRequest,
) -> Iterator[tuple[etcdserverpb.PutRequest, bool]]:
    """The puts of a request, and whether each one stores its value without a condition."""
    if (put := request.put).key:
        yield put, not (put.lease or put.ignore_value or put.ignore_lease)
    operations = [*request.txn.success, *request.txn.failure]
    while operations:
        operation = operations.pop()
        operations += [*operation.request_txn.success, *operation.request_txn.failure]
        if operation.request_put.key:
            yield operation.request_put, False
