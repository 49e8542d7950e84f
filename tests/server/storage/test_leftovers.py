"""A startup deletes, keeps or refuses leftovers.  `tests/system/power` interrupts the real work."""

import errno
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from tests.seams import open_node
from tests.server.startup.storage import situation_of
from tests.server.storage.file_names import UNFINISHED, create
from trioetcd import NodeSettings, StartError
from trioetcd.actors.backend.lmdb_files import kept_name
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.storage import leftovers

KEPT = [
    *("data/member.part/snap/db", "data/member.etcd/snap/db", "data/member/given-up-1-1.db"),
    *(f"data/member/snap/{name}" for name in ("db.unused", "db.lmdb.damaged", "db.bak", "db.tmp")),
    *("log/torn-end", "other.tmp/a.wal", "data/backup.part", "data/restored/member/snap/db"),
]


def settings_in(root: Path) -> NodeSettings:
    return NodeSettings(data_dir=root / "data", wal_dir=root / "log")


async def revision_after_a_put(root: Path) -> int:
    async with open_node(settings_in(root)) as node, node.client() as client:
        return (await client.put("key", "value")).revision


@pytest.mark.slow
async def test_unfinished_files_are_deleted_and_no_others(tmp_path):
    await revision_after_a_put(tmp_path)
    places = f"{tmp_path}/data", f"{tmp_path}/log", RealDisk().list
    assert not list(leftovers.find(*places))
    create(tmp_path, *UNFINISHED, *KEPT)
    assert {row for _, row in leftovers.find(*places)} == set(leftovers.LEFTOVERS)
    assert await revision_after_a_put(tmp_path) == 3
    assert [name for name in UNFINISHED + KEPT if (tmp_path / name).exists()] == KEPT


@pytest.mark.parametrize(
    "name",
    [
        *("data/member.part", "data/member.moving", "log.moving"),
        *("data/restored/member.part", "data/restored/member"),
    ],
)
@pytest.mark.parametrize("has_empty_folders", [False, True])
def test_no_member_starts_empty_next_to_unfinished_data(tmp_path, name, has_empty_folders):
    (tmp_path / name).mkdir(parents=True)
    for folder in ("data/member/snap", "log") if has_empty_folders else ():
        (tmp_path / folder).mkdir(parents=True)
    before = set(tmp_path.rglob("*"))
    with pytest.raises(StartError, match="was interrupted"):
        situation_of(settings_in(tmp_path), RealDisk())
    assert set(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("has_data", [False, True])
def test_a_restore_that_only_root_can_read_stops_only_an_empty_member(has_data):
    def names_in(directory: str) -> list[str]:
        if directory == "data/restored":
            raise PermissionError
        return {"data": ["restored"], "data/member/snap": ["db"] * has_data}.get(directory, [])

    assert ("move data/restored away" in leftovers.refusal("data", "log", names_in)) != has_data


@pytest.mark.parametrize("files", [(), ("data/restored/today.db",)])
def test_the_folder_of_a_finished_restore_does_not_stop_a_wiped_member(tmp_path, files):
    (tmp_path / "data/restored").mkdir(parents=True)
    create(tmp_path, *files)
    assert not list(leftovers.find(f"{tmp_path}/data", f"{tmp_path}/log", RealDisk().list))


@pytest.mark.slow
async def test_the_files_of_a_running_member_are_left_alone(tmp_path):
    async with open_node(settings_in(tmp_path)):
        create(tmp_path, *UNFINISHED[:5], "data/member/snap/incoming.lmdb")
        with pytest.raises(StartError, match="holds the file lock"):
            await revision_after_a_put(tmp_path)
        assert (tmp_path / "log/1.tmp").exists()
        assert (tmp_path / "data/member/snap/incoming.lmdb").exists()


@pytest.mark.slow
async def test_a_received_database_that_the_log_has_recorded_is_installed(tmp_path):
    snap = tmp_path / "data/member/snap"
    await revision_after_a_put(tmp_path)
    earlier = (snap / "db.lmdb").read_bytes()
    settings = replace(settings_in(tmp_path), retention=Retention(snapshot_count=2))
    async with open_node(settings) as node, node.client() as client:
        while node.parts.snapshotter.last_index < 10:
            revision = (await client.put("key", "value")).revision
    index = recover(RealDisk(), f"{tmp_path}/log", str(snap)).position.index
    shutil.copy(snap / "db.lmdb", snap / kept_name(index))
    (snap / "db.lmdb").write_bytes(earlier)
    assert await revision_after_a_put(tmp_path) == revision + 1
    assert not [*snap.glob("*.snap.lmdb*"), *snap.glob("*.damaged")]


@pytest.mark.slow
async def test_a_received_database_stays_while_it_is_the_only_valid_one(tmp_path):
    await revision_after_a_put(tmp_path)
    snap = tmp_path / "data/member/snap"
    shutil.copy(snap / "db.lmdb", snap / kept_name(99))
    create(snap, "db.lmdb")
    [segment] = (tmp_path / "log").glob("*.wal")
    segment.unlink()
    with pytest.raises((StartError, ExceptionGroup)):
        await revision_after_a_put(tmp_path)
    assert (snap / kept_name(99)).exists()


@pytest.mark.slow
async def test_a_leftover_that_cannot_be_deleted_stops_no_member(tmp_path, monkeypatch, caplog):
    remove = shutil.rmtree

    def refuse(path: str, **options) -> None:
        if os.path.basename(path) == "member.moving":
            raise OSError(errno.EACCES, os.strerror(errno.EACCES), path)
        remove(path, **options)  # the member's temporary folders

    await revision_after_a_put(tmp_path)
    create(tmp_path, "data/member.moving/snap/db")
    monkeypatch.setattr(shutil, "rmtree", refuse)
    assert await revision_after_a_put(tmp_path) == 3
    assert "failed to delete what interrupted work has left" in caplog.text
