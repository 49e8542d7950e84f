"""Transactions of any size: in one step if they are small, otherwise in slices.

A large transaction does what `run_txn` does.  Entries are applied one after the other, so only the
transaction itself changes the store between its slices, and readers do not see its changes before
its end (`Store.begin_unpublished`).  A transaction that only reads needs no entry.  It reads the
state it began with, whatever is written meanwhile.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from itertools import count as counted
from typing import TypeVar

from trioetcd.actors.mvcc.checks import SLICE_OPERATIONS
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.pins import Pins
from trioetcd.actors.mvcc.ranges import NO_LIMIT, SLICE_KEYS, RangeCursor, ReadableStore, RowReader
from trioetcd.actors.mvcc.step_limits import (
    SLICE_BYTES,
    NeedsIncrementalRun,
    Slices,
    StepLimitExceeded,
)
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.actors.mvcc.txn import (
    SUCCEEDED,
    Path,
    Step,
    add_nested,
    check_operation,
    count_operations,
    cursor_in_txn,
    execute,
    holds_incrementally,
    only_reads,
    run_txn,
)
from trioetcd.wire.errors import Compacted, Refused, Status
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.invariant import invariant

# Of a transaction's ranges.  It may list all keys many times, and every member makes its response.
MAX_RESPONSE_BYTES = 512 << 20
_TOO_LARGE = f"the ranges of one transaction are limited to {MAX_RESPONSE_BYTES >> 20} MiB"

T = TypeVar("T")

ComparisonResults = dict[bytes, bool]
"""Encoded comparisons that were evaluated -> whether they are true."""


def apply_txn(store: Store, request: etcdserverpb.TxnRequest) -> Answer:
    """Execute a transaction.

    Raises:
        Compacted, FutureRevision, KeyNotFound, LeaseNotFound: the transaction is refused, and
            nothing was changed.
        NeedsIncrementalRun: it is too large for one step.
    """
    try:
        return run_txn(store, request)
    except StepLimitExceeded:
        raise NeedsIncrementalRun(run_txn_incrementally(store, request)) from None


def run_txn_incrementally(store: Store, request: etcdserverpb.TxnRequest) -> Slices[Answer]:
    """Like `run_txn`, in slices, while an entry is applied.

    Raises Refused *after* all writes if the response is too large; its status says so to clients.
    """
    path, lookups = yield from _choose(store, store, request)
    before = store.counts.operations
    pieces: list[bytes] = []
    store.begin_unpublished()
    reader = _RangeReader()
    yield from _execute(store, path, store.revision, pieces, counted(1), reader)
    is_read = not store.changes and only_reads(request)
    count_operations(store.counts, lookups, store.counts.operations - before, is_read)
    store.publish()
    if reader.has_skipped:
        raise Refused(Status.UNKNOWN, f"etcdserver: applied without a response: {_TOO_LARGE}")
    return store.revision, b"".join(pieces)


def check_puts(store: Store, request: etcdserverpb.TxnRequest) -> Slices[None]:
    """Raise the error of the first invalid put, whatever the revisions of the ranges are."""
    copy = etcdserverpb.TxnRequest()
    copy.CopyFrom(request)
    transactions = [copy]
    for transaction in transactions:
        for operation in (*transaction.success, *transaction.failure):
            if operation.HasField("request_range"):
                operation.request_range.revision = 0
            elif operation.HasField("request_txn"):
                transactions.append(operation.request_txn)
        yield
    yield from _choose(store, store, copy)


def _choose(
    store: Store, source: ReadableStore, request: etcdserverpb.TxnRequest
) -> Slices[tuple[Path, int]]:
    """Return the path to take by the state of `source`, and how many operations this took.

    Raises the exceptions of `run_txn`, except StepLimitExceeded.
    """
    before = store.counts.ranges
    path = yield from _without_limit(store, _path(store, source, request, {}, counted(1)))
    return path, store.counts.ranges - before


def _without_limit(store: Store, work: Slices[T]) -> Slices[T]:
    """Run `work` with no limit of keys.

    Between its slices the store's limit applies to other requests.
    """
    while True:
        limit, store.step_keys = store.step_keys, NO_LIMIT
        try:
            next(work)
        except StopIteration as end:
            result: T = end.value
            return result
        finally:
            store.step_keys = limit
        yield


def _path(
    store: Store,
    source: ReadableStore,
    request: etcdserverpb.TxnRequest,
    results: ComparisonResults,
    operation_numbers: Iterator[int],
) -> Slices[Path]:
    """Like `choose_path`, by the state of `source`."""
    succeeded = True
    for compare in request.compare[:]:
        store.counts.ranges += 1
        encoded = compare.SerializeToString()
        if encoded not in results:
            results[encoded] = yield from holds_incrementally(source, compare)
            if compare.range_end:
                yield
        if not results[encoded]:
            succeeded = False
            break
    steps: list[Step] = []
    for operation in request.success[:] if succeeded else request.failure[:]:
        if not next(operation_numbers) % SLICE_OPERATIONS:
            yield
        kind = operation.WhichOneof("request")
        if kind == "request_txn":
            nested = yield from _path(
                store, source, operation.request_txn, results, operation_numbers
            )
            steps.append((kind, nested))
        else:
            subrequest = getattr(operation, kind) if kind else None
            check_operation(store, source, kind, subrequest)
            steps.append((kind, subrequest))
    return succeeded, steps


def _execute(
    store: Store,
    path: Path,
    base_revision: int,
    pieces: list[bytes],
    done: Iterator[int],
    reader: _RangeReader,
) -> Slices[None]:
    """Like `execute`, in slices: ranges may be long, and puts may be many."""
    succeeded, steps = path
    if succeeded:
        pieces.append(SUCCEEDED)
    puts: list[Step] = []
    for step in steps:
        kind, subrequest = step
        is_pause_due = not next(done) % SLICE_OPERATIONS
        if kind == "request_put":
            puts.append(step)
            if not is_pause_due:
                continue
        if puts:
            execute(store, (False, puts), base_revision, pieces, _CompletedOperation.read)
            puts = []
        if is_pause_due:
            yield
        if kind == "request_txn":
            nested: list[bytes] = []
            yield from _execute(store, subrequest, base_revision, nested, done, reader)
            add_nested(pieces, nested)
        elif kind != "request_put":
            body = b""
            if kind == "request_range":
                body = yield from reader.read(cursor_in_txn(store, subrequest))
            elif kind == "request_delete_range":
                body = yield from store.delete_range_incrementally(subrequest)
            execute(
                _CompletedOperation(store, store.changes, body),
                (False, [step]),
                base_revision,
                pieces,
                _CompletedOperation.read,
            )
    if puts:
        execute(store, (False, puts), base_revision, pieces, _CompletedOperation.read)


class _RangeReader:
    """Reads the ranges of a transaction, and pauses when short ones add up to a slice."""

    def __init__(self) -> None:
        self._keys = self._bytes = 0  # read since the last pause between two ranges
        self._total_bytes = 0
        self.has_skipped = False

    def read(self, cursor: RangeCursor) -> Slices[bytes]:
        """Return the cursor's body; nothing once earlier ones exceed MAX_RESPONSE_BYTES."""
        if self._total_bytes > MAX_RESPONSE_BYTES:
            self.has_skipped = True
            cursor.close()
            return b""
        self._keys += 1 + cursor.size
        while cursor.step():
            yield
        body = cursor.body
        self._bytes += len(body)
        self._total_bytes += len(body)
        if self._keys >= SLICE_KEYS or self._bytes >= SLICE_BYTES:
            self._keys = self._bytes = 0
            yield
        return body


