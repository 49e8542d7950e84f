"""Directories that take the place of others: a crash leaves the old ones, or the new ones."""

import os.path
import random

import pytest

from trioetcd.server.offline.migration.directory_swap import MOVING, Exchange
from trioetcd.testing.disk import SimulatedDisk


class PowerLost(Exception):
    """At this moment."""


class Failing(SimulatedDisk):
    """Loses power before its `steps`th rename or sync of a directory."""

    steps = 1_000

    def _step(self) -> None:
        self.steps -= 1
        if self.steps < 0:
            raise PowerLost

    def rename(self, old: str, new: str) -> None:
        self._step()
        super().rename(old, new)

    def sync_directory(self, path: str) -> None:
        self._step()
        super().sync_directory(path)

    def crash(self) -> None:
        """Renamed directories are where their files are; the fake knows only those of files."""
        super().crash()
        self._directories.clear()
        for name in self._files:
            self.mkdir(os.path.dirname(name))


def write(disk: SimulatedDisk, path: str, data: bytes) -> None:
    folder = path.rpartition("/")[0]
    disk.mkdir(folder)
    file = disk.create(path, 0)
    file.write(data)
    file.datasync()
    disk.sync_directory(folder)


def read(disk: SimulatedDisk, path: str) -> bytes:
    return disk.open(path).read(0, 100)


@pytest.mark.parametrize("wal_dir", ["", "log/wal"])
@pytest.mark.parametrize("steps", range(14))
def test_power_is_lost_at_any_moment(wal_dir, steps):
    disk = Failing(random.Random(steps))
    exchange = Exchange.of("data", wal_dir)
    files = ["data/member{}/snap/db"] + [f"{wal_dir}{{}}/a.wal"] * bool(wal_dir)
    for path in files:
        write(disk, path.format(""), b"old")
        write(disk, path.format(MOVING), b"new")
    disk.steps = steps
    try:
        exchange.swap(disk, ".etcd")
    except PowerLost:
        disk.steps = 1_000
        disk.crash()
        exchange.repair(disk)
    found = [read(disk, path.format("")) for path in files]
    if b"old" in found:
        assert found[0] == b"old", "the database is the last to go: the run is repeated"
        for path in files:
            write(disk, path.format(MOVING), b"new")
        exchange.swap(disk, ".etcd")
    for path in files:
        assert disk.list(path.format("").rpartition("/")[0])
    assert read(disk, files[0].format("")) == b"new"
    assert read(disk, files[0].format(".etcd")) == b"old"


def test_old_data_are_never_written_over():
    disk = SimulatedDisk(random.Random(1))
    exchange = Exchange.of("data")
    for number in range(3):
        write(disk, "data/member/snap/db", str(number).encode())
        write(disk, f"data/member{MOVING}/snap/db", b"new")
        exchange.swap(disk, ".etcd")
    kept = [read(disk, f"data/member.etcd{end}/snap/db") for end in ("", ".2", ".3")]
    assert kept == [b"0", b"1", b"2"]


def test_what_an_unfinished_run_has_left_is_removed():
    disk = SimulatedDisk(random.Random(1))
    exchange = Exchange.of("data")
    write(disk, "data/member/snap/db", b"old")
    for name in ("snap/db.lmdb", "wal/a.wal", "wal.tmp/b.wal"):
        write(disk, f"data/member{MOVING}/{name}", b"half")
    exchange.repair(disk)
    exchange.clear(disk)
    assert disk.list(f"data/member{MOVING}/snap") == disk.list(f"data/member{MOVING}/wal") == []
    assert read(disk, "data/member/snap/db") == b"old"
