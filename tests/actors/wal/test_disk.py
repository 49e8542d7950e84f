"""The contract of `Disk` for its three implementations, and what is specific to each."""

import os
import random
import signal
import stat
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from trioetcd.actors.wal.disk import ZEROED_BYTES, DataDirLocked, Disk, DiskFull, RealDisk
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.actors.wal.segments import SECTOR_BYTES
from trioetcd.testing.disk import SimulatedDisk


def new_simulated_disk() -> Disk:
    return SimulatedDisk(random.Random(1))


@pytest.mark.parametrize("new_disk", [RealDisk, MemoryDisk, new_simulated_disk])
class TestContract:
    """Of all of them."""

    def test_writes_follow_each_other_from_the_offset(
        self, new_disk: Callable[[], Disk], tmp_path: Path
    ):
        disk, path = new_disk(), f"{tmp_path}/a/b/file"
        disk.mkdir(f"{tmp_path}/a/b")
        file = disk.create(path, 100)
        file.write(b"one")
        file.write(b"two")
        file.datasync()
        file.close()
        file = disk.append(path, 3)
        file.write(b"TWO, three")
        file.close()
        reader = disk.open(path)
        assert reader.size == 100
        assert reader.read(0, 1000) == b"oneTWO, three".ljust(100, b"\0")
        assert reader.read(95, 3) == b"\0\0\0"
        assert reader.read(100, 3) == b""
        reader.close()

    def test_a_file_grows_with_zeros_and_shrinks(
        self, new_disk: Callable[[], Disk], tmp_path: Path
    ):
        disk, path = new_disk(), f"{tmp_path}/file"
        disk.mkdir(str(tmp_path))
        file = disk.create(path, 0)
        file.write(b"abc")
        file.truncate(2)
        file.truncate(4)
        file.close()
        assert disk.open(path).read(0, 10) == b"ab\0\0"

    def test_creating_replaces(self, new_disk: Callable[[], Disk], tmp_path: Path):
        disk, path = new_disk(), f"{tmp_path}/file"
        disk.mkdir(str(tmp_path))
        disk.create(path, 10).close()
        disk.create(path, 5).close()
        assert disk.open(path).size == 5

    def test_names(self, new_disk: Callable[[], Disk], tmp_path: Path):
        disk, root = new_disk(), str(tmp_path)
        disk.mkdir(f"{root}/x.tmp")
        disk.mkdir(f"{root}/x.tmp")
        for name in ("b", "a"):
            disk.create(f"{root}/x.tmp/{name}", 0).close()
        disk.rename(f"{root}/x.tmp", f"{root}/x")
        disk.sync_directory(root)
        disk.unlink(f"{root}/x/b")
        disk.create(f"{root}/x/c", 3).close()
        disk.rename(f"{root}/x/c", f"{root}/x/a")
        disk.sync_directory(f"{root}/x")
        assert disk.list(f"{root}/x") == ["a"]
        assert disk.open(f"{root}/x/a").size == 3
        assert disk.list(root) == ["x"]
        assert disk.list(f"{root}/nowhere") == []

    def test_what_is_not_there_is_not_found(self, new_disk: Callable[[], Disk], tmp_path: Path):
        disk, nothing = new_disk(), f"{tmp_path}/nothing"
        for ask in (
            lambda: disk.open(nothing),
            lambda: disk.append(nothing, 0),
            lambda: disk.unlink(nothing),
            lambda: disk.rename(nothing, nothing + "2"),
            lambda: disk.create(f"{nothing}/file", 0),
        ):
            with pytest.raises(FileNotFoundError):
                ask()

    def test_a_lock_is_one_holders(self, new_disk: Callable[[], Disk], tmp_path: Path):
        disk, path = new_disk(), f"{tmp_path}/lock"
        disk.mkdir(str(tmp_path))
        lock = disk.lock(path)
        with pytest.raises(DataDirLocked, match=f"another process is using '{tmp_path}' and holds"):
            disk.lock(path)
        lock.release()
        disk.lock(path).release()


