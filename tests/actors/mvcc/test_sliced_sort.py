"""Incremental sort, and the size of the steps in which a long listing is read."""

import random

import pytest

from tests.actors.mvcc.stores import delete, new_store, put
from trioetcd.actors.mvcc.ranges import SLICE_KEYS
from trioetcd.actors.mvcc.step_limits import sort_in_slices
from trioetcd.wire.pb import etcdserverpb


@pytest.mark.parametrize("descending", [False, True])
def test_slices_are_in_order_and_follow_each_other(descending: bool):
    rng = random.Random(1)
    for most in (2, 300, 1 << 40):
        values = [rng.randrange(most) for _ in range(20_000)]
        shares = list(sort_in_slices(range(len(values)), values, descending=descending))
        found = [at for share in shares for at in share]
        assert found == sorted(range(len(values)), key=values.__getitem__, reverse=descending)
        assert max(map(len, shares)) < 2000


@pytest.mark.quick(2)
@pytest.mark.parametrize("limit", [0, 1, 1500, 5000])
@pytest.mark.parametrize("descending", [False, True])
def test_many_rows_are_sorted_in_slices(limit: int, descending: bool):
    store = new_store()
    for number in range(3 * SLICE_KEYS):
        put(store, b"k%05d" % number, b"%d" % (number * 7919 % 1000))
    request = etcdserverpb.RangeRequest(
        key=b"k",
        range_end=b"l",
        limit=limit,
        sort_target=etcdserverpb.RangeRequest.VALUE,
        sort_order=2 if descending else 1,
    )
    cursor = store.cursor(request)
    steps = 1
    while cursor.step():
        steps += 1
    response = etcdserverpb.RangeResponse.FromString(cursor.body)
    keys = [b"k%05d" % number for number in range(3 * SLICE_KEYS)]
    values = {key: b"%d" % (number * 7919 % 1000) for number, key in enumerate(keys)}
    expected = sorted(keys, key=values.__getitem__, reverse=descending)
    assert [kv.key for kv in response.kvs] == expected[: limit or None]
    assert (response.count, response.more) == (3 * SLICE_KEYS, 0 < limit < 3 * SLICE_KEYS)
    assert steps > 4


def test_the_size_of_an_older_range_includes_keys_deleted_since():
    """Otherwise it would count as a short range, and be read in one step."""
    store = new_store()
    for number in range(20):
        put(store, b"k%02d" % number)
    delete(store, b"k", b"l")
    request = etcdserverpb.RangeRequest(key=b"k", range_end=b"l", revision=21)
    assert store.cursor(request).size == 20
