"""Quotas keep earlier releases out, and leave snapshots restorable by etcd."""

import signal
from pathlib import Path

import pytest

from tests.interop.processes import running
from tests.interop.snapshots import PEER_URL, restored, save
from tests.polling import late_means, until
from tests.promises.history import RELEASES, in_mixed_clusters
from tests.promises.members import PATIENCE, client_of, replace, said
from tests.sim.checks.violations import Divergence
from tests.system.cluster import cluster_of
from trioetcd import open_client
from trioetcd.errors import EtcdError, QuotaExceeded

pytestmark = pytest.mark.realtime


@pytest.mark.sweep_only
@pytest.mark.parametrize("release", RELEASES[:2])
async def test_quotas_need_this_release_on_every_member(release: str, sources, tmp_path: Path):
    earlier = f"trioetcd:{sources[release]}"
    async with cluster_of("trioetcd", tmp_path) as cluster:
        first, _, last = cluster.members.values()
        await replace(cluster, last, earlier)
        async with client_of(last) as client:
            await client.put("a", "1")  # the others have learned its format
        async with client_of(first) as client:

            async def is_set() -> bool:
                try:
                    await client.maintenance.set_quota("a", max_keys=1)
                except EtcdError:
                    return False
                return True

            with pytest.raises(EtcdError, match="runs an older release"):
                await client.maintenance.set_quota("a", max_keys=1)
            await replace(cluster, last, "trioetcd")
            await until(is_set, PATIENCE, "the quota is set")
        async with client_of(last) as client:
            assert len(await client.maintenance.quotas()) == 1
        await last.end(signal.SIGTERM)
        cluster.kind = earlier
        last.start()
        await said(last, "DecodeError")


async def test_an_earlier_release_refuses_a_member_killed_right_after_a_quota_was_set(
    sources, tmp_path
):
    earlier = f"trioetcd:{sources[RELEASES[0]]}"
    async with cluster_of("trioetcd", tmp_path, 1, ["--backend-batch-interval=1h"]) as cluster:
        [member] = cluster.members.values()
        async with client_of(member) as client:
            await client.maintenance.set_quota("a", max_keys=1)
            await member.end(signal.SIGKILL)
        cluster.kind = earlier
        member.start()
        await said(member, "DecodeError")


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


@pytest.mark.parametrize("kind", [*in_mixed_clusters(RELEASES[:1]), "etcd-3.5.1"])
async def test_a_member_without_quotas_joins_only_after_they_are_removed(kind, sources, tmp_path):
    if kind in RELEASES:
        kind = f"trioetcd:{sources[kind]}"
    flags = ["--reported-version=3.5.1"] if kind.startswith("etcd") else []
    async with cluster_of("trioetcd", tmp_path, 1, flags) as cluster:
        [first] = cluster.members.values()
        async with client_of(first) as client:
            await client.maintenance.set_quota("a", max_keys=0)
            with pytest.raises(QuotaExceeded):
                await client.put("a", "a member that skips the quota would store this")
            late = await cluster.add("late")
            await client.cluster.add(late.peer_url, learner=True)
            cluster.kind, cluster.flags = kind, []
            late.start(joins=True)
            await said(
                first, "both etcd and trioetcd" if flags else "refused a member of an older release"
            )
            with pytest.raises(EtcdError, match="Go's etcd" if flags else "an older release"):
                await client.maintenance.set_quota("b", max_keys=0)
            await client.maintenance.remove_quota("a")
            revision = (await client.put("b", "1")).revision

        async def has_caught_up() -> bool:
            status = await late.status()
            return status is not None and status.header.revision >= revision

        with late_means(Divergence):
            await until(has_caught_up, PATIENCE, "the late member has caught up")
        assert (await late.status()).header.revision == revision
