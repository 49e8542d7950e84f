"""etcd gets a jump as a finished compaction, which a member that comes from etcd repeats."""

import pytest

from tests.actors.bolt.files import Bytes, write
from trioetcd.actors.backend.buckets import (
    BUMPED_REVISION,
    FINISHED_COMPACTION,
    META,
    SCHEDULED_COMPACTION,
)
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.bolt.reader import BoltReader
from trioetcd.actors.bolt.snapshot_contents import buckets_for_etcd, rows_of_member
from trioetcd.actors.cluster.v2_store import V2Store
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.actors.raft.types import SnapshotMetadata
from trioetcd.actors.snapshot.transfer import store_rows


@pytest.mark.parametrize(
    ("bumped", "finished", "for_etcd", "from_etcd"),
    [(50, None, 50, None), (50, 7, 50, None), (50, 60, 60, 60), (None, 7, 7, 7), (None,) * 4],
)
def test_the_finished_compaction_on_the_way_to_etcd_and_back(bumped, finished, for_etcd, from_etcd):
    revisions = {BUMPED_REVISION: bumped, FINISHED_COMPACTION: finished, SCHEDULED_COMPACTION: 70}
    engine = MemoryEngine()
    rows = sorted((name, row_key(one, 0)) for name, one in revisions.items() if one)
    store_rows(engine, {META: rows})
    sent = {name: dict(rows) for name, rows in buckets_for_etcd(engine.snapshot())}
    assert sent[b"meta"].get(FINISHED_COMPACTION) == (for_etcd and row_key(for_etcd, 0))
    back = rows_of_member(BoltReader(Bytes(write(sent))), SnapshotMetadata(), V2Store((), (), ""))
    meta = dict(row for bucket, some in back if bucket == META for row in some)
    assert meta.get(FINISHED_COMPACTION) == (from_etcd and row_key(from_etcd, 0))
    assert meta[SCHEDULED_COMPACTION] == row_key(70, 0)
