"""etcd's snapshot format: bbolt's pages, the rows in them, and `.snap` files with their v2 store.

A file must give its rows or the documented error, and never more bytes of rows than it contains.
Rows must be read as they were written, and a new cluster must be able to use those that it gets.
"""

from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256

import google_crc32c

from tests.actors.bolt.files import Bytes, Rows, read, write
from tests.fuzz.inputs import Choice, filled, join, split, take
from trioetcd.actors.backend import buckets
from trioetcd.actors.bolt import pages
from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.bolt.snapshot_contents import is_valid_row, rows_for_new_cluster
from trioetcd.actors.bolt.snapshot_file import SnapshotRefused, open_database, status_of
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.v2_store import read_v2_store, write_v2_store
from trioetcd.actors.mvcc.rows import encode_put, encode_tombstone, row_key, tombstone_key
from trioetcd.actors.raft.types import ConfState, Snapshot, SnapshotMetadata
from trioetcd.actors.snapshot import files
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.wire.pb import authpb, etcdserverpb, leasepb, quotapb, snappb

MODULES = [
    "trioetcd.actors.bolt.reader",
    "trioetcd.actors.bolt.snapshot_contents",
    "trioetcd.actors.bolt.snapshot_file",
    "trioetcd.actors.cluster.v2_store",
    "trioetcd.actors.mvcc.rows",
    "trioetcd.actors.snapshot.files",
    "trioetcd.wire.pb.lenient_parser",
]
PAGE_BYTES = min(pages.PAGE_SIZES)


def check_file(content: bytes) -> None:
    with suppress(BoltCorrupt, SnapshotRefused):
        status_of(Bytes(content))
    with suppress(BoltCorrupt):
        reader = open_database(Bytes(content))
        found = [row for name in reader.buckets for row in reader.rows(name)]
        assert sum(len(key) + len(value) for key, value in found) <= len(content)
        for bucket, rows in rows_for_new_cluster(open_database(Bytes(content))):
            assert all(is_valid_row(bucket, row) for row in rows)


def check_pages(data: bytes) -> None:
    """Each part is a page without its padding. The metas and the digest are computed."""
    (root, freelist, count), rest = take(data, 3)
    meta = pages.Meta(PAGE_BYTES, root, freelist or pages.NO_FREELIST, count, 1)
    parts = [pages.encode_meta(0, meta), b"\0", *split(rest)]
    content = b"".join(part + bytes(-len(part) % PAGE_BYTES) for part in parts)
    check_file(content + sha256(content).digest())


def check_rows(data: bytes) -> None:
    """The parts alternate between a bucket's number with a key, and a value."""
    parts = split(data)
    database: dict[bytes, Rows] = {}
    for key, value in zip(parts[::2], parts[1::2], strict=False):
        if len(key) > 1:
            name = buckets.ALL[key[0] % len(buckets.ALL)]
            database.setdefault(name.encode(), {})[key[1:]] = value
    content = write(database)
    assert read(content) == database
    check_file(content)


def check_snap_file(data: bytes) -> None:
    disk = MemoryDisk()
    with_checksum = snappb.snapshot(crc=google_crc32c.value(data), data=data).SerializeToString()
    for content in (data, with_checksum):
        disk.create("file", 0).write(content)
        try:
            snapshot = files.read(disk, "file")
        except files.SnapshotBroken:
            continue
        disk.create("file", 0).write(files.marshal(snapshot))
        assert files.read(disk, "file") == snapshot


def check_v2_store(data: bytes) -> None:
    try:
        store = read_v2_store(data)
    except ValueError:
        return
    store.version.encode()
    for member in (*store.members, *map(Member, store.removed)):
        assert Member.from_json(member.to_json()) == Member.from_message(member.to_message())


check = Choice(check_file, check_pages, check_rows, check_snap_file, check_v2_store)


def seeds() -> Iterator[bytes]:
    put = row_key(2, 0), encode_put(b"key", b"value", 2, 2, 1, 7)
    deletion = tombstone_key(3, 0), encode_tombstone(b"key")
    version = buckets.STORAGE_VERSION, b"3.6.0"
    roots = [(b"key", pages.BUCKET_HEADER.pack(4, 0)), (b"meta", pages.encode_inline([version]))]
    tree = [
        pages.encode_freelist(2),
        pages.encode_leaf(3, roots, pages.BUCKET, 0),
        pages.encode_branch(4, [(put[0], 5), (deletion[0], 6)], 0),
        pages.encode_leaf(5, [put], 0, 0),
        pages.encode_leaf(6, [deletion], 0, 0),
    ]
    yield check.seed(check_pages, bytes([3, 2, 7]) + join(tree))
    metas = [pages.encode_meta(n, pages.Meta(PAGE_BYTES, 3, 2, 7, n)) for n in (0, 1)]
    yield check.seed(check_file, b"".join(page.ljust(PAGE_BYTES, b"\0") for page in metas + tree))

    user, role, quota = filled(authpb.User), filled(authpb.Role), filled(quotapb.SetRequest)
    for bucket, key, value in [
        (buckets.KEY, *put),
        (buckets.KEY, *deletion),
        (buckets.META, buckets.FINISHED_COMPACTION, row_key(2, 0)),
        (buckets.META, buckets.QUOTA_ROW + quota.prefix, quota.SerializeToString()),
        (buckets.LEASE, (7).to_bytes(8), leasepb.Lease(ID=7, TTL=60).SerializeToString()),
        (buckets.ALARM, filled(etcdserverpb.AlarmMember).SerializeToString(), b""),
        (buckets.AUTH, b"authRevision", (1).to_bytes(8)),
        (buckets.AUTH_USERS, user.name, user.SerializeToString()),
        (buckets.AUTH_ROLES, role.name, role.SerializeToString()),
    ]:
        yield check.seed(check_rows, join([bytes([buckets.ALL.index(bucket)]) + key, value]))

    snapshot = Snapshot(SnapshotMetadata(5, 2, ConfState((1, 2), (3,))), b"{}")
    yield check.seed(check_snap_file, snappb.snapshot.FromString(files.marshal(snapshot)).data)
    member = Member.from_message(filled(etcdserverpb.Member))
    yield check.seed(check_v2_store, write_v2_store([member], [2], "3.5.0"))
