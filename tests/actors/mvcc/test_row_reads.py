"""A reader of rows gives the result of an intact store or reports damage, and nothing else."""

import random
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from tests.actors.mvcc.stores import clean, commit, compact, delete, get, new_store, put, reopened
from tests.actors.mvcc.transactions import Delete, Put, Range, Txn, apply_txn, txn
from trioetcd.actors.apply.quotas import PrefixQuotas
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backup.state_hash import state_hash
from trioetcd.actors.mvcc.change_feed import Event
from trioetcd.actors.mvcc.chunk_cursor import ChunkCursor
from trioetcd.actors.mvcc.ranges import NO_LIMIT
from trioetcd.actors.mvcc.rows import parse_row_key, row_key
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.usage_scan import Place, read_slice
from trioetcd.wire.pb import etcdserverpb, quotapb

Compare = etcdserverpb.Compare
KEYS = [b"a", b"b", b"c", b"d"]
ALL = {"key": b"a", "range_end": b"z"}


def with_history() -> Store:
    """Rows of every kind, all in the database, and revisions with one or with several of them."""
    store = new_store()
    apply_txn(store, txn([Put(key=key, value=b"old") for key in KEYS]))
    put(store, b"a", b"new")
    delete(store, b"b", b"d")
    put(store, b"b", b"new")
    commit(store)
    return store


def catch_up(store: Store, first: int = 1, limit: int = 3) -> list[Event]:
    """All changes from a revision on, read in parts."""
    found: list[Event] = []
    sub = 0
    while events := store.events(first, store.revision, limit, sub):
        found += events
        first, sub = events[-1].main, events[-1].sub + 1
    return found


def stream(store: Store) -> bytes:
    cursor = ChunkCursor(Range(**ALL), store, 1 << 20)
    while cursor.step():
        pass
    return cursor.take_chunk()


def compared(**keys: bytes) -> Txn:
    return Txn(compare=[Compare(target=Compare.VALUE, result=Compare.LESS, value=b"z", **keys)])


def backup_hash(store: Store) -> int | None:
    auth, alarms = SimpleNamespace(revision=0), SimpleNamespace(get=list)
    return state_hash(SimpleNamespace(store=store, leases=(), auth=auth, alarms=alarms))


READERS: dict[str, Callable[[Store], object]] = {
    "get": lambda store: store.read_key(b"a"),
    "old get": lambda store: store.read_key_at(b"a", 2),
    "list": lambda store: get(store, b"a", b"z"),
    "old list": lambda store: get(store, b"a", b"z", revision=2),
    "cached list": lambda store: [store.apply_range(Range(**ALL)) for _ in range(3)],
    "stream": stream,
    "comparison": lambda store: apply_txn(store, compared(key=b"a")),
    "comparison of a range": lambda store: apply_txn(store, compared(**ALL)),
    "previous value of a put": lambda store: put(store, b"a", prev_kv=True),
    "previous values of a deletion": lambda store: delete(store, b"a", b"z", prev_kv=True),
    "kept value": lambda store: (put(store, b"a", b"", ignore_value=True), store.read_key(b"a")),
    "quota": lambda store: PrefixQuotas(store, None).set(quotapb.SetRequest(max_keys=9)),
    "usage": lambda store: read_slice(store, Place(b""), None),
    "catch-up by lookups": lambda store: store.events_of(KEYS, 1, store.revision),
    "catch-up in one scan": lambda store: catch_up(store, limit=NO_LIMIT),
    "catch-up in parts": catch_up,
    "hash of the backup": backup_hash,
    "startup": lambda store: catch_up(reopened(store)),
}


def flipped(data: bytes, bit: int) -> bytes:
    return (int.from_bytes(data, "big") ^ 1 << bit).to_bytes(len(data), "big")


