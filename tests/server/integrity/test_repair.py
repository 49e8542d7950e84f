"""Embedded members with real files repair themselves; see also tests/sim/test_repair.py."""

import sys
from copy import copy
from pathlib import Path
from types import SimpleNamespace

import lmdb
import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal
from tests.polling import until
from tests.seams import open_cluster, open_node
from trioetcd import NodeSettings, StartError
from trioetcd.actors.backend import checksums
from trioetcd.actors.backend.lmdb_environment import LIB_VERSION
from trioetcd.actors.raft.types import ConfState, SnapshotMetadata
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.errors import MemberDamaged
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.wire.errors import Refused
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.pb import etcdserverpb


def database_of(node) -> Path:
    return Path(node.parts.rows.engine.name)


def delete(path: Path) -> None:
    """Delete both names of the database, since the member would use the other one."""
    path.unlink()
    path.with_name("db").unlink()


def flip(path: Path) -> None:
    with path.open("r+b") as file:
        data = file.read().replace(b"amount=1000", b"amount=9000")
        file.seek(0)
        file.write(data)


@pytest.mark.slow
async def test_an_embedded_member_resumes_in_its_block(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path, scrub_interval=0.05)
    async with open_cluster(3, settings=settings) as cluster:
        node = await cluster.wait_leader()
        async with node.client() as client:
            await client.put("balance", "amount=1000")
            await node.parts.backend.flush()
            flip(database_of(node))
            await until(lambda: node.parts.repair.repairs, interval=0.01)
            assert (await client.get("balance")).value == b"amount=1000"
        assert b"amount=9000" in database_of(node).with_name("db.lmdb.damaged").read_bytes()


@pytest.mark.slow
async def test_ctl_names_the_damage_instead_of_timing_out(autojump_clock):
    terminal = Terminal(network := MemoryNetwork())
    async with open_node() as node, serve_clients(node, URL, network=network):
        node.parts.gate.set_damage("db.lmdb is damaged")
        assert MemberDamaged.text in (await terminal.run("put", "a", "1")).err
        assert "critical: the database of" in (await terminal.run("doctor")).out


@pytest.mark.slow
@pytest.mark.parametrize("fault", [delete, lambda path: path.write_bytes(b"junk" * 9000)])
async def test_a_database_that_is_lost_is_fetched(tmp_path: Path, fault):
    settings = NodeSettings(data_dir=tmp_path, retention=Retention(snapshot_count=2))
    async with open_cluster(3, settings=settings) as cluster:
        node = cluster[0]
        async with node.client() as client:
            await client.put("balance", "amount=1000")
        await until(lambda: node.parts.snapshotter.last_index, interval=0.01)
        await cluster.stop(node)
        fault(database_of(node))
        await cluster.start(node)
        async with cluster[0].client() as client:
            assert (await client.get("balance")).value == b"amount=1000"
        assert cluster[0].parts.repair.repairs == 1


@pytest.mark.slow
@pytest.mark.parametrize("fault", [flip, delete, lambda path: path.write_bytes(b"")])
async def test_a_member_without_peers_rebuilds_its_database(tmp_path: Path, fault):
    settings = NodeSettings(data_dir=tmp_path, retention=Retention(snapshot_count=2))
    async with open_node(settings) as node, node.client() as client:
        await client.put("balance", "amount=1000")
        await until(lambda: node.parts.snapshotter.last_index, interval=0.01)
    fault(database_of(node))
    async with open_node(settings) as node, node.client() as client:
        assert (await client.get("balance")).value == b"amount=1000"
        assert node.parts.repair.repairs == 1


@pytest.mark.slow
async def test_the_log_of_a_restored_member_does_not_replace_its_database(tmp_path: Path):
    """The log begins with entry 1, but the restored keys are not in it."""
    terminal = Terminal(network := MemoryNetwork())
    async with open_node() as node, serve_clients(node, URL, network=network):
        await terminal.run("put", "balance", "amount=1000")
        await terminal.run("snapshot", "save", f"{tmp_path}/backup")
    restore = ["util", "snapshot", "restore", f"{tmp_path}/backup", f"--data-dir={tmp_path}/new"]
    await trio.run_process([sys.executable, "-m", "trioetcd", *restore], capture_stderr=True)
    settings = NodeSettings(data_dir=tmp_path / "new")
    async with open_node(settings) as node:
        path = database_of(node)
    flip(path)
    with pytest.raises(StartError, match=f"^{path} is damaged: .* begins at a snapshot restore"):
        async with open_node(settings):
            pass
    assert b"amount=9000" in path.read_bytes()


async def test_an_unreadable_row_without_checksums_is_reported_as_damage(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path)
    async with open_node(settings) as node, node.client() as client:
        await client.put("balance", "amount=1000")
    path = database_of(node)
    with lmdb.open(str(path), subdir=False, max_dbs=1, lib_version=LIB_VERSION) as environment:
        tree = environment.open_db(checksums.TREE.encode())
        with environment.begin(write=True) as transaction:
            transaction.drop(tree)
    path.write_bytes(path.read_bytes().replace(b"\x07balance", b"\x7fbalance"))
    with pytest.raises(StartError, match=f"^{path} is damaged: a row is unreadable; move the"):
        async with open_node(settings):
            pass
    for file in (path, path.with_name("db")):
        file.rename(tmp_path / file.name)
    async with open_node(settings) as node, node.client() as client:
        assert await client.text("balance") == "amount=1000"


async def test_a_member_with_a_corrupt_alarm_is_the_last_source_of_a_database(autojump_clock):
    async with open_cluster(3) as cluster:
        source, first, second = cluster
        alarm = etcdserverpb.AlarmRequest(
            action="ACTIVATE", memberID=source.member_id, alarm="CORRUPT"
        )
        await source.parts.proposals.propose("alarm", alarm.SerializeToString())
        with pytest.raises(Refused, match="may have better data"):
            await source.services.repair_source.send_database(b"%x 0" % first.member_id)
        assert await source.services.repair_source.send_database(b"%x 0" % second.member_id) == b""


@pytest.mark.parametrize(("committed", "stable"), [(5, 7), (7, 5)])
async def test_a_rebuild_has_only_committed_and_durable_entries(committed, stable, autojump_clock):
    def rebuild(engine, index, term):
        yield SnapshotMetadata(index, term, ConfState())

    async with open_node() as node:
        repair = copy(node.parts.repair)
        log = SimpleNamespace(committed=committed, stable=stable, term=lambda _: 2)
        repair._core, repair._rebuilder = SimpleNamespace(log=log), SimpleNamespace(rebuild=rebuild)
        assert (await repair._rebuild()).metadata.index == 5


async def test_a_repair_lasts_until_the_committed_entries_are_applied(autojump_clock):
    async with open_node() as node:
        await trio.sleep(1)
        repair = copy(node.parts.repair)
        for missing in (0, 1):
            log = SimpleNamespace(committed=node.parts.rows.applied_index + missing)
            repair._core = SimpleNamespace(log=log)
            with trio.move_on_after(0.5) as waiting:
                assert await repair._catch_up()
            assert waiting.cancelled_caught == bool(missing)
