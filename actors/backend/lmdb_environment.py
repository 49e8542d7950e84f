"""An open LMDB file, and the snapshots that read it.

LMDB maps the whole file, so the map needs address space for the size that the file may reach.
Where address space is limited (`ulimit -v`, systemd's LimitAS=), the map is smaller and grows with
the file.

LMDB does not reuse a page that was in use when the oldest read transaction began.  While a client
reads a snapshot slowly, the file therefore grows by everything that is written.  When it has grown
by a sixteenth, the pages of the snapshot are copied to an unnamed file, one part after every
commit.  Then the snapshot reads that file, and its transaction is closed.  The parts are several
times as large as the commits, which limits the growth whatever the client does.  Pages are copied,
not rows: that is cheap, needs neither LMDB nor its map, and uses no disk space where the file
system can share blocks between files.
"""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Protocol

import lmdb

from trioetcd.actors.backend.buckets import ALL
from trioetcd.actors.backend.checksums import Checksums, Sums, mismatch
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.backend.errors import damaged, naming
from trioetcd.actors.backend.lmdb_files import lock_of
from trioetcd.actors.backend.lmdb_format import META_PAGES, TREES
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.support import durable_files
from trioetcd.wire.support.crc import crc32c
from trioetcd.wire.support.portability import os_files, os_processes

LIB_VERSION = 0  # LMDB 0.9; py-lmdb 3 also includes 1.0, and neither reads the other's files
MAX_READERS = 64  # snapshots that are streamed at the same time, and the member's own reads
LOCK_BYTES = 8192  # of the table of readers: enough for MAX_READERS
LOCK_MAGIC_BYTES = 4  # with which that table begins
SHARED_MEMORY = "/dev/shm"
MIN_MAP_GROWTH_BYTES = 16 << 20  # of a map; a smaller step could not hold one commit
NO_ADDRESS_SPACE = (
    "no address space left to memory-map the database: raise the limit (ulimit -v, LimitAS=)"
)


@dataclass(eq=False)
class OpenDatabase:
    """An LMDB environment, and the snapshots that read it, the oldest first.

    A defragmentation may replace the file while snapshots read it.  The old file then has no name,
    and is closed when its last snapshot is closed.
    """

    environment: lmdb.Environment
    databases: dict[str, lmdb._Database]
    file: int  # descriptor of the data file, for reading and syncing
    map_bytes: int
    page_bytes: int
    checksums: Checksums
    is_replaced: bool = False  # whether this is not the member's current database
    snapshots: dict[LMDBSnapshot, None] = field(default_factory=dict)
    guard: ExitStack = field(default_factory=ExitStack)  # see `_keeping_others_out`

    def size(self) -> int:
        return (int(self.environment.info()["last_pgno"]) + 1) * self.page_bytes

    def grow(self) -> None:
        """Enlarge the map.  Aborts all transactions.

        Raises:
            OSError: there is no address space left; nothing has changed.
        """
        more = self.map_bytes
        while more > MIN_MAP_GROWTH_BYTES and not os_processes.is_mappable(more):
            more //= 2
        # Checked here, because LMDB would unmap the file first, and then have no map.
        if not os_processes.is_mappable(more):
            raise OSError(f"the database cannot grow: {NO_ADDRESS_SPACE}")
        self.environment.set_mapsize(self.map_bytes + more)
        self.map_bytes += more

    def close(self) -> None:
        """Close the file.  Blocks if it has no name, because the disk space is freed then."""
        with self.guard:
            self.environment.close()
            os.close(self.file)