DAMAGES: dict[str, Callable[[dict[bytes, bytes], bytes], object]] = {
    "flipped": lambda rows, row: rows.update({row: flipped(rows[row], 0)}),
    "zeroed": lambda rows, row: rows.update({row: bytes(len(rows[row]))}),
    "emptied": lambda rows, row: rows.update({row: b""}),
    "lost": lambda rows, row: rows.pop(row),
    "renumbered": lambda rows, row: rows.update({flipped(row, 76): rows.pop(row)}),
    "retyped": lambda rows, row: rows.update({row[:17] + b"t"[len(row) - 17 :]: rows.pop(row)}),
    "another row's": lambda rows, row: rows.update({row: rows[min(rows.keys() - {row})]}),
}


@pytest.mark.parametrize("damage", DAMAGES)
@pytest.mark.parametrize("reader", READERS)
def test_a_damaged_row_changes_no_result(reader: str, damage: str):
    expected, reported = READERS[reader](with_history()), 0
    for row in with_history().backend.engine._buckets[KEY]:
        store = with_history()
        DAMAGES[damage](store.backend.engine._buckets[KEY], row)
        try:
            assert READERS[reader](store) == expected
        except DatabaseDamaged:
            reported += 1
    assert reported


@pytest.mark.parametrize(
    "misread",
    [
        lambda rows, everything: rows[::-1],
        lambda rows, everything: rows[:1] + rows,
        lambda rows, everything: everything[:1] + rows,
        lambda rows, everything: rows + everything[-1:],
    ],
    ids=["reversed", "repeated", "earlier", "later"],
)
def test_a_scan_that_is_led_to_intact_rows_in_the_wrong_place_reports_damage(misread):
    store = with_history()
    scan = store.backend.scan
    store.backend.scan = lambda *arguments: misread(scan(*arguments), scan(KEY))
    with pytest.raises(DatabaseDamaged):
        store.events(3, 4, NO_LIMIT)


@pytest.mark.parametrize("size", [254, 255, 256, 257])
def test_the_last_row_of_a_large_revision_is_missed_also_at_the_compact_revision(size: int):
    store = new_store()
    apply_txn(store, txn([Put(key=b"%d" % number) for number in range(size)]))
    compact(store, 2)
    clean(store)
    for one in (store, reopened(store)):
        assert len(catch_up(one, 2, 100)) == size
        rows = one.backend.engine._buckets[KEY]
        last, value = rows.popitem()
        with pytest.raises(DatabaseDamaged):
            catch_up(one, 2, 100)
        rows[last] = value


def test_the_watchers_get_no_part_of_a_transaction_that_has_met_a_damaged_row():
    store = with_history()
    store.change_feed.activate(store.revision)
    store.backend.engine._buckets[KEY][row_key(3, 0)] = b"damaged"
    put(store, b"whole")
    with pytest.raises(DatabaseDamaged):
        apply_txn(store, txn([Put(key=b"first"), Range(key=b"a"), Put(key=b"second")]))
    assert [event.key for event in store.change_feed.drain(store.revision)[1]] == [b"whole"]


@pytest.mark.parametrize("seed", range(20))
def test_an_intact_store_raises_no_alarm_whatever_gaps_its_history_has(seed: int):
    """A salvage leaves gaps anywhere.  A compaction leaves one if a key has changed twice."""
    rng, store = random.Random(seed), new_store()
    for _ in range(80):
        key, action = rng.choice(KEYS), rng.random()
        if action < 0.7:
            choices = [Put(key=key), Put(key=rng.choice(KEYS)), Delete(key=key, range_end=b"\0")]
            apply_txn(store, txn(rng.choices(choices, k=rng.randrange(1, 5))))
        elif action < 0.85 and store.revision > store.compact_revision:
            compact(store, rng.randint(max(store.compact_revision + 1, 1), store.revision))
            if rng.random() < 0.7:
                clean(store, 2)
        else:
            for row, _ in store.backend.scan(KEY):
                if rng.random() < 0.1:
                    store.backend.delete(KEY, row)
            store = reopened(store)
        first = max(store.compact_revision, 0)
        stored = [parse_row_key(row)[::2] for row, _ in store.backend.scan(KEY, row_key(first, 0))]
        assert [event[:2] for event in catch_up(store, first, rng.choice([1, 3, 99]))] == stored
        get(store, b"a", b"z", revision=first)
