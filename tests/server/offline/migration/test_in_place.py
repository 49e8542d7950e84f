"""A conversion in place can be interrupted at any step, and repeated."""

import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.interop.processes import Server
from tests.server.offline.migration.members import continued_as, seen, write
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.offline.data_dir import is_go
from trioetcd.server.offline.migration.in_place import Move, move


class Interrupted(BaseException):
    """The run ends here."""


class DyingDisk(RealDisk):
    """Ends the run before its `steps`th change."""

    def __init__(self, steps: int) -> None:
        super().__init__(fsync=False)
        self.steps = steps

    def _step(self) -> None:
        self.steps -= 1
        if self.steps < 0:
            raise Interrupted

    def mkdir(self, path: str) -> None:
        self._step()
        super().mkdir(path)

    def create(self, path: str, preallocate: int) -> Any:
        self._step()
        return super().create(path, preallocate)

    def rename(self, old: str, new: str) -> None:
        self._step()
        super().rename(old, new)

    def unlink(self, path: str) -> None:
        self._step()
        super().unlink(path)


@pytest.fixture
def server(tmp_path):
    server = Server(
        "etcd-3.5.1", tmp_path / "member", ["--snapshot-count=5", f"--wal-dir={tmp_path}/wal"]
    )
    server.start()
    yield server
    server.kill()


@pytest.mark.realtime
def test_an_interrupted_run_is_repeated(server, tmp_path):
    """The log is elsewhere, so that two directories have to change."""
    wal = tmp_path / "wal"
    write(server, "a")
    before = seen(server)
    server.kill()
    cut_at_every_step(Move(str(server.data_dir), str(wal)), tmp_path / "go")
    continued_as(server, "trioetcd")
    assert seen(server) == before
    server.stop()
    back = Move(str(server.data_dir), str(wal), back=True, target_version="3.5")
    cut_at_every_step(back, tmp_path / "ours")
    continued_as(server, "etcd-3.5.1")
    assert seen(server) == before


def cut_at_every_step(task: Move, original: Path) -> None:
    """And repeated; the last run is not cut."""
    places = [Path(task.data_dir), Path(task.wal_dir)]
    for place in places:
        place.rename(original.with_name(original.name + place.name))
    for steps in range(100):
        for place in places:
            for leftover in place.parent.glob(f"{place.name}*"):
                shutil.rmtree(leftover)
            kept = original.with_name(original.name + place.name)
            shutil.copytree(kept, place, copy_function=linked)
        try:
            move(task, DyingDisk(steps), LMDBEngine, print)
        except Interrupted:
            move(task, RealDisk(fsync=False), LMDBEngine, print)
            assert is_go(RealDisk(), task.data_dir) == task.back
        else:
            break
    assert 10 < steps < 99


def linked(source: str, target: str) -> None:
    """Segments are large, and only read."""
    (os.link if source.endswith(".wal") else shutil.copy2)(source, target)
