"""Earlier releases and this one share clusters, data directories and snapshots.

The source of each release comes from the repository, and runs with today's dependencies.
"""

from __future__ import annotations

import json
import signal
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.free_port import free_port
from tests.interop.joining import join_and_replace
from tests.interop.processes import running
from tests.interop.snapshots import PEER_URL, fill, restored, save, state_of
from tests.promises.history import RELEASES, in_mixed_clusters
from tests.promises.members import client_of, replace, said
from tests.system.cluster import cluster_of
from tests.system.load import load_on
from trioetcd.wire.errors import EtcdError

pytestmark = pytest.mark.realtime

OPERATIONS = 60  # that must succeed in each state of a mixed cluster
LONG = "n" * 600
TOO_LONG_YET = "need every member"


@pytest.fixture(scope="module")
def first_release(sources) -> str:
    """The kind of a member of 0.1.0."""
    return f"trioetcd:{sources[RELEASES[0]]}"


@pytest.mark.core
@pytest.mark.parametrize("release", RELEASES)
def test_data_directories_and_snapshots_open_whole(release: str, sources, tmp_path: Path):
    """The directory is left by SIGKILL, so that its log is replayed, and is given back as well."""
    earlier = f"trioetcd:{sources[release]}"
    with running(earlier, tmp_path / "member", ["--bcrypt-cost=4"], peer_url=PEER_URL) as server:
        fill(server)
        snapshot = save(server, tmp_path / "snapshot.db")
        saved = state_of(server)
        server.kind = "trioetcd"
        server.restart()
        assert state_of(server) == saved
        server.etcdctl("put", "upgraded", "1")
        upgraded = state_of(server)
        server.kind = earlier
        server.restart()
        assert state_of(server) == upgraded
        # The earlier release leaves the checksums behind, which is no damage.
        server.etcdctl("put", "upgraded", "2")
        revision = json.loads(server.etcdctl("get", "a", "-w=json").stdout)["header"]["revision"]
        server.etcdctl("compaction", "--physical", str(revision))
        server.etcdctl("defrag")
        compacted = server.etcdctl("get", "--prefix", "").stdout
        server.kind = "trioetcd"
        server.restart()
        assert server.etcdctl("get", "--prefix", "").stdout == compacted
    with restored("trioetcd", snapshot, tmp_path / "restored") as server:
        assert state_of(server) == saved


@pytest.mark.core(RELEASES[-1])
@pytest.mark.parametrize("release", in_mixed_clusters(RELEASES[1:]))
async def test_a_rolling_upgrade_and_the_way_back_lose_nothing(release, sources, tmp_path: Path):
    """Under load, and with either release leading each mixed cluster."""
    earlier = f"trioetcd:{sources[release]}"
    async with (
        cluster_of(earlier, tmp_path) as cluster,
        load_on(cluster, seed=1, holders=0) as load,
    ):
        members = list(cluster.members.values())
        async with client_of(members[0]) as client:
            await client.auth.add_role(LONG)
            lease, _ = await client.grant_lease(6000)
        for kind in ("trioetcd", earlier):
            for member in members:
                await replace(cluster, member, kind)
                await load.progress(OPERATIONS)
                if kind == "trioetcd" and member is not members[-1]:
                    for leader in (member, members[-1]):
                        await cluster.move_leader(leader)
                        await load.progress(OPERATIONS)
        await load.judge()
        for member in members:
            async with client_of(member) as client:
                assert await client.auth.roles() == [LONG]
                assert await client.leases() == [lease]
            assert "Traceback" not in member.log


@pytest.mark.sweep_only
async def test_a_lost_log_is_healed_by_this_release_and_opened_by_0_3(sources, tmp_path: Path):
    earlier = f"trioetcd:{sources['5515ef75']}"
    async with cluster_of(earlier, tmp_path) as cluster:
        lost, new, old = cluster.members.values()
        async with client_of(old) as client:
            await client.put("kept", "1")
        await replace(cluster, new, "trioetcd")
        await cluster.move_leader(old)
        await lost.end(signal.SIGTERM)
        [segment] = lost.home.glob("data/member/wal/*.wal")
        segment.write_bytes(bytes(4096))
        lost.start()
        assert await lost.exited()
        assert "make a member of this release the leader" in lost.log.splitlines()[-1]
        await cluster.move_leader(new)
        lost.start()
        await said(lost, "healed the log")
        await replace(cluster, lost, earlier)
        async with client_of(lost) as client:
            await client.put("later", "2")
            assert await client.text("kept") == "1"
        await cluster.alike()


@pytest.mark.core(RELEASES[-1])
@pytest.mark.parametrize("release", in_mixed_clusters(RELEASES))
async def test_leases_are_renewed_under_a_leader_of_either_release(release, sources, tmp_path):
    async with cluster_of(f"trioetcd:{sources[release]}", tmp_path) as cluster:
        new, old, _ = cluster.members.values()
        await replace(cluster, new, "trioetcd")
        for leader, follower in ((old, new), (new, old)):
            await cluster.move_leader(leader)
            async with client_of(follower) as client:
                lease, _ = await client.grant_lease(600)
                assert [await client.keep_alive_once(one) for one in (lease, -1)] == [600, 0]
                assert (await client.time_to_live(lease)).granted == 600
                assert (await client.time_to_live(-1)).remaining == -1


