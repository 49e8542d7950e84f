"""A cluster of Go's etcd becomes one of trioetcd and goes back, member by member, while clients
write."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.interop.moving_cluster import moving_cluster
from tests.interop.processes import GO

CATCH_UP_ENTRIES = 5000  # that etcd keeps for members that are behind
WRITERS = 64


@pytest.mark.parametrize("kind", GO)
def test_a_cluster_goes_over_and_back_without_losing_a_write(kind: str, tmp_path: Path):
    with moving_cluster([kind] * 3, tmp_path) as (cluster, load):
        for wanted in ("trioetcd", kind):
            for name in list(cluster.members):
                cluster.add(wanted)
                cluster.check_hashes()
                cluster.remove(name)
                cluster.check_hashes()
            assert {server.kind for server in cluster.members.values()} == {wanted}
        load.stop()
        assert load.acknowledged
        assert not load.lost()


@pytest.mark.parametrize("kind", GO)
def test_a_member_whose_log_is_gone_gets_a_snapshot_from_either_kind(kind: str, tmp_path: Path):
    with moving_cluster([kind], tmp_path, ["--snapshot-count=500"]) as (cluster, _):
        with cluster.client() as client, ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(lambda n: client.put(f"many/{n}", "v"), range(CATCH_UP_ENTRIES + 1500)))
        ours = cluster.members[cluster.add("trioetcd")]
        assert any("received and saved database snapshot" in line for line in ours.log)
        cluster.check_hashes()
        cluster.remove("m1")
        theirs = cluster.members[cluster.add(kind)]
        assert any("sent database snapshot" in line for line in ours.log)
        cluster.check_hashes()
        theirs.restart()
        cluster.check_hashes()


def test_a_log_of_trioetcd_alone_can_be_read_by_etcd_3_4(tmp_path: Path):
    """Members that started while no member of etcd was there have said so in its words."""
    kind = "etcd-3.4.23"
    with moving_cluster([kind], tmp_path) as (cluster, _):
        ours = cluster.members[cluster.add("trioetcd")]
        cluster.remove("m1")
        cluster.leaving.pop().wait()
        ours.restart()
        cluster.add(kind)
        cluster.check_hashes()
