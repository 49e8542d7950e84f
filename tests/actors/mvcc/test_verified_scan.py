"""Whatever reads all rows finds a damaged one, and mistakes no other change for damage."""

import random
from functools import partial

import pytest

from tests.actors.mvcc.stores import clean, commit, compact, delete, hash_of, new_store, put
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.mvcc.hash import short_hash
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.actors.mvcc.verified_scan import VerifiedScan
from trioetcd.server.storage.old_revisions import measure

READERS = {
    "hash": hash_of,
    "earlier hash": partial(hash_of, revision=7),
    "short hash": partial(short_hash, revision=0),
    "old revisions": lambda store: run_to_end(measure(store)),
}


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize("revision", [5, 21])
def test_a_damaged_value_is_found(reader: str, revision: int):
    store = new_store()
    for number in range(20):
        put(store, b"k%d" % (number % 3), b"right")
    compact(store, 6)
    clean(store)
    commit(store)
    put(store, b"uncommitted")
    READERS[reader](store)
    rows, key = store.backend.engine._buckets[KEY], row_key(revision, 0)
    rows[key] = rows[key].replace(b"right", b"wrong")
    with pytest.raises(DatabaseDamaged, match="checksum mismatch"):
        READERS[reader](store)


def test_writes_commits_and_compactions_during_a_scan_are_no_damage():
    rng, store, passes = random.Random(1), new_store(), 0
    scan = VerifiedScan(store.backend, store.revision)
    for _ in range(3000):
        rng.choice((put, put, delete))(store, b"k%d" % rng.randrange(8))
        if rng.random() < 0.1 and store.revision > store.compact_revision:
            compact(store, store.revision)
            clean(store)
        if rng.random() < 0.3:
            commit(store)
        scan.page(4)
        if scan.is_done:
            scan, passes = VerifiedScan(store.backend, store.revision), passes + 1
    assert passes > 300
