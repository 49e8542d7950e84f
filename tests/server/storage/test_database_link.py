"""`member/snap/db` is the current database for programs that look for etcd's file."""

import errno
import logging
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.seams import open_cluster
from tests.server.storage.crash_states import crash_states, put_back
from tests.server.storage.directories import is_linked, restore, shell, snap_of, value_in, write
from trioetcd import NodeSettings, StartError, open_node
from trioetcd.actors.backend.database_link import PLACEHOLDER
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.cli.util.main import util

pytestmark = pytest.mark.slow


@pytest.fixture
async def data_dir(tmp_path: Path) -> Path:
    await write(tmp_path / "data", "value")
    return tmp_path / "data"


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    found = (one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING)
    return [message for message in found if "snap/db" in message]


# -- The link follows the database


async def test_the_link_follows_a_defragmentation(data_dir):
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        before = (snap_of(data_dir) / "db").stat().st_ino
        await client.maintenance.defragment()
        assert is_linked(snap_of(data_dir))
        assert (snap_of(data_dir) / "db").stat().st_ino != before
    assert util(["defrag", f"--data-dir={data_dir}"]) == 0
    assert is_linked(snap_of(data_dir))


async def test_the_link_follows_a_snapshot_of_the_leader(tmp_path):
    retention = Retention(snapshot_count=2, catchup_entries=1)
    async with open_cluster(3, settings=NodeSettings(data_dir=tmp_path, retention=retention)) as c:
        leader = await c.wait_leader()
        at = next(number for number in range(3) if c[number] is not leader)
        follower, snap = c[at], Path(c[at].parts.rows.engine.name).parent
        await c.stop(follower)
        with (snap / "db").open("rb") as old:
            async with leader.client() as client:
                while leader.parts.snapshotter.last_index < 40:
                    await client.put("key", "value")
            await c.start(follower)
            async with c[at].client() as client:
                assert (await client.get("key")).value == b"value"
            assert os.fstat(old.fileno()).st_nlink == 0
        assert is_linked(snap)


async def test_a_damaged_database_leaves_a_file_and_can_be_deleted_for_space(data_dir):
    snap = snap_of(data_dir)
    with closing(LMDBEngine(snap)) as engine:
        engine.quarantine()
    assert (snap / "db").read_bytes() == PLACEHOLDER
    assert (snap / "db.lmdb.damaged").stat().st_nlink == 1
    (snap / "db.lmdb.damaged").unlink()
    assert await value_in(data_dir) == b"value"


@pytest.mark.parametrize("damage", [b"", b"junk" * 9000], ids=["emptied", "overwritten"])
@pytest.mark.parametrize("is_moved_away", [False, True])
async def test_damage_that_the_link_shares_is_repaired(data_dir, damage, is_moved_away):
    (snap_of(data_dir) / "db.lmdb").write_bytes(damage)
    if is_moved_away:
        (snap_of(data_dir) / "db.lmdb").rename(data_dir / "away")
    for _ in range(2):
        assert await value_in(data_dir) == b"value"


@pytest.mark.parametrize("step", ["defragmentation", "quarantine"])
async def test_a_crash_at_any_step_leaves_the_file_and_the_data(data_dir, step):
    snap = snap_of(data_dir)
    with closing(LMDBEngine(snap)) as engine, crash_states(snap) as states:
        if step == "quarantine":
            engine.quarantine()
        else:
            engine.defragment()
            engine.swap()
    assert len(states) >= 4
    for state in states:
        put_back(state, snap)
        assert (snap / "db").stat().st_size
        assert await value_in(data_dir) == b"value"
        assert not (snap / "db.link").exists()


async def test_a_link_that_was_removed_returns_only_with_a_startup(data_dir):
    """An operator removes it from a running pod before going back to an earlier release."""
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        (snap_of(data_dir) / "db").unlink()
        await client.maintenance.defragment()
    assert not (snap_of(data_dir) / "db").exists()
    assert await value_in(data_dir) == b"value"


async def test_a_member_runs_without_a_link_rather_than_with_an_outdated_one(
    data_dir, monkeypatch, caplog
):
    def refuse(*_: object) -> None:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "link", refuse)
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        await client.maintenance.defragment()
        assert not (snap_of(data_dir) / "db").exists()
        [at_once] = warnings(caplog)
    await write(data_dir, "later")
    [_, at_startup] = warnings(caplog)
    assert "cannot create member/snap/db" in at_once
    assert "cannot create member/snap/db" in at_startup


