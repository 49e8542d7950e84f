"""Plain puts are decoded as by protobuf, and a run of them is applied as one put after another."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.actors.mvcc.stores import delete, new_store, put
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.mvcc.put_runs import apply_put_run, decode_run, find_put
from trioetcd.actors.mvcc.store import Store
from trioetcd.wire.pb import etcdserverpb

Put = etcdserverpb.PutRequest
BEFORE, AFTER = b"\x22\x05", b"\x18\x01\x00"  # what follows looks like a lease


def found_in(payload: bytes) -> Put | None:
    data = BEFORE + payload + AFTER
    found = find_put(data, len(BEFORE), len(BEFORE) + len(payload))
    if found is None:
        return None
    key_end, start, end, lease = found
    return Put(key=data[len(BEFORE) + 2 : key_end], value=data[start:end], lease=lease)


@pytest.mark.parametrize("size", [1, 127, 128, 16384, 100_000])
@pytest.mark.parametrize("lease", [0, 1, 1 << 40, -1, -(1 << 63)])
def test_usual_puts_are_found(size: int, lease: int):
    put = Put(key=b"key", value=b"v" * size, lease=lease)
    assert found_in(put.SerializeToString()) == put


@pytest.mark.parametrize("put", [Put(key=b"k", value=b"v"), Put(key=b"k", value=b"v", lease=300)])
def test_other_bytes_are_found_only_if_they_mean_the_same(put: Put):
    payload = put.SerializeToString()
    for at in range(len(payload)):
        changed = [payload[:at] + bytes((byte,)) + payload[at + 1 :] for byte in range(256)]
        for other in (payload[:at], *changed):
            if (found := found_in(other)) is not None:
                assert found == Put.FromString(other)


@pytest.mark.parametrize("size", [1, 127, 128, 16383])
def test_a_run_ends_before_the_first_put_with_more_than_key_and_value(size: int):
    plain = Put(key=b"k" * 127, value=b"v" * size)
    for other in (
        Put(key=b"k", value=b"v", lease=1),
        Put(key=b"k", value=b"v", prev_kv=True),
        Put(key=b"k"),
        Put(value=b"v"),
        Put(key=b"k" * 128, value=b"v"),
        Put(key=b"k", value=b"v" * 16384),
    ):
        requests = [one.SerializeToString() for one in (plain, plain, other, plain)]
        assert decode_run(requests) == ([plain.key] * 2, [plain.value] * 2)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 130])
def test_other_bytes_belong_to_a_run_only_if_they_mean_the_same(size: int):
    payload = Put(key=b"k", value=b"v" * size).SerializeToString()
    for at in range(len(payload)):
        changed = [payload[:at] + bytes((byte,)) + payload[at + 1 :] for byte in range(256)]
        for other in (payload[:at], *changed):
            for key, value in zip(*decode_run([other]), strict=True):
                assert Put(key=key, value=value) == Put.FromString(other)


KEYS = st.sampled_from([b"a", b"b", b"leased", b"deleted", b"k" * 127])
VALUES = st.sampled_from([1, 127, 128, 16383]).map(bytes)


def prepared_store(is_watched: bool) -> Store:
    """A store whose next revisions need a second varint byte."""
    store = new_store()
    for _ in range(122):
        put(store, b"leased", lease=7)
    put(store, b"deleted")
    delete(store, b"deleted")
    if is_watched:
        store.feed.activate(store.revision)
    return store


def state_of(store: Store) -> object:
    records = [
        (key, store.index.changes(key, 0, 1000, 1000)) for key in store.index.keys(b"", None)
    ]
    rows = store.backend.scan(KEY), store.backend.pending_rows, store.backend.pending_bytes
    return store.revision, records, rows, store.leases.by_key, store.feed.events, store.counts


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.lists(st.tuples(KEYS, VALUES), min_size=1, max_size=12), st.booleans())
def test_a_run_does_what_the_general_code_does(puts: list[tuple[bytes, bytes]], is_watched: bool):
    requests = [Put(key=key, value=value) for key, value in puts]
    general, batched = prepared_store(is_watched), prepared_store(is_watched)
    expected = [general.apply_put(request) for request in requests]
    keys, values = decode_run(request.SerializeToString() for request in requests)
    assert apply_put_run(batched, keys, values) == expected
    assert state_of(batched) == state_of(general)
