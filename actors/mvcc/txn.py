"""Transactions of any size: choose the branches, check their operations, and execute them.

All comparisons, including those of nested transactions, see the state before the outer transaction.
So a first pass, which changes nothing, finds the *path*: the operations of the branches that are
taken.  It also finds every reason to refuse them, and counts the keys that they read.  The second
pass executes the path, and cannot fail halfway.

Both passes are generators, which pause only in a *long* transaction: one that reads more keys than
a step may.  Entries are applied one after the other, so only the transaction itself changes the
store between its slices, and readers do not see its changes before its end
(`Store.begin_unpublished`).

The index does not know the sizes of values.  So a transaction also becomes long if its second pass
reads more bytes than a step may.  That pass begins again then, unless it has written already.

For speed, these are plain tuples:

    Txn         (comparisons, success, failure)
    Comparison  (result, target, key, range_end, the value that the target is compared with)
    Operation   (kind, key, value, lease, request); `request` is None without options, else the
                parsed message, which then has the value and the lease, or a nested Txn
    Record      (mod revision, seal, create revision, version) of a key; version 0 is a deletion
Source: etcd server/etcdserver/txn/txn.go.
"""

import operator
from collections.abc import Callable, Sequence
from itertools import repeat
from typing import Any

from trioetcd.actors.mvcc.checks import DEFAULT_MAX_TXN_OPS
from trioetcd.actors.mvcc.index import Record
from trioetcd.actors.mvcc.ranges import (
    NO_LIMIT,
    SLICE_KEYS,
    RangeCursor,
    ReadableStore,
    Reading,
    bounds,
    keys_to_read,
)
from trioetcd.actors.mvcc.row_reads import read_row, read_rows
from trioetcd.actors.mvcc.rows import parse_row
from trioetcd.actors.mvcc.step_limits import (
    SLICE_BYTES,
    SLICE_OPERATIONS,
    Slices,
    StepLimitExceeded,
    run_to_end,
)
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.actors.mvcc.txn_request import (
    CREATE,
    MOD,
    TARGET_FIELDS,
    VALUE,
    VERSION,
    Comparison,
    Operation,
    Txn,
    comparison_of,
)
from trioetcd.wire.errors import (
    Compacted,
    EtcdError,
    FutureRevision,
    KeyNotFound,
    LeaseNotFound,
    Refused,
    Status,
)
from trioetcd.wire.pb import etcdserverpb, mvccpb
from trioetcd.wire.pb.varint import encode, encode_length

# Of a transaction's ranges.  It may list all keys many times, and every member makes its response.
MAX_RESPONSE_BYTES = 512 << 20
TOO_LARGE = f"the ranges of one transaction are limited to {MAX_RESPONSE_BYTES >> 20} MiB"

# Field 1 of a response, a ResponseHeader that has the revision alone (its field 3), up to the
# revision's value; indexed by the length of that value.
_HEADERS = tuple(b"\x0a" + encode(1 + size) + b"\x18" for size in range(11))
_EMPTY_HEADER = b"\x0a\x00"  # of a nested transaction
# ResponseOp: response_range = 1, response_put = 2, response_delete_range = 3, response_txn = 4.
_RANGE, _PUT, _DELETION, _TXN = b"\x0a", b"\x12", b"\x1a", b"\x22"

SUCCEEDED = b"\x10\x01"  # TxnResponse: field 2, succeeded = true
_ONE_DELETED = b"\x10\x01"  # DeleteRangeResponse: field 2, deleted = 1

type Path = tuple[bool, list[Operation]]
"""Whether the comparisons are true, and the operations of the branch that is taken.

Here the request of a nested transaction is its own Path.
"""


def run_txn(store: Store, txn: Txn) -> Slices[Answer]:
    """Run both passes.  Raises the exceptions of `TxnRun.apply`."""
    return TxnRun(store, store).apply(txn)


