"""The cost of writes: KEY_BYTES for each key, and 1 for every BYTES_PER_COST of the request.

The index tells what a request does not show: the keys that it reads or deletes, and the values that
it may return.
"""

from __future__ import annotations

from collections.abc import Sequence

from trioetcd.actors.mvcc.checks import KEY_BYTES, Interval
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.ranges import bounds, keys_to_read
from trioetcd.server.api.pipeline.write_queues import WRITE_WINDOW
from trioetcd.wire.back_pressure.backlog import LIST_BYTES, VALUE_BYTES
from trioetcd.wire.pb.etcdserverpb import DeleteRangeRequest, RangeRequest

BYTES_PER_COST = 8  # a key takes about as long as 2 KB of a value


def estimate(index: KeyIndex, intervals: Sequence[Interval]) -> tuple[int, int]:
    """The cost of the keys in these intervals, up to a window, and the values that are returned.

    An empty interval counts as a value, since it may be filled before it is read.
    """
    cost = values = 0
    for request in intervals:
        if isinstance(request, RangeRequest):
            keys = keys_to_read(index, request)
            if not request.count_only:
                values += max(1, min(keys, request.limit) if request.limit > 0 else keys)
        else:
            keys = index.count(*bounds(request.key, request.range_end))
            if isinstance(request, DeleteRangeRequest) and request.prev_kv:
                values += max(1, keys)
        cost += KEY_BYTES * (1 + keys)
        if cost >= WRITE_WINDOW:  # there may be very many, and any of the others may be long
            return WRITE_WINDOW, values if request is intervals[-1] else LIST_BYTES // VALUE_BYTES
    return cost, values
