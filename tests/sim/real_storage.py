"""Members of a simulation that keep their log in real files and their database in LMDB.

Every change of a file is made twice: through `RealDisk`, and on a `SimulatedDisk` that serves as a
model.  The member reads only the real files.  When it exits, they must equal the model.  When it
loses power, the model decides what survives, and the real files are rewritten to match.  LMDB's
files are not in the model: a commit is atomic and durable, so they survive as they are.
"""

import os
import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from tests.sim.checks.violations import Violation
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.wal.disk import DiskFull, Lock, ReadableFile, RealDisk, WritableFile
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.testing.machine import Mount

SEGMENT_BYTES = 32_000  # so that a run of a few seconds cuts segments
_IN_MEMORY = "/dev/shm"  # where a sync takes no real time


@contextmanager
def small_segments() -> Iterator[None]:
    """Let logs be cut into segments of SEGMENT_BYTES."""
    with ExitStack() as stack:
        for name in ("create", "resume", "without_log"):
            small = partial(getattr(LogWriter, name), segment_bytes=SEGMENT_BYTES)
            stack.enter_context(patch.object(LogWriter, name, small))
        yield


@contextmanager
def data_directories() -> Iterator[Path]:
    """A temporary directory for the files of all members."""
    parent = _IN_MEMORY if os.access(_IN_MEMORY, os.W_OK) else None
    with TemporaryDirectory(prefix="trioetcd-sim-", dir=parent) as directory:
        yield Path(directory)


class MirroredDisk(SimulatedDisk):
    """A simulated disk with a real directory that mirrors it.  Paths are relative to `root`."""

    def __init__(self, rng: random.Random, root: Path) -> None:
        super().__init__(rng)
        shutil.rmtree(root, ignore_errors=True)  # of a member that was replaced
        root.mkdir()
        self._root = root
        self._real = RealDisk()
        self._opened = ExitStack()  # what the system closes when the process exits

    def real_path(self, path: str | Path) -> str:
        return f"{self._root}/{path}"

    def mkdir(self, path: str) -> None:
        super().mkdir(path)
        self._real.mkdir(self.real_path(path))

    def list(self, path: str) -> list[str]:
        return self._real.list(self.real_path(path))

    def open(self, path: str) -> ReadableFile:
        return self._real.open(self.real_path(path))

    def create(self, path: str, preallocate: int) -> WritableFile:
        try:
            model = super().create(path, preallocate)
        except DiskFull:
            self._real.create(self.real_path(path), 0).close()
            raise
        return self._mirror(path, model, self._real.create(self.real_path(path), preallocate))

    def append(self, path: str, offset: int | None) -> WritableFile:
        model = super().append(path, offset)
        return self._mirror(path, model, self._real.append(self.real_path(path), offset))

    def _mirror(self, path: str, model: WritableFile, real: WritableFile) -> Any:
        content = self._content(path)
        return self._opened.enter_context(closing(_MirroredFile(model, real, lambda: content.size)))

    def rename(self, old: str, new: str) -> None:
        super().rename(old, new)
        self._real.rename(self.real_path(old), self.real_path(new))

    def copy_access(self, source: str, target: str) -> None:
        self._real.copy_access(self.real_path(source), self.real_path(target))

    def unlink(self, path: str) -> None:
        super().unlink(path)
        self._real.unlink(self.real_path(path))

    def sync_directory(self, path: str) -> None:
        super().sync_directory(path)
        self._real.sync_directory(self.real_path(path))

    def lock(self, path: str) -> Lock:
        both = self._opened.enter_context(ExitStack())
        both.callback(super().lock(path).release)
        both.callback(self._real.lock(self.real_path(path)).release)
        return SimpleNamespace(release=both.close)

    def poke(self, path: str, data: bytes) -> None:
        super().poke(path, data)
        Path(self.real_path(path)).write_bytes(data)

    def kill(self) -> None:
        """Raises Violation: a real file differs from the model."""
        super().kill()
        self._opened.close()
        for path in self._files:
            if Path(self.real_path(path)).read_bytes() != self.peek(path):
                raise Violation(f"the real file {path} differs from its model")

    def crash(self) -> None:
        before = [*self._files]
        super().crash()
        for path in before:
            os.unlink(self.real_path(path))
        for path in self._files:
            file = Path(self.real_path(path))
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(self.peek(path))


class _MirroredFile:
    """A file whose changes go to the model first, which may raise an injected error."""

    def __init__(self, model: WritableFile, real: WritableFile, size: Callable[[], int]) -> None:
        self._model_size = size
        self._model = model
        self._real = real
        self._is_open = True

    def __getattr__(self, name: str) -> Any:
        """What only concerns timing is left to the model, so that a seed repeats its run."""
        return getattr(self._model, name)

    def write(self, data: bytes) -> None:
        try:
            self._model.write(data)
        except DiskFull:
            self._real.truncate(self._model_size())
            raise
        self._real.write(data)

    def datasync(self) -> None:
        self._model.datasync()
        self._real.datasync()

    def truncate(self, size: int) -> None:
        try:
            self._model.truncate(size)
        finally:
            if self._is_open:  # the model may have failed before or after changing its size
                self._real.truncate(self._model_size())

    def close(self) -> None:
        self._model.close()
        if self._is_open:
            self._is_open = False
            self._real.close()


class MountedLMDB(LMDBEngine):
    """LMDB on a simulated machine: syncs take time, and nothing changes without power."""

    def __init__(self, mount: Mount, directory: Path) -> None:
        mount.touch()
        self._mount = mount
        super().__init__(directory, tolerate_damage=True)

    def size(self) -> int:
        return super().size() + self._mount.ballast_bytes

    def size_in_use(self) -> int:
        return super().size_in_use() + self._mount.ballast_bytes

    def commit(self) -> None:
        self._mount.commit_database()
        super().commit()

    def defragment(self) -> None:
        self._mount.sync()
        super().defragment()

    def rename_copy(self) -> None:
        self._mount.touch()
        super().rename_copy()

    def rename_damaged(self) -> None:
        self._mount.touch()
        super().rename_damaged()

    def receive(self, durable_index: int, *, is_rebuilt: bool = False) -> LMDBEngine:
        self._mount.touch()
        return super().receive(durable_index, is_rebuilt=is_rebuilt)

    def keep(self, received: Engine, index: int) -> None:
        try:
            self._mount.commit_database()
        except OSError:
            received.close()
            raise
        super().keep(received, index)

    def rename_kept(self, index: int) -> None:
        self._mount.touch()
        super().rename_kept(index)
