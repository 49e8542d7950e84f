"""A `Disk` in memory, for members without a data directory.

Everything is lost when the member exits, so nothing is synced.
"""

import errno
import os.path

from trioetcd.actors.wal.disk import DataDirLocked, Space, Stamp


class FileContent:
    """Contents of a file; zeros from the end of `data` to `size`, as after a preallocation."""

    def __init__(self) -> None:
        self.data = bytearray()
        self.size = 0

    def read(self, offset: int, count: int) -> bytes:
        count = max(0, min(count, self.size - offset))
        return bytes(self.data[offset : offset + count].ljust(count, b"\0"))

    def write(self, offset: int, data: bytes) -> None:
        put(self.data, offset, data)
        self.size = max(self.size, len(self.data))

    def resize(self, size: int) -> None:
        del self.data[size:]
        self.size = size


class FileTree[C: FileContent]:
    """Files, directories and locks by name."""

    def __init__(self) -> None:
        self._files: dict[str, C] = {}
        self._directories: set[str] = {"", ".", "/"}
        self._locks: set[str] = set()

    def mkdir(self, path: str) -> None:
        while path not in self._directories:
            self._directories.add(path)
            path = os.path.dirname(path)

    def list(self, path: str) -> list[str]:
        prefix = path.rstrip("/") + "/"
        names = [*self._files, *self._directories]
        return sorted(
            {name[len(prefix) :].split("/")[0] for name in names if name.startswith(prefix)} - {""}
        )

    def open(self, path: str) -> MemoryReader:
        return MemoryReader(self._content(path))

    def stamp(self, path: str) -> Stamp:
        """No other program can replace a file in memory, so one stamp serves for all."""
        return Stamp(0, 0.0)

    def rename(self, old: str, new: str) -> None:
        if not any(is_under(name, old) for name in (*self._files, *self._directories)):
            raise FileNotFoundError(errno.ENOENT, "no such file or directory", old)
        move(self._files, old, new)
        for directory in [one for one in self._directories if is_under(one, old)]:
            self._directories.remove(directory)
            self._directories.add(new + directory.removeprefix(old))

    def copy_access(self, source: str, target: str) -> None:
        """Files in memory have neither modes nor owners."""

    def space(self, path: str) -> Space | None:
        """Memory has no known limit."""
        return None

    def unlink(self, path: str) -> None:
        self._content(path)
        del self._files[path]

    def lock(self, path: str) -> MemoryLock:
        if path in self._locks:
            raise DataDirLocked(os.path.dirname(path))
        self._locks.add(path)
        return MemoryLock(self._locks, path)

    def _new(self, path: str, content: C) -> C:
        if os.path.dirname(path) not in self._directories:
            raise FileNotFoundError(errno.ENOENT, "no such directory", path)
        self._files[path] = content
        return content

    def _content(self, path: str) -> C:
        try:
            return self._files[path]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "no such file", path) from None


class MemoryDisk(FileTree[FileContent]):
    """Files that are never synced."""

    def create(self, path: str, preallocate: int) -> MemoryFile:
        content = self._new(path, FileContent())
        content.resize(preallocate)
        return MemoryFile(content, 0)

    def append(self, path: str, offset: int | None) -> MemoryFile:
        content = self._content(path)
        return MemoryFile(content, content.size if offset is None else offset)

    def sync_directory(self, path: str) -> None:
        pass


class MemoryFile:
    """A file that is written from a position on."""

    def __init__(self, content: FileContent, offset: int) -> None:
        self._content = content
        self._offset = offset

    def write(self, data: bytes) -> None:
        self._content.write(self._offset, data)
        self._offset += len(data)

    def datasync(self) -> None:
        pass

    def is_disk_busy(self) -> bool:
        return False

    def truncate(self, size: int) -> None:
        self._content.resize(size)

    def close(self) -> None:
        pass


class MemoryReader:
    """A file that is read at any position."""

    def __init__(self, content: FileContent) -> None:
        self._content = content
        self.size = content.size

    def read(self, offset: int, count: int) -> bytes:
        return self._content.read(offset, count)

    def close(self) -> None:
        pass


class MemoryLock:
    """A lock of a `FileTree`."""

    def __init__(self, locks: set[str], path: str) -> None:
        self._locks = locks
        self._path = path

    def release(self) -> None:
        self._locks.discard(self._path)


def put(into: bytearray, offset: int, data: bytes | bytearray) -> None:
    """Write `data` at `offset`, after zeros if that is beyond the end."""
    if len(into) < offset:
        into.extend(bytes(offset - len(into)))
    into[offset : offset + len(data)] = data


def move[C: FileContent](names: dict[str, C], old: str, new: str) -> None:
    """Rename a file, or a directory with everything in it."""
    for name in [name for name in names if is_under(name, old)]:
        names[new + name[len(old) :]] = names.pop(name)


def is_under(name: str, path: str) -> bool:
    """Whether `name` is `path`, or in that directory."""
    return name == path or name.startswith(path + "/")
