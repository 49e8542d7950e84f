"""Repeated range requests are served correctly from the row cache."""

from collections.abc import Iterator, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.actors.mvcc.stores import commit, new_store, put
from trioetcd.actors.backend import row_cache
from trioetcd.actors.backend.row_cache import RowCache, frame_rows
from trioetcd.actors.mvcc.ranges import Reading
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES
from trioetcd.actors.mvcc.store import Store
from trioetcd.wire.pb import etcdserverpb

LIST = etcdserverpb.RangeRequest(key=b"k", range_end=b"l")


def store_of_ten(value: bytes) -> Store:
    """Return a store whose database has ten keys with this value."""
    store = new_store()
    for number in range(10):
        put(store, b"k%d" % number, value)
    commit(store)
    return store


def read_from(store: Store, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that will have the number of rows of each read of the database."""
    counts: list[int] = []
    engine = store.backend.engine
    read, get = engine.rows, engine.get

    def counted(revisions: list[bytes]) -> Iterator[bytes | None]:
        counts.append(0)
        for row in read(revisions):
            counts[-1] += 1
            yield row

    def counted_get(bucket: str, key: bytes) -> bytes | None:
        counts.append(1)
        return get(bucket, key)

    monkeypatch.setattr(engine, "rows", counted)
    monkeypatch.setattr(engine, "get", counted_get)
    return counts


def values(
    store: Store, short_keys: int = 1000, request: etcdserverpb.RangeRequest = LIST
) -> list[bytes]:
    cursor = store.cursor(request, Reading.AT_ONCE_IF_SHORT, short_keys)
    while cursor.step():
        pass
    return [kv.value for kv in etcdserverpb.RangeResponse.FromString(cursor.body).kvs]


def test_a_list_is_read_from_the_database_once(monkeypatch: pytest.MonkeyPatch):
    store = store_of_ten(b"old")
    counts = read_from(store, monkeypatch)
    assert values(store) == values(store) == [b"old"] * 10
    assert counts == [10]
    put(store, b"k3", b"new")
    changed = [b"old"] * 3 + [b"new"] + [b"old"] * 6
    assert values(store) == changed  # from what is not committed yet
    commit(store)
    assert values(store) == values(store) == changed
    assert counts == [10]  # the new row was cached before its commit


def test_a_long_list_is_not_kept_and_leaves_the_others_in_memory(monkeypatch: pytest.MonkeyPatch):
    store = store_of_ten(b"v")
    counts = read_from(store, monkeypatch)
    short = etcdserverpb.RangeRequest(key=b"k", range_end=b"k3")
    assert values(store, request=short) == [b"v"] * 3
    for _ in range(2):
        assert values(store, short_keys=5) == [b"v"] * 10
        assert values(store, request=short) == [b"v"] * 3
    assert counts == [3, 10, 10]


@pytest.mark.parametrize("key", [b"k5+", b"other"])
def test_a_large_value_leaves_lists_in_memory(key: bytes, monkeypatch: pytest.MonkeyPatch):
    """Whether it is in the list itself or anywhere else in the database."""
    store = store_of_ten(b"v")
    put(store, key, b"v" * (SLICE_BYTES // 2))
    commit(store)
    counts = read_from(store, monkeypatch)
    assert values(store) == values(store)
    assert counts == [10 + key.startswith(b"k")]


def test_a_list_from_memory_has_every_option():
    store = store_of_ten(b"v")
    for size in (0, 1, 100, 127, 128, 16_300, 16_383, 16_384, 70_000):
        put(store, b"k-%d" % size, b"v" * size)
    commit(store)
    for options in (
        {},
        {"keys_only": True},
        {"limit": 7},
        {"min_mod_revision": 5},
        {"sort_target": "VALUE", "sort_order": "DESCEND"},
        {"revision": 12},
    ):
        request = etcdserverpb.RangeRequest(key=b"k", range_end=b"l", **options)
        long = store.cursor(request)
        while long.step():
            pass
        for _ in range(2):
            assert store.cursor(request, Reading.AT_ONCE_IF_SHORT).body == long.body


def entries(*numbers: int) -> list[tuple[int, ...]]:
    return [(number, 0, number, 1) for number in numbers]


@pytest.mark.parametrize("limit", ["MAX_ROWS", "MAX_BYTES"])
def test_a_full_cache_is_cleared(limit: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(row_cache, limit, 8)
    read: list[tuple[int, ...]] = []

    def read_rows(missing: Sequence[tuple[int, ...]], _: int) -> list[bytes]:
        read.extend(missing)
        return [b"v"] * len(missing)

    cache = RowCache()
    first, second = entries(*range(5)), entries(*range(5, 10))
    framed = [b"\x12\x01v"] * 5, 15
    for _ in range(2):
        assert cache.rows(first, 100, read_rows) == framed
    assert read == first
    for _ in range(2):
        assert cache.rows(second, 100, read_rows) == framed
    assert read == first + second
    assert cache.rows(first, 100, read_rows) == framed
    assert read == first + second + first
    cache.add(second, [b"v"] * 5)
    assert not cache.has_any(first)
    assert cache.rows(second, 100, read_rows) == framed
    assert read == first + second + first


@pytest.mark.slow
@given(
    st.lists(st.integers(1, 40), min_size=1, max_size=20),
    st.lists(st.sets(st.integers(0, 19), min_size=1), max_size=6),
)
def test_no_list_has_more_bytes_than_allowed_and_one_row(sizes: list[int], lists: list[set[int]]):
    """Wherever the large rows are, and whichever of them are in memory."""

    def read_rows(missing: Sequence[tuple[int, ...]], max_bytes: int) -> list[bytes]:
        rows: list[bytes] = []
        while len(rows) < len(missing) and (not rows or sum(map(len, rows)) < max_bytes):
            number = missing[len(rows)][0]
            rows.append(bytes([number]) * sizes[number])
        read.append(sum(map(len, rows)))
        return rows

    cache = RowCache()
    for chosen in lists:
        wanted = entries(*sorted(number for number in chosen if number < len(sizes)))
        while wanted:
            read: list[int] = []
            if cache.has_any(wanted):
                rows, size = cache.rows(wanted, 50, read_rows)
            else:
                kvs = read_rows(wanted, 50)
                if len(kvs) == len(wanted):
                    cache.add(wanted, kvs)
                rows = frame_rows(kvs)
                size = sum(map(len, rows))
            expected = frame_rows([bytes([number]) * sizes[number] for number, *_ in wanted])
            assert rows
            assert rows == expected[: len(rows)]
            assert size == sum(map(len, rows))
            assert size - 2 * len(rows) <= 50 + 40  # without the prefixes
            assert sum(read) <= 50 + 40
            wanted = wanted[len(rows) :]
