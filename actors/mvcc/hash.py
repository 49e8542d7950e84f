"""Hash of the key space at a revision, by which members compare their data.

It is the CRC-32C of the bucket's name, followed by the key and value of every row up to the
revision, in order.  Rows that a compaction may or may not have removed yet are left out.

A compaction changes the hash at its own revision.  etcd 3.6 therefore hashes that revision before
it removes rows, and keeps the result in memory.  This store does so if `hashes_compactions`.
Source: etcd server/storage/mvcc/hash.go, index.go (Keep).
"""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain

from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.mvcc.rows import is_tombstone, key_of, parse_row_key, sub_of
from trioetcd.actors.mvcc.store import Hash, Store
from trioetcd.actors.mvcc.verified_scan import VerifiedScan
from trioetcd.wire.errors import Compacted, FutureRevision, MemberDamaged
from trioetcd.wire.support.crc import crc32c

SLICE_ROWS = 2000  # hashed in one step
KEPT_HASHES = 10  # of the latest compactions; etcd's number


class KVHash:
    """A hash that is computed in slices: call `step` until it returns False, then read `value`.

    Writes may continue meanwhile.  The caller must keep compaction from removing rows.  If the
    store is replaced by a snapshot from the leader, the hash starts again.
    """

    def __init__(self, store: Store, revision: int = 0) -> None:
        """Start a hash at `revision`.

        0 stands for the current revision, also when the hash starts again.

        Raises:
            Compacted, FutureRevision: the revision cannot be hashed.
        """
        if revision > store.revision:
            raise FutureRevision
        self._requested = revision
        self._store = store
        self._begin()

    @classmethod
    def before_compaction(cls, store: Store) -> KVHash | None:
        """Start the hash that the compact revision had before its compaction was applied.

        The caller makes sure that this compaction has removed no rows yet.  Returns None if the
        compaction is not to be hashed, or was applied before a restart and so may have.
        """
        if store.previous_compaction is None:
            return None
        run = cls(store, store.compact_revision)
        run.compact_revision = store.previous_compaction
        return run

    @property
    def result(self) -> Hash:
        return Hash(self.value, self.revision, self.compact_revision)

    def keep(self) -> None:
        """Store the complete hash of a compaction, in place of the oldest."""
        hashes = self._store.compaction_hashes
        hashes[self.revision] = self.result
        if len(hashes) > KEPT_HASHES:
            del hashes[min(hashes)]

    def _begin(self) -> None:
        store = self._store
        self.revision = self._requested or store.revision
        if 0 < self.revision < store.compact_revision:
            raise Compacted
        self.compact_revision = store.compact_revision
        self.value = crc32c(KEY.encode())
        self._index = store.index
        self._scan = VerifiedScan(store.backend, store.revision)
        self._anything_alive = False  # at the revision; see `_survivors`
        self._unexamined: bytes | None = b""  # where the search for such a key continues

    def step(self, rows: int = SLICE_ROWS) -> bool:
        """Hash the next rows.  Returns False when the hash is complete.

        Raises:
            Compacted: the store was replaced by one that has compacted this revision.
            MemberDamaged: the database was quarantined.
            DatabaseDamaged: the rows do not match their checksum.
        """
        store = self._store
        if store.backend.engine.damage:  # its rows are gone
            raise MemberDamaged
        if store.index is not self._index:
            self._begin()
        if self.compact_revision > 0 and self._is_searching():
            return True
        page = self._scan.page(rows)
        end = _rows_until(page, self.revision)
        compacted = min(end, _rows_until(page, self.compact_revision))
        survivors = chain.from_iterable(self._survivors(page[:compacted]))
        self.value = crc32c(b"".join([*survivors, *self._scan.joined[compacted:end]]), self.value)
        return not self._scan.is_done  # rows after the revision are only verified

    def _survivors(self, rows: list[Row]) -> list[Row]:
        """Return those of the rows at or below the compact revision that are hashed.

        Such a row counts only if its key shows it at the hashed revision.  If no key at all is
        alive there, etcd leaves out only the deletions at the compact revision.
        """
        latest = _rows_until(rows, self.compact_revision - 1)
        rows = rows[:latest] + [row for row in rows[latest:] if not is_tombstone(row[0])]
        if not self._anything_alive:
            return rows
        at, revision, survivors = self._store.index.at, self.revision, []
        for row in rows:
            main, _, sub = parse_row_key(row[0])
            entry = at(key_of(row[1]), revision)
            # The entry is (main, seal, is_deletion) of the revision that the key shows.
            if entry is not None and (entry[0], sub_of(entry[1])) == (main, sub):
                survivors.append(row)
        return survivors

    def _is_searching(self) -> bool:
        """Look for a live key among the next ones.  Returns whether that needs another step."""
        if self._unexamined is not None:
            keys = self._index.all_keys(self._unexamined, None, SLICE_ROWS)
            self._anything_alive = any(self._index.at(key, self.revision) for key in keys)
            is_decided = self._anything_alive or len(keys) < SLICE_ROWS
            self._unexamined = None if is_decided else keys[-1] + b"\0"
        return self._unexamined is not None


def short_hash(store: Store, revision: int) -> Hash | None:
    """Return the hash at a revision if it takes one step and does not depend on a compaction.

    Raises:
        Compacted, FutureRevision, MemberDamaged: see `KVHash`.
    """
    if store.compact_revision > store.finished_compaction or revision in store.compaction_hashes:
        return None
    likely_rows = len(store.index) + store.revision - store.compact_revision
    if likely_rows > SLICE_ROWS or store.has_unpublished:
        return None
    run = KVHash(store, revision)
    return None if run.step() else run.result


def _rows_until(rows: list[Row], revision: int) -> int:
    """Count the rows at or below a revision.  A row's key begins with its revision."""
    return bisect_left(rows, (max(revision + 1, 0).to_bytes(8, "big"),))


def backend_hash(buckets: Iterator[tuple[str, Iterator[tuple[bytes, bytes]]]]) -> Iterator[int]:
    """Yield the hash of whole buckets (name, rows) after every slice.

    The last value is the result.
    """
    value = 0
    for name, rows in buckets:
        value = crc32c(name.encode(), value)
        pieces: list[bytes] = []
        for key, row in rows:
            pieces += (key, row)
            if len(pieces) >= 2 * SLICE_ROWS:
                value = crc32c(b"".join(pieces), value)
                pieces.clear()
                yield value
        value = crc32c(b"".join(pieces), value)
    yield value
