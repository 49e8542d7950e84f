"""LMDB engine: the database on disk, in one file, with a named database for each bucket.

Threads: py-lmdb releases the GIL around every row that it writes.  A thread that writes 10,000 rows
concurrently with a busy event loop waits up to 5 ms for the GIL each time, which makes a commit
hundreds of times slower.  So the rows are written on the event loop, which has the GIL already, and
only `begin` and `commit`, one C call each, run on the executor.  LMDB requires that the thread
which began a transaction commits it, so the executor must have a single thread.  Between the two
calls the transaction is used by one thread at a time, which LMDB allows.

WRITEMAP is never used: with it, a stray write or a full disk causes corruption or SIGBUS.

This module is the backend's only access to the disk, together with `lmdb_*.py` and
`database_link.py`.
"""

import errno
import os
import sys
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path

import lmdb

from trioetcd.actors.backend import checksums, database_link
from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, KEY, META
from trioetcd.actors.backend.checksums import StoredSums, Sums
from trioetcd.actors.backend.database_link import FILE_NAME as FILE_NAME
from trioetcd.actors.backend.engine import Engine, MapFull, Row
from trioetcd.actors.backend.errors import DatabaseDamaged, damaged, naming
from trioetcd.actors.backend.errors import UnusableDatabase as UnusableDatabase
from trioetcd.actors.backend.lmdb_environment import (
    Closeable,
    LMDBSnapshot,
    OpenDatabase,
    SnapshotCopy,
    open_environment,
)
from trioetcd.actors.backend.lmdb_files import (
    CONVERTED_NAME,
    COPY_NAME,
    DAMAGED_SUFFIX,
    INCOMING_NAME,
    READ_BYTES,
    REBUILT_NAME,
    STAND_IN_SUFFIX,
    check_file,
    check_open_file,
    lock_of,
    mapped,
    remove,
)
from trioetcd.actors.backend.lmdb_format import DatabaseFile
from trioetcd.actors.backend.lmdb_kept import KeptDatabases
from trioetcd.wire.support.crc import crc32c
from trioetcd.wire.support.durable_files import (
    create_file,
    replace_file,
    sync_data,
    sync_directory,
    sync_large_file,
)
from trioetcd.wire.support.invariant import invariant
from trioetcd.wire.support.log import Log, NullLog
from trioetcd.wire.support.portability import os_files

FIRST_MAP_BYTES = 16 << 30  # address space, not memory; doubled when it is too small
INCOMING_SYNC_BYTES = 1 << 20  # of a received or rebuilt database, synced at once: 1 to 2 ms
STAND_IN_MAP_BYTES = 1 << 20


