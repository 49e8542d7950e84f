"""Quotas in a bbolt file apply to a new cluster, but not to a member that comes from etcd."""

from tests.actors.bolt.files import Bytes, write
from trioetcd.actors.backend.buckets import ALARM, QUOTA_ROW, is_quota
from trioetcd.actors.bolt.reader import BoltReader
from trioetcd.actors.bolt.snapshot_contents import rows_for_new_cluster, rows_of_member
from trioetcd.actors.cluster.v2_store import V2Store
from trioetcd.actors.raft.types import SnapshotMetadata
from trioetcd.wire.pb import quotapb

ROW = QUOTA_ROW + b"a", quotapb.SetRequest(prefix=b"a", max_keys=1).SerializeToString()


def quotas_in(batches) -> list:
    return [(bucket, row) for bucket, rows in batches for row in rows if is_quota(row)]


def test_only_a_new_cluster_keeps_the_quotas_of_a_file():
    source = Bytes(write({b"key": {}, b"meta": dict([ROW])}))
    assert quotas_in(rows_for_new_cluster(BoltReader(source))) == [(ALARM, ROW)]
    member = rows_of_member(BoltReader(source), SnapshotMetadata(), V2Store((), (), ""))
    assert quotas_in(member) == []
