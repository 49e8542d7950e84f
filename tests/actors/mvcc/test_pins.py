"""A cursor keeps the rows of its revision from its first step to its end."""

import random
from collections.abc import Callable

import pytest

from tests.actors.mvcc.stores import commit, delete, new_store, put
from tests.actors.mvcc.transactions import apply_txn, txn_cursor
from trioetcd.actors.mvcc.compaction import BackgroundCompaction, CompactionTimes
from trioetcd.actors.mvcc.pins import Pins
from trioetcd.actors.mvcc.ranges import RangeCursor, Reading
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.txn_cursor import Cursor
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.support.invariant import InvariantBroken
from trioetcd.wire.support.log import NullLog

KEYS = 12


def filled(rounds: int = 3) -> Store:
    """Every key has a revision of each round."""
    store = new_store()
    for turn in range(rounds):
        for number in range(KEYS):
            put(store, b"k%02d" % number, b"%d" % turn)
    return store


def everything(revision: int = 0) -> pb.RangeRequest:
    return pb.RangeRequest(key=b"k", range_end=b"l", revision=revision)


def in_txn(*requests: pb.RangeRequest) -> pb.TxnRequest:
    return pb.TxnRequest(success=[pb.RequestOp(request_range=request) for request in requests])


def compact(store: Store, revision: int) -> None:
    store.apply_compaction(pb.CompactionRequest(revision=revision))


def clean(store: Store) -> bool:
    """Remove what may be removed; whether that was all."""
    cleaning = BackgroundCompaction(store, CompactionTimes(), lambda: 0.0, NullLog())
    while cleaning.step(3):
        pass
    return not store.is_compaction_due


def read(cursor: Cursor) -> bytes:
    while cursor.step():
        pass
    return cursor.body


type Begin = Callable[[Store, int], Cursor]
BEGINNINGS = pytest.mark.parametrize(
    "begin",
    [
        lambda store, revision: store.cursor(everything(revision)),
        lambda store, revision: txn_cursor(store, in_txn(everything(), everything(revision))),
    ],
    ids=["range", "transaction"],
)


@BEGINNINGS
def test_a_compaction_right_after_the_start_removes_no_pinned_rows(begin: Begin):
    store = filled()
    expected = read(begin(store, KEYS + 1))
    cursor = begin(store, KEYS + 1)
    compact(store, store.revision)
    assert not clean(store)
    assert read(cursor) == expected
    assert clean(store)


@BEGINNINGS
def test_the_pin_is_released_once_however_the_cursor_ends(begin: Begin):
    store = filled()
    read(begin(store, 5))
    assert len(store.pins) == 0
    never_started, broken_off, kept = begin(store, 5), begin(store, 5), begin(store, 5)
    broken_off.step()
    pins = []
    for cursor in (never_started, broken_off, never_started, broken_off):
        cursor.close()
        pins.append(len(store.pins))
    assert pins == [1, 1, 1, 1]  # that of `kept`
    with pytest.raises(InvariantBroken):
        never_started.step()
    read(kept)
    kept.close()
    assert not kept.step()
    assert len(store.pins) == 0


@BEGINNINGS
def test_a_revision_that_cannot_be_read_is_refused_and_not_pinned(begin: Begin):
    store = filled()
    compact(store, 20)
    with pytest.raises(Compacted):
        read(begin(store, 19))
    assert len(store.pins) == 0


@BEGINNINGS
def test_a_pin_at_the_compacted_revision_does_not_delay_compaction(begin: Begin):
    store = filled()
    expected = read(begin(store, 20))
    compact(store, 20)
    early = begin(store, 20)
    assert clean(store)
    assert read(early) == read(begin(store, 20)) == expected


def replace(store: Store, compacted: int) -> None:
    """As a leader's snapshot does: the same rows, and a compaction that is not known here."""
    newer = filled()
    compact(newer, compacted)
    assert clean(newer)
    commit(newer)
    store.backend.engine = newer.backend.engine
    store.backend.reload()
    store.restore()


@BEGINNINGS
@pytest.mark.parametrize("steps", [0, 1])
def test_a_cursor_continues_in_a_replaced_store_or_raises_compacted(
    begin: Begin, steps: int, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(RangeCursor.step, "__defaults__", (4,))
    store = filled()
    expected = read(begin(store, 20))
    can, cannot = begin(store, 20), begin(store, 19)
    for _ in range(steps):
        can.step()
        cannot.step()
    replace(store, compacted=20)
    assert read(can) == expected
    with pytest.raises(Compacted):
        read(cannot)
    assert len(store.pins) == 0


def test_a_range_read_in_one_step_needs_no_pin():
    store = filled()
    store.pins = NoPins()
    for reading in (Reading.AT_ONCE_IF_SHORT, Reading.AT_ONCE):
        cursor = store.cursor(everything(), reading, short_keys=KEYS)
        assert cursor.is_complete
        assert pb.RangeResponse.FromString(cursor.body).count == KEYS
    assert store.cursor(pb.RangeRequest(key=b"k01"), Reading.AT_ONCE_IF_SHORT).is_complete
    apply_txn(store, in_txn(everything(5)))
    with pytest.raises(AssertionError):
        store.cursor(everything(), Reading.AT_ONCE_IF_SHORT, short_keys=KEYS - 1)


class NoPins(Pins):
    def pin(self, revision: int):
        raise AssertionError(revision)


@pytest.mark.quick(8)
@pytest.mark.parametrize("seed", range(40))
def test_every_response_has_the_state_of_its_first_step(seed: int, monkeypatch: pytest.MonkeyPatch):
    """Puts, deletions, compactions and their removals go on between the steps of many cursors."""
    monkeypatch.setattr(RangeCursor.step, "__defaults__", (3,))
    rng = random.Random(seed)
    store = filled()
    cleaning = BackgroundCompaction(store, CompactionTimes(), lambda: 0.0, NullLog())
    reading: list[tuple[Cursor, bytes]] = []
    answers = 0
    for _ in range(600):
        match rng.randrange(8):
            case 0 | 1:
                put(store, b"k%02d" % rng.randrange(KEYS + 3), b"%d" % rng.randrange(100))
            case 2:
                delete(store, b"k%02d" % rng.randrange(KEYS))
            case 3 if store.compact_revision < store.revision - 1:
                compact(store, rng.randrange(max(store.compact_revision, 0) + 1, store.revision))
            case 4 if len(reading) < 10:
                request = everything(rng.randint(max(store.compact_revision, 1), store.revision))
                if rng.random() < 0.5:
                    expected = apply_txn(store, in_txn(request))[1]
                    reading.append((txn_cursor(store, in_txn(request)), expected))
                else:
                    expected = store.cursor(request, Reading.AT_ONCE).body
                    reading.append((store.cursor(request), expected))
            case 5 | 6 if reading:
                cursor, expected = reading[at := rng.randrange(len(reading))]
                if rng.random() < 0.05:
                    cursor.close()
                elif cursor.step():
                    continue
                else:
                    assert cursor.body == expected
                    answers += 1
                del reading[at]
            case _:
                cleaning.step(rng.randrange(1, 6))
    assert answers > 5
    for cursor, expected in reading:
        assert read(cursor) == expected
    while cleaning.step(5):
        pass
    assert len(store.pins) == 0
    assert not store.is_compaction_due


@pytest.mark.parametrize(("pinned", "is_finished"), [(19, False), (20, True), (21, True)])
def test_a_compaction_waits_exactly_for_the_pins_below_its_revision(pinned, is_finished):
    store = filled()
    with store.pins.pinned(pinned):
        compact(store, 20)
        assert clean(store) == is_finished
    assert clean(store)
