"""The file operations that data depend on: write, sync, allocate, rename.

No other module makes these system calls, except LMDB for its own transactions; `portability.py`
picks the call for the operating system. Every function blocks, and raises OSError if a call fails.
Never repeat a failed sync: Linux reports a write error once, so the second sync succeeds without
the data. `tests/test_disk_errors.py` lists the operations that are built from these calls, and
makes each call in them fail.

The files hold keys, values or private keys, so only their owner may read them from the first byte
on. A file that replaces another gets its mode and owner, so that a server can still read a
certificate or database that root has replaced.
"""

import os
import stat
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Self

from trioetcd.wire.support.portability import os_files

PRIVATE = 0o600
SYNC_PART_BYTES = 1 << 20  # of a large file; other syncs wait for one part, not for the whole file
_GROUP = 0o070
type StrPath = str | os.PathLike[str]


# -- Open files


def write_all(descriptor: int, data: bytes | bytearray, offset: int) -> None:
    """Write all of `data` at `offset`, continuing after short writes."""
    written = os_files.write_at(descriptor, data, offset)
    while written < len(data):
        written += os_files.write_at(descriptor, memoryview(data)[written:], offset + written)


def append_all(descriptor: int, data: bytes) -> None:
    """Append all of `data` to a file that was opened with O_APPEND; after an error, none of it."""
    written = 0
    try:
        while written < len(data):
            written += os.write(descriptor, data[written:])
    except OSError:
        with suppress(OSError):  # the write's error is the one to report
            truncate(descriptor, os.fstat(descriptor).st_size - written)
        raise


def truncate(descriptor: int, size: int) -> None:
    """Set the size of a file. Not durable before `sync_file`."""
    os.ftruncate(descriptor, size)


def allocate(descriptor: int, size: int, start: int = 0) -> None:
    """Reserve disk space for the first `size` bytes of a file, and keep its contents.

    The bytes before `start` have their space already.  They are left out, because XFS and btrfs
    demand free space for the whole range.
    """
    try:
        os_files.allocate(descriptor, size, start)
    except OSError as error:
        if error.errno not in os_files.UNSUPPORTED:
            raise
        if os.fstat(descriptor).st_size < size:  # this file system reserves nothing
            truncate(descriptor, size)


def sync_data(descriptor: int) -> None:
    """Make the contents of a file durable, and the metadata that is needed to read them."""
    os_files.sync_data(descriptor)


def sync_file(descriptor: int) -> None:
    """Make the contents and all metadata of a file durable."""
    os_files.sync_file(descriptor)


def sync_large_file(descriptor: int) -> None:
    """Like `sync_file`, in parts.

    A sync waits for everything that is queued at the disk, so one fsync of a gigabyte would delay
    the WAL's syncs by a second or more. The parts only pace the writes: the file is durable after
    the one fsync at the end. But a part's error counts, because that fsync would not report it.
    """
    offsets = range(0, os.fstat(descriptor).st_size - SYNC_PART_BYTES, SYNC_PART_BYTES)
    if offsets and os_files.can_write_back(descriptor):
        for offset in offsets:
            os_files.write_back(descriptor, offset, SYNC_PART_BYTES)
    sync_file(descriptor)


# -- Directories


def sync_directory(path: StrPath) -> None:
    """Make creations, renames and removals in a directory durable.

    Does nothing where no program could sync: in a directory that this user may write to but not
    read, and on a file system that has no sync for directories (Windows, some network mounts).
    """
    try:
        descriptor = os_files.open_directory(path)
    except PermissionError:
        return
    try:
        sync_file(descriptor)
    except OSError as error:
        if error.errno not in os_files.UNSUPPORTED:
            raise
    finally:
        os.close(descriptor)


def make_directory(path: StrPath, *, sync: bool = True) -> None:
    """Create a directory and its parents, for this user only, unless it exists."""
    directory = Path(path)
    if directory.is_dir():
        return
    make_directory(directory.parent, sync=sync)
    directory.mkdir(mode=0o700, exist_ok=True)
    if sync:
        try:
            sync_directory(directory.parent)
        except OSError:
            directory.rmdir()  # otherwise the next attempt would find it, and not sync it
            raise


# -- Whole files


