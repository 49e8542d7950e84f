"""`member/snap/db` is the current database for programs that look for etcd's file."""

from __future__ import annotations

import errno
import logging
import os
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from tests.prerequisites import require_program
from tests.server.storage.crash_states import crash_states, put_back
from trioetcd import NodeSettings, StartError, errors, op, open_node
from trioetcd.actors.backend.database_link import PLACEHOLDER
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.util.main import util
from trioetcd.server.node.seams import real_databases
from trioetcd.server.storage.data_directory import DataDirectory
from trioetcd.testing import open_cluster
from trioetcd.wire.support.log import NullLog

pytestmark = pytest.mark.slow


def snap_of(data_dir: Path) -> Path:
    return data_dir / "member" / "snap"


def is_linked(snap: Path) -> bool:
    link = snap / "db"
    return not link.is_symlink() and link.samefile(snap / "db.lmdb")


async def value_in(data_dir: Path) -> bytes:
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        assert is_linked(snap_of(data_dir))
        return (await client.get("key")).value


async def write(data_dir: Path, value: str) -> None:
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        await client.put("key", value)


@pytest.fixture
async def data_dir(tmp_path: Path) -> Path:
    await write(tmp_path / "data", "value")
    return tmp_path / "data"


def shell(command: str, directory: Path) -> None:
    require_program(command.split()[0])
    subprocess.run(command, shell=True, check=True, cwd=directory)


def restore(snapshot: Path, data_dir: Path) -> None:
    words = "snapshot", "restore", str(snapshot), f"--data-dir={data_dir}", "--skip-hash-check"
    assert util(list(words)) == 0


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


# -- The only database has another name

ACCIDENTS = {
    "missing": "rm db.lmdb",
    "empty": "rm db.lmdb && touch db.lmdb",  # as `kubectl cp` extracts a hard link
    "overwritten": "cp db saved && echo junk >db && mv saved db",
    "set aside": f"mv db db.unused && rm db.lmdb && printf '{PLACEHOLDER.decode()}' >db",
}


@pytest.fixture
async def restored(data_dir: Path, tmp_path: Path) -> Path:
    """A directory whose log cannot rebuild its database."""
    restore(snap_of(data_dir) / "db", tmp_path / "restored")
    await write(tmp_path / "restored", "later")
    return tmp_path / "restored"


@pytest.mark.parametrize("accident", ACCIDENTS)
async def test_a_spare_that_fits_the_log_is_used(restored, accident, tmp_path, capfd, caplog):
    shell(ACCIDENTS[accident], snap_of(restored))
    for command in (["verify"], ["defrag", "--data-dir"], ["migrate", "--back", "--in-place"]):
        assert util([*command, str(restored)]) != 0
        assert "rename it to db.lmdb" in capfd.readouterr().err
    assert util(["salvage", str(restored), f"--output={tmp_path}/saved"]) == 0
    assert "saved revision 3" in capfd.readouterr().out
    assert await value_in(restored) == b"later"
    assert "a database that fits the log" in caplog.text
    assert "member/snap away" not in caplog.text
    assert not list(snap_of(restored).glob("db.unused*"))


@pytest.mark.sweep("overwritten")
@pytest.mark.parametrize("accident", ACCIDENTS)
async def test_a_crash_while_a_spare_is_put_into_place_loses_nothing(restored, accident):
    shell(ACCIDENTS[accident], snap := snap_of(restored))
    settings = NodeSettings(data_dir=restored)
    directory = DataDirectory(settings, RealDisk(), real_databases(settings))
    with closing(directory), crash_states(snap) as states:
        directory.use_spare_database(*directory.spare_databases(), NullLog())
    for state in states:
        put_back(state, snap)
        assert (snap / "db").stat().st_size
        assert await value_in(restored) == b"later"


@pytest.mark.parametrize("empty", ["db", "db.lmdb"])
async def test_a_name_that_a_copy_has_left_empty_stands_for_the_other(data_dir, empty, tmp_path):
    shell(f"rm {empty} && touch {empty}", snap_of(data_dir))
    restore(snap_of(data_dir) / empty, new := tmp_path / "new")
    shell(f"rm {empty} && touch {empty}", snap_of(new))  # before its first startup
    assert await value_in(new) == b"value"


@pytest.mark.parametrize("compacts", [False, True])
async def test_a_spare_fits_after_all_kinds_of_writes_and_gets_the_later_ones(restored, compacts):
    async with open_node(NodeSettings(data_dir=restored)) as node, node.client() as client:
        for number in range(30):  # several pages
            await client.put("often", str(number) * 500)
        for key in ("deleted", "changed"):
            await client.put(key, "first")
        await client.delete("deleted")
        await client.txn(then=[op.put("changed", "large" * 9000)], otherwise=[op.put("key", "no")])
        if compacts:
            await client.compact((await client.get("changed")).mod_revision, physical=True)
    shell("cp db ../earlier", snap_of(restored))
    await write(restored, "last")
    shell("rm db db.lmdb && mv ../earlier db", snap_of(restored))
    assert await value_in(restored) == b"last"


