"""Validates KV requests before they are proposed, and estimates their cost for the quota.

The order of the checks is etcd's, because a client gets only the first of several errors.

Transactions are checked as plain tuples, which are faster than messages.  A `Txn` is (comparisons,
success, failure), and an `Operation` is (kind, key, value, lease, request).  `request` is None if
the operation has a key and no options, which is the usual case and always valid.  Otherwise it is
the parsed message, or the `Txn` of a nested transaction.
Source: etcd server/etcdserver/api/v3rpc/key.go, server/storage/quota.go.
"""

from collections.abc import Iterator
from itertools import chain, count

from trioetcd.actors.mvcc.range_set import RangeSet
from trioetcd.actors.mvcc.step_limits import SLICE_OPERATIONS, Slices
from trioetcd.actors.mvcc.txn_request import Operation, Txn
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

# The storage quota, and the bytes that a request costs of it by etcd's formula.
DEFAULT_QUOTA_BYTES = 2 * 1024**3  # the quota without --quota-backend-bytes
LEASE_BYTES = 64  # the cost of one lease
KEY_BYTES = 256  # the cost of one revision, in addition to its key and value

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


type Interval = etcdserverpb.Compare | etcdserverpb.RangeRequest | etcdserverpb.DeleteRangeRequest
"""A part of a request that has a `range_end`."""


class TxnFacts:
    """What the check of a transaction has found, in both branches, so that it is walked once."""

    def __init__(self) -> None:
        self.cost = 0  # of the more expensive branch; see `cost_of_put`
        self.is_read_only = True  # it has only ranges; a nested transaction counts as a write
        self.is_serializable = True  # all its ranges are serializable
        # The rest serves to estimate its work and the size of its response, and to check the
        # permissions of a read.  Single keys are counted here; the caller looks up the intervals.
        self.deletions = 0  # the number of deletions of single keys
        self.values = 0  # the number of values that operations on single keys may return
        self.read_keys: list[bytes] = []  # single keys that it compares or reads
        self.intervals: list[Interval] = []

    def note_range(self, request: etcdserverpb.RangeRequest) -> None:
        """Check and add a range."""
        check_range(request)
        self.is_serializable &= request.serializable
        if request.range_end:
            self.intervals.append(request)
        else:
            self.read_keys.append(request.key)
            self.values += not request.count_only

    def note_deletion(self, request: etcdserverpb.DeleteRangeRequest | None) -> None:
        """Check and add a deletion.  None is the deletion of one key, without options."""
        if request is None:
            self.deletions += 1
            return
        check_delete_range(request)
        if request.range_end:
            self.intervals.append(request)
        else:
            self.deletions += 1
            self.values += request.prev_kv


type _Writes = list[Operation]
"""The operations of a branch that are not ranges.

For a nested transaction, `request` is here a list of _Writes, one for each branch that writes.
"""

type _Count = Iterator[int]
"""Numbers the operations from 1.  After every SLICE_OPERATIONS there is a pause."""


def check_txn_incrementally(txn: Txn, max_ops: int, facts: TxnFacts) -> Slices[None]:
    """Check everything about a transaction that does not depend on the store, and fill `facts`."""
    facts.cost, branches, _ = yield from _check_operations(txn, max_ops, facts, since_pause=0)
    for writes in branches:
        facts.is_read_only = False
        first_kind, _, _, _, _ = writes[0]
        is_single = len(writes) == 1 and first_kind != "request_txn"
        if not is_single and _may_overlap(writes):
            yield from _check_overlaps(writes, count(1))


