"""Destination of a backup: the interface to a directory or a bucket, and the directory.

This is the archive's seam.  Every method blocks, possibly for ever, and raises DestinationError.
Paths are `folder/name`.  A file appears completely or not at all, and is durable by then.
A name identifies the contents, so storing a file again may keep the one that exists.
"""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, Protocol

from trioetcd.actors.backup.layout import unfinished_name
from trioetcd.actors.wal.disk import RealDisk, write_file
from trioetcd.wire.support.portability import os_mounts
from trioetcd.wire.support.sandbox import sandbox_hint

READ_BYTES = 1 << 20


class BackupError(Exception):
    """A backup cannot be written or read; the message is for the operator."""


class DestinationError(BackupError):
    """The destination cannot be reached, or refuses."""


class FileMissing(DestinationError):
    """A file or its folder does not exist."""


class NotMounted(DestinationError):
    """The volume of a directory is not mounted."""

    def __init__(self, mount_point: str) -> None:
        super().__init__(
            f"nothing is mounted at {mount_point}: mount that volume, or correct "
            "--backup-mount-point"
        )
        self.mount_point = mount_point


class FileLocked(DestinationError):
    """A lock of the bucket keeps a file until it is older."""


class Stored(NamedTuple):
    size: int
    modified: float  # Unix seconds, by the destination's clock


class Upload(Protocol):
    """A large file that is written in parts."""

    def write(self, data: bytes) -> None: ...

    def finish(self) -> None: ...

    def abort(self) -> None:
        """Remove the parts.  Another thread may still hang in `write` or `finish`."""
        ...


class Destination(Protocol):
    url: str  # contains no secret

    def prepare(self) -> None:
        """Create the top directory.  Nothing else does, so a lost mount is noticed."""
        ...

    def folders(self) -> list[str]: ...

    def make_folder(self, folder: str) -> None: ...

    def files(self, folder: str) -> dict[str, Stored]:
        """The files in a folder, by name; none if the folder does not exist."""
        ...

    def put(self, path: str, data: bytes) -> None: ...

    def begin(self, path: str) -> Upload: ...

    def read(self, path: str) -> Iterator[bytes]:
        """Yield a file in pieces.  Raises FileMissing."""
        ...

    def delete(self, path: str) -> None:
        """Remove a file, if it exists.  Raises FileLocked."""
        ...


def try_file(destination: Destination, path: str) -> None:
    """Write a file, read it and remove it.  Blocks.  Raises DestinationError."""
    destination.put(path, b"\n")
    try:
        b"".join(destination.read(path))
    finally:
        with suppress(DestinationError):  # a leader that cannot delete still keeps the backup
            destination.delete(path)


class Directory:
    """A directory, usually on a network file system.  Only the owner can read the files.

    A mount point without its volume looks like an empty directory, but is on the local disk.  So
    with a `mount_point`, no timeline is looked for or begun until the volume is mounted.
    """

    def __init__(self, path: str, mount_point: str = "") -> None:
        self.url = path
        self._mount_point = mount_point
        self._disk = RealDisk()

    def _require_volume(self) -> None:
        with _errors(self._mount_point):
            if self._mount_point and not os_mounts.is_mounted(self._mount_point):
                raise NotMounted(self._mount_point)

    def prepare(self) -> None:
        self._require_volume()
        with _errors(self.url):
            self._disk.mkdir(self.url)

    def folders(self) -> list[str]:
        self._require_volume()  # first, since it could arrive between a listing and a later check
        with _errors(self.url), os.scandir(self.url) as entries:
            return sorted(entry.name for entry in entries if entry.is_dir())

    def make_folder(self, folder: str) -> None:
        self._require_volume()
        with _errors(self.url):
            Path(self.url, folder).mkdir(mode=0o700, exist_ok=True)
            self._disk.sync_directory(self.url)

    def files(self, folder: str) -> dict[str, Stored]:
        found, path = {}, f"{self.url}/{folder}"
        with _errors(self.url, path):
            for name in self._disk.list(path):
                with suppress(FileNotFoundError):  # it was removed meanwhile
                    status = os.stat(f"{path}/{name}")
                    found[name] = Stored(status.st_size, status.st_mtime)
        return found

    def put(self, path: str, data: bytes) -> None:
        path = f"{self.url}/{path}"
        with _errors(self.url, os.path.dirname(path)):
            write_file(self._disk, path, _temporary(path), [data])

    def begin(self, path: str) -> Upload:
        return _FileUpload(self._disk, self.url, f"{self.url}/{path}")

    def read(self, path: str) -> Iterator[bytes]:
        path = f"{self.url}/{path}"
        with _errors(self.url, path), closing(self._disk.open(path)) as file:
            for offset in range(0, file.size, READ_BYTES):
                yield file.read(offset, READ_BYTES)

    def delete(self, path: str) -> None:
        path = f"{self.url}/{path}"
        with _errors(self.url, os.path.dirname(path)), suppress(FileNotFoundError):
            self._disk.unlink(path)


class _FileUpload:
    """Keeps no descriptor between calls, so that `abort` shares none with a thread that hangs."""

    def __init__(self, disk: RealDisk, archive: str, path: str) -> None:
        self._disk = disk
        self._archive = archive
        self._path = path
        self._folder = os.path.dirname(path)
        self._temporary = _temporary(path)
        self._size = 0
        with _errors(self._archive, self._folder):
            disk.create(self._temporary, 0).close()

    def write(self, data: bytes) -> None:
        with (
            _errors(self._archive, self._folder),
            closing(self._disk.append(self._temporary, self._size)) as file,
        ):
            file.write(data)
            file.datasync()  # each part: one sync of a gigabyte would delay the WAL's
        self._size += len(data)

    def finish(self) -> None:
        with _errors(self._archive, self._folder):
            self._disk.rename(self._temporary, self._path)
            self._disk.sync_directory(self._folder)

    def abort(self) -> None:
        with _errors(self._archive, self._folder), suppress(FileNotFoundError):
            self._disk.unlink(self._temporary)


def _temporary(path: str) -> str:
    """A name of its own for each attempt, since an earlier one may still be writing."""
    return unfinished_name(path, os.urandom(4))


@contextmanager
def _errors(archive: str, path: str = "") -> Iterator[None]:
    """Raise the errors about the archive, or about a path in it, as DestinationError."""
    try:
        yield
    except OSError as error:
        kind = FileMissing if isinstance(error, FileNotFoundError) else DestinationError
        why = (error.strerror or str(error)).lower() + sandbox_hint(error, directory=archive)
        raise kind(f"{path or archive}: {why}") from error
