"""Decides whether a spare database, which has another name than `db.lmdb`, may take its place.

A foreign database would undo acknowledged writes, so a spare needs all of this:

- It is `db`, and `db.lmdb` is missing or empty, as after a copy that drops hard links.  A file that
  the member has once set aside was not its database then.
- It passes the checks of `db.lmdb`: its checksums hold, it lists the log's member, and the log has
  its last entry with the same term.  A restored twin passes these, too.
- Its keys are the result of the log's writes; see `write_proof.py`.

Everything blocks, and no file changes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from google.protobuf.message import DecodeError

from trioetcd.actors.auth.store import AuthStore
from trioetcd.actors.auth.tokens import NoTokens, Principal
from trioetcd.actors.backend import buckets
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.database_link import FILE_NAME, LINK_NAME
from trioetcd.actors.backend.engine import MemoryEngine, Row
from trioetcd.actors.backend.errors import UnusableDatabase
from trioetcd.actors.backend.lmdb_files import DAMAGED_SUFFIX, reading_rows
from trioetcd.actors.cluster.member import format_id
from trioetcd.actors.mvcc.rows import is_tombstone, key_of, parse_row
from trioetcd.actors.raft.types import Entry
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken, segments
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.server.storage.write_proof import LoggedWrites, Proof
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb

Rows = Callable[[str], Iterator[Row]]  # of a bucket, in no particular order


def why_unfit(disk: Disk, spare: str, wal: str) -> str:
    """Why the log in `wal` may not continue the database `spare`; empty if it provably does."""
    path = Path(spare)
    if path.name != LINK_NAME:
        return "the member has set it aside earlier"
    try:
        if not _is_missing_or_empty(path.with_name(FILE_NAME)):
            return f"{FILE_NAME} was a different file, and was neither missing nor empty"
        with reading_rows(path) as rows:
            return _compare(rows, disk, wal, str(path.parent))
    except (UnusableDatabase, LogCorrupt, SegmentsBroken, DecodeError, OSError) as error:
        return str(error)


def _is_missing_or_empty(database: Path) -> bool:
    """A quarantined database is not missing.  A failed startup leaves one without any entry."""
    if not database.exists():
        return not database.with_name(FILE_NAME + DAMAGED_SUFFIX).exists()
    if not database.stat().st_size:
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
    begin = partial(LoggedWrites, newest_put, partial(_is_denied, _auth_store(rows)))
    writes, index = begin(), 0
    for entry in entries:
        if entry.index != index + 1:  # a leader's snapshot has replaced the entries in between
            writes = begin()
        index = entry.index
        writes.add(_request(entry))
    if index != last_index:
        return Proof.UNKNOWN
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


def _auth_store(rows: Rows) -> AuthStore:
    copy = Backend(MemoryEngine())
    for bucket in (buckets.AUTH, buckets.AUTH_USERS, buckets.AUTH_ROLES):
        for key, value in rows(bucket):
            copy.put(bucket, key, value)
    return AuthStore(copy, NoTokens())


def _is_denied(auth: AuthStore, request: etcdserverpb.InternalRaftRequest, key: bytes) -> bool:
    try:
        auth.require_write(Principal(request.header.username, auth.revision), key)
    except EtcdError:
        return True
    return False


def _request(entry: Entry) -> etcdserverpb.InternalRaftRequest:
    """The request of an entry; an empty one for a change of the members, or etcd's v2 API."""
    try:
        return etcdserverpb.InternalRaftRequest.FromString(b"" if entry.type else entry.data)
    except DecodeError:
        return etcdserverpb.InternalRaftRequest()
