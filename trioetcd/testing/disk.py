"""Simulated disk: a crash may lose what was not synced, whole or in sectors.

It keeps the contract of `actors.wal.disk.Disk`.  What survives a crash is drawn from the random
numbers that the disk was given.  Tests cause faults (a failed fsync, a full disk, a flipped bit)
by setting attributes and calling methods.

A simulated member reaches its disk through a `Mount` (`machine.py`), which is the disk as one boot
sees it.  The mount makes syncs take time, and calls `check_write` before each write.
"""

import errno
import os.path
import random
from collections import Counter
from fnmatch import fnmatchcase
from typing import NamedTuple

from trioetcd.actors.wal.disk import DiskFull, Space, Stamp
from trioetcd.actors.wal.memory_disk import FileContent, FileTree, move, put
from trioetcd.actors.wal.segments import SECTOR_BYTES


class SimulatedDisk(FileTree["_Inode"]):
    """Files and directories in memory.

    Each file has a durable content and the one that the system shows, and so has the tree of
    names.  Directories themselves are durable at once, as `mkdir` promises.
    """

    def __init__(self, rng: random.Random) -> None:
        super().__init__()  # what the system shows
        self._rng = rng
        self._durable: dict[str, _Inode] = {}  # the names that survive a crash
        self._renamings: list[_Renaming] = []  # changes of names that are not durable, in order
        self._boot = 0  # how often files were closed by a crash or a kill
        self.fail_next_sync = False  # with EIO; what was unsynced then never becomes durable
        self.fail_next_write = False  # with EIO, having written about half
        self.room_bytes: int | None = None  # files cannot grow by more than this together
        self.ballast_bytes = 0  # that the database on this disk adds to its reported size
        # Writes through a `Mount` fail with this errno if their path matches the pattern.
        self.failing_writes: dict[str, int] = {}
        self.failed_writes: Counter[str] = Counter()  # by pattern
        self.written_paths: Counter[str] = Counter()
        self.syncs = 0
        self.slow_syncs = 0  # that a `Mount` has delayed
        self.errors = 0  # operations that a fault has failed
        self.measurements = 0  # of the space, while it was limited

    # The contract

    def create(self, path: str, preallocate: int) -> _File:
        replaced = self._files.get(path)
        if replaced is not None:
            self._free(replaced.size)
        inode = self._new(path, _Inode())
        self._renamings.append(_Renaming(path, inode=inode))
        file = _File(self, path, inode, 0)
        if preallocate:
            file.allocate(preallocate)
        return file

    def append(self, path: str, offset: int | None) -> _File:
        inode = self._content(path)
        return _File(self, path, inode, inode.size if offset is None else offset)

    def stamp(self, path: str) -> Stamp:
        """A file that `poke` has written is a copy."""
        return Stamp(self._content(path).pokes, 0.0)

    def rename(self, old: str, new: str) -> None:
        is_directory = old in self._directories
        super().rename(old, new)
        if is_directory:
            self._renamings = [one.within(old, new) for one in self._renamings]
        self._renamings.append(_Renaming(old, new))

    def unlink(self, path: str) -> None:
        self._free(self._content(path).size)
        super().unlink(path)
        self._renamings.append(_Renaming(path))

    def sync_directory(self, path: str) -> None:
        self._sync()
        path = "" if path == "." else path
        mine = [one for one in self._renamings if os.path.dirname(one.path) == path]
        self._renamings = [one for one in self._renamings if one not in mine]
        for renaming in mine:
            renaming.apply(self._durable)

    def space(self, path: str) -> Space | None:
        if self.room_bytes is None:
            return None
        self.measurements += 1
        used = sum(file.size for file in self._files.values()) + self.ballast_bytes
        return Space(self.room_bytes, self.room_bytes + used, 0)

    # Faults

    def kill(self) -> None:
        """The process dies: its files are closed and its locks free; nothing else is lost."""
        self._boot += 1
        self._locks.clear()

    def crash(self) -> None:
        """Lose power.  Of each unsynced sector either the old or the new content stays."""
        self.kill()
        for renaming in self._renamings[: self._rng.randint(0, len(self._renamings))]:
            renaming.apply(self._durable)  # names reach the journal in order
        self._renamings.clear()
        self._files = dict(self._durable)
        survival_chance = self._rng.choice((0.0, 0.5, 0.9, 1.0))  # of each unsynced sector
        for name in sorted(self._files):
            self._files[name].crash(self._rng, survival_chance)

    def evict(self) -> None:
        """Drop the page cache: what a failed sync did not write is read as it was before."""
        for inode in self._files.values():
            inode.evict()

    def peek(self, path: str) -> bytes:
        """What the system shows of a file now."""
        return self._content(path).read(0, self._content(path).size)

    def peek_synced(self, path: str) -> bytes:
        """What of a file certainly survives, if its name does."""
        inode = self._content(path)
        return bytes(inode.synced[: inode.synced_size].ljust(inode.synced_size, b"\0"))

    def poke(self, path: str, data: bytes) -> None:
        """Replace the durable content of a file, or make a file, unnoticed by its readers."""
        inode = self._files.setdefault(path, _Inode())
        inode.data, inode.synced = bytearray(data), bytearray(data)
        inode.size = inode.synced_size = len(data)
        inode.dirty.clear()
        inode.pokes += 1
        self._durable[path] = inode

    def flip_bit(self, path: str, offset: int, bit: int = 0) -> None:
        data = bytearray(self.peek(path))
        data[offset] ^= 1 << bit
        self.poke(path, bytes(data))

    # For the files

    @property
    def boot(self) -> int:
        return self._boot

    def check_write(self, path: str) -> None:
        """Raises OSError if `failing_writes` has a pattern for this path."""
        self.written_paths[path] += 1
        for pattern, number in self.failing_writes.items():
            if fnmatchcase(path, pattern):
                self.failed_writes[pattern] += 1
                if number == errno.ENOSPC:
                    raise self.counted(DiskFull(path))
                raise self.counted(OSError(number, os.strerror(number), path))

    def counted(self, error: OSError) -> OSError:
        self.errors += 1
        return error

    def _sync(self) -> None:
        self.syncs += 1
        if self.fail_next_sync:
            self.fail_next_sync = False
            raise self.counted(OSError(errno.EIO, "input/output error"))

    def _allocate(self, count: int) -> int:
        """How much of a growth by `count` bytes there is space for."""
        if self.room_bytes is not None:
            count = min(count, self.room_bytes)
            self.room_bytes -= count
        return count

    def _free(self, count: int) -> None:
        if self.room_bytes is not None:
            self.room_bytes += count


