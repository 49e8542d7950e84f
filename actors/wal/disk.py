"""Interface to the file system for the log and the snapshot files, and its real implementation.

The simulator has another implementation, which loses at a crash what was not synced. Paths are
strings. Errors are OSError; a full disk raises its subclass `DiskFull`.
Source: etcd client/pkg/fileutil (fileutil.go, preallocate_unix.go, lock_flock.go).
"""

import errno
import os
import os.path
from collections.abc import Iterable
from contextlib import closing, suppress
from typing import NamedTuple, Protocol

from trioetcd.wire.support import durable_files
from trioetcd.wire.support.portability import os_files, os_processes

# A sync takes a third longer if what was written lies in blocks that were never written before: the
# file system must also update their metadata. So zeros are written ahead of the data. Short writes
# mostly stay within a block, and long ones lose more by the zeros than they gain.
ZEROED_BEFORE = range(1024, 64 * 1024)  # lengths of writes that have zeros written ahead of them
ZEROED_BYTES = 256 * 1024  # at a time

BUSY_SECTORS = 8 << 11  # of 512 bytes: 8 MiB; a sync then takes some milliseconds
BUSY_REQUESTS = 8  # in flight at once
_WRITTEN, _IN_FLIGHT, _DISCARDED = 6, 8, 13  # fields of a block device's statistics


class DataDirLocked(Exception):
    """Another process uses the data directory."""

    def __init__(self, directory: str) -> None:
        super().__init__(f"another process is using {directory!r} and holds the file lock")


class DiskFull(OSError):
    """The disk or the user's quota is full: the data were not written."""

    def __init__(self, path: str) -> None:
        super().__init__(errno.ENOSPC, "no space left on device", path)


class Space(NamedTuple):
    """The space of a file system, in bytes."""

    free: int
    size: int
    device: int  # the same for all of its directories


class Stamp(NamedTuple):
    """What the system knows of a file, and what no program can give to a copy of it."""

    inode: int
    changed_at: float  # its content, name, mode or owner; on the clock of its file system


class WritableFile(Protocol):
    """A file that is written from a position on."""

    def write(self, data: bytes) -> None:
        """Write all of `data` after the last write.

        Raises:
            OSError: the file has not grown; a part may be written in the space it had already.
        """
        ...

    def datasync(self) -> None:
        """Make everything written durable. May block."""
        ...

    def is_disk_busy(self) -> bool:
        """Whether the next `datasync` may take long, because others have written much."""
        ...

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes, or fill it with zeros; durable when this returns."""
        ...

    def close(self) -> None: ...


class ReadableFile(Protocol):
    """A file that is read at any position."""

    size: int

    def read(self, offset: int, count: int) -> bytes:
        """Read up to `count` bytes; fewer only at the end."""
        ...

    def close(self) -> None: ...


class Disk(Protocol):
    """A file system."""

    def mkdir(self, path: str) -> None:
        """Create a directory and its parents, for this user only; durable when this returns.

        The directory may exist already.
        """
        ...

    def list(self, path: str) -> list[str]:
        """Names in a directory, sorted; none if there is no such directory."""
        ...

    def create(self, path: str, preallocate: int) -> WritableFile:
        """Create a file of `preallocate` zero bytes, to be written from its beginning.

        An existing file is replaced.  The first `datasync` makes the new one durable.

        Raises:
            DiskFull: there is no space for it.
        """
        ...

    def append(self, path: str, offset: int | None) -> WritableFile:
        """Open an existing file to be written from `offset` on.

        With None, each write goes to the end of the file that has this name by then, so that
        another program may truncate or rename the file.
        """
        ...

    def open(self, path: str) -> ReadableFile: ...

    def stamp(self, path: str) -> Stamp: ...

    def rename(self, old: str, new: str) -> None:
        """Rename a file or directory. It gets the mode and owner of a file it replaces."""
        ...

    def copy_access(self, source: str, target: str) -> None:
        """Give `target` the mode and owner of `source`."""
        ...

    def unlink(self, path: str) -> None: ...

    def sync_directory(self, path: str) -> None:
        """Make creations, renames and removals in a directory durable."""
        ...

    def space(self, path: str) -> Space | None:
        """The space of a directory's file system; None if it has no limit.  Raises OSError."""
        ...

    def lock(self, path: str) -> Lock:
        """Lock a file until the lock is released or the process ends.

        Raises:
            DataDirLocked: another process has locked it.
        """
        ...