def test_directories_and_files_are_for_their_owner_only(tmp_path: Path):
    disk = RealDisk()
    disk.mkdir(f"{tmp_path}/data/member/snap")
    disk.create(f"{tmp_path}/data/member/snap/file", 0).close()
    for path in ("data", "data/member", "data/member/snap"):
        assert stat.S_IMODE(os.stat(tmp_path / path).st_mode) == 0o700
    assert stat.S_IMODE(os.stat(tmp_path / "data/member/snap/file").st_mode) == 0o600


def test_a_preallocated_file_has_its_blocks(tmp_path: Path):
    RealDisk().create(f"{tmp_path}/file", 1 << 20).close()
    assert os.stat(tmp_path / "file").st_blocks * 512 >= 1 << 20


def test_zeros_written_ahead_touch_neither_data_nor_size(tmp_path: Path):
    disk, path = RealDisk(), str(tmp_path / "file")
    size, rng = 5 * ZEROED_BYTES // 2, random.Random(1)
    file = disk.create(path, size)
    expected = b""
    while len(expected) < size - 20_000:
        data = rng.randbytes(rng.choice((10, 4000, 20_000)))
        file.write(data)
        expected += data
        with closing(disk.open(path)) as reader:
            assert reader.read(0, 2 * size) == expected.ljust(size, b"\0")
    file.write(bytes(30_000))
    assert disk.open(path).size == len(expected) + 30_000


def test_zeros_are_written_ahead_of_the_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    written = []
    pwrite = os.pwrite

    def record(descriptor: int, data: bytes, offset: int) -> int:
        written.append((offset, len(data), any(data)))
        return pwrite(descriptor, data, offset)

    monkeypatch.setattr(os, "pwrite", record)
    file = RealDisk().create(str(tmp_path / "file"), 1 << 20)
    for _ in range(3):
        file.write(b"v" * 4096)
    assert written[:2] == [(0, 4096, True), (4096, ZEROED_BYTES, False)]
    assert written[2:] == [(4096, 4096, True), (8192, 4096, True)]


def test_the_error_of_a_full_disk_names_the_file():
    with pytest.raises(DiskFull, match=r"no space left on device: '/dev/full'"):
        RealDisk().append("/dev/full", 0).write(b"x")


@pytest.mark.slow
def test_another_processs_lock_holds_until_it_dies(tmp_path: Path):
    program = (
        "import sys; from trioetcd.actors.wal.disk import RealDisk\n"
        "lock = RealDisk().lock(sys.argv[1]); print('locked', flush=True); sys.stdin.read()"
    )
    path = f"{tmp_path}/lock"
    arguments = [sys.executable, "-c", program, path]
    with subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == b"locked\n"
        with pytest.raises(DataDirLocked):
            RealDisk().lock(path)
        other.kill()
        other.wait()
        RealDisk().lock(path).release()


def test_without_fsync_nothing_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def refuse(_: int) -> None:
        raise AssertionError("synced")

    monkeypatch.setattr(os, "fsync", refuse)
    monkeypatch.setattr(os, "fdatasync", refuse)
    disk = RealDisk(fsync=False)
    disk.mkdir(f"{tmp_path}/a")
    file = disk.create(f"{tmp_path}/a/file", 4096)
    file.write(b"x")
    file.datasync()
    file.truncate(1)
    file.close()
    disk.sync_directory(f"{tmp_path}/a")
    assert disk.open(f"{tmp_path}/a/file").read(0, 2) == b"x"


# The simulated disk's crashes


def crashed(seed: int, write: Callable[[SimulatedDisk], None]) -> SimulatedDisk:
    disk = SimulatedDisk(random.Random(seed))
    disk.mkdir("d")
    write(disk)
    disk.crash()
    return disk


def test_a_crash_keeps_synced_data_and_any_unsynced_sectors():
    def write(disk: SimulatedDisk) -> None:
        file = disk.create("d/file", 8 * SECTOR_BYTES)
        disk.sync_directory("d")
        file.write(b"a" * SECTOR_BYTES)
        file.datasync()
        file.write(b"b" * 3 * SECTOR_BYTES)

    seen = {crashed(seed, write).peek("d/file") for seed in range(200)}
    for data in seen:
        sectors = [data[n : n + SECTOR_BYTES] for n in range(0, len(data), SECTOR_BYTES)]
        assert set(sectors[0]) == {ord("a")}
        assert all(set(sector) in ({0}, {ord("b")}) for sector in sectors[1:4])
    assert len(seen) == 2**3


