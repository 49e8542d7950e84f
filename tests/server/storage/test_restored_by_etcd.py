"""A directory that etcd's restore has written is converted at startup, unless it has run."""

import errno
import os
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
import trio

from tests.disk_faults import FailingCall
from tests.interop.snapshots import restore
from tests.server.storage.crash_states import crash_states, put_back, state_of
from trioetcd import NodeSettings, StartError, open_node
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.util.main import util
from trioetcd.server.node.seams import real_databases
from trioetcd.server.storage.data_directory import DataDirectory
from trioetcd.server.storage.restored_by_etcd import convert_if_never_run
from trioetcd.wire.support.log import NullLog

pytestmark = pytest.mark.slow

ETCD = "etcd-3.5.1"


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory) -> Path:
    async def save(path: Path) -> None:
        async with open_node() as node, node.client() as client:
            await client.put("key", "value")
            await client.put("large", bytes(100_000))
            await client.maintenance.set_quota("limited/", max_keys=1)
            await client.maintenance.save_snapshot(path)

    trio.run(save, path := tmp_path_factory.mktemp("snapshot") / "snapshot.db")
    return path


@pytest.fixture
def data_dir(snapshot: Path, tmp_path: Path) -> Path:
    restore(ETCD, snapshot, tmp_path / "data")
    return tmp_path / "data"


@pytest.fixture
def snap(data_dir: Path) -> Path:
    return data_dir / "member" / "snap"


def convert(data_dir: Path) -> None:
    settings = NodeSettings(data_dir=data_dir)
    with closing(DataDirectory(settings, RealDisk(), real_databases(settings))) as directory:
        convert_if_never_run(directory, NullLog())


async def check_serves(data_dir: Path, **settings: Path) -> None:
    async with (
        open_node(NodeSettings(data_dir=data_dir, **settings)) as node,
        node.client() as client,
    ):
        assert (await client.get("key")).value == b"value"
        await client.put("later", "1")
    snap = data_dir / "member" / "snap"
    databases = sorted(path.name for path in snap.iterdir() if path.suffix != ".snap")
    assert databases == ["db", "db.lmdb", "db.lmdb-lock"]
    assert (snap / "db").samefile(snap / "db.lmdb")


async def check_refused(data_dir: Path, words: str) -> None:
    before = state_of(data_dir / "member" / "snap")
    with pytest.raises(StartError, match=words):
        await check_serves(data_dir)
    assert state_of(data_dir / "member" / "snap") == before


async def test_the_member_starts_and_restarts_and_warns_of_lost_quotas(data_dir, caplog):
    await check_serves(data_dir)
    await check_serves(data_dir)
    assert caplog.text.count("does not keep quotas") == 1


async def test_a_restore_without_a_snapshot_file_is_converted(data_dir, snap):
    """Releases after 3.7 write none."""
    [file] = snap.glob("*.snap")
    file.unlink()
    await check_serves(data_dir)


async def test_the_log_may_be_elsewhere(snapshot, tmp_path):
    restore(ETCD, snapshot, tmp_path / "data", f"--wal-dir={tmp_path}/wal")
    await check_refused(tmp_path / "data", "is a database of etcd itself")
    await check_serves(tmp_path / "data", wal_dir=tmp_path / "wal")


async def test_both_folders_may_replace_those_of_a_member_that_has_run(data_dir, tmp_path):
    async with open_node(NodeSettings(data_dir=tmp_path / "old")) as node, node.client() as client:
        await client.put("key", "old")
    for folder in ("member/snap", "member/wal"):
        shutil.rmtree(tmp_path / "old" / folder)
        (data_dir / folder).rename(tmp_path / "old" / folder)
    await check_serves(tmp_path / "old")


async def test_a_crash_at_any_step_is_followed_by_a_normal_startup(data_dir, snap, tmp_path):
    with crash_states(snap) as states:
        convert(data_dir)
    assert len(states) >= 5
    for number, state in enumerate(states):
        put_back(state, snap)
        assert (snap / "db").stat().st_size, "a manager would take the member for empty"
        await check_serves(copy := _copy(data_dir, tmp_path / str(number)))
        shutil.rmtree(copy)


def _copy(data_dir: Path, copy: Path) -> Path:
    subprocess.run(["cp", "-a", data_dir, copy], check=True)
    return copy


def test_etcds_database_is_replaced_only_when_ours_is_durable(data_dir, snap, tmp_path):
    counted = FailingCall(tmp_path, -1, errno.EIO)
    with counted.installed():
        convert(data_dir)
    steps = [call for call in counted.calls if call in ("fsync", "replace")]
    assert steps == ["fsync", "replace", "fsync", "replace", "fsync"]


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC], ids=["EIO", "ENOSPC"])
async def test_a_failed_call_keeps_one_whole_database(data_dir, snap, tmp_path, number):
    restored, counted = state_of(snap), FailingCall(snap, -1, number)
    with counted.installed():
        convert(data_dir)
    outcomes = set()
    for position in range(len(counted.calls)):
        put_back(restored, snap)
        with FailingCall(snap, position, number).installed():
            try:
                convert(data_dir)
            except StartError as error:
                assert os.strerror(number).lower() in str(error).lower()  # noqa: PT017
        assert not (snap / "converted.lmdb").exists()
        outcomes.add(state_of(snap))
    assert restored in outcomes
    for at, state in enumerate(outcomes):
        put_back(state, snap)
        await check_serves(copy := _copy(data_dir, tmp_path / str(at)))
        shutil.rmtree(copy)


async def test_a_database_that_another_process_has_open_is_left_alone(data_dir, snap):
    lock = RealDisk().lock(str(snap / "db"))
    try:
        await check_refused(data_dir, "holds the file lock")
    finally:
        lock.release()


async def test_an_unfinished_restore_is_refused(data_dir, snap, snapshot):
    """The database still has the position of the cluster that it came from."""
    shutil.copy(snapshot, snap / "db")
    await check_refused(data_dir, "is a database of etcd itself")
    shutil.rmtree(data_dir / "member" / "wal")
    await check_refused(data_dir, "is a database of etcd itself.*restore` and a new directory")
    new = data_dir.with_name("new")
    flags = f"--data-dir={new}", "--bump-revision=0"
    assert util(["snapshot", "restore", str(snap / "db"), *flags]) == 0
    await check_serves(new)


async def test_a_damaged_database_is_refused(data_dir, snap, snapshot):
    os.truncate(snap / "db", 20_000)
    await check_refused(data_dir, "restore the snapshot again")
    shutil.rmtree(data_dir)
    restore(ETCD, snapshot, data_dir)
    await check_serves(data_dir)
