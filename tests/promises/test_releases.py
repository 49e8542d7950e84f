"""The data of every release opens, and the last release shares clusters and data with this one.

The last release runs in an environment of its own, with its oldest Python and its locked
dependencies.  The source of each earlier release runs with today's Python and dependencies.
"""

import json
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.free_port import free_port
from tests.interop.joining import join_and_replace
from tests.interop.processes import running, serve_command
from tests.interop.snapshots import PEER_URL, fill, restored, run, save, state_of
from tests.promises.history import LAST_RELEASE, LAST_RELEASE_PYTHON, RELEASES
from tests.promises.members import client_of, replace
from tests.system.cluster import cluster_of
from tests.system.load import load_on

pytestmark = pytest.mark.realtime

OPERATIONS = 60  # that must succeed in each state of a mixed cluster
LONG = "n" * 600


@pytest.mark.core
def test_the_last_release_runs_on_its_own_python(last_release: str):
    printed = run(*serve_command(last_release), "--version").stdout
    assert f"Python {LAST_RELEASE_PYTHON}." in printed


@pytest.mark.core
@pytest.mark.parametrize("release", RELEASES)
def test_data_directories_and_snapshots_open_whole(release, last_release, sources, tmp_path):
    """The directory is left by SIGKILL, so that its log is replayed."""
    earlier = last_release if release == LAST_RELEASE else f"trioetcd:{sources[release]}"
    with running(earlier, tmp_path / "member", ["--bcrypt-cost=4"], peer_url=PEER_URL) as server:
        fill(server)
        snapshot = save(server, tmp_path / "snapshot.db")
        saved = state_of(server)
        server.kind = "trioetcd"
        server.restart()
        assert state_of(server) == saved
        server.etcdctl("put", "upgraded", "1")
        upgraded = state_of(server)
        server.kind = last_release
        server.restart()
        assert state_of(server) == upgraded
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


@pytest.mark.core
async def test_a_rolling_upgrade_and_the_way_back_lose_nothing(last_release: str, tmp_path: Path):
    """Under load, and with either release leading each mixed cluster."""
    async with (
        cluster_of(last_release, tmp_path) as cluster,
        load_on(cluster, seed=1, holders=0) as load,
    ):
        members = list(cluster.members.values())
        async with client_of(members[0]) as client:
            await client.auth.add_role(LONG)
            lease, _ = await client.grant_lease(6000)
        for kind in ("trioetcd", last_release):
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


@pytest.mark.core
async def test_leases_are_renewed_under_a_leader_of_either_release(last_release: str, tmp_path):
    async with cluster_of(last_release, tmp_path) as cluster:
        new, old, _ = cluster.members.values()
        await replace(cluster, new, "trioetcd")
        for leader, follower in ((old, new), (new, old)):
            await cluster.move_leader(leader)
            async with client_of(follower) as client:
                lease, _ = await client.grant_lease(600)
                assert [await client.keep_alive_once(one) for one in (lease, -1)] == [600, 0]
                assert (await client.time_to_live(lease)).granted == 600
                assert (await client.time_to_live(-1)).remaining == -1


async def test_a_name_that_crashed_the_first_release_survives_the_upgrade(sources, tmp_path: Path):
    first_release = f"trioetcd:{sources[RELEASES[0]]}"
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


@pytest.mark.core
def test_members_join_a_cluster_of_the_last_release(last_release: str, tmp_path: Path):
    join_and_replace(last_release, tmp_path)


def test_the_last_release_continues_a_forced_new_cluster(last_release: str, tmp_path: Path):
    with running("trioetcd", tmp_path, peer_url=PEER_URL) as server:
        server.etcdctl("put", "before", "1")
        server.etcdctl("member", "add", "lost", f"--peer-urls=http://127.0.0.1:{free_port()}")
        server.flags = ["--force-new-cluster"]
        server.restart()
        server.etcdctl("put", "after", "2")
        server.kind, server.flags = last_release, []
        server.restart()
        assert server.etcdctl("get", "--prefix", "").stdout.split() == ["after", "2", "before", "1"]
        assert len(server.etcdctl("member", "list").stdout.splitlines()) == 1
        put = json.loads(server.etcdctl("put", "last", "3", "-w=json").stdout)
        assert put["header"]["revision"] > 10**9


def test_the_last_release_keeps_the_note_of_a_bumped_revision(last_release: str, tmp_path: Path):
    with running("trioetcd", tmp_path / "first") as server:
        server.etcdctl("put", "a", "1")
        snapshot = save(server, tmp_path / "snapshot.db")
    flags = "--bump-revision=1000", "--mark-compacted"
    with restored("trioetcd", snapshot, tmp_path / "restored", *flags) as server:
        server.kind = last_release
        server.restart()
        found = json.loads(server.etcdctl("get", "a", "-w=json").stdout)
        assert (found["count"], found["header"]["revision"]) == (1, 1002)
        server.etcdctl("defrag")
        server.kind = "trioetcd"
        server.restart()
        with urlopen(f"{server.client_url}/debug/compacted?key=61&end=") as page:
            assert json.load(page)["bumped"]
