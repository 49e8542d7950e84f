"""The cost of writes: KEY_BYTES for each key, and 1 for every BYTES_PER_COST of the request.

The functions count what a request does not show: the keys that a write reads or deletes, and the
values that it may return.
"""

from __future__ import annotations

from trioetcd.actors.mvcc.checks import KEY_BYTES
from trioetcd.actors.mvcc.flat_txn import FlatTxn
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.ranges import bounds, keys_to_read
from trioetcd.server.api.pipeline.response_memory import MAX_RESPONSE_BYTES, VALUE_BYTES
from trioetcd.server.api.pipeline.write_queues import LONE_WINDOW
from trioetcd.wire.pb.etcdserverpb import (
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    TxnRequest,
)

BYTES_PER_COST = 8  # a key takes about as long as 2 KB of a value
MAX_COST = LONE_WINDOW // 4  # of one write's keys; counting stops there
MAX_VALUES = MAX_RESPONSE_BYTES // VALUE_BYTES  # of one write; likewise


def cost_of_range(index: KeyIndex, request: RangeRequest | DeleteRangeRequest | Compare) -> int:
    if not request.range_end:
        return KEY_BYTES
    if isinstance(request, RangeRequest):
        keys = keys_to_read(index, request)
    else:
        keys = index.count(*bounds(request.key, request.range_end))
    return min(KEY_BYTES * (1 + keys), MAX_COST)


def cost_of_flat_txn(index: KeyIndex, txn: FlatTxn) -> int:
    cost = 0
    for kind, _, _, _, request in txn[1] + txn[2]:
        if kind != "request_put":
            cost += KEY_BYTES if request is None else cost_of_range(index, request)
            if cost >= MAX_COST:
                return MAX_COST
    return cost


def cost_of_txn(index: KeyIndex, txn: TxnRequest, limit: int = MAX_COST) -> int:
    """Every operation costs something, so that very many nested ones are not all examined."""
    cost = sum([cost_of_range(index, compare) for compare in txn.compare[:]])
    for operation in txn.success[:] + txn.failure[:]:
        if cost >= limit:
            break
        match operation.WhichOneof("request"):
            case "request_range":
                cost += cost_of_range(index, operation.request_range)
            case "request_delete_range":
                cost += cost_of_range(index, operation.request_delete_range)
            case "request_txn":
                cost += KEY_BYTES + cost_of_txn(index, operation.request_txn, limit - cost)
            case _:
                cost += KEY_BYTES
    return min(cost, limit)


def values_of(index: KeyIndex, request: PutRequest | RangeRequest | DeleteRangeRequest) -> int:
    """The values that an operation may return.  An empty range may be filled before it is read."""
    if isinstance(request, RangeRequest):
        if request.count_only:
            return 0
        keys = keys_to_read(index, request) if request.range_end else 1
        return max(1, min(keys, request.limit) if request.limit > 0 else keys)
    if not request.prev_kv:
        return 0
    if isinstance(request, PutRequest) or not request.range_end:
        return 1
    return max(1, index.count(*bounds(request.key, request.range_end)))


def values_of_flat_txn(index: KeyIndex, txn: FlatTxn) -> int:
    values = 0
    for kind, _, _, _, request in txn[1] + txn[2]:
        if request is not None:
            values += values_of(index, request)
        elif kind == "request_range":
            values += 1
    return values


def values_of_txn(index: KeyIndex, txn: TxnRequest, limit: int = MAX_VALUES) -> int:
    """A nested transaction counts as a value, so that very many are not all examined."""
    values = 0
    for operation in txn.success[:] + txn.failure[:]:
        if values >= limit:
            break
        kind = operation.WhichOneof("request")
        if kind == "request_txn":
            values += 1 + values_of_txn(index, operation.request_txn, limit - values - 1)
        elif kind is not None:
            values += values_of(index, getattr(operation, kind))
    return values