class TxnRun:
    """One run of a transaction."""

    _response_bytes = 0  # of the ranges read so far
    # Only long transactions change these defaults.
    listed_keys = 0  # upper bound of the keys that the second pass has read
    _visited = 0  # operations of both passes; there is a pause after every SLICE_OPERATIONS
    _slice_keys = _slice_bytes = 0  # read since the last pause between two ranges

    def __init__(
        self,
        store: Store,
        source: ReadableStore,
        has_rules_of_3_5: Callable[[], bool] = lambda: False,
    ) -> None:
        """`source` is what the transaction reads: the store, or the snapshot of a TxnCursor."""
        self._store = store
        self._source = source
        self._has_rules_of_3_5 = has_rules_of_3_5
        # Every member applies a transaction, and only one responds.  As in etcd, the others check
        # its ranges but do not read them.
        self.is_awaited: Callable[[], bool] = lambda: True
        self.is_long = source is not store
        self.refusals: list[type[EtcdError]] = []  # in the order of the operations
        self._keys = 0  # that it will read; many or nested operations count as keys, too
        self._lookups = 0  # reads of the first pass, for the metrics
        self._compared: dict[Comparison, bool] = {}

    @property
    def is_too_large(self) -> bool:
        """Whether the ranges have exceeded MAX_RESPONSE_BYTES.  The rest of them is not read."""
        return self._response_bytes > MAX_RESPONSE_BYTES

    # -- The first pass

    def choose(self, txn: Txn) -> Slices[Path]:
        """Return the path that the transaction takes, and collect its `refusals`."""
        store = self._store
        comparisons, operations, otherwise = txn
        succeeded = True
        for comparison in comparisons:
            self._lookups += 1
            if comparison[3] or self.is_long:  # it has a range_end, or may read a snapshot
                succeeded = yield from self._compare(comparison)
            else:
                succeeded = _holds_for_key(store, comparison)
            if not succeeded:
                operations = otherwise
                break
        if len(operations) > DEFAULT_MAX_TXN_OPS:
            self._charge(len(operations))
        chosen = []
        for operation in operations:
            if self.is_long and self._is_pause_due():
                yield
            kind, _, _, lease, request = operation
            if request is None:
                if lease and not store.leases.exists(lease):
                    self.refusals.append(LeaseNotFound)
            elif kind == "request_txn":
                nested = yield from self.choose(request)
                _, nested_operations = nested
                self._charge(len(nested_operations))
                operation = kind, b"", b"", 0, nested  # its Path, in place of its Txn
            elif refusal := self._check(kind, request):
                self.refusals.append(refusal)
            chosen.append(operation)
        return succeeded, chosen

    def _compare(self, comparison: Comparison) -> Slices[bool]:
        """Evaluate a comparison in slices, and only once, however often it occurs."""
        if comparison not in self._compared:
            self._compared[comparison] = yield from _holds_incrementally(self._source, comparison)
            _, _, key, range_end, _ = comparison
            if range_end:
                self._charge(self._store.index.count(*bounds(key, range_end)))
                if self.is_long:
                    yield
        return self._compared[comparison]

    def _check(self, kind: str | None, request: Any) -> type[EtcdError] | None:
        """Return the reason to refuse an operation, if there is one, and count its keys."""
        store = self._store
        if kind == "request_put":
            lacks_lease = request.lease and not store.leases.exists(request.lease)
            if request.ignore_value or request.ignore_lease:
                self._lookups += 1
                if not store.is_alive(request.key):
                    return LeaseNotFound if lacks_lease and store.follows_3_7 else KeyNotFound
            if lacks_lease:
                return LeaseNotFound
        elif kind == "request_range":
            if revision := request.revision:
                if revision > self._source.revision:
                    return FutureRevision
                if revision < self._source.compact_revision:
                    return Compacted
            if request.range_end:
                self._charge(keys_to_read(store.index, request))
        elif request.range_end:
            self._charge(store.index.count(*bounds(request.key, request.range_end)))
        return None

    def _charge(self, keys: int) -> None:
        """Count keys that will be read, and become long if they are too many for a step."""
        self._keys += keys
        if self._keys > self._store.step_keys:
            self.is_long = True

    def _is_pause_due(self) -> bool:
        self._visited += 1
        return not self._visited % SLICE_OPERATIONS

    # -- The second pass

    def apply(self, txn: Txn, path: Path | None = None) -> Slices[Answer]:
        """Execute `txn` as one revision.  `path` is the result of `choose`, if that was called.

        Raises:
            Compacted, FutureRevision, KeyNotFound, LeaseNotFound: the first of the `refusals`, as
                in etcd 3.6.  Nothing was changed, except by `_apply_without_ranges`.
            Refused: the response is too large.  All writes were made, and the status says so.
        """
        store, counts = self._store, self._store.counts
        if path is None:
            path = yield from self.choose(txn)
        if self.refusals:
            counts.ranges += self._lookups
            if self._has_rules_of_3_5():
                yield from self._apply_without_ranges(txn)
            raise self.refusals[0]
        if self.is_long:
            yield  # the first slice must change nothing; see `Store.in_one_step`
            store.begin_unpublished()
        before = counts.puts, counts.ranges, counts.deletes
        try:
            pieces = yield from self.execute(path)
        except StepLimitExceeded:
            counts.puts, counts.ranges, counts.deletes = before
            self.is_long, self._response_bytes = True, 0
            pieces = None
        if pieces is None:  # outside of the handler, whose traceback keeps what was read
            return (yield from self.apply(txn, path))
        done = counts.puts + counts.ranges + counts.deletes - sum(before)
        self.count(txn, done, store.changes > 0)
        if self.is_long:
            store.publish()
        else:
            store.end_revision()
        if self.is_too_large:
            raise Refused(Status.UNKNOWN, f"etcdserver: applied without a response: {TOO_LARGE}")
        return store.revision, b"".join(pieces)

    def _apply_without_ranges(self, txn: Txn) -> Slices[None]:
        """Apply a refused transaction without its ranges if only those are at fault.

        In etcd up to 3.5, the member that proposed a transaction with an unreadable range changes
        nothing, while all others skip the ranges and apply the rest. In a cluster that may have
        such members we apply the rest, too, and the client gets the range's error. Like etcd, we
        keep the ranges of nested transactions, and report an invalid put before any range.
        Source: etcd server/etcdserver/server.go (applyEntryNormal, removeNeedlessRangeReqs).
        """
        for refusal in self.refusals:
            if refusal in (KeyNotFound, LeaseNotFound):
                raise refusal
        comparisons, *branches = txn
        success, failure = (
            [operation for operation in branch if not _is_range(operation)] for branch in branches
        )
        yield from run_txn(self._store, (comparisons, success, failure))

    def execute(self, path: Path) -> Slices[list[bytes]]:
        """Execute operations, and return the pieces of a TxnResponse without its header."""
        store, source, is_long = self._store, self._source, self.is_long
        counts = store.counts
        succeeded, operations = path
        pieces = [SUCCEEDED] if succeeded else []
        header, header_at = b"", -1  # header of an operation's response, and its revision
        for kind, key, value, lease, request in operations:
            if is_long and self._is_pause_due():
                yield
            body = b""
            if kind == "request_put":
                counts.puts += 1
                tag = _PUT
                if request is None:
                    store.put(key, value, lease)
                else:
                    body = store.put_with_previous(request)
            elif kind == "request_range":
                counts.ranges += 1
                tag = _RANGE
                if not self.is_awaited() or self.is_too_large:
                    continue
                if is_long:
                    body = yield from self._read(request or etcdserverpb.RangeRequest(key=key))
                else:
                    body = self._read_at_once(key, request)
            elif kind == "request_delete_range":
                counts.deletes += 1
                tag = _DELETION
                if request is None:
                    body = _ONE_DELETED if store.is_alive(key) else b""
                    store.delete(key)
                elif is_long:
                    body = yield from store.delete_range_incrementally(request)
                else:
                    body = store.delete_range(request)
            elif kind == "request_txn":
                nested = yield from self.execute(request)
                length = len(_EMPTY_HEADER) + sum(map(len, nested))
                pieces += _framing(_TXN, length), _EMPTY_HEADER, *nested
                continue
            else:  # an empty RequestOp, which is refused before it is proposed
                pieces.append(b"\x1a\x00")
                continue
            # As in etcd, responses have the new revision from the transaction's first change on.
            revision = store.revision + 1 if store.changes and source is store else source.revision
            if revision != header_at:
                number = encode(revision)
                header, header_at = _HEADERS[len(number)] + number, revision
            pieces += _framing(tag, len(header) + len(body)), header, body
        # The traceback of a refusal would keep the pieces until the next garbage collection.
        return [] if self.is_too_large else pieces

    def _cursor(self, request: etcdserverpb.RangeRequest, reading: Reading) -> RangeCursor:
        """Start a range that sees the earlier operations of its own transaction."""
        store = self._store
        before = store.revision
        if store.changes:
            store.revision += 1
        try:
            return RangeCursor(request, self._source, reading, NO_LIMIT)
        finally:
            store.revision = before

    def _read_at_once(self, key: bytes, request: etcdserverpb.RangeRequest | None) -> bytes:
        """Read a range of a short transaction.  Raises StepLimitExceeded; see `_outgrow_step`."""
        if request is None:
            body = self._store.read_key(key)
        elif (cursor := self._cursor(request, Reading.AT_ONCE_IF_SHORT)).is_complete:
            body = cursor.body
        else:
            cursor.close()
            self._outgrow_step()
            return run_to_end(self._read(request))
        self._response_bytes += len(body)
        if self._response_bytes > SLICE_BYTES or self.is_too_large:
            self._outgrow_step()
        return body

    def _outgrow_step(self) -> None:
        """Raise StepLimitExceeded, unless the transaction has written and so must continue."""
        if not self._store.changes:
            raise StepLimitExceeded

    def _read(self, request: etcdserverpb.RangeRequest) -> Slices[bytes]:
        """Read a range in slices, and also pause when short ranges add up to a slice."""
        cursor = self._cursor(request, Reading.IN_STEPS)
        self.listed_keys += cursor.size
        self._slice_keys += 1 + cursor.size
        while cursor.step():
            if self._response_bytes + cursor.known_bytes > MAX_RESPONSE_BYTES:
                self._response_bytes += cursor.known_bytes
                cursor.close()
                return b""
            yield
        body = cursor.body
        self._slice_bytes += len(body)
        self._response_bytes += len(body)
        if self._slice_keys >= SLICE_KEYS or self._slice_bytes >= SLICE_BYTES:
            self._slice_keys = self._slice_bytes = 0
            yield
        return body

    def count(self, txn: Txn, done: int, has_written: bool = False) -> None:
        """Add `txn`, whose second pass had `done` operations, to the metrics by etcd's rule."""
        counts, lookups = self._store.counts, self._lookups
        counts.ranges += lookups
        if lookups and done and not has_written and _only_reads(txn):
            counts.transactions += 1
        elif lookups > 1 or done > 1:  # etcd compares in one transaction and writes in another
            counts.transactions += (lookups > 1) + (done > 1)