class PendingFile:
    """A file that is written under a temporary name, and replaces `path` when it is complete.

    Use it as a context manager, which removes the temporary file unless `commit` has renamed it.
    """

    def __init__(self, path: StrPath, temporary: StrPath, mode: int = PRIVATE) -> None:
        self._path = path
        self._temporary = temporary
        self._descriptor: int | None = create_file(temporary, mode)
        self._size = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self._close()
        finally:
            Path(self._temporary).unlink(missing_ok=True)

    def write(self, data: bytes | bytearray) -> None:
        assert self._descriptor is not None
        write_all(self._descriptor, data, self._size)
        self._size += len(data)

    def finish(self) -> None:
        """Sync and close the temporary file."""
        if self._descriptor is not None:
            sync_file(self._descriptor)
            self._close()

    def rename(self) -> None:
        """Replace `path`; not durable before its directory is synced."""
        self.finish()
        replace_file(self._temporary, self._path)

    def commit(self) -> None:
        """Replace `path`, durably."""
        self.rename()
        sync_directory(Path(self._path).parent)

    def _close(self) -> None:
        descriptor, self._descriptor = self._descriptor, None  # a failed close releases it, too
        if descriptor is not None:
            os.close(descriptor)


def write_files(directory: Path, files: Sequence[tuple[str, bytes, int]]) -> None:
    """Write small files that belong together, such as a key and its certificate, durably.

    Each is given as name, contents and mode. After an error the files are all old or all new. The
    directory is created if necessary.
    """
    make_directory(directory)
    with ExitStack() as temporaries:

        def stage(path: Path, suffix: str, data: bytes, mode: int) -> PendingFile:
            file = PendingFile(path, path.with_name(f".{path.name}.{suffix}"), mode)
            temporaries.enter_context(file).write(data)
            file.finish()
            return file

        new = {
            directory / name: stage(directory / name, "part", data, mode)
            for name, data, mode in files
        }
        old = {
            path: stage(path, "old", path.read_bytes(), PRIVATE)
            for path in list(new)[:-1]  # the last rename is never undone
            if path.exists()
        }
        with ExitStack() as undo:
            for path, file in new.items():
                file.rename()
                undo.callback(old[path].commit if path in old else path.unlink)
            undo.pop_all()
    sync_directory(directory)


def create_file(path: StrPath, mode: int = PRIVATE) -> int:
    """Create an empty file and return its descriptor; delete one that a failed run has left."""
    with suppress(FileNotFoundError):
        os.unlink(path)
    return os_files.open_file(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, mode)


def replace_file(finished: StrPath, path: StrPath) -> None:
    """Rename a file or directory to `path`; it gets the mode and owner of what it replaces.

    Not durable before `sync_directory`.
    """
    copy_access(path, finished)
    os.replace(finished, path)


def link_file(existing: StrPath, path: StrPath, temporary: StrPath) -> None:
    """Make `path` a hard link to a file, in one step.  Not durable before `sync_directory`."""
    Path(temporary).unlink(missing_ok=True)
    os.link(existing, temporary)
    try:
        os.replace(temporary, path)
    finally:
        Path(temporary).unlink(missing_ok=True)  # it stays if `path` was that file already


# -- Modes and owners


def copy_access(source: StrPath, target: StrPath) -> None:
    """Give `target` the mode and owner of `source`, as far as this process may.

    If `source` does not exist, nothing changes.  Only root can change the owner, and other users
    can only set groups that they are in.  If the group cannot be set, the group's access is
    removed, since it would be for another group.
    """
    try:
        wanted = os.stat(source)
    except FileNotFoundError:
        return
    mode = stat.S_IMODE(wanted.st_mode)
    found = os.stat(target)
    if (found.st_uid, found.st_gid) != (wanted.st_uid, wanted.st_gid):
        try:
            os_files.change_owner(target, wanted.st_uid, wanted.st_gid)
        except PermissionError:
            try:
                os_files.change_owner(target, -1, wanted.st_gid)
            except PermissionError:
                mode &= ~_GROUP
        else:
            _sync_metadata(target)  # else a power cut could leave it to root, under its new name
    if stat.S_IMODE(found.st_mode) != mode:
        os.chmod(target, mode)


def copy_owner(source: StrPath, directory: StrPath) -> None:
    """As root, change the owner of a directory and its contents to that of `source`, durably."""
    if not os_files.is_root():
        return
    owner = os.stat(source)
    for folder, _, files in os.walk(directory, onerror=_raise):
        for path in (folder, *(os.path.join(folder, name) for name in files)):
            found = os.stat(path)
            if (found.st_uid, found.st_gid) != (owner.st_uid, owner.st_gid):
                os_files.change_owner(path, owner.st_uid, owner.st_gid)
                _sync_metadata(path)


def _sync_metadata(path: StrPath) -> None:
    """A sync of its directory does not include the owner of a file."""
    if os.path.isdir(path):
        sync_directory(path)
        return
    descriptor = os_files.open_file(path, os.O_RDONLY)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)


def _raise(error: OSError) -> None:
    raise error
