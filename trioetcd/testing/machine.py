"""A machine that can lose power: its disk, its database, and work that takes time.

A `Mount` is the disk as one boot sees it.  When power is lost everything that was opened before
fails from that moment on, so that the tasks of the dead process, which Trio lets end in order,
cannot change what the next boot finds.

Writes are quick, and a sync takes as long as the disk takes.  A sync on the event loop blocks the
whole process for so long; a sync on a thread blocks only the thread.
"""

import errno
import random
from collections.abc import Callable

import outcome
import trio

from trioetcd.actors.backend.engine import Engine, MemoryEngine
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.wal.disk import DiskFull, Lock, ReadableFile, Space, Stamp, WritableFile
from trioetcd.testing.disk import SimulatedDisk

DATABASE = "member/snap/db"  # the path by which faults name the database


class Process:
    """The process of a member.  Its disk answers at once, so it never waits.

    `PausableProcess` in the tests of trioetcd pauses where a real process would wait.
    """

    def enter(self) -> None:
        """Called by the first task of the process."""

    def end(self) -> None:
        """Called when it is killed or has stopped."""

    def block(self, seconds: float) -> None:
        """Called on the event loop by what a real process would wait for so long."""

    def on_thread[T](
        self, seconds: float, function: Callable[..., T], *args: object
    ) -> outcome.Outcome[T]:
        """Return what comes of work that a thread began so long ago."""
        return outcome.capture(function, *args)


class Mount:
    """The disk as one boot sees it, a `trioetcd.actors.wal.disk.Disk` until the power fails."""

    def __init__(
        self, disk: SimulatedDisk, power_fails: Callable[[], None], process: Process | None = None
    ) -> None:
        """`power_fails` is called when `operations_left` have been done."""
        self._disk = disk
        self._boot = disk.boot
        self._power_fails = power_fails
        self._process = process or Process()
        self.operations_left: int | None = None
        self.sync_seconds = 0.0  # time that a sync takes
        self.hangs_until = 0.0  # simulated time until which no sync returns
        self.syncs = 0

    @property
    def is_gone(self) -> bool:
        return self._boot != self._disk.boot

    @property
    def ballast_bytes(self) -> int:
        return self._disk.ballast_bytes

    def touch(self) -> None:
        """Count an operation that changes something.  Raises OSError if there is no power."""
        if self.operations_left is not None and not self.is_gone:
            self.operations_left -= 1
            if self.operations_left < 0:
                self._power_fails()
        if self.is_gone:
            raise OSError(errno.EIO, "the machine has no power")

    def begin_write(self, path: str) -> None:
        """Count a write to a file.  Raises OSError if writes to that file fail."""
        self.touch()
        self._disk.check_write(path)

    def commit_database(self) -> None:
        """Write and sync the pages of a database, which are not kept on the simulated disk."""
        self._disk.check_write(DATABASE)
        if self._disk.room_bytes == 0:
            raise self._disk.counted(DiskFull(DATABASE))
        self.sync()

    def sync(self) -> None:
        """Count an operation that makes something durable, and wait for the disk."""
        self.touch()
        hangs = max(0.0, self.hangs_until - trio.current_time())
        self.syncs += 1
        self._disk.slow_syncs += self.sync_seconds + hangs > 0
        self._process.block(self.sync_seconds + hangs)

    async def answer(self) -> None:
        """Wait as long as a sync takes, for work on a thread."""
        await trio.sleep(self.sync_seconds)
        while trio.current_time() < self.hangs_until:  # noqa: ASYNC110 - it may be made longer
            await trio.sleep_until(self.hangs_until)

    def mkdir(self, path: str) -> None:
        self.touch()
        self._disk.mkdir(path)

    def list(self, path: str) -> list[str]:
        return self._disk.list(path)

    def create(self, path: str, preallocate: int) -> WritableFile:
        self.touch()
        return _MountedFile(self, path, self._disk.create(path, preallocate))

    def append(self, path: str, offset: int | None) -> WritableFile:
        self.touch()
        return _MountedFile(self, path, self._disk.append(path, offset))

    def open(self, path: str) -> ReadableFile:
        return self._disk.open(path)

    def stamp(self, path: str) -> Stamp:
        return self._disk.stamp(path)

    def rename(self, old: str, new: str) -> None:
        self.touch()
        self._disk.rename(old, new)

    def copy_access(self, source: str, target: str) -> None:
        self._disk.copy_access(source, target)

    def unlink(self, path: str) -> None:
        self.touch()
        self._disk.unlink(path)

    def sync_directory(self, path: str) -> None:
        self.sync()
        self._disk.sync_directory(path)

    def space(self, path: str) -> Space | None:
        return self._disk.space(path)

    def lock(self, path: str) -> Lock:
        self.touch()
        return _MountedLock(self, self._disk.lock(path))


