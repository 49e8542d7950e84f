"""Range cursors: replaced stores, sorting and filters."""

import random
from itertools import product

import pytest

from tests.actors.mvcc.stores import delete, get, new_store, put, reopened, replaced
from trioetcd.actors.mvcc import ranges
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb


def test_a_cursor_continues_in_a_replaced_store_unless_compacted():
    store = new_store()
    for number in range(10):
        put(store, b"k%d" % number, b"old")
    everything = etcdserverpb.RangeRequest(key=b"k", range_end=b"l")
    cursor, late = store.cursor(everything), store.cursor(everything)
    assert cursor.step(4)
    replaced(store)
    while cursor.step(4):
        pass
    response = etcdserverpb.RangeResponse.FromString(cursor.body)
    assert [kv.value for kv in response.kvs] == [b"old"] * 10
    assert late.step(4)
    replaced(store, compacted=15)
    with pytest.raises(Compacted):
        late.step(4)


def test_a_cursor_reads_its_revision_whatever_happens_between_its_steps():
    store = new_store()
    for number in range(10):
        put(store, b"k%d" % number, b"old")
    cursor = store.cursor(etcdserverpb.RangeRequest(key=b"k", range_end=b"l"))
    assert cursor.step(4)
    for number in range(10):
        put(store, b"k%d" % number, b"new")
    delete(store, b"k8")
    put(store, b"k55", b"newer")
    while cursor.step(4):
        pass
    response = etcdserverpb.RangeResponse.FromString(cursor.body)
    assert [kv.key for kv in response.kvs] == [b"k%d" % number for number in range(10)]
    assert {kv.value for kv in response.kvs} == {b"old"}
    assert response.count == 10


SORTS = etcdserverpb.RangeRequest


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"sort_order": SORTS.DESCEND}, b"dcba"),
        ({"sort_target": SORTS.MOD, "sort_order": SORTS.ASCEND}, b"acdb"),
        ({"sort_target": SORTS.MOD}, b"acdb"),
        ({"sort_target": SORTS.VERSION, "sort_order": SORTS.DESCEND}, b"bacd"),
        ({"sort_target": SORTS.VALUE, "sort_order": SORTS.ASCEND}, b"bdca"),
        ({"sort_target": SORTS.CREATE, "sort_order": SORTS.DESCEND, "limit": 2}, b"dc"),
        # Without an order the limit comes first, and only what is left is sorted.
        ({"sort_target": SORTS.VALUE, "limit": 2}, b"bc"),
        ({"min_mod_revision": 4}, b"bcd"),
        ({"max_mod_revision": 4, "limit": 1}, b"a"),
        ({"min_create_revision": 3, "max_create_revision": 4}, b"bc"),
        ({"max_create_revision": -1}, b""),
    ],
)
def test_ranges_are_sorted_and_filtered(fields: dict[str, int], expected: bytes):
    store = new_store()
    for key, value in ((b"a", b"9"), (b"b", b"2"), (b"c", b"3"), (b"d", b"1")):
        put(store, key, value)
    put(store, b"b", b"0")
    response = get(store, b"a", b"z", **fields)
    assert b"".join(kv.key for kv in response.kvs) == expected
    assert response.count == 4


def test_keys_only_sorts_by_the_value_it_leaves_out():
    store = new_store()
    put(store, b"a", b"2", lease=7)
    put(store, b"b", b"1")
    response = get(store, b"a", b"z", sort_target=SORTS.VALUE, keys_only=True)
    assert [(kv.key, kv.value, kv.lease) for kv in response.kvs] == [(b"b", b"", 0), (b"a", b"", 7)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_answers_from_the_index_equal_those_from_rows(seed: int, monkeypatch):
    """A later change of a key makes the cursor read the rows of its slice."""
    rng, store = random.Random(seed), new_store()
    for _ in range(25):
        put(store, b"k%d" % rng.randrange(12), b"%d" % rng.randrange(5), lease=rng.choice((0, 7)))
    store.follows_3_7, revision = bool(seed % 2), store.revision
    filters = [{}, {"max_create_revision": 9}, {"min_mod_revision": 15}]
    requests = [
        {"sort_order": order, "sort_target": target, "limit": limit, "keys_only": bare, **only}
        for order, target, limit, bare, only in product(
            range(3), range(5), (0, 1, 3), (False, True), filters
        )
    ]

    def answers() -> list[bytes]:
        asked = (
            etcdserverpb.RangeRequest(key=b"k", range_end=b"l", revision=revision, **fields)
            for fields in requests
        )
        return [store.apply_range(request)[1] for request in asked]

    from_index = answers()
    monkeypatch.setattr(ranges, "SLICE_KEYS", 5)
    put(store, b"other")
    assert from_index == answers()
    for number in rng.sample(range(12), 12):  # first some slices, in the end all
        rng.choice((put, delete))(store, b"k%d" % number)
        assert from_index == answers()


@pytest.mark.parametrize(
    ("options", "rows"),
    [({"keys_only": True}, 0), ({"limit": 1, "sort_order": 2, "sort_target": 3}, 1)],
)
def test_a_write_to_other_keys_makes_a_cursor_read_no_more_rows(options, rows: int, monkeypatch):
    store, read = new_store(), []
    for number in range(50):
        put(store, b"k%d" % number)
    cursor = store.cursor(etcdserverpb.RangeRequest(key=b"k", range_end=b"l", **options))
    put(store, b"other")
    rows_up_to = store.backend.rows_up_to
    monkeypatch.setattr(
        store.backend, "rows_up_to", lambda keys, size: read.extend(keys) or rows_up_to(keys, size)
    )
    while cursor.step():
        pass
    assert (cursor.count, len(read)) == (50, rows)


def test_one_plan_serves_every_state_of_the_store():
    """The rows of `keys_only` are cached, and must not outlast a change of their key."""
    store = new_store()
    plan = ranges.RangePlan(etcdserverpb.RangeRequest(key=b"k", range_end=b"l", keys_only=True))

    def listed() -> list[tuple[bytes, int, int]]:
        response = etcdserverpb.RangeResponse.FromString(
            store.cursor(plan, ranges.Reading.AT_ONCE_IF_SHORT).body
        )
        return [(kv.key, kv.version, kv.lease) for kv in response.kvs]

    assert listed() == []
    put(store, b"k1", lease=7)
    put(store, b"k3")
    assert listed() == listed() == [(b"k1", 1, 7), (b"k3", 1, 0)]
    put(store, b"k1")
    put(store, b"k2")
    assert listed() == [(b"k1", 2, 0), (b"k2", 1, 0), (b"k3", 1, 0)]
    delete(store, b"k1")
    assert listed() == [(b"k2", 1, 0), (b"k3", 1, 0)]


def test_keys_only_shows_a_lease_that_a_restored_store_lacks():
    store = new_store()
    put(store, b"k", lease=7)
    store.leases.known.clear()
    assert get(reopened(store), b"k", b"l", keys_only=True).kvs[0].lease == 7