def test_a_name_is_sure_to_survive_only_after_a_directory_sync():
    def write(disk: SimulatedDisk) -> None:
        disk.create("d/sure", 0)
        disk.create("d/old", 0)
        disk.sync_directory("d")
        disk.create("d/new", 0)
        disk.rename("d/old", "d/renamed")
        disk.unlink("d/sure")

    seen = {tuple(crashed(seed, write).list("d")) for seed in range(100)}
    assert seen == {
        ("old", "sure"),
        ("new", "old", "sure"),
        ("new", "renamed", "sure"),
        ("new", "renamed"),
    }


def test_a_crash_is_a_function_of_the_seed():
    def write(disk: SimulatedDisk) -> None:
        file = disk.create("d/file", 1 << 16)
        file.write(random.Random(5).randbytes(1 << 15))

    for seed in range(20):
        first, second = crashed(seed, write), crashed(seed, write)
        assert first.list("d") == second.list("d")
        assert [first.peek(f"d/{name}") for name in first.list("d")] == [
            second.peek(f"d/{name}") for name in second.list("d")
        ]


def test_a_later_sync_does_not_recover_what_a_failed_one_lost():
    disk = SimulatedDisk(random.Random(1))
    disk.mkdir("d")
    file = disk.create("d/file", SECTOR_BYTES)
    disk.sync_directory("d")
    file.write(b"x")
    disk.fail_next_sync = True
    with pytest.raises(OSError, match="input/output"):
        file.datasync()
    file.datasync()
    assert disk.peek("d/file")[:1] == b"x"
    disk.crash()
    assert disk.peek("d/file")[:1] == b"\0"


def test_a_dead_process_writes_no_more():
    disk = SimulatedDisk(random.Random(1))
    disk.mkdir("d")
    file = disk.create("d/file", 0)
    lock = disk.lock("d/lock")
    disk.kill()
    for use in (lambda: file.write(b"x"), file.datasync, lambda: file.truncate(0)):
        with pytest.raises(OSError, match="process that opened it is gone"):
            use()
    disk.lock("d/lock")
    del lock
    assert disk.list("d") == ["file"]


def test_a_simulated_disk_fills_up_and_empties():
    disk = SimulatedDisk(random.Random(1))
    disk.mkdir("d")
    disk.room_bytes = 100
    file = disk.create("d/a", 60)
    with pytest.raises(DiskFull):
        disk.create("d/b", 41)
    file.write(b"x" * 50)
    with pytest.raises(DiskFull):
        file.write(b"y" * 60)
    assert disk.peek("d/a") == b"x" * 50
    disk.unlink("d/a")
    disk.create("d/c", 100)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["released", "killed"])
def test_a_child_process_does_not_inherit_the_lock(how: str, tmp_path: Path):
    """Such as one of multiprocessing's, which may live longer than what its parent has open."""
    program = """
import os, signal, sys, warnings
from trioetcd.actors.wal.disk import RealDisk
warnings.simplefilter("ignore")
lock = RealDisk().lock(sys.argv[1])
if not os.fork():
    print(os.getpid(), flush=True)
    signal.pause()
sys.stdin.readline()
lock.release()
print("released", flush=True)
sys.stdin.read()
"""
    path = f"{tmp_path}/lock"
    command = [sys.executable, "-c", program, path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdin is not None
        assert holder.stdout is not None
        child = int(holder.stdout.readline())
        try:
            with pytest.raises(DataDirLocked):
                RealDisk().lock(path)
            if how == "killed":
                holder.kill()
                holder.wait()
            else:
                holder.stdin.write(b"\n")
                holder.stdin.flush()
                assert holder.stdout.readline() == b"released\n"
            RealDisk().lock(path).release()
        finally:
            os.kill(child, signal.SIGKILL)


def test_a_child_that_exits_does_not_release_its_parents_lock(tmp_path: Path):
    lock = RealDisk().lock(f"{tmp_path}/lock")
    child = os.fork()
    if not child:
        lock.release()
        os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
    with pytest.raises(DataDirLocked):
        RealDisk().lock(f"{tmp_path}/lock")
    lock.release()
