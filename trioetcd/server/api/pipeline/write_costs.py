"""Estimates the work of a write, so that a client has at most WRITE_WINDOW of it in flight.

This *cost* has a unit of its own.  Each key costs KEY_BYTES (256), and the dispatcher adds 1 for
every BYTES_PER_COST of the request.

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
UNKNOWN_VALUE_COUNT = LIST_BYTES // VALUE_BYTES  # assumes a response as large as a long list


def estimate(index: KeyIndex, intervals: Sequence[Interval]) -> tuple[int, int]:
    """The cost of these intervals' keys, at most WRITE_WINDOW, and how many values they return.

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
            if number < len(intervals):
                values = UNKNOWN_VALUE_COUNT
            return WRITE_WINDOW, values
    return cost, values


def _keys_and_values(index: KeyIndex, request: Interval) -> tuple[int, int]:
    """How many keys a request passes over, and how many values it returns."""
    if isinstance(request, RangeRequest):
        keys, limit = keys_to_read(index, request), request.limit
        if request.count_only:
            return keys, 0
        returned = min(keys, limit) if limit > 0 else keys
        return keys, max(1, returned)
    keys = index.count(*bounds(request.key, request.range_end))
    if isinstance(request, DeleteRangeRequest) and request.prev_kv:
        return keys, max(1, keys)
    return keys, 0