class _CompletedOperation:
    """Stand-in for the store while `execute` encodes the response of an operation that is done."""

    def __init__(self, store: Store, changes: int, body: bytes) -> None:
        self.counts = store.counts
        self.changes = changes
        self._body = body

    def read(self, subrequest: object) -> bytes:
        return self._body

    put_with_previous = delete_range = read


class _StoreAtRevision:
    """The store as it was when this object was made, whatever is written later.

    It can be read only while the TxnCursor that made it holds its pin.
    """

    def __init__(self, store: Store) -> None:
        self.pins = Pins()  # has no effect: the pin of the TxnCursor keeps all rows that are read
        self._store = store
        self._index = store.index
        self._compact_revision = store.compact_revision
        self.revision = store.revision
        self.follows_3_7 = store.follows_3_7

    @property
    def current_lease(self) -> Callable[[bytes], int] | None:
        return self._store.current_lease

    @property
    def index(self) -> KeyIndex:
        """Return the index.

        Raises:
            Compacted: the store was replaced by one that has compacted this revision.
        """
        index = self._store.index
        if index is not self._index and self.revision < self._store.compact_revision:
            raise Compacted
        return index

    @property
    def backend(self) -> RowReader:
        return self._store.backend

    @property
    def compact_revision(self) -> int:
        """Return the compact revision when this object was made, whose rows the pin keeps.

        If the store was replaced, the new store's compact revision counts.
        """
        store = self._store
        return self._compact_revision if store.index is self._index else store.compact_revision


