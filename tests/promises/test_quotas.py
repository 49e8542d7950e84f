"""Quotas keep etcd's members out, and leave snapshots restorable by etcd."""

from pathlib import Path

import pytest

from tests.interop.processes import running
from tests.interop.snapshots import PEER_URL, restored, save
from tests.polling import late_means, until
from tests.promises.members import PATIENCE, client_of, said
from tests.sim.checks.violations import Divergence
from tests.system.cluster import cluster_of
from trioetcd import open_client
from trioetcd.errors import EtcdError, QuotaExceeded

pytestmark = pytest.mark.realtime


async def test_a_snapshot_keeps_its_quotas_and_is_restorable_by_etcd(tmp_path: Path):
    with running("trioetcd", tmp_path / "member", [], peer_url=PEER_URL) as server:
        async with open_client(f"http://{server.address}") as client:
            await client.put("a", "1")
            quota = await client.maintenance.set_quota("a", max_keys=1)
        snapshot = save(server, tmp_path / "snapshot.db")
    with restored("trioetcd", snapshot, tmp_path / "ours") as server:
        async with open_client(f"http://{server.address}") as client:
            assert await client.maintenance.quotas() == [quota]
            with pytest.raises(QuotaExceeded):
                await client.put("ab", "1")
    with restored("etcd-3.5.1", snapshot, tmp_path / "etcd") as server:
        async with open_client(f"http://{server.address}") as client:
            await client.put("ab", "1")
            assert (await client.get_prefix("a")).count == 2


async def test_a_member_of_etcd_joins_only_after_the_quotas_are_removed(tmp_path: Path):
    async with cluster_of("trioetcd", tmp_path, 1, ["--reported-version=3.5.1"]) as cluster:
        [first] = cluster.members.values()
        async with client_of(first) as client:
            await client.maintenance.set_quota("a", max_keys=0)
            with pytest.raises(QuotaExceeded):
                await client.put("a", "a member that skips the quota would store this")
            late = await cluster.add("late")
            await client.cluster.add(late.peer_url, learner=True)
            cluster.kind, cluster.flags = "etcd-3.5.1", []
            late.start(joins=True)
            await said(first, "both etcd and trioetcd")
            with pytest.raises(EtcdError, match="Go's etcd"):
                await client.maintenance.set_quota("b", max_keys=0)
            await client.maintenance.remove_quota("a")
            revision = (await client.put("b", "1")).revision

        async def has_caught_up() -> bool:
            status = await late.status()
            return status is not None and status.header.revision >= revision

        with late_means(Divergence):
            await until(has_caught_up, PATIENCE, "the late member has caught up")
        assert (await late.status()).header.revision == revision
