"""The members of a cluster change their program, one by one, and keep their ids and their data."""

from pathlib import Path

import pytest

from tests.interop.commands import make_certificates
from tests.interop.moving_cluster import moving_cluster, peer_flags
from tests.interop.processes import GO, READY_SECONDS, Server
from tests.polling import assert_in_time
from trioetcd.cli.util.main import util


@pytest.mark.parametrize(("kind", "moving"), (dict.fromkeys(GO, 3) | {"etcd-3.5.1": 1}).items())
def test_killed_members_go_over_and_stopped_ones_back(kind: str, moving: int, tmp_path: Path):
    with moving_cluster([kind] * 3, tmp_path) as (cluster, load):
        assert_in_time(load.is_under_way.wait(READY_SECONDS), "no put has succeeded")
        ids = cluster.ids()
        held = f"--reported-version={kind.removeprefix('etcd-')}"  # so that the way back stays open
        members = list(cluster.members.values())[:moving]
        for server in members:
            server.kill()
            become(server, "trioetcd", [*server.flags, held])
            assert cluster.check_hashes()
        for server in members:
            server.stop()
            become(server, kind, server.flags[:-1], "--back")
            assert cluster.check_hashes()
        load.stop()
        assert not load.lost()
        assert cluster.ids() == ids


def test_a_member_moves_in_place_where_members_speak_over_tls(tmp_path: Path):
    make_certificates(tmp_path / "certificates")
    flags = peer_flags(tmp_path / "certificates")
    kind = "etcd-3.5.1"
    home = tmp_path / "members"
    home.mkdir()
    with moving_cluster([kind] * 3, home, flags, "https") as (cluster, load):
        server = cluster.members["m1"]
        server.stop()
        become(server, "trioetcd", [*server.flags, "--reported-version=3.5.1"])
        cluster.check_hashes()
        server.stop()
        become(server, kind, server.flags[:-1], "--back")
        cluster.check_hashes()
        load.stop()
        assert not load.lost()


def test_a_cluster_that_was_upgraded_from_3_4_moves(tmp_path: Path):
    with moving_cluster(["etcd-3.4.23"] * 3, tmp_path, ["--snapshot-count=50"]) as (cluster, load):
        assert_in_time(load.is_under_way.wait(READY_SECONDS), "no put has succeeded")
        members = list(cluster.members.values())
        for server in members:
            server.stop()
            server.kind = "etcd-3.5.1"
            server.start()
        for server in members:
            server.stop()
            become(server, "trioetcd", [*server.flags, "--reported-version=3.5.1"])
            cluster.check_hashes()
        for server in members:
            server.stop()
            become(server, "etcd-3.5.1", server.flags[:-1], "--back")
            cluster.check_hashes()
        load.stop()
        assert not load.lost()


def become(server: Server, kind: str, flags: list[str], *how: str) -> None:
    assert util(["migrate", "--in-place", str(server.data_dir), *how]) == 0
    server.kind, server.flags = kind, flags
    server.start()