class _Renaming(NamedTuple):
    """A change of names that is not yet durable: made (`inode`), renamed (`to`) or removed."""

    path: str
    to: str | None = None
    inode: _Inode | None = None

    def apply(self, names: dict[str, _Inode]) -> None:
        if self.inode is not None:
            names[self.path] = self.inode
        elif self.to is not None:
            move(names, self.path, self.to)
        else:
            names.pop(self.path, None)

    def within(self, old: str, new: str) -> _Renaming:
        """The same, after the directory it happened in was renamed."""
        if not self.path.startswith(old + "/"):
            return self
        to = None if self.to is None else new + self.to[len(old) :]
        return self._replace(path=new + self.path[len(old) :], to=to)


class _Inode(FileContent):
    """The content of a file, and what of it was synced."""

    def __init__(self) -> None:
        super().__init__()
        self.synced = bytearray()
        self.synced_size = 0
        self.dirty: list[tuple[int, int]] = []  # ranges written since the last sync
        self.pokes = 0

    def write(self, offset: int, data: bytes) -> None:
        super().write(offset, data)
        self.dirty.append((offset, offset + len(data)))

    def sync(self) -> None:
        for start, stop in self.dirty:
            put(self.synced, start, self.data[start:stop])
        self.dirty.clear()
        self.synced_size = self.size
        del self.synced[self.size :]

    def evict(self) -> None:
        lost = self.data
        self.data = bytearray(self.synced)
        for start, stop in self.dirty:
            put(self.data, start, lost[start:stop])

    def crash(self, rng: random.Random, survival_chance: float) -> None:
        # A longer file may have been noted before its sectors were.
        size = rng.choice((self.synced_size, self.size))
        sectors = {
            n for a, b in self.dirty for n in range(a // SECTOR_BYTES, -(-b // SECTOR_BYTES))
        }
        for sector in sorted(sectors):
            if rng.random() < survival_chance:
                start = sector * SECTOR_BYTES
                put(self.synced, start, self.data[start : start + SECTOR_BYTES])
        del self.synced[size:]
        self.data = bytearray(self.synced)
        self.size = self.synced_size = size
        self.dirty.clear()


class _File:
    def __init__(self, disk: SimulatedDisk, path: str, inode: _Inode, offset: int) -> None:
        self._disk = disk
        self._path = path
        self._inode = inode
        self._offset = offset
        self._boot = disk.boot

    def _check_open(self) -> None:
        if self._boot != self._disk.boot:
            raise OSError(errno.EBADF, "the process that opened it is gone", self._path)

    def write(self, data: bytes) -> None:
        self._check_open()
        if self._disk.fail_next_write:
            self._disk.fail_next_write = False
            middle = (self._offset + len(data) // 2) // SECTOR_BYTES * SECTOR_BYTES
            self._inode.write(self._offset, data[: max(0, middle - self._offset)])
            raise self._disk.counted(OSError(errno.EIO, "input/output error", self._path))
        growth = max(0, self._offset + len(data) - self._inode.size)
        space = self._disk._allocate(growth)
        if space < growth:
            self._disk._free(space + self._inode.size - self._offset)
            self._inode.resize(self._offset)
            raise self._disk.counted(DiskFull(self._path))
        self._inode.write(self._offset, data)
        self._offset += len(data)

    def is_disk_busy(self) -> bool:
        return False

    def datasync(self) -> None:
        self._check_open()
        try:
            self._disk._sync()
        except OSError:
            self._inode.dirty.clear()  # the system tries once and takes them for written
            raise
        self._inode.sync()

    def truncate(self, size: int) -> None:
        self.allocate(size)
        self.datasync()

    def allocate(self, size: int) -> None:
        self._check_open()
        growth = size - self._inode.size
        if growth > 0:
            space = self._disk._allocate(growth)
            if space < growth:
                self._disk._free(space)
                raise self._disk.counted(DiskFull(self._path))
        else:
            self._disk._free(-growth)
        self._inode.resize(size)

    def close(self) -> None:
        self._boot = -1  # matches no boot, so any further use fails