class _MountedFile:
    def __init__(self, mount: Mount, path: str, file: WritableFile) -> None:
        self._path = path
        self._mount = mount
        self._file = file

    def write(self, data: bytes) -> None:
        self._mount.begin_write(self._path)
        self._file.write(data)

    def datasync(self) -> None:
        self._mount.sync()
        self._file.datasync()

    def is_disk_busy(self) -> bool:
        return self._file.is_disk_busy()

    def truncate(self, size: int) -> None:
        self._mount.sync()
        self._file.truncate(size)

    def close(self) -> None:
        self._file.close()


class _MountedLock:
    def __init__(self, mount: Mount, lock: Lock) -> None:
        self._mount = mount
        self._lock = lock

    def release(self) -> None:
        if not self._mount.is_gone:  # else another boot may hold it by now
            self._lock.release()


class SimulatedEngine(MemoryEngine):
    """A database whose commits survive a crash, whole or not at all."""

    def __init__(self, mount: Mount, before: SimulatedEngine | None) -> None:
        """`before` is the engine of the last boot, whose committed rows are kept."""
        super().__init__()
        self._mount = mount
        if before is not None:
            self._become(before)
            self._kept = before._kept
            try:
                self.check()
            except DatabaseDamaged as error:
                self._become(MemoryEngine())
                self.damage = str(error)

    def flip_bit(self, bucket: str, rng: random.Random) -> bool:
        """Damage a stored value; returns False if the bucket has none."""
        rows = self._buckets[bucket]
        if not rows:
            return False
        key = rng.choice(list(rows))
        value = bytearray(rows[key])
        value[rng.randrange(len(value))] ^= 1 << rng.randrange(8)
        rows[key] = bytes(value)
        return True

    def size(self) -> int:
        return super().size() + self._mount.ballast_bytes

    size_in_use = size

    def quarantine(self) -> None:
        self._mount.touch()
        super().quarantine()

    def commit(self) -> None:
        self._mount.commit_database()
        super().commit()

    def keep(self, received: Engine, index: int) -> None:
        self._mount.begin_write(DATABASE)
        super().keep(received, index)

    def adopt(self, index: int) -> bool:
        self._mount.touch()
        return super().adopt(index)


class SlowExecutor:
    """An `Executor` whose work takes time, during which anything else may happen."""

    def __init__(
        self, rng: random.Random, mean_seconds: float, mount: Mount, process: Process
    ) -> None:
        self._rng = rng
        self._mean_seconds = mean_seconds
        self._mount = mount
        self._process = process

    async def run[T](self, function: Callable[..., T], *args: object) -> T:
        await trio.lowlevel.checkpoint_if_cancelled()
        with trio.CancelScope(shield=True):
            await trio.sleep(self._rng.expovariate(1 / self._mean_seconds))
            began = trio.current_time()
            await self._mount.answer()
            result = self._process.on_thread(trio.current_time() - began, function, *args)
            await trio.sleep(self._rng.expovariate(1 / self._mean_seconds))
        return result.unwrap()

    def run_within[T](self, seconds: float, function: Callable[[], T]) -> T:
        """The disk of this executor is always quick enough."""
        return function()