def _is_range(operation: Operation) -> bool:
    kind, _, _, _, _ = operation
    return kind == "request_range"


def _only_reads(txn: Txn) -> bool:
    """Return whether both branches have ranges alone.  A nested transaction counts as a write."""
    _, success, failure = txn
    return all(
        kind == "request_range" for branch in (success, failure) for kind, _, _, _, _ in branch
    )


def _framing(tag: bytes, length: int) -> bytes:
    """Return the bytes before an operation's response; `tag` is its field in ResponseOp."""
    size = encode_length(length)
    return b"\x1a" + encode_length(1 + len(size) + length) + tag + size  # responses = 3


# -- Comparisons.  An unknown target compares as equal, and an unknown result is true, as in etcd.

_Compare = etcdserverpb.Compare
_PLACES: dict[int, int] = {MOD: 0, CREATE: 2, VERSION: 3}  # positions in a Record
# An absent key compares as zero, except for its value: None is never true, while b"" may be.
_ABSENT: dict[int, Any] = {VALUE: None}
_RELATIONS: dict[int, Callable[[Any, Any], bool]] = {
    _Compare.EQUAL: operator.eq,
    _Compare.NOT_EQUAL: operator.ne,
    _Compare.GREATER: operator.gt,
    _Compare.LESS: operator.lt,
}


