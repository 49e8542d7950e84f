"""Validates KV requests before they are proposed, and estimates their cost for the quota.

The order of the checks is etcd's, because a client gets only the first of several errors.
Source: etcd server/etcdserver/api/v3rpc/key.go, server/storage/quota.go.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from trioetcd.actors.mvcc.step_limits import Slices, run_to_end
from trioetcd.wire.errors import (
    DuplicateKey,
    InvalidSortOption,
    KeyNotFound,
    KeyNotProvided,
    LeaseProvided,
    RangeStreamFiltered,
    RangeStreamSorted,
    TooManyOperations,
    ValueProvided,
)
from trioetcd.wire.pb import etcdserverpb

DEFAULT_MAX_TXN_OPS = 128
SLICE_OPERATIONS = 250  # of a transaction, checked in one step: 1 to 3 ms
RUN_OPERATIONS = 25  # checked before the number of operations is compared with SLICE_OPERATIONS
SLICE_RUNS = SLICE_OPERATIONS // RUN_OPERATIONS
_ORDERS, _TARGETS = range(3), range(5)  # valid values of the enums SortOrder and SortTarget
_NONE = etcdserverpb.RangeRequest.NONE
_BY_KEY = etcdserverpb.RangeRequest.KEY, etcdserverpb.RangeRequest.ASCEND


def check_range(request: etcdserverpb.RangeRequest) -> None:
    if not request.key:
        raise KeyNotProvided
    if request.sort_order not in _ORDERS or request.sort_target not in _TARGETS:
        raise InvalidSortOption


def check_range_stream(request: etcdserverpb.RangeRequest) -> None:
    check_range(request)
    if not is_key_order(request):
        raise RangeStreamSorted
    if has_filters(request):
        raise RangeStreamFiltered


def check_put(request: etcdserverpb.PutRequest) -> None:
    if not request.key:
        raise KeyNotProvided
    if request.ignore_value and request.value:
        raise ValueProvided
    if request.ignore_lease and request.lease:
        raise LeaseProvided


def check_delete_range(request: etcdserverpb.DeleteRangeRequest) -> None:
    if not request.key:
        raise KeyNotProvided


Interval = etcdserverpb.Compare | etcdserverpb.RangeRequest | etcdserverpb.DeleteRangeRequest
"""A part of a request that has a `range_end`."""


@dataclass(slots=True)
class TxnFacts:
    """What the check of a transaction has found, in both branches, so that it is walked once."""

    cost: int = 0  # of the more expensive branch; see `cost_of_put`
    is_read_only: bool = True  # it has only ranges; a nested transaction counts as a write
    is_serializable: bool = True  # these ranges are
    deletions: int = 0  # of single keys
    values: int = 0  # that operations on single keys may return
    read_keys: list[bytes] = field(default_factory=list)  # single keys that it compares or reads
    intervals: list[Interval] = field(default_factory=list)

    def note_range(self, request: etcdserverpb.RangeRequest) -> None:
        if request.range_end:
            self.intervals.append(request)
        else:
            self.read_keys.append(request.key)
            self.values += not request.count_only

    def note_deletion(self, request: etcdserverpb.DeleteRangeRequest) -> None:
        if request.range_end:
            self.intervals.append(request)
        else:
            self.deletions += 1
            self.values += request.prev_kv


_Write = tuple[str, Any]
"""An operation that is not a range: the name of its field, and its request.

For a nested transaction, its two branches.
"""

_Operations = Sequence[etcdserverpb.RequestOp]

_Branch = tuple[int, bool, list[_Write], int]
"""A checked branch.

