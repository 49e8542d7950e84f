"""Compaction: removes rows that cannot be read any longer, in slices.

`Store.apply_compaction` only raises the compact revision, below which nothing can be read.  The
rows below it are removed later, so that a compaction of a million keys does not delay other
requests.  The index tells which rows these are; keys with a single live revision need not be
examined.  A crash loses nothing: the compact revision is stored, and the next startup removes what
is left.

Unlike in etcd, a compaction normally does not hash the store, so its time depends only on how much
it removes.
Source: etcd server/storage/mvcc/kvstore_compaction.go.
"""

from collections.abc import Callable

from trioetcd.actors.backend.buckets import FINISHED_COMPACTION, KEY, META
from trioetcd.actors.backend.engine import size_fields
from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.actors.mvcc.rows import row_key, sub_of, tombstone_key
from trioetcd.actors.mvcc.store import Store
from trioetcd.wire.go import show_duration
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.timing import Histogram, doubling


class Compaction:
    """One pass over the keys, for the store's compaction target at its start."""

    def __init__(self, store: Store) -> None:
        self.revision = store.begun_compaction = store.compaction_target
        self.removed = 0  # rows
        self._store = store
        self._keys = store.index.begin_compaction(self.revision)
        self._keys.reverse()  # so that keys can be popped from the end

    def step(self, work: int) -> bool:
        """Examine keys and remove rows, `work` of both together.

        Returns False when everything is removed and this is stored.
        """
        store, keys = self._store, self._keys
        while work > 0 and keys:
            gone = store.index.compact(keys[-1], self.revision, work)
            for main, seal, dead in gone:
                sub = sub_of(seal)
                row = tombstone_key(main, sub) if dead else row_key(main, sub)
                store.backend.delete(KEY, row)
            if len(gone) < work:
                keys.pop()  # otherwise the key may have more revisions to remove
            self.removed += len(gone)
            work -= len(gone) + 1
        if keys:
            return True
        store.finished_compaction = self.revision
        store.backend.put(META, FINISHED_COMPACTION, row_key(self.revision, 0))
        return False


class BackgroundCompaction:
    """Starts a compaction when it is due, runs it between other work, and measures it."""

    def __init__(
        self, store: Store, times: CompactionTimes, clock: Callable[[], float], log: Log
    ) -> None:
        """`clock` returns seconds.  No compaction starts while an older revision is pinned."""
        self._store = store
        self._log = log
        self._times = times
        self._clock = clock
        self._running: Compaction | None = None
        self._hash: KVHash | None = None  # completed before `_running` removes anything
        self._since = 0.0

    @property
    def is_running(self) -> bool:
        return self._running is not None

    @property
    def is_due(self) -> bool:
        store, target = self._store, self._store.compaction_target
        is_ahead = target > store.finished_compaction and target >= store.begun_compaction
        return is_ahead and not store.pins.below(target)

    def step(self, work: int) -> bool:
        """Continue the compaction, or start one that is due.

        Returns False if there is nothing to do.
        """
        if self._running is None:
            if not self.is_due:
                return False
            self._since = self._clock()
            self._running = Compaction(self._store)
            if self._running.revision == self._store.compact_revision:
                self._hash = KVHash.before_compaction(self._store)
            self._log.info("compact tree index", revision=self._running.revision)
            self._times.indexed.note(1000 * (self._clock() - self._since))
        if self._hash is not None:
            if self._hash.step():
                return True
            self._hash.keep()
            self._hash = None
        began, removed = self._clock(), self._running.removed
        has_more = self._running.step(work)
        now = self._clock()
        self._times.steps.note(1000 * (now - began))
        self._times.removed += self._running.removed - removed
        if not has_more:
            self._times.runs.note(1000 * (now - self._since))
            self._times.finished_at = now
            self._log.info(
                "finished scheduled compaction",
                compact_revision=self._running.revision,
                took=show_duration(round(now - self._since, 6)),
                **size_fields(self._store.backend.engine),
            )
            self._running = None
        return True

    def abandon(self) -> None:
        """Drop the compaction, because the store was replaced and does not have those rows."""
        self._running = self._hash = self._store.previous_compaction = None


class CompactionTimes:
    """Measurements of all compactions since startup."""

    def __init__(self) -> None:
        self.steps = Histogram(doubling(1, 13))  # milliseconds of each step
        self.runs = Histogram(doubling(100, 14))  # milliseconds from the first step to the last
        self.indexed = Histogram(doubling(0.5, 14))  # milliseconds to list the keys to compact
        self.removed = 0  # rows
        self.finished_at: float | None = None  # Trio time