def _holds_for_key(source: ReadableStore, comparison: Comparison) -> bool:
    """Return whether a comparison without a `range_end` is true for the key's newest revision."""
    result, target, key, _, given = comparison
    record = source.index.get(key)
    if record is None or not record[3]:
        stored = _ABSENT.get(target, 0)
    elif target in _PLACES:
        stored = record[_PLACES[target]]
    else:
        stored = _stored(source, record, target)
    return stored is not None and _RELATIONS.get(result, _always)(stored, given)


def holds_for_row(row: mvccpb.KeyValue | None, compare: etcdserverpb.Compare) -> bool:
    """Return whether a comparison is true for a key with this row; None for an absent key."""
    result, target, _, _, given = comparison_of(compare)
    if row is None or target not in TARGET_FIELDS:
        stored = _ABSENT.get(target, 0)
    else:
        stored = getattr(row, TARGET_FIELDS[target])
    return stored is not None and _RELATIONS.get(result, _always)(stored, given)


def _holds_incrementally(source: ReadableStore, comparison: Comparison) -> Slices[bool]:
    """Return whether a comparison is true for all its keys, as of the revision of `source`."""
    result, target, key, range_end, given = comparison
    relation = _RELATIONS.get(result, _always)
    start, stop = bounds(key, range_end)
    is_anything = False
    while True:
        found, last = _slice(source, start, stop, target)
        if not all(map(relation, found, repeat(given))):
            return False
        is_anything = is_anything or bool(found)
        if last is None:
            break
        start = last + b"\0"
        yield
    # A range without keys compares like one absent key. Its start key is not compared, because it
    # may be alive if the range ends before it.
    absent = _ABSENT.get(target, 0)
    return is_anything or (absent is not None and relation(absent, given))


