"""Real etcd and trioetcd meet in each other's data directories."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from packaging.version import Version

from tests.interop.processes import GO, EtcdFailed, Server, running
from tests.interop.snapshots import PEER_URL, fill, restore, save, state_of
from tests.server.storage import crash_states

BUMP = ("--bump-revision=1000", "--mark-compacted")


@pytest.mark.parametrize("kind", GO)
def test_a_directory_that_etcd_has_restored_serves_the_same_data(kind: str, tmp_path: Path):
    with running(kind, tmp_path / "first", peer_url=PEER_URL) as server:
        fill(server)
        snapshot, expected = save(server, tmp_path / "snapshot.db"), state_of(server)
    restore(kind, snapshot, tmp_path / "again" / "data")
    with running("trioetcd", tmp_path / "again", peer_url=PEER_URL) as server:
        assert state_of(server) == expected
        server.restart()
        assert state_of(server) == expected
    if Version(GO[kind]) >= Version("3.6"):
        restore(kind, snapshot, tmp_path / "bumped" / "data", *BUMP)
        with running("trioetcd", tmp_path / "bumped", peer_url=PEER_URL) as server:
            found = json.loads(server.etcdctl("get", "", "--prefix", "-w", "json").stdout)
            assert found["kvs"] == expected["keys"]
            assert found["header"]["revision"] - 1000 == expected["revision"]


def test_converted_members_form_a_cluster_with_one_that_runs_etcd(tmp_path: Path):
    etcd = "etcd-3.5.1"
    with running("trioetcd", tmp_path / "first", peer_url=PEER_URL) as server:
        fill(server)
        snapshot = save(server, tmp_path / "snapshot.db")
    kinds = {"a": "trioetcd", "b": "trioetcd", "c": etcd}
    servers = {name: Server(kind, tmp_path / name, name=name) for name, kind in kinds.items()}
    initial = "--initial-cluster=" + ",".join(f"{n}={one.peer_url}" for n, one in servers.items())
    with ExitStack() as stack, ThreadPoolExecutor(len(servers)) as threads:
        for name, server in servers.items():
            own = f"--name={name}", f"--initial-advertise-peer-urls={server.peer_url}"
            restore(etcd, snapshot, server.data_dir, initial, *own)
            server.flags = [initial]
            stack.callback(server.kill)
        list(threads.map(Server.start, servers.values()))
        servers["a"].etcdctl("put", "later", "1")
        first, *others = map(state_of, servers.values())
        assert others == [first, first]


@pytest.mark.parametrize("kind", GO)
def test_a_restored_directory_that_has_run_needs_a_migration(kind: str, tmp_path: Path):
    with running(kind, tmp_path / "first", peer_url=PEER_URL) as server:
        snapshot = save(server, tmp_path / "snapshot.db")
    restore(kind, snapshot, tmp_path / "again" / "data")
    with running(kind, tmp_path / "again", peer_url=PEER_URL) as server:
        server.etcdctl("put", "later", "1")
        server.kill()
        assert_refuses(server, "trioetcd", "trioetcd util migrate --in-place")


@pytest.mark.parametrize("kind", GO)
def test_etcd_does_not_start_on_our_directory_and_leaves_it_whole(kind: str, tmp_path: Path):
    with running("trioetcd", tmp_path, peer_url=PEER_URL) as server:
        server.etcdctl("put", "key", "value")
        server.stop()
        assert_refuses(server, kind, "invalid database")
        server.kind = "trioetcd"
        server.start()
        assert server.etcdctl("get", "key", "--print-value-only").stdout == "value\n"


def assert_refuses(server: Server, kind: str, words: str) -> None:
    snap = server.data_dir / "member" / "snap"
    before, server.kind = crash_states.state_of(snap), kind
    with pytest.raises(EtcdFailed):
        server.start()
    assert words in "".join(server.log)
    assert crash_states.state_of(snap) == before