@pytest.mark.sweep_only
async def test_long_names_wait_until_no_member_of_the_first_release_is_left(
    first_release: str, tmp_path: Path
):
    async with cluster_of(first_release, tmp_path) as cluster:
        members = list(cluster.members.values())
        async with client_of(members[0]) as client:
            await client.put("0", "0")
            await client.auth.add_user("short", "password")
        for number, member in enumerate(members, 1):
            await replace(cluster, member, "trioetcd")
            for other in members:
                async with client_of(other) as client:
                    await client.put(f"{number}", other.name)
                    assert len(await client.get_prefix("")) == number + 1
            if number < len(members):
                async with client_of(member) as client:
                    with pytest.raises(EtcdError, match=TOO_LONG_YET):
                        await client.auth.add_role(LONG)
            await cluster.alike()
        for member in members:
            async with client_of(member) as client:
                await client.auth.add_user(f"{LONG}{member.name}", "password")
        await cluster.alike()
        names = sorted(["short", *(f"{LONG}{member.name}" for member in members)])
        for member in members:
            async with client_of(member) as client:
                assert sorted(await client.auth.users()) == names


async def test_a_name_that_crashed_the_first_release_survives_the_upgrade(
    first_release: str, tmp_path: Path
):
    async with cluster_of(first_release, tmp_path, 1) as cluster:
        [member] = cluster.members.values()
        async with client_of(member) as client:
            await client.put("kept", "1")
            await client.auth.add_role("short")
            await client.auth.add_role(LONG)
        assert await member.exited()
        await replace(cluster, member, "trioetcd")
        async with client_of(member) as client:
            assert (await client.get("kept")).value == b"1"
            assert sorted(await client.auth.roles()) == [LONG, "short"]


@pytest.mark.sweep_only
async def test_a_member_that_cannot_store_long_names_is_refused(first_release: str, tmp_path: Path):
    async with cluster_of("trioetcd", tmp_path, 1, ["--strict-reconfig-check=false"]) as cluster:
        [first] = cluster.members.values()
        async with client_of(first) as client:
            await client.auth.add_role(LONG)
            second = await cluster.add("late")
            await client.cluster.add(second.peer_url)
        cluster.kind = first_release
        second.start(joins=True)
        await said(second, "start the member with the release of the others")
        await said(first, "refused a member of an older release")
        await second.end()
        cluster.kind = "trioetcd"
        second.start(joins=True)
        await cluster.alike()
        async with client_of(second) as client:
            assert await client.auth.roles() == [LONG]
        assert "Traceback" not in second.log


@pytest.mark.core(RELEASES[-1])
@pytest.mark.parametrize("release", in_mixed_clusters(RELEASES))
def test_members_join_a_cluster_of_an_earlier_release(release: str, sources, tmp_path: Path):
    join_and_replace(f"trioetcd:{sources[release]}", tmp_path)


@pytest.mark.parametrize("release", RELEASES[2:])
def test_earlier_releases_replay_a_forced_new_cluster(release: str, sources, tmp_path: Path):
    with running("trioetcd", tmp_path, peer_url=PEER_URL) as server:
        server.etcdctl("put", "before", "1")
        server.etcdctl("member", "add", "lost", f"--peer-urls=http://127.0.0.1:{free_port()}")
        server.flags = ["--force-new-cluster"]
        server.restart()
        server.etcdctl("put", "after", "2")
        server.kind, server.flags = f"trioetcd:{sources[release]}", []
        server.restart()
        assert server.etcdctl("get", "--prefix", "").stdout.split() == ["after", "2", "before", "1"]
        assert len(server.etcdctl("member", "list").stdout.splitlines()) == 1


@pytest.mark.parametrize("release", RELEASES)
def test_earlier_releases_keep_the_note_of_a_bumped_revision(release: str, sources, tmp_path: Path):
    with running("trioetcd", tmp_path / "first") as server:
        server.etcdctl("put", "a", "1")
        snapshot = save(server, tmp_path / "snapshot.db")
    flags = "--bump-revision=1000", "--mark-compacted"
    with restored("trioetcd", snapshot, tmp_path / "restored", *flags) as server:
        server.kind = f"trioetcd:{sources[release]}"
        server.restart()
        found = json.loads(server.etcdctl("get", "a", "-w=json").stdout)
        assert (found["count"], found["header"]["revision"]) == (1, 1002)
        server.etcdctl("defrag")
        server.kind = "trioetcd"
        server.restart()
        with urlopen(f"{server.client_url}/debug/compacted?key=61&end=") as page:
            assert json.load(page)["bumped"]