def _check_operations(
    txn: Txn, max_ops: int, facts: TxnFacts, since_pause: int
) -> Slices[tuple[int, list[_Writes], int]]:
    """Check each part alone.  `since_pause` counts the parts since the last pause, nested ones too.

    Returns the higher cost of the two branches, the branches that write, and `since_pause`.
    """
    comparisons, success, failure = txn
    if len(comparisons) > max_ops or len(success) > max_ops or len(failure) > max_ops:
        raise TooManyOperations
    for _, _, key, range_end, _ in comparisons:
        since_pause += 1
        if since_pause == SLICE_OPERATIONS:
            since_pause = 0
            yield
        if not key:
            raise KeyNotProvided
        if range_end:
            facts.intervals.append(etcdserverpb.Compare(key=key, range_end=range_end))
        else:
            facts.read_keys.append(key)
    highest_cost, branches = 0, []
    for operations in (success, failure) if failure else (success,):
        cost, writes = 0, []
        for operation in operations:
            since_pause += 1
            if since_pause == SLICE_OPERATIONS:
                since_pause = 0
                yield
            kind, key, value, _, request = operation
            if kind == "request_range":
                if request is None:
                    facts.read_keys.append(key)
                    facts.values += 1
                    facts.is_serializable = False
                else:
                    facts.note_range(request)
                continue
            if kind == "request_put" and request is None:
                cost += KEY_BYTES + len(key) + len(value)
            elif kind == "request_put":
                check_put(request)
                facts.values += request.prev_kv
                cost += cost_of_put(request)
            elif kind == "request_delete_range":
                facts.note_deletion(request)
            elif kind == "request_txn":
                # As in etcd's checkTxnRequest, the longest of the three lists uses up the limit.
                nested_max = max_ops - max(map(len, txn))
                more, nested, since_pause = yield from _check_operations(
                    request, nested_max, facts, since_pause
                )
                cost += more
                operation = kind, b"", b"", 0, nested  # its writes, in place of its Txn
            else:
                raise KeyNotFound  # what etcd answers to an empty operation
            writes.append(operation)
        if writes:
            branches.append(writes)
        if cost > highest_cost:
            highest_cost = cost
    return highest_cost, branches, since_pause


def _may_overlap(writes: _Writes) -> bool:
    """Return False in the usual case: the writes have different keys, and no options."""
    return len({key for _, key, _, _, request in writes if request is None}) < len(writes)


def _check_overlaps(writes: _Writes, numbers: _Count) -> Slices[tuple[set[bytes], RangeSet]]:
    """Refuse two puts to one key, and a put to a key that a deletion covers.

    The branches of a nested transaction exclude each other and may have keys in common.  Returns
    the puts and deletions of a branch, with those of everything nested in it.
    """
    puts: set[bytes] = set()
    deleted = RangeSet()
    own: set[bytes] = set()  # puts of this transaction, without nested ones
    transactions = []
    for kind, key, _, _, request in writes:
        if not next(numbers) % SLICE_OPERATIONS:
            yield
        if kind == "request_put":
            if key in own:
                raise DuplicateKey
            own.add(key)
        elif kind == "request_txn":
            transactions.append(request)
        elif request is None or not request.range_end:
            deleted.add(key, key + b"\0")
        elif key < request.range_end:
            # A NUL end deletes to the end of the key space, and yet counts as an empty interval
            # here.  etcd's interval tree treats it as the key NUL.
            deleted.add(key, request.range_end)
    for branches in transactions:
        nested = []
        for branch in branches:
            nested.append((yield from _check_overlaps(branch, numbers)))
            yield from _refuse_shared_keys(nested[-1][0], puts, deleted)
        # The smaller set goes into the larger one, so nesting does not copy keys repeatedly.
        for more_puts, more_deleted in nested:
            if len(more_puts) > len(puts):
                puts, more_puts = more_puts, puts
            puts |= more_puts
            if len(more_deleted) > len(deleted):
                deleted, more_deleted = more_deleted, deleted
            for start, stop in more_deleted:
                if not next(numbers) % SLICE_OPERATIONS:
                    yield
                deleted.add(start, stop)
    yield from _refuse_shared_keys(own, puts, deleted)
    puts |= own
    return puts, deleted


def _refuse_shared_keys(keys: set[bytes], puts: set[bytes], deleted: RangeSet) -> Slices[None]:
    """Raise DuplicateKey if one of `keys` is put or deleted elsewhere."""
    if not keys.isdisjoint(puts):
        raise DuplicateKey
    if not deleted:
        return
    for number, key in enumerate(keys, 1):
        if key in deleted:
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


def cost_of_put(request: etcdserverpb.PutRequest) -> int:
    return KEY_BYTES + len(request.key) + len(request.value)


def has_put(txn: Txn, *, nested: bool = True) -> bool:
    """Return whether a transaction has a put in any branch, and so may use disk space.

    `nested`: those of transactions inside it count.
    """
    _, success, failure = txn
    return any(
        kind == "request_put" or (nested and kind == "request_txn" and has_put(request))
        for kind, _, _, _, request in chain(success, failure)
    )
