"""Backend: the applied state, as two layers of changes over a database.

Applied changes go into the pending layer.  A commit takes that layer, which becomes the committing
layer, and writes it to the database while a new pending layer fills.  Reads look in the pending
layer, then the committing one, then the database, so they always see everything that has been
applied.

Nothing here writes to the database or waits for a sync: `actor.py` decides when to commit, and
`committer.py` makes those calls.  Reads go to the engine, whose file is mapped into memory.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate

from trioetcd.actors.backend.buckets import ALL, CONSISTENT_INDEX, KEY, META, TERM
from trioetcd.actors.backend.engine import Engine, Row
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.row_cache import RowCache
from trioetcd.wire.support.invariant import invariant

ROW_BYTES = 96  # memory of one pending row, in addition to its key and value
PART_ROWS = 40_000  # in one dictionary of a layer; its last growth takes 1 to 2 ms

type Changes = dict[bytes, bytes | None]


class Layer:
    """Changes by bucket and key.  A value of None is a deletion.

    Bucket KEY may have a million changes, so `order` lists the keys of its new rows.  They come in
    the order of their revisions and need no sorting.  A large deletion is divided among several
    dictionaries, because each grows in one step.  A later part hides the earlier ones.
    """

    __slots__ = ("bytes", "order", "others", "parts", "removes_rows", "rows")

    def __init__(self) -> None:
        self.parts: dict[str, list[Changes]] = {name: [{}] for name in ALL}  # by bucket
        self.rows = self.parts[KEY][-1]
        self.order: list[bytes] = []
        self.others = 0  # changes of the other buckets, repeated ones included
        self.removes_rows = False  # of bucket KEY
        self.bytes = 0  # of memory, with ROW_BYTES for each change

    def __len__(self) -> int:
        return sum(len(changes) for _, changes in self.changes())

    def changes(self) -> list[tuple[str, Changes]]:
        """Return each part with its bucket, in the order in which they must be written."""
        return [(bucket, part) for bucket, parts in self.parts.items() for part in parts]

    @property
    def stored_bytes(self) -> int:
        """Bytes of the changes as they are stored."""
        return max(self.bytes - ROW_BYTES * len(self), 0)

    def shrink(self, rows: int) -> bool:
        """Free about `rows` changes, which have been committed.  Returns whether there are more.

        Python frees a whole dictionary in one step, which would block the event loop.
        """
        del self.order[-rows:]
        for _, changes in self.changes():
            count = min(rows, len(changes))
            rows -= count
            for _ in range(count):
                changes.popitem()
        return len(self) > 0

    def keys(self, bucket: str, start: bytes, stop: bytes | None, limit: int) -> list[bytes]:
        """Return the first `limit` keys that were put with start <= key < stop, in order."""
        if bucket == KEY:
            order = self.order
            first = bisect_left(order, start)
            end = len(order) if stop is None else bisect_left(order, stop, first)
            return order[first : min(end, first + limit)]
        return sorted(
            key
            for key, value in self.parts[bucket][0].items()
            if value is not None and start <= key and (stop is None or key < stop)
        )[:limit]


class Backend:
    """The buckets, with everything that has been applied.

    `applied_index` and `applied_term` name the last applied log entry.  They are committed in the
    same transaction as the rows of that entry.  While an entry is being applied, the caller sets
    `is_whole` to False.  If applying fails halfway, nothing more is committed, and the next startup
    applies the entry again.
    """

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        # Long reads compare these counters to notice that the rows have changed under them.
        self.generation = 0  # grows whenever rows of bucket KEY disappear
        self.reloads = 0  # grows whenever another database takes the place of this one
        self.reload()

    def reload(self) -> None:
        """Drop all changes, because the engine has another state."""
        engine = self.engine
        self.generation += 1
        self.reloads += 1
        self.is_whole = True
        self.has_wrong_row = False  # a row has differed from the key index
        self.listed = RowCache()  # for ranges that `RangeCursor` reads in one step
        self._pending = Layer()
        self._committing: Layer | None = None
        self._row_parts = [self._pending.rows]  # of bucket KEY in both layers, the newest first
        self.applied_index = _number(engine.get(META, CONSISTENT_INDEX))
        self.applied_term = _number(engine.get(META, TERM))
        self.durable_index = self.applied_index

    # -- Changes

    def put(self, bucket: str, key: bytes, value: bytes) -> None:
        if bucket == KEY:
            return self.put_row(key, value)
        self._pending.parts[bucket][0][key] = value
        self._pending.others += 1
        self._pending.bytes += len(key) + len(value) + ROW_BYTES

    def put_row(self, revision: bytes, value: bytes) -> None:
        """Put a row into bucket KEY, after all others.  Called once per change of the store."""
        pending = self._pending
        pending.rows[revision] = value
        pending.order.append(revision)
        pending.bytes += len(value) + ROW_BYTES

    def put_rows(self, revisions: list[bytes], values: list[bytes]) -> None:
        """Like `put_row`, for a slice of a write that may have a million rows."""
        pending = self._pending
        if len(pending.rows) >= PART_ROWS:
            pending.rows = {}
            pending.parts[KEY].append(pending.rows)
            self._row_parts.insert(0, pending.rows)
        pending.rows.update(zip(revisions, values, strict=True))
        pending.order += revisions
        pending.bytes += sum(map(len, values)) + ROW_BYTES * len(values)

    def delete(self, bucket: str, key: bytes) -> None:
        if bucket == KEY:
            return self.remove_rows([key])
        self._pending.parts[bucket][0][key] = None
        self._pending.others += 1
        self._pending.bytes += len(key) + ROW_BYTES

    def remove_rows(self, revisions: list[bytes]) -> None:
        """Delete rows of bucket KEY.  The commit is cheapest if they come in order."""
        if revisions:
            pending = self._pending
            pending.rows.update(dict.fromkeys(revisions))
            pending.others += len(revisions)
            pending.bytes += sum(map(len, revisions)) + ROW_BYTES * len(revisions)
            pending.removes_rows = True
            self.generation += 1

    @property
    def pending_rows(self) -> int:
        """Number of changes since the last commit began. Called once per applied slice."""
        return len(self._pending.order) + self._pending.others

    @property
    def pending_bytes(self) -> int:
        """Memory of the changes that are not durable yet."""
        committing = self._committing
        return self._pending.bytes + (committing.bytes if committing is not None else 0)

    @property
    def first_uncommitted_row(self) -> bytes | None:
        """The key of the earliest row of bucket KEY whose commit has not finished."""
        return next((layer.order[0] for layer in self._layers() if layer.order), None)

    @property
    def has_uncommitted_removals(self) -> bool:
        """Whether the engine may still have rows that a compaction has removed."""
        return any(layer.removes_rows for layer in self._layers())

    @property
    def shows_committed_rows(self) -> bool:
        """Whether reads of bucket KEY see all of the engine's rows, and then uncommitted ones.

        Only then can a scan compare the rows before `first_uncommitted_row` with the engine's
        checksum.  It is false while a removal is uncommitted, or the engine already shows the rows
        of a commit that has not finished.
        """
        if self.has_uncommitted_removals:
            return False
        first = self.first_uncommitted_row
        return first is None or self.engine.get(KEY, first) is None

    def _layers(self) -> list[Layer]:
        return [layer for layer in (self._committing, self._pending) if layer is not None]

    def _parts(self, bucket: str) -> list[Changes]:
        """Return the uncommitted changes of a bucket, the oldest first."""
        return [part for layer in self._layers() for part in layer.parts[bucket] if part]

    # -- Reads

    def get(self, bucket: str, key: bytes) -> bytes | None:
        for changes in reversed(self._parts(bucket)):
            if key in changes:
                return changes[key]
        return self.engine.get(bucket, key)

    def row(self, revision: bytes) -> bytes | None:
        """Return a row of bucket KEY.

        Called for every key that is read, so it repeats the code of `get`.
        """
        for changes in self._row_parts:
            if revision in changes:
                return changes[revision]
        return self.engine.get(KEY, revision)

    def rows_up_to(self, revisions: list[bytes], max_bytes: int) -> list[bytes | None]:
        """Return the first of these rows, up to the one that brings them to `max_bytes`.

        No further row is read: each may be as large as a request.
        """
        if len(revisions) == 1:  # the iterators would cost more than the read
            return [self.row(revisions[0])]
        found: list[bytes | None] = []
        for row in self._each_row(revisions):
            found.append(row)
            if row is not None:
                max_bytes -= len(row)
                if max_bytes <= 0:
                    break
        return found

    def _each_row(self, revisions: list[bytes]) -> Iterator[bytes | None]:
        """Iterate over rows of bucket KEY.  Each is read lazily."""
        found = self.engine.rows(revisions)
        for changes in reversed(self._row_parts):
            if changes:
                found = map(changes.get, revisions, found, strict=False)  # else the value below
        return found

    def wrong_row(self) -> DatabaseDamaged:
        """Record that a row is missing or differs from the key index, and return the error."""
        self.has_wrong_row = True
        return DatabaseDamaged("a row does not match the key index")

    def scan(
        self,
        bucket: str,
        start: bytes = b"",
        stop: bytes | None = None,
        limit: int = 1 << 62,
        max_bytes: int = 1 << 62,
    ) -> list[Row]:
        """Return the first `limit` rows with start <= key < stop, in order.

        No stop means to the end.

        The result ends with the row that brings the values to `max_bytes`.  `may_be_cut` tells
        whether more rows may follow.  The work grows with the rows returned, not with the
        uncommitted ones.
        """
        parts = self._parts(bucket)
        if not parts:
            return self.engine.scan(bucket, start, stop, limit, max_bytes)
        found: list[Row] = []
        # Each pass merges the next rows of the database and of both layers.  A layer's value hides
        # the one below it, and deleted rows drop out, so a pass may find fewer rows than requested.
        while len(found) < limit:
            wanted = limit - len(found)
            stored = self.engine.scan(bucket, start, stop, wanted, max_bytes)
            rows: dict[bytes, bytes | None] = dict(stored)
            sources = [list(rows)]
            for layer in self._layers():
                sources.append(layer.keys(bucket, start, stop, wanted))
                rows.update(dict.fromkeys(sources[-1]))
            keys = sorted(rows)
            # A source that returned as many rows as requested may have more after them, so keys
            # after its last one are left for the next pass.
            ends = [source[-1] for source in sources if len(source) == wanted]
            if stored and may_be_cut(stored, wanted, max_bytes):
                ends.append(stored[-1][0])
            if ends:
                del keys[bisect_right(keys, min(ends)) :]
            values = list(map(rows.get, keys))
            for changes in parts:
                values = list(map(changes.get, keys, values, strict=False))
            found += [
                (key, value) for key, value in zip(keys, values, strict=True) if value is not None
            ]
            if not ends or may_be_cut(found, limit, max_bytes):
                break
            start = min(ends) + b"\0"
        return limit_bytes(found[:limit], max_bytes)

    # -- Committing, in this order

    def begin_commit(self) -> Layer | None:
        """Return the changes to commit, including their log index, or None if there are none."""
        invariant(self._committing is None, "two commits at once")
        has_changes = len(self._pending) or self.durable_index != self.applied_index
        if not has_changes or not self.is_whole:
            return None
        self.put(META, CONSISTENT_INDEX, self.applied_index.to_bytes(8, "big"))
        self.put(META, TERM, self.applied_term.to_bytes(8, "big"))
        self._committing, self._pending = self._pending, Layer()
        self._row_parts.insert(0, self._pending.rows)
        self._committing_index = self.applied_index
        return self._committing

    def finish_commit(self) -> None:
        """Drop the committing layer, whose changes are durable and visible in the database."""
        invariant(self._committing is not None, "no commit to finish")
        self._committing = None
        self._row_parts = self._pending.parts[KEY][::-1]
        self.durable_index = self._committing_index


def may_be_cut(rows: list[Row], limit: int, max_bytes: int) -> bool:
    """Return whether a scan with these limits may have ended before the last row."""
    return len(rows) >= limit or _size(rows) >= max_bytes


def limit_bytes[Change: (Row, tuple[bytes, bytes | None])](
    rows: list[Change], max_bytes: int
) -> list[Change]:
    """Return the rows up to the one that brings their values to `max_bytes`."""
    if _size(rows) <= max_bytes:
        return rows
    sizes = accumulate(len(value or b"") for _, value in rows)
    return rows[: next(at for at, size in enumerate(sizes, 1) if size >= max_bytes)]


def _size(rows: Sequence[tuple[bytes, bytes | None]]) -> int:
    return sum([len(value) for _, value in rows if value is not None])


def _number(row: bytes | None) -> int:
    return int.from_bytes(row or b"", "big")