class LMDBEngine:
    """An Engine on disk.  `begin`, `commit` and `abort` must run on the same thread.

    Three kinds of database can replace the open one: the compact copy of a defragmentation, a
    received database, and the empty stand-in for a damaged one.  All take the same steps:

    1. The replacement is opened under its own name, as `_prepared`.  A stand-in skips this step.
    2. It gets the database's name, and becomes `_installed`.  Reads still see the old file.  For a
       stand-in, which has no name, the damaged file is renamed away instead.
    3. `_switch_to_installed` makes it `_opened`, without blocking.  The old file joins `_retired`
       once no snapshot reads it.
    4. The next `begin` syncs the directory, unless `sync_swap` has, and closes the retired files.

    `swap`, `adopt` and `quarantine` do step 3, and first step 2 if the caller has left that out.
    """

    def __init__(
        self,
        directory: Path,
        *,
        fsync: bool = True,
        name: str = FILE_NAME,
        map_bytes: int | None = None,
        tolerate_damage: bool = False,
        log: Log | None = None,
    ) -> None:
        """Open or create the database called `name` in `directory`.

        `map_bytes` is the initial address space; the default is FIRST_MAP_BYTES.  With
        `tolerate_damage`, an empty database stands in for a damaged one; see `Engine.damage`.

        Raises:
            UnusableDatabase: the file is damaged, or not a database of this release.
            OSError: the file cannot be opened.
        """
        self._path = directory / name
        self.name = str(self._path)
        self.damage = ""
        self.has_failed_to_count = False
        self._bytes_in_use = 0
        self._counted_commit: tuple[OpenDatabase, int] | None = None  # that those bytes belong to
        self._quarantine_path = directory / (name + DAMAGED_SUFFIX)
        self._defragmented = directory / (name + ".defrag")
        self._copy = directory / COPY_NAME
        self._prepared: OpenDatabase | None = None  # the database that will replace this one
        self._installed: OpenDatabase | None = None  # replaces it on disk, but not yet for reads
        self._needs_directory_sync = fsync  # at first, the name is not known to be durable
        self._fsync = fsync
        self._log = log or NullLog()
        self._map_bytes = map_bytes or FIRST_MAP_BYTES
        self._retired: list[Closeable] = []  # files and copies to close on the executor
        self._kept = KeptDatabases(directory, self._log)
        try:
            self._use(self._open())
        except DatabaseDamaged as error:
            if not tolerate_damage:
                raise
            self._use(self._open_stand_in())
            self.damage = str(error)
        self._is_closed = False
        try:
            self.sync_swap()  # the file may be new, or a process may have died after renaming it
        except OSError:
            self.close()
            raise

    def _open(self) -> OpenDatabase:
        sums = None
        if self._path.exists() and self._path.stat().st_size:
            sums = check_file(self._path)
        elif self._quarantine_path.exists():
            raise DatabaseDamaged(
                f"{self._path} is damaged: it was moved to {self._quarantine_path}"
            )
        return open_environment(self._path, self._map_bytes, sums, fsync=self._fsync)

    def _open_stand_in(self) -> OpenDatabase:
        path = self._path.with_name(self._path.name + STAND_IN_SUFFIX)
        remove(path)
        try:
            return open_environment(path, STAND_IN_MAP_BYTES, None, fsync=False)
        finally:
            remove(path)

    def _use(self, opened: OpenDatabase) -> None:
        self._opened = opened
        self._checksums = opened.checksums
        self._environment, self._databases = opened.environment, opened.databases
        self._read = self._reader()  # serves all reads until `renew`
        self._visible_sums = opened.checksums.sums  # of the rows that `_read` sees
        self._write: lmdb.Transaction[bytes] | None = None
        # The sums of the last two commits, by transaction number.  A snapshot may begin just before
        # or just after a commit on the executor, so it looks up those of its own transaction.
        self._recent_sums = {self._read.id(): opened.checksums.sums}

    # -- Reads

    def _reader(self) -> lmdb.Transaction[bytes]:
        """Return a read transaction, whose default database is bucket KEY."""
        return self._environment.begin(db=self._databases[KEY])

    def get(self, bucket: str, key: bytes) -> bytes | None:
        try:
            value: bytes | None = self._read.get(key, None, self._databases[bucket])
        except lmdb.Error as error:
            raise self._read_error(error) from error
        return value

    def rows(self, revisions: list[bytes]) -> Iterator[bytes | None]:
        try:
            yield from map(self._read.get, revisions)
        except lmdb.Error as error:
            raise self._read_error(error) from error

    def scan(
        self, bucket: str, start: bytes, stop: bytes | None, limit: int, max_bytes: int = 1 << 62
    ) -> list[Row]:
        try:
            return self._scan(bucket, start, stop, limit, max_bytes)
        except lmdb.Error as error:
            raise self._read_error(error) from error

    def _read_error(self, error: lmdb.Error) -> DatabaseDamaged:
        return DatabaseDamaged(f"{self._path} is damaged: {error}")

    def _scan(
        self, bucket: str, start: bytes, stop: bytes | None, limit: int, max_bytes: int
    ) -> list[Row]:
        rows: list[Row] = []
        size = 0
        with self._read.cursor(db=self._databases[bucket]) as cursor:
            if not cursor.set_range(start):
                return rows
            for row in islice(cursor, min(limit, sys.maxsize)):
                if stop is not None and row[0] >= stop:
                    break
                rows.append(row)
                size += len(row[1])
                if size >= max_bytes:
                    break
        return rows

    def visible_checksum(self, bucket: str) -> int:
        return self._visible_sums[bucket]

    # -- Writes

    def begin(self) -> None:
        self.sync_swap()  # first, or a crash could undo the swap, and with it this transaction
        while self._retired:
            self._retired.pop().close()
        with self._write_errors():
            self._environment.reader_check()  # a killed reader keeps pages in use
            self._write = self._environment.begin(write=True)
        self._checksums.begin()

    def append(self, bucket: str, rows: list[Row]) -> None:
        assert self._write is not None
        with self._write_errors(), self._write.cursor(db=self._databases[bucket]) as cursor:
            _, added = cursor.putmulti(rows, append=True)
        # LMDB silently skips rows that do not come after the last one.
        invariant(added == len(rows), "appended rows come last", bucket=bucket, first=rows[0][0])
        self._checksums.append(bucket, rows)

    def write(self, bucket: str, changes: Iterable[tuple[bytes, bytes | None]]) -> None:
        assert self._write is not None
        database = self._databases[bucket]
        with self._write_errors():
            for key, value in changes:
                if value is None:
                    old = self._write.pop(key, db=database)
                else:
                    old = self._write.replace(key, value, db=database)
                self._checksums.replace(bucket, key, old, value)

    def remove_rows(self, revisions: list[bytes], max_bytes: int) -> int:
        assert self._write is not None
        crcs: list[int] = []
        # A cursor finds a row on its current page without a search from the root.
        with self._write_errors(), self._write.cursor(db=self._databases[KEY]) as cursor:
            for revision in revisions:
                value = cursor.pop(revision)
                if value is None:
                    crcs.append(0)
                    continue
                crcs.append(crc32c(revision + value))
                max_bytes -= len(value)
                if max_bytes <= 0:
                    break
        self._checksums.remove(KEY, revisions[: len(crcs)], crcs)
        return len(crcs)

    def commit(self) -> None:
        assert self._write is not None
        sums = self._checksums.next_sums
        self._recent_sums = {self._write.id() - 1: self._checksums.sums, self._write.id(): sums}
        with self._write_errors():
            _store_sums(self._opened, self._write, sums)
            self._write.commit()
        self._write = None
        self._checksums.commit()

    @contextmanager
    def _write_errors(self) -> Iterator[None]:
        """Translate LMDB's errors. A large transaction writes pages before its commit, too."""
        try:
            yield
        except lmdb.MapFullError as error:
            raise MapFull from error
        except lmdb.Error as error:
            raise self._write_error(error) from error

    def _write_error(self, error: lmdb.Error) -> OSError:
        message = str(error)
        if os.strerror(errno.EIO) in message:
            message += ": the disk is full, or broken"  # LMDB has one message for both
        return OSError(f"cannot write {self._path}: {message}")

    def abort(self) -> None:
        if self._write is not None:
            self._write.abort()
            self._write = None

    def grow(self) -> None:
        for snapshot in list(self._opened.snapshots):
            snapshot.abort("the map had to grow")  # LMDB aborts all transactions
        self._read.abort()
        try:
            self._opened.grow()
        finally:
            self._read = self._reader()

    def renew(self) -> None:
        self._read.abort()
        self._read = self._reader()
        self._visible_sums = self._checksums.sums

    # -- The file

    def size(self) -> int:
        return self._opened.size()

    def size_in_use(self) -> int:
        """Counted once for each commit, because every Status call needs it."""
        commit = self._opened, self._environment.info()["last_txnid"]
        if commit != self._counted_commit:
            try:
                self._bytes_in_use = self._count_bytes_in_use()
            except lmdb.Error:
                self.has_failed_to_count = True
            self._counted_commit = commit
        return self._bytes_in_use

    def _count_bytes_in_use(self) -> int:
        pages = 2  # the two meta pages
        with self._environment.begin() as transaction:
            for database in (None, *self._databases.values()):
                stat = transaction.stat(database) if database else self._environment.stat()
                pages += stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
        return int(pages) * self._opened.page_bytes

    def readers(self) -> int:
        return 1 + len(self._opened.snapshots)

    def has_unused_files(self) -> bool:
        return bool(self._retired)

    def defragment(self) -> None:
        try:
            remove(self._defragmented)
            # LMDB gets a descriptor, not a path. Given a path, it bypasses the page cache, and
            # every later read would wait for the disk.
            file = create_file(self._defragmented)
            try:
                self._environment.copyfd(file, compact=True)
                sync_large_file(file)
            finally:
                os.close(file)
            self._prepared = self._open_copy()
        except (lmdb.Error, OSError) as error:
            remove(self._defragmented)
            raise OSError(f"cannot copy {self._path}: {error}") from error

    def _open_copy(self) -> OpenDatabase:
        """Open the compact copy, and stamp its checksums: its transactions are numbered anew."""
        opened = self._open_replacement(self._defragmented, self._checksums.sums)
        try:
            with opened.environment.begin(write=True) as transaction:
                _store_sums(opened, transaction, self._checksums.sums)
        except lmdb.Error:
            opened.close()
            raise
        return opened

    def _open_replacement(self, path: Path, sums: Sums) -> OpenDatabase:
        """Open the database that will replace this one.

        Raises:
            OSError: there is no address space for two maps.
        """
        # While there is damage, the open database is a stand-in, whose map is far too small.
        map_bytes = max(self._opened.map_bytes, self._map_bytes if self.damage else 0)
        return open_environment(path, map_bytes, sums, fsync=self._fsync)

    def verify_copy(self) -> Generator[int]:
        assert self._prepared is not None
        with naming(self._defragmented), mapped(self._prepared.file) as data:
            yield from self._prepared.checksums.scrub(DatabaseFile(data).parts)

    def discard_copy(self) -> None:
        opened, self._prepared = self._prepared, None
        if opened is not None:
            opened.close()
            remove(self._defragmented)

    def rename_copy(self) -> None:
        try:
            self._rename_prepared(self._defragmented)
        except OSError:
            remove(self._defragmented)
            raise

    def swap(self) -> None:
        if self._installed is None:
            self.rename_copy()
        self._switch_to_installed()

    def _rename_prepared(self, path: Path) -> None:
        """Give the next database, which is at `path`, the name of this one."""
        assert self._prepared is not None
        opened, self._prepared = self._prepared, None
        try:
            # The table of readers goes first: LMDB resets it on opening, so it fits either file.
            replace_file(lock_of(path), lock_of(self._path))
            # Before the rename, or a crash could leave the link as the only name of a damaged file.
            database_link.follow(self._path, path, self._log)
            replace_file(path, self._path)
        except OSError:
            self._retire(opened)
            database_link.follow(path, None if self.damage else self._path, self._log)
            raise
        self._installed, self._needs_directory_sync = opened, True

    def _switch_to_installed(self, damage: str = "") -> None:
        assert self._installed is not None
        opened, self._installed, self.damage = self._installed, None, damage
        self._read.abort()
        old = self._opened
        self._use(opened)
        old.is_replaced = True
        for snapshot in old.snapshots:
            snapshot.stop_copy()  # the old file does not grow any further
        if not old.snapshots:
            self._retire(old)

    def sync(self) -> None:
        """Make all commits durable, also without `fsync`.  Blocks."""
        sync_large_file(self._opened.file)

    def sync_swap(self) -> None:
        if self._needs_directory_sync:
            self._needs_directory_sync = False  # a failed sync is not repeated
            sync_directory(self._path.parent)

    # -- Damage

    def scrub(self) -> Generator[int]:
        with naming(self._path), mapped(self._opened.file) as data:
            file = DatabaseFile(data)
            if file.transaction != max(self._recent_sums):
                raise damaged("its meta pages have changed unexpectedly")
            yield from self._checksums.scrub(file.parts)

    def checksums(self) -> Sums:
        return self._checksums.sums

    def check(self) -> None:
        with naming(self._path):
            checksums.compare(check_open_file(self._opened.file), self._checksums.sums)

    def rename_damaged(self) -> None:
        if self._path.exists():
            # Deleting the damaged file has to free its space.
            database_link.follow(self._path, None, self._log)
            has_earlier = self._quarantine_path.exists()
            replace_file(self._path, self._quarantine_path)
            if has_earlier:
                self._log.info(
                    "replaced an earlier damaged database", path=str(self._quarantine_path)
                )
        self._installed, self._needs_directory_sync = self._open_stand_in(), True

    def quarantine(self) -> None:
        if self._installed is None:
            self.rename_damaged()
        self._switch_to_installed(
            f"{self._path} is damaged: it was moved to {self._quarantine_path}"
        )

    # -- Snapshots

    def read_ahead(self, at: int, size: int) -> bool:
        file, end = self._opened.file, at + size
        for start in range(at, end, READ_BYTES):
            os_files.read_at(file, min(READ_BYTES, end - start), start)
        return end < os.fstat(file).st_size

    def snapshot(self) -> LMDBSnapshot:
        return LMDBSnapshot(self._opened, self._retire, self.name, self._sums_at)

    def _sums_at(self, transaction: int) -> Sums | None:
        return self._recent_sums.get(transaction)

    def next_copy(self, *, must: bool = False, quota: int = -1) -> SnapshotCopy | None:
        # Also copy before the map has to grow, when commits would have to wait for the copies.
        is_map_nearly_full = 4 * self.size() > 3 * self._opened.map_bytes
        for snapshot in list(self._opened.snapshots):
            if snapshot.copy is None and (must or is_map_nearly_full or snapshot.is_due(quota)):
                snapshot.begin_copy(self._copy, must=must)
            if snapshot.copy is not None:
                return snapshot.copy
        return None

    def _retire(self, closeable: Closeable) -> None:
        self._retired.append(closeable)

    # -- Another member's database

    def receive(self, durable_index: int, *, is_rebuilt: bool = False) -> LMDBEngine:
        directory, name = self._path.parent, REBUILT_NAME if is_rebuilt else INCOMING_NAME
        remove(directory / name)
        self._kept.remove_through(durable_index)
        incoming = _IncomingDatabase if self._fsync else LMDBEngine
        return incoming(directory, fsync=False, name=name)

    def discard(self, received: Engine) -> None:
        assert isinstance(received, LMDBEngine)
        try:
            received.close()
        finally:
            remove(received._path)

    def keep(self, received: Engine, index: int) -> None:
        assert isinstance(received, LMDBEngine)
        try:
            if self._fsync:
                received.sync()  # while it is open: Linux may forget the errors of a closed file
            received.close()
            lock_of(received._path).unlink(missing_ok=True)
            replace_file(received._path, self._kept.path(index))
        except OSError:
            self.discard(received)
            raise
        self._kept.make_durable(index)

    def open_kept(self, index: int) -> LMDBEngine | None:
        kept = self._kept.path(index)
        if not kept.exists():
            return None
        opened = LMDBEngine(kept.parent, fsync=False, name=kept.name)
        self._kept.note_checked(index, opened._checksums.sums)
        return opened

    def prepare(self, index: int) -> bool:
        kept = self._kept.path(index)
        if not kept.exists():
            return False
        self._prepared = self._open_replacement(kept, self._kept.check(index))
        return True

    def rename_kept(self, index: int) -> None:
        self._rename_prepared(self._kept.path(index))
        database_link.replace_spare(self._path.parent, self._log)

    def adopt(self, index: int) -> bool:
        if self._installed is None:
            if self._prepared is None and not self.prepare(index):
                return False
            self.rename_kept(index)
        self._switch_to_installed()
        return True

    def close(self) -> None:
        """Close the database.  Its snapshots must have been closed."""
        if self._is_closed:
            return
        self._is_closed = True
        self.abort()
        self._read.abort()
        with ExitStack() as files:  # all are closed, even if the sync or one of them fails
            for closeable in (self._opened, self._prepared, self._installed, *self._retired):
                if closeable is not None:
                    files.callback(closeable.close)
            self._prepared, self._installed, self._retired = None, None, []
            self.sync_swap()