async def test_the_database_stays_if_its_link_can_be_neither_moved_nor_removed(
    data_dir, monkeypatch
):
    def except_for_the_link(call):
        def refusing(*paths):
            if Path(paths[-1]).name == "db":
                raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
            call(*paths)

        return refusing

    with closing(LMDBEngine(snap_of(data_dir))) as engine, monkeypatch.context() as patch:
        engine.defragment()
        for name in ("rename", "replace", "unlink"):
            patch.setattr(os, name, except_for_the_link(getattr(os, name)))
        with pytest.raises(OSError, match="busy"):
            engine.swap()
    assert is_linked(snap_of(data_dir))
    assert await value_in(data_dir) == b"value"


# -- Copies


@pytest.mark.parametrize(
    "copy", ["cp db ../copy/", "cp -a db ../copy/", "tar -c db | tar -C ../copy -x"]
)
async def test_a_copy_of_the_path_is_a_backup(data_dir, copy, tmp_path):
    (data_dir / "member" / "copy").mkdir()
    shell(copy, snap_of(data_dir))
    shutil.rmtree(snap_of(data_dir))
    restore(data_dir / "member" / "copy" / "db", tmp_path / "restored")
    assert is_linked(snap_of(tmp_path / "restored"))
    assert await value_in(tmp_path / "restored") == b"value"


@pytest.mark.parametrize(
    "copy",
    [
        "cp -r data copy",
        "cp -a data copy",
        "mkdir copy && tar -C data -c member | tar -C copy -x",
        "cp -r data copy && : >copy/member/snap/db",  # as `kubectl cp` extracts a hard link
    ],
)
async def test_a_copy_of_the_directory_starts_quietly(data_dir, copy, tmp_path, caplog):
    shell(copy, tmp_path)
    assert util(["verify", str(tmp_path / "copy")]) == 0
    assert await value_in(tmp_path / "copy") == b"value"
    assert not (snap_of(tmp_path / "copy") / "db.unused").exists()
    assert warnings(caplog) == []


# -- Other files in the place of the link


async def test_an_earlier_copy_in_place_of_the_link_is_kept_and_reported(data_dir, caplog):
    snap = snap_of(data_dir)
    backup = (snap / "db").read_bytes()
    await write(data_dir, "later")
    (snap / "db").unlink()
    (snap / "db").write_bytes(backup)
    assert await value_in(data_dir) == b"later"
    assert (snap / "db.unused").read_bytes() == backup
    [warning] = warnings(caplog)
    assert "a different copy of a database" in warning


async def test_a_member_does_not_begin_empty_next_to_a_backup(data_dir, tmp_path):
    snap_of(tmp_path / "new").mkdir(parents=True)
    shutil.copy(snap_of(data_dir) / "db", backup := snap_of(tmp_path / "new") / "db")
    for _ in range(2):
        with pytest.raises(StartError, match=r"without its log.*to start without data"):
            await value_in(tmp_path / "new")
    assert backup.read_bytes() == (snap_of(data_dir) / "db").read_bytes()
    moved = backup.rename(tmp_path / "moved")
    await write(tmp_path / "new", "anew")
    restore(moved, tmp_path / "restored")
    assert await value_in(tmp_path / "restored") == b"value"


async def test_a_member_of_which_only_the_link_remains_recovers_from_its_peers(tmp_path):
    async with open_cluster(3, settings=NodeSettings(data_dir=tmp_path)) as cluster:
        member = cluster[0]
        async with member.client() as client:
            await client.put("key", "value")
        snap = Path(member.parts.rows.engine.name).parent
        await cluster.stop(member)
        shutil.rmtree(snap.parent / "wal")
        (snap / "db.lmdb").unlink()
        remains = (snap / "db").read_bytes()
        await cluster.start(member)
        async with cluster[0].client() as client:
            assert (await client.get("key")).value == b"value"
        assert is_linked(snap)
        assert (snap / "db.unused").read_bytes() == remains


@pytest.mark.parametrize("command", ["cp snapshot", "mv snapshot", "mv snapshot.gz"])
async def test_a_snapshot_in_place_of_the_database_is_refused(data_dir, command, tmp_path):
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        await client.maintenance.save_snapshot(tmp_path / "snapshot")
    shell(f"gzip -k snapshot && {command} data/member/snap/db", tmp_path)
    contents = (snap_of(data_dir) / "db").read_bytes()
    with pytest.raises(StartError, match="is a database of etcd itself"):
        await value_in(data_dir)
    util(["defrag", f"--data-dir={data_dir}"])
    assert (snap_of(data_dir) / "db").read_bytes() == contents
    (snap_of(data_dir) / "db").unlink()
    assert await value_in(data_dir) == b"value"
