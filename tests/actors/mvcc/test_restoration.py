"""A store restored in slices is the same as one restored in a single step."""

import pytest

from tests.actors.mvcc.stores import commit, new_store, put
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.mvcc.key_set import KeySet
from trioetcd.actors.mvcc.step_limits import SORTED_ITEMS
from trioetcd.actors.mvcc.store import RESTORED_ROWS, read_state
from trioetcd.wire.pb import etcdserverpb

KEYS = 30_000


@pytest.mark.slow
def test_no_step_of_a_restore_reads_or_sorts_many_keys(monkeypatch: pytest.MonkeyPatch):
    """A heartbeat that comes in between waits for one step."""
    store = new_store()
    for number in range(KEYS):
        put(store, b"%x" % (number * 7919 % KEYS))
    put(store, b"1")
    for gone in (b"2", b"3"):
        store.apply_delete_range(etcdserverpb.DeleteRangeRequest(key=gone))
    commit(store)

    rows = Backend(store.backend.engine)
    looked_at, steps = [0], []
    scan, update = rows.scan, KeySet.update

    def counted_scan(*asked):
        found = scan(*asked)
        looked_at[0] += len(found)
        return found

    def counted_update(self, keys):
        looked_at[0] += len(keys)
        update(self, keys)

    monkeypatch.setattr(rows, "scan", counted_scan)
    monkeypatch.setattr(KeySet, "update", counted_update)
    work = read_state(rows)
    while True:
        looked_at[0] = 0
        try:
            next(work)
        except StopIteration as end:
            found = end.value
            break
        steps.append(looked_at[0])
    assert max(steps) == RESTORED_ROWS
    assert sum(steps) == (KEYS + 3) + KEYS  # read; put in order
    assert max(steps[-KEYS // SORTED_ITEMS :]) <= SORTED_ITEMS

    assert found.revision == store.revision
    assert found.index.keys(b"", None, KEYS) == store.index.keys(b"", None, KEYS)
    every = found.index.all_keys(b"", None, KEYS)
    assert every == store.index.all_keys(b"", None, KEYS)
    assert len(every) == KEYS
    for revision in (2, KEYS // 2, store.revision):
        for key in every[::100]:
            assert found.index.at(key, revision) == store.index.at(key, revision)