class _IncomingDatabase(LMDBEngine):
    """A received database, which is synced in small parts while it arrives.

    The WAL's syncs wait for all that is queued at the disk.  If everything were written at the end,
    each of them would wait for several megabytes, for seconds on end.
    """

    _synced_bytes = 0

    def commit(self) -> None:
        super().commit()
        if self.size() >= self._synced_bytes + INCOMING_SYNC_BYTES:
            sync_data(self._opened.file)
            self._synced_bytes = self.size()


class NewDatabase(LMDBEngine):
    """A database that is filled at once, before any member uses it.

    It is durable when it is closed, not before: a sync for each batch would take longer.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, fsync=False)
        database_link.create_first(directory)

    def close(self) -> None:
        try:
            self.sync()
        finally:
            super().close()


@contextmanager
def converted_database(directory: Path) -> Iterator[LMDBEngine]:
    """Yield an empty database, which durably replaces etcd's `db` if the block succeeds."""
    converted = directory / CONVERTED_NAME
    remove(converted)
    try:
        with closing(LMDBEngine(directory, fsync=False, name=CONVERTED_NAME)) as engine:
            yield engine
            engine.sync()
        replace_file(converted, directory / FILE_NAME)
    finally:
        remove(converted)
    sync_directory(directory)  # etcd's database stays until ours is durable
    database_link.replace_etcds_database(directory)
    sync_directory(directory)


def _store_sums(opened: OpenDatabase, transaction: lmdb.Transaction[bytes], sums: Sums) -> None:
    index = transaction.get(CONSISTENT_INDEX, b"", db=opened.databases[META])
    stored = StoredSums(transaction.id(), int.from_bytes(index, "big") % (1 << 64), sums)
    transaction.put(checksums.ROW_KEY, stored.encode(), db=opened.databases[checksums.TREE])
