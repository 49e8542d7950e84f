"""Database engine: the interface that the backend uses, and an implementation in memory.

A write has three parts.  The first and the last may block in a database on disk, so they run on an
executor.  The part between them runs on the event loop: it works in memory and never waits for a
sync.
"""

from collections.abc import Generator, Iterable, Iterator
from typing import Protocol

from sortedcontainers import SortedDict

from trioetcd.actors.backend.buckets import ALL, KEY
from trioetcd.actors.backend.checksums import Checksums, Part, Sums, checksum_of, compare, verified
from trioetcd.actors.backend.errors import naming
from trioetcd.wire.go import show_size

Row = tuple[bytes, bytes]


class MapFull(Exception):
    """The database's address space is used up.

    Abort the transaction, call `grow`, and write again.
    """


class Engine(Protocol):
    """An open database with one writer at a time.

    Reads see the state of the last commit before `renew`.  They verify no checksums, but raise
    DatabaseDamaged if they meet a page that makes no sense.
    """

    name: str  # for messages
    # Why the database could not be opened, if an empty one stands in for it until `adopt`.
    damage: str
    has_failed_to_count: bool  # see `size_in_use`

    def get(self, bucket: str, key: bytes) -> bytes | None: ...

    def rows(self, revisions: list[bytes]) -> Iterator[bytes | None]:
        """Iterate over rows of bucket KEY.  Each is read lazily."""
        ...

    def scan(
        self, bucket: str, start: bytes, stop: bytes | None, limit: int, max_bytes: int = 1 << 62
    ) -> list[Row]:
        """Return the first `limit` rows with start <= key < stop, in order.

        A `stop` of None means no upper bound.

        The result ends with the row that brings the values to `max_bytes`.
        """
        ...

    def visible_checksum(self, bucket: str) -> int:
        """Return the checksum that the rows must have which reads see now."""
        ...

    def begin(self) -> None:
        """Open a write transaction.  May block."""
        ...

    def append(self, bucket: str, rows: list[Row]) -> None:
        """Write rows in order, whose keys come after every key of the bucket."""
        ...

    def write(self, bucket: str, changes: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Put rows, and delete those whose value is None."""
        ...

    def remove_rows(self, revisions: list[bytes], max_bytes: int) -> int:
        """Delete the first of these rows of bucket KEY, and return their number.

        Each row is read for the checksum, so it stops after the one that brings them to
        `max_bytes`.  A row that does not exist is skipped.
        """
        ...

    def commit(self) -> None:
        """Make the transaction durable.  May block.

        Raises:
            OSError: the database could not be written; nothing of the transaction is kept.
        """
        ...

    def renew(self) -> None:
        """Let reads see the last commit.  Never blocks."""
        ...

    def abort(self) -> None:
        """Drop the transaction.  May block."""
        ...

    def grow(self) -> None:
        """Enlarge the address space after MapFull, outside of a transaction.  Never blocks.

        It closes snapshots that read the database itself, so `next_copy` must have copied them
        before.

        Raises:
            OSError: there is no address space left.
        """
        ...

    def size(self) -> int:
        """Return the bytes of the database on disk."""
        ...

    def size_in_use(self) -> int:
        """Return the bytes that hold data, which a defragmentation would leave.

        After a read error it sets `has_failed_to_count`, and returns the last figure.
        """
        ...

    def readers(self) -> int:
        """Return the number of open read transactions."""
        ...

    def has_unused_files(self) -> bool:
        """Return whether replaced files or copies wait for the next `begin` to close them."""
        ...

    def defragment(self) -> None:
        """Write a compact copy next to the database, and open it.  May block.

        Raises:
            OSError: the copy could not be written or opened; the database has not changed.
        """
        ...

    def verify_copy(self) -> Generator[int]:
        """Like `scrub`, for the compact copy.  After `swap`, `scrub` continues this pass."""
        ...

    def discard_copy(self) -> None:
        """Close and remove the compact copy, if there is one.  May block."""
        ...

    # `swap`, `quarantine` and `adopt` rename files, and even a rename waits for a busy disk.  So a
    # running member first calls the matching `rename_` method on the executor, after which they
    # never block.  Reads see the old database in between, and no transaction may begin.

    def rename_copy(self) -> None:
        """Do the part of `swap` that may block.

        Raises:
            OSError: the copy could not be renamed; the database has not changed.
        """
        ...

    def swap(self) -> None:
        """Replace the database by the compact copy.  Renames files, and does not sync.

        Open snapshots continue to read the old file, which a later `begin` closes.
        """
        ...

    def sync_swap(self) -> None:
        """Make the last `swap` or `adopt` durable, as the next `begin` would.  May block.

        Raises:
            OSError: a crash may bring back the old file, so nothing more may be committed.
        """
        ...

    def read_ahead(self, at: int, size: int) -> bool:
        """Read `size` bytes of the database from position `at` into memory.  May block.

        Returns whether more follow.
        """
        ...

    def snapshot(self) -> Snapshot: ...

    def next_copy(self, *, must: bool = False, quota: int = -1) -> CopyJob | None:
        """Return the copy to make of a slow snapshot that keeps the database growing, if any.

        `must`: copy all snapshots, since `grow` closes those that read the database itself.
        The growth should not reach `quota`, unless that is negative.
        """
        ...

    # Damage; see `checksums.py`.  These are called outside of a transaction.

    def scrub(self) -> Generator[int]:
        """Verify the next parts of the database, and yield their bytes; ends with the pass.

        Close the generator before the next transaction.  Another call continues the pass.

        Raises:
            DatabaseDamaged: it names the file.
        """
        ...

    def checksums(self) -> Sums:
        """Return the sums of the last commit."""
        ...

    def check(self) -> None:
        """Verify the whole database at once.  May block.  Raises DatabaseDamaged."""
        ...

    def rename_damaged(self) -> None:
        """Do the part of `quarantine` that may block."""
        ...

    def quarantine(self) -> None:
        """Give up the database for good, and let an empty one stand in for it until `adopt`.

        Renames files, and does not sync: call `sync_swap`.
        """
        ...

    # A database that another member sends is received, kept, and adopted; see
    # `actors/snapshot/transfer.py`.

    def receive(self, durable_index: int, *, is_rebuilt: bool = False) -> Engine:
        """Return a new, empty database next to this one.  May block.

        Removes an unfinished one, and kept ones that are older than this database.  Later ones
        stay: the log may refer to them, and the member could not start without them.  Commits to
        the new database need not be durable before `keep`.  One that `is_rebuilt` from the log has
        a file of its own, since a leader's snapshot may arrive meanwhile.
        """
        ...

    def discard(self, received: Engine) -> None:
        """Close an unfinished received database, and free its disk space.  May block."""
        ...

    def keep(self, received: Engine, index: int) -> None:
        """Close a received database and make it durable, as the state at a log index.  May block.

        Raises:
            OSError: it could not be made durable.
        """
        ...

    def open_kept(self, index: int) -> Engine | None:
        """Return the database kept for an index, for reading.

        Close it before `adopt`.  May block.
        """
        ...

    def prepare(self, index: int) -> bool:
        """Check and open the database kept for an index, and rename nothing.  May block.

        Returns False if nothing is kept for the index.
        """
        ...

    def rename_kept(self, index: int) -> None:
        """After `prepare`, do the rest of `adopt` that may block."""
        ...

    def adopt(self, index: int) -> bool:
        """Replace this database by the one kept for an index.  Returns False if there is none.

        Called outside of a transaction.  Reads and new snapshots see the new state at once.
        """
        ...

    def close(self) -> None: ...


class Snapshot(Protocol):
    """The database as one commit left it, readable during later commits.  The caller closes it."""

    def rows(self, bucket: str) -> Iterator[Row]:
        """Return the rows of a bucket.

        Raises:
            Refused: the snapshot was aborted, because the disk had no space for its copy.
            DatabaseDamaged: at the latest after the last row.
        """
        ...

    def close(self) -> None: ...


class CopyJob(Protocol):
    """A copy of what a snapshot reads, made in parts."""

    def step(self, size: int) -> None:
        """Copy the next `size` bytes.  May block."""
        ...

    def settle(self) -> None:
        """Let the snapshot read the copy if it is complete.

        Call it after each step.  Never blocks.
        """
        ...


def size_fields(engine: Engine) -> dict[str, object]:
    """The database's size as fields of a log line, with etcd's names."""
    size, in_use = engine.size(), engine.size_in_use()
    return {
        "current_db_size_bytes": size,
        "current_db_size": show_size(size),
        "current_db_size_in_use_bytes": in_use,
        "current_db_size_in_use": show_size(in_use),
    }


class MemoryEngine:
    """A database in dictionaries, for tests, simulation and members without a disk."""

    name = "the database in memory"

    def __init__(self) -> None:
        self.damage = ""
        self.has_failed_to_count = False
        self._checksums = Checksums()
        self._buckets: dict[str, SortedDict] = {name: SortedDict() for name in ALL}
        self._staged: list[tuple[str, bytes, bytes | None]] = []
        self._bytes = 0
        self._kept: dict[int, MemoryEngine] = {}

    def get(self, bucket: str, key: bytes) -> bytes | None:
        value: bytes | None = self._buckets[bucket].get(key)
        return value

    def rows(self, revisions: list[bytes]) -> Iterator[bytes | None]:
        return map(self._buckets[KEY].get, revisions)

    def scan(
        self, bucket: str, start: bytes, stop: bytes | None, limit: int, max_bytes: int = 1 << 62
    ) -> list[Row]:
        rows = self._buckets[bucket]
        found: list[Row] = []
        size = 0
        for key in rows.irange(start, stop, inclusive=(True, False)):
            if len(found) >= limit or size >= max_bytes:
                break
            found.append((key, rows[key]))
            size += len(rows[key])
        return found

    def visible_checksum(self, bucket: str) -> int:
        return self._checksums.sums[bucket]

    def begin(self) -> None:
        self._staged = []

    def append(self, bucket: str, rows: list[Row]) -> None:
        self._staged += [(bucket, key, value) for key, value in rows]

    def write(self, bucket: str, changes: Iterable[tuple[bytes, bytes | None]]) -> None:
        self._staged += [(bucket, key, value) for key, value in changes]

    def remove_rows(self, revisions: list[bytes], max_bytes: int) -> int:
        self.write(KEY, [(revision, None) for revision in revisions])
        return len(revisions)  # they are read by the commit

    def commit(self) -> None:
        for bucket, key, value in self._staged:
            rows = self._buckets[bucket]
            old = rows.get(key)
            self._checksums.replace(bucket, key, old, value)
            self._bytes -= 0 if old is None else len(key) + len(old)
            if value is None:
                rows.pop(key, None)
            else:
                rows[key] = value
                self._bytes += len(key) + len(value)
        self._checksums.commit()
        self._staged = []

    def renew(self) -> None:
        pass

    def abort(self) -> None:
        self._staged = []

    def grow(self) -> None:
        pass

    def size(self) -> int:
        return max(self._bytes, 1)  # etcdctl 3.6 divides by it

    size_in_use = size

    def readers(self) -> int:
        return 0

    def has_unused_files(self) -> bool:
        return False

    def defragment(self) -> None:
        pass  # there are no unused pages

    def verify_copy(self) -> Generator[int]:
        self._checksums = Checksums(self._checksums.sums)
        return self.scrub()

    def discard_copy(self) -> None:
        pass

    def rename_copy(self) -> None:
        pass

    def swap(self) -> None:
        pass

    def sync_swap(self) -> None:
        pass

    def read_ahead(self, at: int, size: int) -> bool:
        return False  # all of it is in memory

    def snapshot(self) -> MemorySnapshot:
        buckets = {name: list(rows.items()) for name, rows in self._buckets.items()}
        return MemorySnapshot(buckets, self._checksums.sums)

    def next_copy(self, *, must: bool = False, quota: int = -1) -> CopyJob | None:
        return None  # snapshots have lists of their own

    def scrub(self) -> Generator[int]:
        with naming(self.name):
            yield from self._checksums.scrub(self._parts)

    def _parts(self, bucket: str, before: bytes | None) -> Iterator[Part]:
        rows = self._buckets[bucket]
        for key in rows.irange(None, before, inclusive=(True, False), reverse=True):
            yield Part(key, checksum_of([(key, rows[key])]), len(key) + len(rows[key]))

    def checksums(self) -> Sums:
        return self._checksums.sums

    def check(self) -> None:
        found = {name: checksum_of(rows.items()) for name, rows in self._buckets.items()}
        with naming(self.name):
            compare(found, self._checksums.sums)

    def rename_damaged(self) -> None:
        pass

    def quarantine(self) -> None:
        self._become(MemoryEngine())
        self.damage = f"{self.name} is damaged and was quarantined"

    def receive(self, durable_index: int, *, is_rebuilt: bool = False) -> Engine:
        for index in [index for index in self._kept if index <= durable_index]:
            del self._kept[index]
        return MemoryEngine()

    def discard(self, received: Engine) -> None:
        received.close()

    def keep(self, received: Engine, index: int) -> None:
        assert isinstance(received, MemoryEngine)
        self._kept[index] = received

    def open_kept(self, index: int) -> Engine | None:
        return self._kept.get(index)

    def prepare(self, index: int) -> bool:
        return index in self._kept

    def rename_kept(self, index: int) -> None:
        pass

    def adopt(self, index: int) -> bool:
        kept = self._kept.pop(index, None)
        if kept is None:
            return False
        self._become(kept)
        return True

    def _become(self, other: MemoryEngine) -> None:
        self._buckets, self._bytes = other._buckets, other._bytes
        self._checksums, self.damage = Checksums(other._checksums.sums), other.damage

    def close(self) -> None:
        pass


class MemorySnapshot:
    """A copy of all rows."""

    def __init__(self, buckets: dict[str, list[Row]], sums: Sums) -> None:
        self._buckets = buckets
        self._sums = sums

    def rows(self, bucket: str) -> Iterator[Row]:
        with naming(MemoryEngine.name):
            yield from verified(bucket, self._buckets[bucket], self._sums[bucket])

    def close(self) -> None:
        self._buckets = {}
