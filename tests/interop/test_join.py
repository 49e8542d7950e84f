"""`serve --join` and `member add --auto-promote` in clusters that have members of Go's etcd."""

import json
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.free_port import free_port
from tests.interop.joining import join_and_replace, voters
from tests.interop.moving_cluster import moving_cluster
from tests.interop.processes import GO, Server, clean_environment, running
from tests.polling import assert_in_time, wait_until
from tests.system.cluster import PATIENCE


def ctl(server: Server, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={server.address}", *arguments]
    return subprocess.run(command, env=clean_environment(), capture_output=True, text=True)


def cluster_version(server: Server) -> str:
    with urlopen(f"http://{server.address}/version") as response:
        return json.load(response)["etcdcluster"]


def joining_flags(added: subprocess.CompletedProcess[str], url: str) -> list[str]:
    printed = dict(line.split("=", 1) for line in added.stdout.splitlines() if "=" in line)
    return [
        f"--listen-peer-urls={url}",
        f"--initial-advertise-peer-urls={url}",
        "--initial-cluster=" + printed["ETCD_INITIAL_CLUSTER"].strip('"'),
        "--initial-cluster-state=existing",
    ]


@pytest.mark.parametrize("kind", GO)
def test_members_join_a_cluster_of_etcd_with_users(kind: str, tmp_path: Path):
    join_and_replace(kind, tmp_path, f"--reported-version={kind.removeprefix('etcd-')}")


def test_etcd_is_told_apart_when_it_is_asked_to_auto_promote(tmp_path: Path):
    with running("etcd-3.5.1", tmp_path) as server:
        add = ("member", "add", "b", "--peer-urls=http://127.0.0.1:1", "--auto-promote")
        assert "--auto-promote needs --learner" in ctl(server, *add).stderr
        assert "needs trioetcd at the endpoint" in ctl(server, *add, "--learner").stderr
        assert len(server.etcdctl("member", "list").stdout.splitlines()) == 1


def test_a_learner_that_runs_etcd_is_promoted_by_the_leader(tmp_path: Path):
    url = f"http://127.0.0.1:{free_port()}"
    with running("trioetcd", tmp_path / "a", ["--reported-version=3.5.1"], name="a") as seed:
        added = ctl(seed, "member", "add", "b", f"--peer-urls={url}", "--learner", "--auto-promote")
        with running("etcd-3.5.1", tmp_path / "b", joining_flags(added, url), name="b") as learner:
            deadline = time.monotonic() + PATIENCE
            while voters(seed) != ["a", "b"]:
                assert_in_time(time.monotonic() < deadline, "the learner is not promoted")
            assert learner.is_running


@pytest.mark.parametrize("kind", GO)
def test_etcd_joins_a_forced_new_cluster_that_is_still_compacting(kind: str, tmp_path: Path):
    with moving_cluster([kind, "trioetcd"], tmp_path) as (cluster, load):
        load.stop()
        cluster.wait_for_version()
        for value in "123456":
            cluster.etcdctl("put", "overwritten", value)
        cluster.force("m2", "--compaction-batch-limit=1", "--compaction-sleep-interval=1h")
        joined = cluster.members[cluster.add(kind)]
        cluster.etcdctl("put", "later", "1")
        ours, theirs = (
            json.loads(cluster.etcdctl("get", "later", "-w=json", server=server))["kvs"]
            for server in (cluster.members["m2"], joined)
        )
        assert ours == theirs
        assert ours[0]["mod_revision"] > 10**9
        forced = cluster.members["m2"]
        forced.flags = [one for one in forced.flags if not one.startswith(("--force", "--compact"))]
        forced.restart()  # a hash waits for the compaction
        cluster.check_hashes()


def test_etcd_joins_a_cluster_that_has_had_two_replicas(tmp_path: Path):
    """Their additions exceed its limit of learners, so it must not replay them."""
    with running("trioetcd", tmp_path / "a", name="a") as seed:
        given = [f"--join=http://{seed.address}", "--replica"]
        for name in ("r1", "r2"):
            with running("trioetcd", tmp_path / name, given, name=name):
                seed.etcdctl("put", "greeting", "hello")
        for line in seed.etcdctl("member", "list").stdout.splitlines():
            if line.endswith("true"):
                seed.etcdctl("member", "remove", line.partition(",")[0])
        assert ctl(seed, "downgrade", "enable", "3.5").returncode == 0
        seed.flags = ["--reported-version=3.5.1"]
        seed.restart()
        wait_until(lambda: cluster_version(seed).startswith("3.5"), PATIENCE, interval=0.1)
        url = f"http://127.0.0.1:{free_port()}"
        added = ctl(seed, "member", "add", "b", f"--peer-urls={url}")
        with running("etcd-3.5.1", tmp_path / "b", joining_flags(added, url), name="b") as joined:
            assert joined.etcdctl("get", "greeting").stdout == "greeting\nhello\n"
            assert voters(joined) == ["a", "b"]


def test_a_member_does_not_move_to_etcd_while_there_are_replicas(tmp_path: Path):
    with running("trioetcd", tmp_path / "a", name="a") as seed:
        given = [f"--join=http://{seed.address}", "--replica"]
        with running("trioetcd", tmp_path / "r1", given, name="r1"):
            seed.etcdctl("defrag")  # commits the addition to the database
    [member] = (tmp_path / "a").rglob("member")
    command = [sys.executable, "-m", "trioetcd", "util", "migrate", "--back"]
    command += ["--in-place", str(member.parent)]
    done = subprocess.run(command, env=clean_environment(), capture_output=True, text=True)
    assert (done.returncode, "the cluster has replicas" in done.stderr) == (1, True), done.stderr