def _slice(
    source: ReadableStore, start: bytes, stop: bytes | None, target: int
) -> tuple[Sequence[Any], bytes | None]:
    """Return the compared values of the next live keys, and the last key if more may follow."""
    index, revision = source.index, source.revision
    is_current = index.last <= revision
    if is_current:
        keys = index.keys(start, stop, SLICE_KEYS)
    else:
        keys = index.all_keys(start, stop, SLICE_KEYS, revision)
    last = keys[-1] if len(keys) == SLICE_KEYS else None
    if is_current and target in _PLACES:
        return list(map(operator.itemgetter(_PLACES[target]), index.records(keys))), last
    alive = {key: entry for key in keys if (entry := index.at(key, revision)) is not None}
    if target not in TARGET_FIELDS:
        return [0] * len(alive), last
    rows = read_rows(source.backend, list(alive.values()), SLICE_BYTES)
    if len(rows) < len(alive):
        last = list(alive)[len(rows) - 1]
    field = operator.attrgetter(TARGET_FIELDS[target])
    return [field(parse_row(row)) for row in rows if row != b""], last


def _always(stored: object, given: object) -> bool:
    return True


def _stored(source: ReadableStore, record: Record, target: int) -> Any:
    """Return the compared field from the row of a key's newest revision."""
    row = read_row(source.backend, record)
    return getattr(parse_row(row), TARGET_FIELDS[target]) if target in TARGET_FIELDS else 0
