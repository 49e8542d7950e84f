"""The cost of writes: KEY_BYTES for each key, and 1 for every BYTES_PER_COST of the request.

The index tells what a request does not show: the keys that it reads or deletes, and the values that
it may return.
"""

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
    cost = values = keys = returned = 0
    previous = None
    for number, request in enumerate(intervals, 1):
        if request is not previous:  # a lock has the same range in both branches
            keys, returned = _keys_and_values(index, request)
            previous = request
        values += returned
        cost += KEY_BYTES * (1 + keys)
        if cost >= WRITE_WINDOW:  # there may be very many, and any of the others may be long
            return WRITE_WINDOW, values if number == len(intervals) else LIST_BYTES // VALUE_BYTES
    return cost, values


def _keys_and_values(index: KeyIndex, request: Interval) -> tuple[int, int]:
    if isinstance(request, RangeRequest):
        keys, limit = keys_to_read(index, request), request.limit
        return keys, 0 if request.count_only else max(1, min(keys, limit) if limit > 0 else keys)
    keys = index.count(*bounds(request.key, request.range_end))
    return keys, max(1, keys) if isinstance(request, DeleteRangeRequest) and request.prev_kv else 0
