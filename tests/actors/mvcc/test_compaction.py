"""Removal of compacted rows."""

import pytest

from tests.actors.mvcc.stores import clean, compact, delete, new_store, put, reopened
from trioetcd.actors.mvcc.compaction import Compaction
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.wire.pb import mvccpb


def test_a_compaction_survives_a_crash_half_way():
    store = new_store()
    for value in range(5):
        for key in (b"a", b"b", b"c"):
            put(store, key, b"%d" % value)
    delete(store, b"c")
    put(store, b"a", b"last")
    compact(store, store.revision)
    Compaction(store).step(1)
    again = reopened(store)
    assert again.is_compaction_due
    assert again.compact_revision == store.revision
    clean(again)
    rows = again.backend.scan("key")
    assert [mvccpb.KeyValue.FromString(row).key for _, row in rows] == [b"b", b"a"]
    assert again.revision == store.revision


def test_a_deletion_at_the_compacted_revision_can_still_be_watched():
    store = new_store()
    put(store, b"a")
    delete(store, b"a")
    compact(store, 3)
    clean(store)
    assert [(e.main, e.key, e.dead) for e in store.events(3, 3, 10)] == [(3, b"a", True)]
    put(store, b"b")
    compact(store, 4)
    clean(store)
    assert [key for key, _ in store.backend.scan("key")] == [row_key(4, 0)]


@pytest.mark.parametrize("work", [1, 2, 9, 10])
def test_a_key_with_more_revisions_than_one_step_removes_is_compacted_completely(work: int):
    store = new_store()
    for value in range(10):
        put(store, b"a", b"%d" % value)
    compact(store, store.revision)
    compaction = Compaction(store)
    while compaction.step(work):
        pass
    assert [key for key, _ in store.backend.scan("key")] == [row_key(store.revision, 0)]
