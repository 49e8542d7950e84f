"""The cost of writes: KEY_BYTES for each key, and 1 for every BYTES_PER_COST of the request.

The functions count the keys that a write reads or deletes, which its request does not show.
"""

from __future__ import annotations

from trioetcd.actors.mvcc.checks import KEY_BYTES
from trioetcd.actors.mvcc.flat_txn import FlatTxn
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.ranges import bounds, keys_to_read
from trioetcd.server.api.pipeline.write_queues import LONE_WINDOW
from trioetcd.wire.pb.etcdserverpb import Compare, DeleteRangeRequest, RangeRequest, TxnRequest

BYTES_PER_COST = 8  # a key takes about as long as 2 KB of a value
MAX_COST = LONE_WINDOW // 4  # of one write's keys; counting stops there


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