class TxnCursor:
    """A transaction that has only ranges, read in slices at the revision it begins with.

    It has the interface of a RangeCursor.  It pins the earliest revision that it may read, in the
    same way and for the same time.
    """

    def __init__(self, store: Store, request: etcdserverpb.TxnRequest) -> None:
        self.current = store.revision
        operations = (*request.success, *request.failure)
        revisions = [operation.request_range.revision for operation in operations]
        readable = [each for each in revisions if each > 0 and store.compact_revision <= each]
        self.revision = min([self.current, *readable])
        self.size = NO_LIMIT  # upper bound of the keys that it reads
        self._pieces: list[bytes] = []  # of the response without its header
        self._work = self._read(store, _StoreAtRevision(store), request)
        self._pin = store.pins.pin(self.revision)
        self.is_complete = False

    def close(self) -> None:
        """Release the pin.  The cursor cannot be read any further.  A second call has no effect."""
        self._pin.release()

    def step(self) -> bool:
        """Read the next keys.  Returns False when the response is complete.

        Raises the exceptions of `run_txn`, except StepLimitExceeded.
        """
        if self.is_complete:
            return False
        invariant(self._pin.is_held, "a closed cursor is read", revision=self.revision)
        try:
            next(self._work)
        except StopIteration:
            self.is_complete = True
            self.close()
            return False
        except BaseException:
            self.close()
            raise
        return True

    @property
    def body(self) -> bytes:
        """The response without its header."""
        return b"".join(self._pieces)

    def pieces(self, header: bytes) -> list[bytes]:
        """Return the response in pieces, to be sent without joining them."""
        return [header, *self._pieces]

    def _read(
        self, store: Store, snapshot: _StoreAtRevision, request: etcdserverpb.TxnRequest
    ) -> Slices[None]:
        path, lookups = yield from _choose(store, snapshot, request)
        cursors = deque(RangeCursor(subrequest, snapshot) for _, subrequest in path[1])
        self.size = sum(cursor.size for cursor in cursors)
        pieces, reader = [SUCCEEDED] if path[0] else [], _RangeReader()
        for step in path[1]:  # a cursor is dropped once it is read, and with it a copy of its rows
            done = _CompletedOperation(store, 0, (yield from reader.read(cursors.popleft())))
            execute(done, (False, [step]), self.current, pieces, _CompletedOperation.read)
        if reader.has_skipped:
            raise Refused(Status.RESOURCE_EXHAUSTED, f"etcdserver: {_TOO_LARGE}")
        count_operations(store.counts, lookups, len(path[1]), is_read=True)
        self._pieces = pieces


Cursor = RangeCursor | TxnCursor
"""A response that is read in slices."""
