"""Compaction: removes rows that cannot be read any longer, in slices.

`Store.apply_compaction` only raises the compact revision, below which nothing can be read.  The
rows below it are removed later, so that a compaction of a million keys does not delay other
requests.  The index tells which rows these are; keys with a single live revision need not be
examined.

The index finds the rows key by key, but the database is ordered by revision, and a commit rewrites
every page that loses a row.  So the rows that the index has dropped *wait*, up to WAITING_ROWS of
them, and are then removed in the order of their revisions.  That is safe for three reasons:

- No reader needs a waiting row.  Ranges find their rows through the index, and watches scan only
  from the compact revision on.  A row of that revision itself therefore never waits.  Hashes and
  comparisons begin only when no compaction is running.
- Every key loses its oldest rows first.  So any commit leaves each key with the end of its history,
  and a deletion never disappears before the put that it hides.
- Waiting is not stored.  The compact revision is, and the finished one follows the last removal.
  After a crash, or from a snapshot, any release builds its index from the rows that are left, and
  compacts them again.

Unlike in etcd, a compaction normally does not hash the store, so its time depends only on how much
it removes.
Source: etcd server/storage/mvcc/kvstore_compaction.go.
"""

import math
from collections.abc import Callable, Iterator
from itertools import batched, chain

from trioetcd.actors.backend.buckets import FINISHED_COMPACTION, META
from trioetcd.actors.backend.engine import size_fields
from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.actors.mvcc.step_limits import SORTED_ITEMS, merge_in_slices
from trioetcd.actors.mvcc.store import Store
from trioetcd.wire.go import show_duration
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.timing import Histogram, doubling

WAITING_ROWS = 250_000  # about 18 MB
MERGED_ROWS = 2000  # sorted in one step, on average: 1 to 2 ms
# A put leaves at most one key to examine and two rows to remove: its own, and that of a deletion.
# A compaction that does more than that for each put catches up.
WORK_PER_PUT = 4
LEAD_PUTS = 10_000  # by which writes may get ahead of a compaction, so that no burst waits for it


class Compaction:
    """One pass over the keys, for the store's compaction target at its start.

    It must run to its end, unless the store is restored: only it knows the waiting rows.
    """

    def __init__(self, store: Store, work: int) -> None:
        """A step examines `work` keys, or removes as many rows."""
        self.revision = store.begun_compaction = store.compaction_target
        self.removed = 0  # rows
        self.index_slices = 0
        self._store = store
        self._work = work
        self._slices = self._rows_to_remove()

    def step(self) -> bool:
        """Continue.  Returns False when everything is removed and this is stored."""
        store, work = self._store, self._work
        for spent, rows in self._slices:
            store.backend.remove_rows(rows)
            self.removed += len(rows)
            work -= spent
            if work <= 0:
                return True
        store.finished_compaction = self.revision
        store.backend.put(META, FINISHED_COMPACTION, row_key(self.revision, 0))
        return False

    def _rows_to_remove(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yield the work of each slice, and the row keys to remove before any other task runs."""
        index, repeated = self._store.index, list[bytes]()
        runs: list[list[bytes]] = [[]]  # of waiting rows, each sorted
        waiting = 0
        for spent, rows in index.compact(self.revision, self._work, repeated):
            if len(runs[-1]) >= SORTED_ITEMS:
                runs.append([])
            runs[-1] += rows
            runs[-1].sort()
            waiting += len(rows)
            self.index_slices += 1
            yield spent, []
            if waiting >= WAITING_ROWS:
                yield from self._in_order(runs)
                runs, waiting = [[]], 0
        yield from self._in_order(runs)
        for key in repeated:
            yield 2, index.compact_repeated(key, self.revision)

    def _in_order(self, runs: list[list[bytes]]) -> Iterator[tuple[int, list[bytes]]]:
        ordered = chain.from_iterable(merge_in_slices(runs, MERGED_ROWS))
        for rows in batched(ordered, self._work, strict=False):
            yield len(rows), list(rows)


class CompactionPace:
    """Decides when a compaction takes its next step, and when writes have to wait for that.

    It pauses between steps, which leaves the member to its clients.  But that limits it to some ten
    thousand rows a second, and writes can be faster.  So each step also allows a number of puts.
    When these are used up, entries wait for further steps, which follow without a pause.  The wait
    is proportional to the puts that have caused it.
    """

    def __init__(self) -> None:
        self.pause_end = -math.inf
        self.allowed_puts = math.inf  # the value of `Store.put_rows` above which entries wait

    def next_step_at(self, puts: int) -> float:
        return -math.inf if puts > self.allowed_puts else self.pause_end

    def note_step(self, work: int, puts: int) -> None:
        """Allow further puts for a step of this size."""
        self.allowed_puts = min(self.allowed_puts + work / WORK_PER_PUT, puts + LEAD_PUTS)

    def release(self) -> None:
        """Allow any number of puts, because no step would help."""
        self.allowed_puts = math.inf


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
            self._running = Compaction(self._store, work)
            if self._running.revision == self._store.compact_revision:
                self._hash = KVHash.before_compaction(self._store)
            self._log.info("compact tree index", revision=self._running.revision)
        if self._hash is not None:
            if self._hash.step():
                return True
            self._hash.keep()
            self._hash = None
        began, removed, slices = self._clock(), self._running.removed, self._running.index_slices
        has_more = self._running.step()
        now = self._clock()
        self._times.steps.note(1000 * (now - began))
        if self._running.index_slices > slices:
            self._times.indexed.note(1000 * (now - began))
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
        self.indexed = Histogram(doubling(0.5, 14))  # milliseconds of steps that examine keys
        self.removed = 0  # rows
        self.finished_at: float | None = None  # Trio time
