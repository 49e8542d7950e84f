"""The hash of the key space, compared with etcd's."""

import pytest

from tests.actors.mvcc.stores import (
    clean,
    compact,
    delete,
    hash_of,
    new_store,
    put,
    reopened,
    replaced,
)
from tests.actors.mvcc.transactions import apply_txn
from trioetcd.actors.backend.buckets import KEY, META, SCHEDULED_COMPACTION
from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.wire.errors import Compacted, FutureRevision
from trioetcd.wire.pb import etcdserverpb


def test_the_hash_is_the_same_as_in_etcd():
    """The vectors were read from etcd 3.4.23."""
    store = new_store()
    assert hash_of(store) == 1084519789
    put(store, b"foo", b"bar")
    assert hash_of(store) == 3305255506
    put(store, b"foo", b"bar2")
    request = etcdserverpb.TxnRequest()
    for key, value in ((b"a", b"1"), (b"b", b"2")):
        request.success.add().request_put.MergeFrom(etcdserverpb.PutRequest(key=key, value=value))
    request.success.add().request_delete_range.key = b"foo"
    apply_txn(store, request)
    assert hash_of(store) == 3735950036
    compact(store, 3)
    clean(store)
    assert hash_of(store) == 3444236414
    compact(store, 4)
    clean(store)
    assert hash_of(store) == 3947480343
    put(store, b"z", b"z")
    assert hash_of(store) == 3929785429


def test_a_revision_that_cannot_be_read_is_not_hashed():
    store = new_store()
    put(store, b"a")
    put(store, b"a")
    compact(store, 3)
    with pytest.raises(Compacted):
        KVHash(store, 2)
    with pytest.raises(FutureRevision):
        KVHash(store, 4)


def test_the_empty_put_of_a_bumped_revision_is_not_a_deletion():
    """Left by `etcdutl snapshot restore --bump-revision=1000`; the vectors are of etcd 3.5.1."""
    store = new_store()
    put(store, b"foo", b"bar")
    store.backend.put(KEY, row_key(1002, 0), b"")
    store.backend.put(META, SCHEDULED_COMPACTION, row_key(1002, 0))
    store = reopened(store)
    clean(store)
    assert store.revision == 1002
    assert hash_of(store) == 508424636
    put(store, b"foo", b"bar2")
    assert hash_of(store) == 3261644850


def test_a_hash_starts_again_when_the_store_is_replaced():
    store = new_store()
    for number in range(10):
        put(store, b"k%d" % number, b"old")
    run, late, present = KVHash(store, 11), KVHash(store, 11), KVHash(store)
    assert run.step(3)
    replaced(store, compacted=11)
    while run.step(3):
        pass
    assert (run.value, run.compact_revision) == (hash_of(store, 11), 11)
    assert late.step(3)
    assert present.step(3)
    replaced(store, compacted=15)
    with pytest.raises(Compacted):
        late.step(3)
    while present.step(3):
        pass
    assert (present.value, present.revision) == (hash_of(store), store.revision)


@pytest.mark.parametrize("is_any_alive", [False, True])
def test_the_search_for_a_live_key_takes_several_steps(is_any_alive: bool, monkeypatch):
    store = new_store()
    for number in range(20):
        put(store, b"%02d" % number)
    compact(store, store.revision)
    delete(store, b"00", b"19" if is_any_alive else b"20")
    expected = hash_of(store)
    monkeypatch.setattr("trioetcd.actors.mvcc.hash.SLICE_ROWS", 4)
    run = KVHash(store)
    assert len(list(iter(run.step, False))) >= 4
    assert run.value == expected
