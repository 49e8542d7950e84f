"""What is read at startup is durable before it is served, even after a failed fsync."""

import errno
import os
import random
from pathlib import Path

import pytest

from tests.actors.wal.logs import (
    DIRECTORY,
    SEGMENT,
    entry,
    fill,
    last_path,
    new_log,
    read,
    resume,
    write,
)
from trioetcd.actors.raft.types import Entry, HardState
from trioetcd.actors.wal.disk import DiskFull, RealDisk
from trioetcd.actors.wal.reader import LogContents, read_log
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segments import CHUNK_BYTES, SEGMENT_BYTES, LogCorrupt
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.testing.disk import SimulatedDisk

CRASHES = 20  # each spares other sectors


def fail_to_write(disk: SimulatedDisk, log: LogWriter, *entries: Entry, state: HardState) -> None:
    """The fsync fails, and the process ends."""
    disk.fail_next_sync = True
    with pytest.raises(OSError, match="input/output"):
        write(log, *entries, state=state)
    disk.kill()


def said(contents: LogContents) -> tuple[list[Entry], HardState]:
    return contents.entries, contents.hard_state


@pytest.mark.parametrize("seed", range(CRASHES))
def test_entries_read_at_startup_survive_a_later_power_cut(seed: int):
    disk = SimulatedDisk(random.Random(seed))
    log = new_log(disk)
    write(log, entry(1), state=HardState(1, 1, 1))
    late = [entry(2, 2, b"y" * 700), entry(3, 2, b"z" * 700)]
    fail_to_write(disk, log, *late, state=HardState(2, 3, 1))
    for _ in range(2):  # starts; the first has nothing to write
        before = read(disk)
        assert said(before) == ([entry(1), *late], HardState(2, 3, 1))
        log = resume(disk, before)
        disk.crash()
        assert said(read(disk)) == said(before)


def test_a_hard_state_alone_survives_too(disk: SimulatedDisk):
    log = new_log(disk)
    fail_to_write(disk, log, state=HardState(5, 7, 0))
    resume(disk, read(disk))
    disk.crash()
    assert read(disk).hard_state == HardState(5, 7, 0), "it could vote twice in term 5"


@pytest.mark.parametrize("seed", range(CRASHES))
def test_evicted_unsynced_pages_were_never_acknowledged(seed: int):
    disk = SimulatedDisk(random.Random(seed))
    log = new_log(disk)
    write(log, entry(1))
    fail_to_write(disk, log, entry(2, 1, b"y" * 700), state=HardState(1, 1, 1))
    disk.evict()
    log = resume(disk, read(disk))
    write(log, entry(2, 1, b"another"))
    disk.crash()
    assert read(disk).entries == [entry(1), entry(2, 1, b"another")]


def test_pages_that_are_lost_during_startup_are_detected(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, entry(1))
    fail_to_write(disk, log, entry(2, 1, b"y" * 700), state=HardState(1, 1, 1))
    contents = read(disk)
    disk.evict()
    with pytest.raises(
        LogCorrupt, match="restart the member: data that were just read from the WAL are missing"
    ):
        resume(disk, contents)
    log = resume(disk, read(disk))
    write(log, entry(2, 1, b"another"))
    assert read(disk).entries == [entry(1), entry(2, 1, b"another")]


def test_startup_fails_if_its_own_fsync_fails(disk: SimulatedDisk):
    log = new_log(disk)
    fail_to_write(disk, log, entry(1), state=HardState(1, 1, 0))
    disk.fail_next_sync = True
    with pytest.raises(OSError, match="input/output"):
        resume(disk, read(disk))
    disk.kill()
    resume(disk, read(disk))
    disk.crash()
    assert read(disk).entries == [entry(1)]


class Killed(Exception):
    pass


class KilledBeforeNames(SimulatedDisk):
    """The process dies when it has renamed a file, before the directory is synced."""

    dies = False

    def sync_directory(self, path: str) -> None:
        if self.dies:
            self.dies = False
            raise Killed
        super().sync_directory(path)


@pytest.mark.parametrize("seed", range(CRASHES))
def test_a_segment_whose_name_was_not_durable_survives_a_power_cut_after_the_start(seed: int):
    disk = KilledBeforeNames(random.Random(seed))
    log = new_log(disk)
    write(log, entry(1, 1, b"x" * SEGMENT))
    disk.dies = True
    with pytest.raises(Killed):
        log.cut()
    disk.kill()
    log = resume(disk, read(disk))
    write(log, entry(2))
    disk.crash()
    assert read(disk).entries == [entry(1, 1, b"x" * SEGMENT), entry(2)]


@pytest.mark.parametrize("failing", range(2))  # each of the syncs
@pytest.mark.parametrize("seed", range(CRASHES))
def test_a_cut_that_failed_anywhere_loses_nothing_later(seed: int, failing: int):
    class FailsInCut(SimulatedDisk):
        left = -1

        def _sync(self) -> None:
            self.left -= 1
            self.fail_next_sync = self.left == -1
            super()._sync()

    disk = FailsInCut(random.Random(seed))
    disk.left = 1 << 30
    log = new_log(disk)
    write(log, entry(1, 1, b"x" * SEGMENT), state=HardState(1, 1, 1))
    disk.left = failing
    with pytest.raises(OSError, match="input/output"):
        log.cut()
    disk.left = 1 << 30
    disk.kill()
    log = resume(disk, read(disk))
    write(log, entry(2))
    disk.crash()
    assert read(disk).entries == [entry(1, 1, b"x" * SEGMENT), entry(2)]


@pytest.mark.slow
def test_startup_rewrites_the_last_segment_without_its_free_space(tmp_path: Path):
    """Over more than one chunk, in place, on a real disk."""
    written = 0

    class Counted(RealDisk):
        def append(self, path: str, offset: int):
            file = super().append(path, offset)
            write = file.write

            def counted(data: bytes) -> None:
                nonlocal written
                written += len(data)
                write(data)

            file.write = counted  # type: ignore[method-assign]
            return file

    disk, directory = Counted(), f"{tmp_path}/wal"
    log = LogWriter.create(disk, directory, b"")
    entries = [entry(n, 1, os.urandom(CHUNK_BYTES // 3)) for n in range(1, 8)]
    write(log, *entries)
    log.close()
    contents = read_log(disk, directory, SnapshotRecord(0, 0))
    written = 0
    LogWriter.resume(disk, directory, contents).close()
    assert written == contents.end < SEGMENT_BYTES / 10
    assert read_log(disk, directory, SnapshotRecord(0, 0)).entries == entries


def test_a_full_disk_does_not_truncate_the_rewritten_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """File systems that never write in place need room for it."""
    path = f"{tmp_path}/file"
    file = RealDisk().create(path, 0)
    file.write(b"precious")
    file.close()

    def full(*_: object) -> int:
        raise OSError(errno.ENOSPC, "no space left on device")

    file = RealDisk().append(path, 0)
    monkeypatch.setattr(os, "pwrite", full)
    with pytest.raises(DiskFull):
        file.write(b"precious")
    assert Path(path).read_bytes() == b"precious"


def test_segments_before_the_last_are_left_alone(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 20)
    first = f"{DIRECTORY}/{log.segments[0].name}"
    assert first != last_path(log)
    disk.kill()
    opened: list[str] = []
    append = disk.append

    def noted(path: str, offset: int):
        opened.append(path)
        return append(path, offset)

    disk.append = noted  # type: ignore[method-assign]
    resume(disk, read(disk))
    assert set(opened) == {last_path(log)}
