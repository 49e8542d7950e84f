"""A slow snapshot stays complete, and the growth of the database is limited."""

import os
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, nullcontext
from pathlib import Path

import pytest
import trio

from trioetcd.actors.backend import lmdb_environment
from trioetcd.actors.backend.actor import BackendActor, run_backend
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import ALL, META
from trioetcd.actors.backend.commit_schedule import CommitSchedule
from trioetcd.actors.backend.engine import Row, Snapshot
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.wire.errors import Refused
from trioetcd.wire.support.log import NullLog

MIB = 1 << 20
ROWS = 128
VALUE_BYTES = 64 << 10  # so that the database has 8 MiB
ROUNDS = 25


class Times:
    def note(self, seconds: float) -> None: ...


@asynccontextmanager
async def running(engine: LMDBEngine, quota_bytes: int = -1) -> AsyncIterator[BackendActor]:
    handle = BackendActor(Backend(engine), 1_000_000, lambda **_: nullcontext())
    async with trio.open_nursery() as nursery:

        async def run(*, task_status: trio.TaskStatus[BackendActor]) -> None:
            await run_backend(
                handle,
                InlineExecutor(),
                schedule=CommitSchedule(0.1, quota_bytes),
                times=Times(),
                directory="snap",
                log=NullLog(),
                task_status=task_status,
            )

        await nursery.start(run)
        yield handle
        nursery.cancel_scope.cancel()
    engine.close()


