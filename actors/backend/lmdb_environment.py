"""An open LMDB file: its map, its named databases, and its table of readers.

LMDB maps the whole file, so the map takes address space for the size that the file may reach.
Where address space is limited (`ulimit -v`, systemd's LimitAS=), the map is smaller and grows with
the file.
"""

from __future__ import annotations

import mmap
import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

import lmdb

from trioetcd.actors.backend.buckets import ALL
from trioetcd.wire.support import durable_files

if TYPE_CHECKING:
    from trioetcd.actors.backend.lmdb_snapshot import LMDBSnapshot

LIB_VERSION = 0  # LMDB 0.9; py-lmdb 3 also includes 1.0, and neither reads the other's files
MAX_READERS = 64  # snapshots that are streamed at the same time, and the member's own reads
LOCK_BYTES = 8192  # of the table of readers: enough for MAX_READERS
MIN_MAP_GROWTH_BYTES = 16 << 20  # of a map; a smaller step could not hold one commit
NO_ADDRESS_SPACE = "no address space for its map: raise the limit (ulimit -v, LimitAS=)"


@dataclass(eq=False)
class OpenDatabase:
    """An LMDB environment, and the snapshots that read it, the oldest first.

    A defragmentation may replace the file while snapshots read it.  The old file then has no name,
    and is closed when its last snapshot ends.
    """

    environment: lmdb.Environment
    databases: dict[str, lmdb._Database]
    file: int  # descriptor of the data file, for reading and syncing
    map_bytes: int
    page_bytes: int
    is_replaced: bool = False  # whether this is not the member's present database
    snapshots: dict[LMDBSnapshot, None] = field(default_factory=dict)

    def size(self) -> int:
        return (int(self.environment.info()["last_pgno"]) + 1) * self.page_bytes

    def grow(self) -> None:
        """Enlarge the map.  Ends all transactions.

        Raises:
            OSError: there is no address space left; nothing has changed.
        """
        more = self.map_bytes
        while more > MIN_MAP_GROWTH_BYTES and not is_mappable(more):
            more //= 2
        if not is_mappable(more):  # LMDB would unmap the file first, and then have no map
            raise OSError(f"the database cannot grow: {NO_ADDRESS_SPACE}")
        self.environment.set_mapsize(self.map_bytes + more)
        self.map_bytes += more

    def close(self) -> None:
        """Close the file.  Blocks if it has no name, because the disk space is freed then."""
        self.environment.close()
        os.close(self.file)


def open_environment(path: Path, map_bytes: int, *, fsync: bool) -> OpenDatabase:
    """Open or create a file with a map of `map_bytes`, or less if address space is limited.

    Raises:
        OSError: the file cannot be opened.
    """
    size = path.stat().st_size if path.exists() else 0
    while map_bytes < 2 * size:
        map_bytes *= 2
    least = size + MIN_MAP_GROWTH_BYTES
    while map_bytes > least and not is_mappable(2 * map_bytes):  # half is for other uses
        map_bytes = max(map_bytes // 2, least)
    try:
        allocate(path.with_name(path.name + "-lock"), LOCK_BYTES)
        environment = lmdb.open(
            str(path),
            subdir=False,
            map_size=map_bytes,
            max_dbs=len(ALL),
            max_readers=MAX_READERS,
            max_spare_txns=2,
            sync=fsync,
            mode=0o600,
            lib_version=LIB_VERSION,
        )
        try:
            databases = {name: environment.open_db(name.encode()) for name in ALL}
            file = os.open(path, os.O_RDWR)
        except (lmdb.Error, OSError):
            environment.close()
            raise
    except lmdb.MemoryError as error:
        raise OSError(f"cannot open {path}: {NO_ADDRESS_SPACE}") from error
    except (lmdb.Error, OSError) as error:
        raise OSError(f"cannot open {path}: {error}") from error
    return OpenDatabase(environment, databases, file, map_bytes, environment.stat()["psize"])


def is_mappable(size: int) -> bool:
    """Return whether this process has `size` bytes of address space left, in one piece."""
    try:
        mmap.mmap(-1, size, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, mmap.PROT_READ).close()
    except OSError:
        return False
    return True


def allocate(path: Path, size: int) -> None:
    """Reserve disk space for the first `size` bytes of a file, and keep its contents.

    LMDB writes to its table of readers through memory, which kills the process on a full disk.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        durable_files.allocate(descriptor, size)
    finally:
        os.close(descriptor)