@pytest.mark.parametrize(
    ("kind", "why"),
    [
        ("twin", "the log has other writes"),
        ("longer", "the log does not continue"),
        ("damaged", "is damaged"),
    ],
)
async def test_a_spare_that_does_not_fit_is_kept_and_named(
    data_dir, restored, kind, why, tmp_path, capfd
):
    restore(snap_of(data_dir) / "db", twin := tmp_path / "twin")  # same ids, indexes and terms
    for _ in range(2 if kind == "longer" else 1):
        await write(twin, "other")
    spare = (snap_of(twin) / "db").read_bytes()
    spare = spare.replace(b"other", b"later") if kind == "damaged" else spare
    (snap_of(restored) / "db.lmdb").unlink()
    (snap_of(restored) / "db").write_bytes(spare)
    for _ in range(2):
        with pytest.raises(StartError, match=rf"{why}.*rename it to db\.lmdb") as refused:
            await value_in(restored)
        assert "member/snap away" not in str(refused.value)
    assert util(["salvage", str(restored), f"--output={tmp_path}/partial"]) != 0
    printed = capfd.readouterr().out
    assert "rename it to db.lmdb" in printed
    assert "earlier data are missing" in printed
    assert util(["defrag", f"--data-dir={restored}"]) != 0  # the startups have left an empty one
    assert (snap_of(restored) / "db").read_bytes() == spare


async def write_with_refusals(data_dir: Path, value: str) -> None:
    async with open_node(NodeSettings(data_dir=data_dir, bcrypt_cost=4)) as node:
        async with node.client() as client:
            await client.maintenance._alarm("ACTIVATE", node.member_id, "NOSPACE")
            with pytest.raises(errors.NoSpace):
                await client.put("full", "")
            await client.maintenance._alarm("DEACTIVATE", node.member_id, "NOSPACE")
            for name in ("root", "user"):
                await client.auth.add_user(name, "secret")
                await client.auth.add_role(name)
                await client.auth.grant_role(name, name)
            await client.auth.grant("user", prefix="key", access="readwrite")
            await client.auth.enable()
        async with node.client(user="user", password="secret") as client:
            with pytest.raises(errors.PermissionDenied):
                await client.put("denied", "")
            await client.put("key", value)
            await client.put("key/last", "the same in a twin")


async def test_refused_puts_neither_exclude_a_spare_nor_admit_a_twin(restored, tmp_path):
    twin = shutil.copytree(restored, tmp_path / "twin")
    await write_with_refusals(restored, "own")
    await write_with_refusals(twin, "other")
    shutil.copy(snap_of(restored) / "db", snap_of(twin) / "db")
    for directory in (restored, twin):
        shell("rm -f db.lmdb db.unused", snap_of(directory))
    with pytest.raises(StartError, match="the log has other writes"):
        await value_in(twin)
    async with (
        open_node(NodeSettings(data_dir=restored)) as node,
        node.client(user="user", password="secret") as client,
    ):
        assert await client.text("key") == "own"


async def test_the_named_step_works_where_repairs_are_off(restored):
    shell(ACCIDENTS["empty"], snap_of(restored))
    with pytest.raises(StartError, match=r"rename it to db\.lmdb"):
        async with open_node(NodeSettings(data_dir=restored, auto_repair=False)):
            pass
    shell("mv db.lmdb ../away && mv db db.lmdb", snap_of(restored))
    assert await value_in(restored) == b"later"


async def test_a_spare_keeps_its_name_until_a_peer_has_sent_the_data(data_dir, tmp_path):
    spare = (snap_of(data_dir) / "db").read_bytes()
    async with open_cluster(3, settings=NodeSettings(data_dir=tmp_path / "cluster")) as cluster:
        member = cluster[0]
        snap, settings = Path(member.parts.rows.engine.name).parent, member.parts.settings
        await cluster.stop(member)
        shell("rm db && echo junk >db.lmdb && echo earlier >db.unused", snap)
        (snap / "db").write_bytes(spare)
        with closing(DataDirectory(settings, RealDisk(), real_databases(settings))) as directory:
            directory.link_database(NullLog())
        assert (snap / "db").read_bytes() == spare
        await cluster.start(member)
        async with cluster[0].client() as client:
            assert await client.count("key") == 0
        assert is_linked(snap)
    assert (snap / "db.unused").read_bytes() == b"earlier\n"
    assert (snap / "db.unused.2").read_bytes() == spare