def open_environment(path: Path, map_bytes: int, sums: Sums | None, *, fsync: bool) -> OpenDatabase:
    """Open or create a file with a map of `map_bytes`, or less if address space is limited.

    `sums` are the checksums of its rows; None for a new file.

    Raises:
        OSError: the file cannot be opened.
    """
    os_files.check_data_directory_support()
    size = path.stat().st_size if path.exists() else 0
    while map_bytes < 2 * size:
        map_bytes *= 2
    least = size + MIN_MAP_GROWTH_BYTES
    # The map may take half of the free address space.  The rest is for other uses.
    while map_bytes > least and not os_processes.is_mappable(2 * map_bytes):
        map_bytes = max(map_bytes // 2, least)
    try:
        allocate(lock_of(path), LOCK_BYTES)
        with _name_for_lmdb(path) as name, ExitStack() as on_failure:
            if name != path:  # then the table of readers next to the file is not the one in use
                on_failure.enter_context(_keeping_others_out(path))
            environment = lmdb.open(
                str(name),
                subdir=False,
                map_size=map_bytes,
                max_dbs=len(TREES),
                max_readers=MAX_READERS,
                max_spare_txns=2,
                sync=fsync,
                mode=0o600,
                lib_version=LIB_VERSION,
            )
            try:
                databases = {tree: environment.open_db(tree.encode()) for tree in TREES}
                file = os_files.open_without_access_times(path, os.O_RDWR)
            except lmdb.Error, OSError:
                environment.close()
                raise
            guard = on_failure.pop_all()
    except lmdb.MemoryError as error:
        raise OSError(f"cannot open {path}: {NO_ADDRESS_SPACE}") from error
    except (lmdb.Error, OSError) as error:
        raise OSError(f"cannot open {path}: {error}") from error
    page_bytes = environment.stat()["psize"]
    return OpenDatabase(
        environment, databases, file, map_bytes, page_bytes, Checksums(sums), guard=guard
    )


@contextmanager
def _name_for_lmdb(path: Path) -> Iterator[Path]:
    """The name under which to open a database; LMDB puts its table of readers next to it.

    The event loop writes to that table, through memory, whenever a read transaction begins or ends.
    In a file, such a write can wait for the journal of a busy disk, and a full copy-on-write file
    system answers it with SIGBUS.  So the name is a link in shared memory, if that is available.
    No other member or command needs the table, because the data directory is locked.
    """
    with ExitStack() as cleanup:
        with suppress(OSError):
            directory = Path(cleanup.enter_context(TemporaryDirectory(dir=SHARED_MEMORY)))
            allocate(directory / "db-lock", LOCK_BYTES)
            (directory / "db").symlink_to(path.absolute())
            # A mount option (nosymfollow) or a security module may forbid following the link.
            os.close(os.open(directory / "db", os.O_RDWR | os.O_CREAT, 0o600))
            path = directory / "db"
        yield path


@contextmanager
def _keeping_others_out(path: Path) -> Iterator[None]:
    """Make LMDB's own tools refuse the database, whose pages they would see change as they read.

    They use the table of readers next to the file.  While it is locked, they do not set it up anew,
    and without its magic number they reject it.  That does not cover the file's other name, `db`.
    """
    descriptor = os_files.open_file(lock_of(path), os.O_RDWR)
    try:
        os_files.share_first_byte(descriptor)
        if any(os_files.read_at(descriptor, LOCK_MAGIC_BYTES, 0)):
            with suppress(OSError):  # a full copy-on-write disk must not keep a member down
                durable_files.write_all(descriptor, bytes(LOCK_MAGIC_BYTES), 0)
        yield
    finally:
        os.close(descriptor)


def allocate(path: Path, size: int) -> None:
    """Reserve disk space for the first `size` bytes of a file, and keep its contents.

    LMDB writes to its table of readers through memory, which kills the process on a full disk.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        # On a full disk, XFS and btrfs refuse even to allocate what the file has already.
        if os_files.occupied_bytes(descriptor) < size:
            durable_files.allocate(descriptor, size)
    finally:
        os.close(descriptor)


# -- Snapshots

MIN_GROWTH_BYTES = 8 << 20  # growth of the database before a snapshot is copied
GROWTH_PART = 16  # the growth must also be this part of the database: 1/16
QUOTA_LEFT_PART = 4  # but at most this part of what the quota has left; it grows on during the copy
READ_BYTES = 1 << 20  # copied at a time where the kernel has no copy_file_range
NO_KERNEL_COPY = (errno.EXDEV, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL)


class Closeable(Protocol):
    def close(self) -> None:
        """Close the file.  Blocks, because the disk space of a file without a name is freed."""
        ...


type Retire = Callable[[Closeable], None]
"""Queues an object to be closed on the executor."""


class LMDBSnapshot:
    """A Snapshot of an LMDB file.

    It begins with a read transaction on the database.  If it is slow, `begin_copy` gives it a
    `copy`, which the committer advances.  When that is complete, `after_copy_step` moves the
    transaction to the copy, and `rows` continues there after its last row.  A snapshot that was
    closed or aborted has no transaction, and `rows` raises Refused.
    """

    def __init__(
        self, opened: OpenDatabase, retire: Retire, name: str, sums_at: Callable[[int], Sums | None]
    ) -> None:
        """`sums_at` returns the checksums after the commit with a transaction number."""
        self._name = name
        self.copy: SnapshotCopy | None = None  # the copy while it is being made
        self._retire = retire
        self._abort_reason = "the snapshot is closed"
        transaction = self._begin_reading(opened)
        self._sums = sums_at(transaction.id())  # None: no commit of ours has this number
        self.size = opened.size()  # after the transaction began, since a commit may end at any time
        # Commits write the two meta pages in turn, so this one is unchanged until the second commit
        # from now.
        at = transaction.id() % META_PAGES * opened.page_bytes
        self.meta = os_files.read_at(opened.file, opened.page_bytes, at)

    def _begin_reading(self, opened: OpenDatabase) -> lmdb.Transaction[bytes]:
        self.opened = opened
        self._transaction: lmdb.Transaction[bytes] | None = opened.environment.begin()
        opened.snapshots[self] = None
        return self._transaction

    def rows(self, bucket: str) -> Iterator[Row]:
        """Yield the rows of a bucket.

        Raises:
            Refused: the snapshot was aborted.
            DatabaseDamaged: at the latest after the last row.
        """
        with naming(self._name):
            if self._sums is None:
                raise damaged("its meta pages have changed unexpectedly")
            try:
                remaining = self._sums[bucket]
                last: bytes | None = None
                while (transaction := self._transaction) is not None:
                    with transaction.cursor(db=self.opened.databases[bucket]) as cursor:
                        for row in _rows_after(cursor, last):
                            remaining -= crc32c(row[0] + row[1])
                            yield row
                            if self._transaction is not transaction:
                                last = row[0]  # continue after this row in the copy
                                break
                        else:
                            if remaining:
                                raise mismatch(bucket)
                            return
            except lmdb.Error as error:
                raise damaged(str(error)) from error
        raise self._refusal()

    def _refusal(self) -> Refused:
        return Refused(Status.UNAVAILABLE, self._abort_reason)

    def is_due(self, quota: int) -> bool:
        """Return whether the snapshot keeps the database growing, and should be copied."""
        allowed = max(MIN_GROWTH_BYTES, self.size // GROWTH_PART)
        if quota >= 0:
            allowed = min(allowed, max(quota - self.size, 0) // QUOTA_LEFT_PART)
        return self.opened.size() - self.size > allowed

    def begin_copy(self, path: Path, *, must: bool) -> None:
        """Start a copy if the disk has space for it.

        Otherwise the snapshot may keep pages until half of the free space is used.
        `must`: the snapshot cannot continue to read this file.
        """
        free = os_files.free_bytes(path.parent)
        if 2 * self.size <= free:
            self.copy = SnapshotCopy(self, path)
        elif must or self.opened.size() - self.size > free:
            self.abort(f"only {free} bytes are free on the database's disk")

    def after_copy_step(self) -> None:
        """Continue after a step of the copy: read the copy if it is complete."""
        copy = self.copy
        if copy is None:
            return  # the snapshot was closed in the meantime
        if copy.failure:
            self.abort(copy.failure)
        elif copy.opened is not None:
            self.copy = None
            self._close_transaction()
            self._begin_reading(copy.opened)

    def abort(self, reason: str) -> None:
        self._abort_reason = (
            "the snapshot was read too slowly while the database grew, and cannot be copied: "
            + reason
        )
        self.close()

    def close(self) -> None:
        self.stop_copy()
        self._close_transaction()

    def stop_copy(self) -> None:
        if self.copy is not None:
            self._retire(self.copy)
            self.copy = None

    def _close_transaction(self) -> None:
        if self._transaction is None:
            return
        self._transaction.abort()
        self._transaction = None
        del self.opened.snapshots[self]
        if self.opened.is_replaced and not self.opened.snapshots:
            self._retire(self.opened)


def _rows_after(cursor: lmdb.Cursor[bytes], key: bytes | None) -> Iterator[Row]:
    """Iterate over the rows after the one with this key, or over all."""
    if key is None:
        return iter(cursor)
    cursor.set_key(key)
    return islice(cursor, 1, None)


class SnapshotCopy:
    """A CopyJob for one snapshot.

    The snapshot's transaction stays open while parts are copied, so the pages that it can see do
    not change.  The contents of other pages do not matter.
    """

    def __init__(self, snapshot: LMDBSnapshot, path: Path) -> None:
        self._snapshot = snapshot
        self._source = snapshot.opened
        self._size = snapshot.size
        self._path = path
        self._meta = snapshot.meta
        self._file = -1
        self._at = 0
        self.failure = ""
        self.opened: OpenDatabase | None = None  # the copy when it is complete

    def step(self, size: int) -> None:
        try:
            if self._file < 0:
                self._file = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
                self._path.unlink()
            end = min(self._at + size, self._size)
            while self._at < end:
                copied = copy_piece(self._source.file, self._file, self._at, end - self._at)
                self._at += copied or end  # 0 at the file's end; later pages were never written
            is_complete = self._at >= self._size
            if is_complete:
                self._restore_meta_pages()
            # The copy need not survive a crash, but a page whose write failed unnoticed would be
            # read back as garbage, and sent under a valid checksum.
            durable_files.sync_data(self._file)
            if is_complete:
                self._open()
        except (OSError, lmdb.Error) as error:
            self.failure = str(error)

    def settle(self) -> None:
        self._snapshot.after_copy_step()

    def _restore_meta_pages(self) -> None:
        """Make both meta pages of the copy describe the snapshot's transaction."""
        page_bytes = self._source.page_bytes
        for number in range(META_PAGES):
            page = number.to_bytes(8, "little") + self._meta[8:]  # a page begins with its number
            durable_files.write_all(self._file, page, number * page_bytes)
        durable_files.truncate(self._file, self._size)

    def _open(self) -> None:
        environment = lmdb.open(
            f"/dev/fd/{self._file}",
            subdir=False,
            map_size=self._size,
            max_dbs=len(ALL),
            readonly=True,
            create=False,
            lock=False,
            lib_version=LIB_VERSION,
        )
        databases = {name: environment.open_db(name.encode(), create=False) for name in ALL}
        self.opened = OpenDatabase(
            environment,
            databases,
            self._file,
            self._size,
            self._source.page_bytes,
            Checksums(),  # unused: the snapshot has its own
            is_replaced=True,
        )

    def close(self) -> None:
        if self.opened is not None:
            self.opened.close()
        elif self._file >= 0:
            os.close(self._file)


def copy_piece(source: int, target: int, at: int, size: int) -> int:
    """Copy at most `size` bytes from position `at` to the same position.

    Returns the number copied.
    """
    try:
        return os_files.copy_range(source, target, size, at)
    except OSError as error:
        if error.errno not in NO_KERNEL_COPY:
            raise
    piece = os_files.read_at(source, min(size, READ_BYTES), at)
    durable_files.write_all(target, piece, at)
    return len(piece)