class Lock(Protocol):
    """A lock on a data directory."""

    def release(self) -> None: ...


class RealDisk:
    """The operating system's file system."""

    def __init__(self, *, fsync: bool = True) -> None:
        """Without `fsync` (--unsafe-no-fsync) the kernel decides when data become durable."""
        self._fsync = fsync

    def mkdir(self, path: str) -> None:
        os_files.check_data_directory_support()
        durable_files.make_directory(path, sync=self._fsync)

    def list(self, path: str) -> list[str]:
        try:
            return sorted(os.listdir(path))
        except FileNotFoundError:
            return []

    def create(self, path: str, preallocate: int) -> RealFile:
        with _DiskFullErrors(path):
            descriptor = os_files.open_file(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
        file = RealFile(path, descriptor, 0, self._fsync)
        if preallocate:
            try:
                if os_files.is_copy_on_write(path):  # else each block could be written only once
                    os_files.overwrite_in_place(descriptor)
                file.allocate(preallocate)
            except OSError:
                file.close()
                raise
        return file

    def append(self, path: str, offset: int | None) -> RealFile:
        if offset is None:
            return RotatableFile(path, self._fsync)
        return RealFile(path, os_files.open_file(path, os.O_RDWR), offset, self._fsync)

    def open(self, path: str) -> RealReader:
        return RealReader(path)

    def stamp(self, path: str) -> Stamp:
        status = os.stat(path)
        return Stamp(status.st_ino, status.st_ctime)

    def rename(self, old: str, new: str) -> None:
        durable_files.replace_file(old, new)

    def copy_access(self, source: str, target: str) -> None:
        durable_files.copy_access(source, target)

    def unlink(self, path: str) -> None:
        os.unlink(path)

    def sync_directory(self, path: str) -> None:
        if self._fsync:
            durable_files.sync_directory(path)

    def write_unnamed_file(self, directory: str) -> None:
        """Write and sync one byte on a directory's disk, in a file that no other program sees."""
        descriptor = os_files.open_unnamed_file(directory)
        try:
            durable_files.write_all(descriptor, b"\0", 0)
            if self._fsync:
                durable_files.sync_data(descriptor)
        finally:
            os.close(descriptor)

    def space(self, path: str) -> Space | None:
        free, size = os_files.disk_usage(path)
        free += os_files.speculative_bytes(path)
        return Space(free, size, os.stat(path).st_dev) if size else None

    def lock(self, path: str) -> RealLock:
        os_files.check_data_directory_support()
        descriptor = os_files.open_file(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            os_files.lock_file(descriptor)
        except BlockingIOError:
            os.close(descriptor)
            raise DataDirLocked(os.path.dirname(path)) from None
        return RealLock(descriptor)


def write_file(disk: Disk, path: str, temporary: str, pieces: Iterable[bytes]) -> None:
    """Write a file completely or not at all, by way of `temporary`; durable when this returns."""
    file = disk.create(temporary, 0)
    try:
        with closing(file):
            for piece in pieces:
                file.write(piece)
            file.datasync()
        disk.rename(temporary, path)
    except BaseException:
        with suppress(OSError):  # the first error is the one to report
            disk.unlink(temporary)
        raise
    disk.sync_directory(os.path.dirname(path) or ".")


def read_file(disk: Disk, path: str) -> bytes:
    """Return the contents of a file.

    Raises:
        OSError: it cannot be read.
    """
    file = disk.open(path)
    try:
        return file.read(0, file.size)
    finally:
        file.close()


class _DiskFullErrors:
    """Context manager that turns an OSError for lack of space into `DiskFull`. Reusable."""

    def __init__(self, path: str) -> None:
        self._path = path

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise DiskFull(self._path) from error


class RealFile:
    """A file that is written with `pwrite`."""

    def __init__(self, path: str, descriptor: int, offset: int, fsync: bool) -> None:
        self._disk_full_errors = _DiskFullErrors(path)
        self._descriptor = descriptor
        self._offset = offset
        self._fsync = fsync
        self._size = os.fstat(descriptor).st_size  # size when it was opened, or was truncated last
        self._zeroed = offset  # zeros were written up to here
        self._load = DeviceLoad(path)

    def write(self, data: bytes) -> None:
        end = self._offset + len(data)
        try:
            with self._disk_full_errors:
                durable_files.write_all(self._descriptor, data, self._offset)
                if end > self._zeroed and len(data) in ZEROED_BEFORE:
                    self._write_zeros(end)
        except OSError:
            with suppress(OSError):  # report the write's error; recovery removes a torn end
                durable_files.truncate(self._descriptor, max(self._offset, self._size))
            raise
        self._offset = end

    def _write_zeros(self, offset: int) -> None:
        """Write zeros from `offset` on, within the file's size."""
        count = min(ZEROED_BYTES, self._size - offset)
        if count > 0:
            durable_files.write_all(self._descriptor, bytes(count), offset)
            self._zeroed = offset + count

    def datasync(self) -> None:
        if self._fsync:
            with self._disk_full_errors:
                durable_files.sync_data(self._descriptor)

    def is_disk_busy(self) -> bool:
        return self._fsync and self._load.is_busy()

    def truncate(self, size: int) -> None:
        with self._disk_full_errors:
            if size > (present := os.fstat(self._descriptor).st_size):
                durable_files.allocate(self._descriptor, size, present)
            else:
                durable_files.truncate(self._descriptor, size)
        if self._fsync:  # never `DiskFull`, after which the caller may continue
            durable_files.sync_file(self._descriptor)
        self._size = size

    def allocate(self, size: int) -> None:
        """Fill a new file with zeros; not durable when this returns."""
        with self._disk_full_errors:
            durable_files.allocate(self._descriptor, size)
        self._size = size

    def close(self) -> None:
        self._load.close()
        os.close(self._descriptor)


class RotatableFile(RealFile):
    """A file that is written at its end, and that logrotate may truncate, rename or replace."""

    def __init__(self, path: str, fsync: bool) -> None:
        self._path = path
        super().__init__(path, self._open(), 0, fsync)

    def _open(self) -> int:
        return os_files.open_file(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)

    def write(self, data: bytes) -> None:
        with self._disk_full_errors:
            if not self._has_its_name():
                self.datasync()
                renamed, self._descriptor = self._descriptor, self._open()
                os.close(renamed)
            durable_files.append_all(self._descriptor, data)

    def _has_its_name(self) -> bool:
        try:
            return os.path.samestat(os.stat(self._path), os.fstat(self._descriptor))
        except FileNotFoundError:
            return False


class RealReader:
    """A file that is read with `pread`."""

    def __init__(self, path: str) -> None:
        self._descriptor = os_files.open_file(path, os.O_RDONLY)
        self.size = os.fstat(self._descriptor).st_size

    def read(self, offset: int, count: int) -> bytes:
        pieces = []
        while count:
            piece = os_files.read_at(self._descriptor, count, offset)
            if not piece:
                break
            pieces.append(piece)
            offset += len(piece)
            count -= len(piece)
        return b"".join(pieces)

    def close(self) -> None:
        os.close(self._descriptor)


class RealLock:
    """A lock of this process; its child processes do not share it."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        _locks.add(self)

    def release(self) -> None:
        """Release the lock at once, even if a new child process still has the file open."""
        if self in _locks:
            os_files.unlock_file(self._descriptor)
            self.drop()

    def drop(self) -> None:
        """Close the file without unlocking it: the parent process keeps the lock."""
        _locks.remove(self)
        os.close(self._descriptor)


_locks = set[RealLock]()  # locks of this process


def _after_fork() -> None:
    """Close the lock files of the parent process.

    A lock lasts until every process that has the file open has closed it.
    """
    for lock in tuple(_locks):
        lock.drop()


os_processes.after_fork(_after_fork)


class DeviceLoad:
    """The load of the device that holds `path`; never busy if the system has no statistics.

    A sync waits for all writes that any process has queued at the disk: after a gigabyte, a second
    or more. Discards count too, since many disks are slow to release the blocks of a deleted file.
    Source: Linux Documentation/block/stat.rst.
    """

    def __init__(self, path: str) -> None:
        try:
            self._descriptor = os_files.open_device_statistics(path)
        except OSError:  # no block device, or another system
            self._descriptor = -1
        self._done = 0  # sectors written or discarded
        self.is_busy()  # sets the baseline

    def is_busy(self) -> bool:
        """Whether much was written or deleted since the last call, or waits. Takes 5 µs."""
        if self._descriptor < 0:
            return False
        fields = os_files.read_at(self._descriptor, 256, 0).split()
        before, self._done = self._done, int(fields[_WRITTEN])
        if len(fields) > _DISCARDED:  # since Linux 4.18
            self._done += int(fields[_DISCARDED])
        return self._done - before > BUSY_SECTORS or int(fields[_IN_FLIGHT]) >= BUSY_REQUESTS

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
