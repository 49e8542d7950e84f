"""Requests exactly at the compact revision and the current one, and for keys that were deleted."""

import pytest

from tests.actors.mvcc.stores import clean, compact, delete, new_store, put
from trioetcd.wire.errors import Compacted, FutureRevision
from trioetcd.wire.pb import etcdserverpb


def test_a_key_can_be_read_from_the_compact_revision_to_the_current_one():
    store = new_store()
    for revision in (2, 3, 4):
        put(store, b"a", b"%d" % revision)
    compact(store, 3)
    clean(store)
    for revision in (3, 4):
        [found] = etcdserverpb.RangeResponse.FromString(store.read_key_at(b"a", revision)).kvs
        assert found.value == b"%d" % revision
    for revision, error in ((2, Compacted), (5, FutureRevision)):
        with pytest.raises(error):
            store.read_key_at(b"a", revision)


def test_a_revision_cannot_be_compacted_twice():
    store = new_store()
    put(store, b"a")
    compact(store, 2)
    with pytest.raises(Compacted):
        compact(store, 2)


def test_a_deleted_key_is_not_alive():
    store = new_store()
    put(store, b"a")
    assert store.is_alive(b"a")
    delete(store, b"a")
    assert not store.is_alive(b"a")
