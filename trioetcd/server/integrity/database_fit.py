"""Decides whether a spare database, which has another name than `db.lmdb`, may take its place.

A foreign database would undo acknowledged writes, so a spare needs all of this:

- It is `db`, and `db.lmdb` is missing or empty, as after a copy that drops hard links.  A file that
  the member has once set aside was not its database then.
- It passes the checks of `db.lmdb`: its checksums hold, it lists the log's member, and the log has
  its last entry with the same term.  A restored twin passes these, too.
- Its keys are the result of the log's writes; see `write_proof.py`.
- Its users, roles and leases stay the same if the log's requests about them are applied again.

Everything blocks, and no file changes.
"""

from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from google.protobuf.message import DecodeError

from trioetcd.actors.auth.store import ROOT, AuthStore
from trioetcd.actors.auth.tokens import NoTokens, Principal
from trioetcd.actors.backend import buckets
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.database_link import FILE_NAME, LINK_NAME
from trioetcd.actors.backend.engine import MemoryEngine, Row
from trioetcd.actors.backend.errors import UnusableDatabase
from trioetcd.actors.backend.lmdb_files import reading_rows
from trioetcd.actors.cluster.member import format_id
from trioetcd.actors.mvcc.rows import is_tombstone, key_of, parse_row
from trioetcd.actors.raft.types import Entry
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken, segments
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.server.integrity.write_proof import LoggedWrites, Proof
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb

_OTHER_REQUESTS = "auth_", "lease_grant", "lease_revoke"  # the beginnings of their fields' names

_Request = etcdserverpb.InternalRaftRequest
type Rows = Callable[[str], Iterator[Row]]  # of a bucket, in no particular order


def why_unfit(disk: Disk, spare: str, wal: str) -> str:
    """Why the log in `wal` may not continue the database `spare`; empty if it provably does."""
    path = Path(spare)
    if path.name != LINK_NAME:
        return "the member has set it aside earlier"
    try:
        if not _is_missing_or_empty(path.with_name(FILE_NAME)):
            return f"{FILE_NAME} is a different file, and is not empty"
        with reading_rows(path) as rows:
            return _compare(rows, disk, wal, str(path.parent))
    except (UnusableDatabase, LogCorrupt, SegmentsBroken, DecodeError, OSError) as error:
        return str(error)


def _is_missing_or_empty(database: Path) -> bool:
    """A failed startup leaves a database without any entry."""
    if not (database.exists() and database.stat().st_size):
        return True
    try:
        with reading_rows(database) as rows:
            return buckets.CONSISTENT_INDEX not in dict(rows(buckets.META))
    except UnusableDatabase:
        return False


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
    proof = _prove_by_readable_end(rows, disk, wal, index, term)
    return "" if proof is Proof.MATCHES else proof.value


def _prove_by_readable_end(rows: Rows, disk: Disk, wal: str, index: int, term: int) -> Proof:
    """An old segment may be damaged, which is why the log cannot be replayed."""
    for segment in segments(disk.list(wal)):
        slices = committed_entries(disk, wal, max(segment.first_index, 1), index, term)
        with suppress(LogCorrupt), closing(slices):
            entries = (one for some in slices for one in some if one.index <= index)
            return _prove(rows, entries, index)
    return Proof.UNKNOWN


def _prove(rows: Rows, entries: Iterator[Entry], last_index: int) -> Proof:
    puts = (row for row in rows(buckets.KEY) if not is_tombstone(row[0]))
    newest = max(puts, default=None)
    newest_put = None if newest is None else parse_row(newest[1])
    is_denied = partial(_is_denied, _state_without_keys(rows).auth)
    writes, others, index = LoggedWrites(newest_put, is_denied), list[_Request](), 0
    for entry in entries:
        if entry.index != index + 1:  # a leader's snapshot has replaced the entries in between
            writes, others = LoggedWrites(newest_put, is_denied), []
        index, request = entry.index, _request(entry)
        writes.add(request)
        if any(field.name.startswith(_OTHER_REQUESTS) for field, _ in request.ListFields()):
            others.append(request)
    if index != last_index:
        return Proof.UNKNOWN
    if _would_change(_state_without_keys(rows), others):
        return Proof.DIFFERS
    keys = _live_keys(rows)
    wanted = {keys[key] for key in writes.named_keys() if key in keys}
    found = (parse_row(value) for row, value in rows(buckets.KEY) if row in wanted)
    return writes.prove(keys, {row.key: row for row in found})


def _live_keys(rows: Rows) -> dict[bytes, bytes]:
    """The revision of each key that exists, as its row has it."""
    newest: dict[bytes, bytes] = {}
    for row, value in rows(buckets.KEY):
        if key := key_of(value):  # etcdutl's --bump-revision writes an empty put
            newest[key] = max(row, newest.get(key, b""))
    return {key: row for key, row in newest.items() if not is_tombstone(row)}


def _state_without_keys(rows: Rows) -> ReplicatedState:
    copy = Backend(MemoryEngine())
    for bucket in (buckets.AUTH, buckets.AUTH_USERS, buckets.AUTH_ROLES, buckets.LEASE):
        for key, value in rows(bucket):
            copy.put(bucket, key, value)
    return ReplicatedState(copy, 0, NoTokens())


def _would_change(state: ReplicatedState, requests: list[_Request]) -> bool:
    """Whether users, roles or leases lack the effect of any of these requests."""

    def contents() -> list[object]:
        scan = state.rows.scan
        users, roles = list(scan(buckets.AUTH_USERS)), list(scan(buckets.AUTH_ROLES))
        return [state.auth.enabled, users, roles, [lease for lease, _ in scan(buckets.LEASE)]]

    before = contents()
    for request in requests:
        request.header.username, request.header.auth_revision = ROOT, state.auth.revision
        state.applier.apply(request.SerializeToString(), 0)
    return contents() != before


def _is_denied(auth: AuthStore, request: _Request, key: bytes) -> bool:
    try:
        auth.require_write(Principal(request.header.username, auth.revision), key)
    except EtcdError:
        return True
    return False


def _request(entry: Entry) -> _Request:
    """The request of an entry; an empty one for a change of the members, or etcd's v2 API."""
    try:
        return _Request.FromString(b"" if entry.type else entry.data)
    except DecodeError:
        return _Request()