The cost of its puts, whether all its ranges are serializable, its other operations, and the number
of all its operations.
"""

_Count = Iterator[int]
"""Numbers the operations from 1.  After every SLICE_OPERATIONS there is a pause."""


def check_txn(request: etcdserverpb.TxnRequest, max_ops: int = DEFAULT_MAX_TXN_OPS) -> TxnFacts:
    """Like `check_txn_incrementally`, in one step."""
    return run_to_end(check_txn_incrementally(request, max_ops))


def check_txn_incrementally(
    request: etcdserverpb.TxnRequest, max_ops: int = DEFAULT_MAX_TXN_OPS
) -> Slices[TxnFacts]:
    """Check everything about a transaction that does not depend on the store.

    Each access to a field of a message makes an object, so the facts are collected in this pass.
    """
    checked, facts = count(1), TxnFacts()
    then, otherwise = yield from _check_operations(request, max_ops, checked, facts)
    yield from _check_overlaps(then[2], checked)
    yield from _check_overlaps(otherwise[2], checked)
    facts.cost = max(then[0], otherwise[0])
    facts.is_read_only = not (then[2] or otherwise[2])
    facts.is_serializable = then[1] and otherwise[1]
    return facts


def _operations(
    request: etcdserverpb.TxnRequest, max_ops: int, facts: TxnFacts
) -> tuple[_Operations, _Operations, int]:
    """Return the operations of both branches, and how many each nested transaction may have."""
    # Iterating over a repeated field is slower than copying it: the iteration ends with an
    # exception.  A copy makes an object of each element, so it stops past the limit.
    some = slice(max_ops + 1)
    compares, success, failure = request.compare[some], request.success[some], request.failure[some]
    size = max(len(compares), len(success), len(failure))
    if size > max_ops:
        raise TooManyOperations
    for compare in compares:
        if not compare.key:
            raise KeyNotProvided
        if compare.range_end:
            facts.intervals.append(compare)
        else:
            facts.read_keys.append(compare.key)
    return success, failure, max_ops - size


def _check_plain(operations: _Operations, facts: TxnFacts) -> _Branch:
    """Check operations up to the first nested transaction."""
    cost, is_serializable, checked = 0, True, 0
    writes: list[_Write] = []
    for operation in operations:
        kind = operation.WhichOneof("request")
        subrequest: Any
        if kind == "request_txn":
            break
        checked += 1
        if kind == "request_range":
            subrequest = operation.request_range
            check_range(subrequest)
            facts.note_range(subrequest)
            if not subrequest.serializable:
                is_serializable = False
            continue
        if kind == "request_put":
            subrequest = operation.request_put
            check_put(subrequest)
            cost += cost_of_put(subrequest)
            facts.values += subrequest.prev_kv
        elif kind == "request_delete_range":
            subrequest = operation.request_delete_range
            check_delete_range(subrequest)
            facts.note_deletion(subrequest)
        else:
            raise KeyNotFound  # what etcd answers to an empty operation
        writes.append((kind, subrequest))
    return cost, is_serializable, writes, checked


def _check_operations(
    request: etcdserverpb.TxnRequest, max_ops: int, checked: _Count, facts: TxnFacts
) -> Slices[tuple[_Branch, _Branch]]:
    success, failure, nested_max = _operations(request, max_ops, facts)
    then = yield from _check_branch(success, nested_max, checked, facts)
    return then, (yield from _check_branch(failure, nested_max, checked, facts))


def _check_branch(
    operations: _Operations, max_ops: int, checked: _Count, facts: TxnFacts
) -> Slices[_Branch]:
    cost, is_serializable, at = 0, True, 0
    writes: list[_Write] = []
    while at < len(operations):
        if not next(checked) % SLICE_RUNS:
            yield
        plain = _check_plain(operations[at : at + RUN_OPERATIONS], facts)
        cost += plain[0]
        is_serializable = is_serializable and plain[1]
        writes += plain[2]
        at += plain[3]
        if plain[3] < RUN_OPERATIONS and at < len(operations):
            nested = operations[at].request_txn
            branches = yield from _check_operations(nested, max_ops, checked, facts)
            cost += max(branches[0][0], branches[1][0])
            writes.append(("request_txn", branches))
            at += 1
    return cost, is_serializable, writes, at


class _DeletedIntervals:
    """The keys that deletions cover, as ordered intervals that do not touch."""

    def __init__(self) -> None:
        self.starts: list[bytes] = []
        self.stops: list[bytes] = []

    def add(self, start: bytes, stop: bytes) -> None:
        """Add [start, stop)."""
        if start >= stop:
            return
        first, last = bisect_left(self.stops, start), bisect_right(self.starts, stop)
        if first < last:
            start, stop = min(start, self.starts[first]), max(stop, self.stops[last - 1])
        self.starts[first:last], self.stops[first:last] = [start], [stop]

    def covers(self, key: bytes) -> bool:
        at = bisect_right(self.starts, key)
        return at > 0 and key < self.stops[at - 1]


def _check_overlaps(
    writes: list[_Write], checked: _Count
) -> Slices[tuple[set[bytes], _DeletedIntervals]]:
    """Refuse two puts to one key, and a put to a key that a deletion covers.

    The branches of a nested transaction exclude each other and may have keys in common.  Returns
    the puts and deletions of a branch, with those of everything nested in it.
    """
    puts: set[bytes] = set()
    deleted = _DeletedIntervals()
    for kind, subrequest in writes:
        if kind == "request_delete_range":
            if not next(checked) % SLICE_OPERATIONS:
                yield
            deleted.add(*_interval(subrequest))
    for kind, subrequest in writes:
        if kind == "request_txn":
            nested = []
            for branch in subrequest:
                nested.append((yield from _check_overlaps(branch[2], checked)))
                yield from _refuse_shared_keys(nested[-1][0], puts, deleted)
            # The smaller set goes into the larger one, so nesting does not copy keys repeatedly.
            for more_puts, more_deleted in nested:
                if len(more_puts) > len(puts):
                    puts, more_puts = more_puts, puts
                puts |= more_puts
                if len(more_deleted.starts) > len(deleted.starts):
                    deleted, more_deleted = more_deleted, deleted
                for start, stop in zip(more_deleted.starts, more_deleted.stops, strict=True):
                    if not next(checked) % SLICE_OPERATIONS:
                        yield
                    deleted.add(start, stop)
    own: set[bytes] = set()  # puts of this transaction, without nested ones
    for kind, subrequest in writes:
        if kind == "request_put":
            if not next(checked) % SLICE_OPERATIONS:
                yield
            key = subrequest.key
            if key in own:
                raise DuplicateKey
            own.add(key)
    yield from _refuse_shared_keys(own, puts, deleted)
    puts |= own
    return puts, deleted


def _interval(request: etcdserverpb.DeleteRangeRequest) -> tuple[bytes, bytes]:
    if not request.range_end:
        return request.key, request.key + b"\0"
    # A NUL end deletes to the end of the key space, and yet counts as an empty interval here.
    # etcd's interval tree treats it as the key NUL.
    return request.key, request.range_end


def _refuse_shared_keys(
    keys: set[bytes], puts: set[bytes], deleted: _DeletedIntervals
) -> Slices[None]:
    """Raise DuplicateKey if one of `keys` is put or deleted elsewhere."""
    if not keys.isdisjoint(puts):
        raise DuplicateKey
    if not deleted.starts:
        return
    for number, key in enumerate(keys, 1):
        if deleted.covers(key):
            raise DuplicateKey
        if not number % SLICE_OPERATIONS:
            yield


def is_key_order(request: etcdserverpb.RangeRequest) -> bool:
    """Return whether the rows come in the order of the response, as far as the limit is concerned.

    With a sort target but no sort order, etcd sorts after it has applied the limit.
    """
    return request.sort_order == _NONE or (request.sort_target, request.sort_order) == _BY_KEY


def has_filters(request: etcdserverpb.RangeRequest) -> bool:
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


# -- The backend bytes that a request costs, by etcd's formula

LEASE_BYTES = 64  # of one lease
KEY_BYTES = 256  # of one revision, in addition to its key and value
DEFAULT_BYTES = 2 * 1024**3


def cost_of_put(request: etcdserverpb.PutRequest) -> int:
    return KEY_BYTES + len(request.key) + len(request.value)


def has_put(request: etcdserverpb.TxnRequest, *, nested: bool = True) -> bool:
    """Return whether a transaction has a put in any branch, and so may use disk space.

    `nested`: those of transactions inside it count.
    """
    return any(
        operation.HasField("request_put")
        or (nested and operation.HasField("request_txn") and has_put(operation.request_txn))
        for branch in (request.success, request.failure)
        for operation in branch
    )