async def overwrite(handle: BackendActor, number: int) -> None:
    """Every row gets another value, all in one commit."""
    for row in range(ROWS):
        handle.backend.put("lease", b"%04d" % row, b"%08d" % number * (VALUE_BYTES // 8))
    await handle.flush()


def all_rows(snapshot: Snapshot) -> dict[str, list[Row]]:
    return {bucket: list(snapshot.rows(bucket)) for bucket in ALL}


def nameless_files(directory: Path) -> int:
    """Files of the directory that this process has open though they were removed."""
    found = 0
    for descriptor in os.listdir("/proc/self/fd"):
        try:
            target = os.readlink(f"/proc/self/fd/{descriptor}")
        except FileNotFoundError:
            continue  # the one that lists them
        found += target.startswith(str(directory)) and target.endswith("(deleted)")
    return found


@pytest.mark.slow
async def test_a_slow_snapshot_does_not_fill_the_quota(tmp_path: Path, autojump_clock):
    engine, quota = LMDBEngine(tmp_path, fsync=False), 14 * MIB
    async with running(engine, quota) as handle:
        await overwrite(handle, 0)
        snapshot = engine.snapshot()
        expected = all_rows(snapshot)
        for number in range(150):
            handle.backend.put("lease", b"0000", b"%08d" % number * (VALUE_BYTES // 8))
            await handle.flush()
        assert engine.size() < quota
        assert all_rows(snapshot) == expected
        snapshot.close()


@pytest.mark.parametrize("free", [0, 1 << 40])
async def test_a_snapshot_releases_its_pages_at_once_near_the_quota(
    tmp_path: Path, autojump_clock, monkeypatch, free: int
):
    monkeypatch.setattr("trioetcd.actors.backend.committer.MIN_COPY_BYTES", 1)  # as in a big file
    monkeypatch.setattr("trioetcd.wire.support.portability.os_files.free_bytes", lambda _: free)
    engine, quota = LMDBEngine(tmp_path, fsync=False), 14 * MIB
    async with running(engine, quota) as handle:
        await overwrite(handle, 0)
        snapshot = engine.snapshot()
        handle.backend.put("lease", b"0000", b"")
        await handle.flush()
        await handle.flush()
        assert engine.readers() == 1
        snapshot.close()


@pytest.mark.slow
async def test_writes_during_a_slow_snapshot_reuse_pages(tmp_path: Path, autojump_clock):
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        for number in range(4):
            await overwrite(handle, number)
        before = engine.size()
        snapshot = engine.snapshot()
        expected = all_rows(snapshot)
        reading = snapshot.rows("lease")
        seen = [next(reading)]
        for number in range(ROUNDS):
            await overwrite(handle, 100 + number)
            seen.append(next(reading))

        growth = engine.size() - before
        assert growth < 40 * MIB, f"{growth / MIB} of {ROUNDS * ROWS * VALUE_BYTES / MIB} MiB"
        assert engine.readers() == 1
        assert seen + list(reading) == expected["lease"]
        assert all_rows(snapshot) == expected
        snapshot.close()


@pytest.mark.slow
async def test_several_slow_snapshots_are_all_copied(tmp_path: Path, autojump_clock):
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        snapshots, expected = [], []
        for number in range(3):
            await overwrite(handle, number)
            snapshots.append(engine.snapshot())
            expected.append(all_rows(snapshots[-1]))
        before = engine.size()
        for number in range(ROUNDS):
            await overwrite(handle, 100 + number)
        assert engine.size() - before < 60 * MIB
        assert engine.readers() == 1
        assert [all_rows(snapshot) for snapshot in snapshots] == expected
        for snapshot in snapshots:
            snapshot.close()


@pytest.mark.slow
async def test_a_copy_is_removed_when_its_snapshot_is_closed(tmp_path: Path, autojump_clock):
    """This needs no further write, and applies to complete and unfinished copies."""
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        await overwrite(handle, 0)
        for rounds in (1, 2, 3, ROUNDS):
            snapshot = await handle.open_snapshot()
            for number in range(rounds):
                await overwrite(handle, number)
            assert sorted(os.listdir(tmp_path)) == ["db.lmdb", "db.lmdb-lock"]
            snapshot.close()
            await trio.sleep(1)
            assert nameless_files(tmp_path) == 0
            assert engine.readers() == 1


async def test_a_quick_snapshot_is_not_copied(tmp_path: Path, autojump_clock):
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        await overwrite(handle, 0)
        snapshot = engine.snapshot()
        handle.backend.put("lease", b"a", b"small")
        await handle.flush()
        assert nameless_files(tmp_path) == 0
        snapshot.close()


class Disk:
    def __init__(self, free: int) -> None:
        self.f_bavail, self.f_bfree, self.f_blocks, self.f_frsize = free, free, 1 << 40, 1


@pytest.mark.slow
async def test_without_disk_space_for_a_copy_a_snapshot_keeps_pages_until_half_of_it_is_used(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
):
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        await overwrite(handle, 0)
        began = engine.size()
        monkeypatch.setattr(
            lmdb_environment.os, "statvfs", lambda _: Disk(20 * MIB - (engine.size() - began))
        )
        snapshot = engine.snapshot()
        reading = snapshot.rows("lease")
        next(reading)
        await overwrite(handle, 1)  # the database was as large as one round
        assert next(reading)
        for number in range(ROUNDS):
            await overwrite(handle, number)
        with pytest.raises(
            Refused, match=r"cannot be copied: only \d+ bytes are free on the database's disk"
        ):
            next(reading)
        assert engine.size() - began < 30 * MIB
        snapshot.close()
        assert engine.readers() == 1


@pytest.mark.slow
async def test_a_failed_copy_aborts_only_its_snapshot(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
):
    def broken(source: int, target: int, at: int, size: int) -> int:
        raise OSError(28, "No space left on device")

    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        await overwrite(handle, 0)
        snapshot = engine.snapshot()
        monkeypatch.setattr(lmdb_environment, "copy_piece", broken)
        for number in range(5):
            await overwrite(handle, number)
        with pytest.raises(Refused, match="No space left on device"):
            all_rows(snapshot)
        snapshot.close()
        assert engine.get("lease", b"0000") == b"%08d" % 4 * (VALUE_BYTES // 8)


@pytest.mark.slow
async def test_a_file_system_without_copy_file_range_is_supported(
    tmp_path: Path, autojump_clock, monkeypatch: pytest.MonkeyPatch
):
    def unknown(*_: object) -> int:
        raise OSError(95, "Operation not supported")

    monkeypatch.setattr(lmdb_environment.os, "copy_file_range", unknown, raising=False)
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        await overwrite(handle, 0)
        snapshot = engine.snapshot()
        expected = all_rows(snapshot)
        for number in range(5):
            await overwrite(handle, number)
        assert engine.readers() == 1
        assert all_rows(snapshot) == expected
        snapshot.close()


@pytest.mark.slow
async def test_snapshots_survive_the_growth_of_the_map(tmp_path: Path, autojump_clock):
    engine = LMDBEngine(tmp_path, fsync=False, map_bytes=MIB)
    async with running(engine) as handle:
        handle.backend.put("lease", b"0000", b"first")
        handle.backend.put(META, b"m", b"also")
        await handle.flush()
        snapshots, readings = [], []
        for number in range(5):  # the map has to grow in each of the first rounds
            snapshots.append(engine.snapshot())
            expected = all_rows(snapshots[-1])
            readings.append((snapshots[-1].rows("lease"), expected["lease"]))
            assert next(readings[-1][0]) == expected["lease"][0]
            await overwrite(handle, number)
            assert all_rows(snapshots[-1]) == expected
        for reading, rows in readings:
            assert list(reading) == rows[1:]
        for snapshot in snapshots:
            snapshot.close()
        assert engine.get("lease", b"0001") == b"%08d" % 4 * (VALUE_BYTES // 8)


@pytest.mark.slow
async def test_a_defragmentation_during_a_copy_leaves_the_snapshot_intact(
    tmp_path: Path, autojump_clock
):
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        for rounds in range(1, 6):
            await overwrite(handle, 0)
            snapshot = await handle.open_snapshot()
            expected = all_rows(snapshot)
            reading = snapshot.rows("lease")
            seen = [next(reading)]
            for number in range(rounds):
                await overwrite(handle, number)
            await handle.defragment()
            for number in range(3):
                await overwrite(handle, number)
            assert seen + list(reading) == expected["lease"]
            assert all_rows(snapshot) == expected
            snapshot.close()
            await trio.sleep(1)
            assert nameless_files(tmp_path) == 0


KILLED_READER = """
import os, sys, lmdb
environment = lmdb.open(sys.argv[1], subdir=False, max_dbs=10, map_size=1 << 30, lib_version=0)
reading = environment.begin()
print("reads", flush=True)
os.kill(os.getpid(), 9)
"""


@pytest.mark.slow
@pytest.mark.skipif(not os.access(lmdb_environment.SHARED_MEMORY, os.W_OK), reason="needs Linux")
def test_no_other_process_reads_a_database_whose_readers_are_in_shared_memory(tmp_path: Path):
    def other_process() -> subprocess.CompletedProcess[bytes]:
        command = [sys.executable, "-c", KILLED_READER, str(tmp_path / "db.lmdb")]
        return subprocess.run(command, capture_output=True, check=False)

    LMDBEngine(tmp_path, fsync=False).close()
    assert other_process().stdout == b"reads\n"  # which leaves a valid table, as old releases do
    with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
        assert b"MDB_INVALID" in other_process().stderr
        engine.defragment()
        engine.swap()
        assert b"MDB_INVALID" in other_process().stderr
    assert other_process().stdout == b"reads\n"


@pytest.mark.slow
async def test_the_reader_of_a_killed_process_keeps_no_pages(tmp_path, monkeypatch, autojump_clock):
    monkeypatch.setattr(lmdb_environment, "SHARED_MEMORY", str(tmp_path / "missing"))
    engine = LMDBEngine(tmp_path, fsync=False)
    async with running(engine) as handle:
        await overwrite(handle, 0)
        before = engine.size()
        command = [sys.executable, "-c", KILLED_READER, str(tmp_path / "db.lmdb")]
        said = await trio.run_process(command, capture_stdout=True, check=False)
        assert said.stdout == b"reads\n"
        for number in range(10):
            await overwrite(handle, number)
        assert engine.size() - before < 30 * MIB
