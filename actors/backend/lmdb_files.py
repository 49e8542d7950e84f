"""The files of databases: their names, and how to check, read and remove them without LMDB."""

import errno
import mmap
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from trioetcd.actors.backend.checksums import Sums
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.backend.errors import damaged, naming
from trioetcd.actors.backend.lmdb_format import DatabaseFile, check_database
from trioetcd.wire.support.portability import os_files

INCOMING_NAME = "incoming.lmdb"  # another member's database while it is being received
REBUILT_NAME = "rebuilt.lmdb"  # a database while it is being rebuilt from the log
CONVERTED_NAME = "converted.lmdb"  # a database while it is being converted from etcd's
COPY_NAME = "slow-snapshot.tmp"  # copy of a slow snapshot; unlinked as soon as it is open
KEPT_SUFFIX = ".snap.lmdb"  # a received database, after its log index; etcd's is `.snap.db`
DAMAGED_SUFFIX = ".damaged"  # the last database that was quarantined
STAND_IN_SUFFIX = ".empty"  # stands in for a damaged database; unlinked as soon as it is open
READ_BYTES = 4 << 20  # read ahead in one call, which releases the GIL


def has_database(directory: Path) -> bool:
    """Whether a directory holds a database, also one that was received or quarantined."""
    files = (*directory.glob("*.lmdb"), *directory.glob("*" + DAMAGED_SUFFIX))
    return any(path.stat().st_size for path in files)


def kept_name(index: int) -> str:
    """The name of a received database that ends with this log entry."""
    return f"{index:016x}{KEPT_SUFFIX}"


def is_kept_name(name: str) -> bool:
    """Whether `kept_name` returns this name for some index."""
    return re.fullmatch("[0-9a-f]{16}" + re.escape(KEPT_SUFFIX), name) is not None


def lock_of(path: Path) -> Path:
    """Return the path of LMDB's table of readers."""
    return path.with_name(path.name + "-lock")


def remove(path: Path) -> None:
    """Remove a database if it exists."""
    path.unlink(missing_ok=True)
    lock_of(path).unlink(missing_ok=True)


def check_file(path: Path) -> Sums:
    """Check the file at `path` without LMDB, which would trust it, and return its checksums.

    Raises:
        UnusableDatabase: LMDB must not open the file.
    """
    with open(path, "rb") as file, naming(path):
        return check_open_file(file.fileno())


@contextmanager
def reading_rows(path: Path) -> Iterator[Callable[[str], Iterator[Row]]]:
    """Like `check_file`, but yield a function that reads a bucket.  Nothing is written."""
    check_file(path)
    with open(path, "rb") as file, mapped(file.fileno()) as data:
        yield lambda bucket: DatabaseFile(data).rows(bucket)


def check_open_file(file: int) -> Sums:
    """Like `check_file`, for a file descriptor."""
    try:  # first, because a sector that cannot be read through the map kills the process
        for at in range(0, os.fstat(file).st_size, READ_BYTES):
            os_files.read_at(file, READ_BYTES, at)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        raise damaged(f"it cannot be read: {error.strerror}") from error
    with mapped(file) as data:
        return check_database(data)


def mapped(file: int) -> mmap.mmap:
    """Map a file for reading.  Raises DatabaseDamaged if it is empty."""
    if not os.fstat(file).st_size:
        raise damaged("it is empty")
    return mmap.mmap(file, 0, access=mmap.ACCESS_READ)
