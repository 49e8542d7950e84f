"""Histories of single keys that are linearizable, and such that are not."""

import pytest

from tests.sim.checks.history import (
    Delete,
    Get,
    Operation,
    Put,
    PutAll,
    ReadResult,
    Swap,
    WriteResult,
)
from tests.sim.checks.linearizability import check_keys
from tests.sim.checks.operations import K, L, gone, op, put
from tests.sim.checks.serializability import check_replay, check_time, log_of
from tests.sim.checks.violations import Violation

GOOD = {
    "nothing": ([], []),
    "a put is read": (
        [op(0, 1, Put(K, b"1"), WriteResult(2)), op(2, 3, Get(K), ReadResult(2, b"1", 2, 1))],
        [put(2, b"1")],
    ),
    "a read at once with a put may see either": (
        [
            op(0, 9, Put(K, b"1"), WriteResult(2)),
            op(1, 2, Get(K), ReadResult(1), 2),
            op(3, 4, Get(K), ReadResult(2, b"1", 2, 1), 3),
        ],
        [put(2, b"1")],
    ),
    "an unknown put that happened late": (
        [
            op(0, 1, Put(K, b"1")),
            op(2, 3, Get(K), ReadResult(1), 2),
            op(4, 5, Get(K), ReadResult(2, b"1", 2, 1), 2),
        ],
        [put(2, b"1")],
    ),
    "an unknown put that never happened": (
        [op(0, 1, Put(K, b"1")), op(2, 3, Get(K), ReadResult(1), 2)],
        [],
    ),
    "swaps that fit and one that does not": (
        [
            op(0, 1, Swap(K, None, b"1"), WriteResult(2)),
            op(2, 3, Swap(K, b"1", b"2"), WriteResult(3)),
            op(4, 5, Swap(K, b"1", b"3"), ReadResult(3, b"2", 3, 2)),
        ],
        [put(2, b"1"), put(3, b"2", 2, create_revision=2)],
    ),
    "a deletion, and one of nothing": (
        [
            op(0, 1, Put(K, b"1"), WriteResult(2)),
            op(2, 3, Delete(K), WriteResult(3, 1)),
            op(4, 5, Delete(K), WriteResult(3, 0)),
            op(6, 7, Put(K, b"2"), WriteResult(4)),
            op(8, 9, Get(K), ReadResult(4, b"2", 4, 1)),
        ],
        [put(2, b"1"), gone(3), put(4, b"2")],
    ),
    "two keys in one transaction": (
        [op(0, 1, PutAll(((K, b"1"), (L, b"2"))), WriteResult(2))],
        [put(2, b"1"), put(2, b"2", key=L)],
    ),
}
BAD = {
    "a stale read": (
        [
            op(0, 1, Put(K, b"1"), WriteResult(2)),
            op(2, 3, Put(K, b"2"), WriteResult(3)),
            op(4, 5, Get(K), ReadResult(2, b"1", 2, 1), 2),
        ],
        [put(2, b"1"), put(3, b"2", 2)],
    ),
    "a lost write": (
        [op(0, 1, Put(K, b"1"), WriteResult(2)), op(2, 3, Get(K), ReadResult(2), 2)],
        [],
    ),
    "reads that go back": (
        [
            op(0, 9, Put(K, b"1"), WriteResult(2)),
            op(1, 2, Get(K), ReadResult(2, b"1", 2, 1), 2),
            op(3, 4, Get(K), ReadResult(1), 3),
        ],
        [put(2, b"1")],
    ),
    "a split brain: two swaps of one value": (
        [
            op(0, 1, Put(K, b"0"), WriteResult(2)),
            op(2, 9, Swap(K, b"0", b"1"), WriteResult(3), 1),
            op(2, 9, Swap(K, b"0", b"2"), WriteResult(3), 2),
        ],
        [put(2, b"0"), put(3, b"1", 2)],
    ),
    "a split brain: one revision, two values": (
        [
            op(0, 9, Put(K, b"1"), WriteResult(2), 1),
            op(0, 9, Put(K, b"2"), WriteResult(2), 2),
        ],
        [put(2, b"1")],
    ),
    "a write applied twice": (
        [
            op(0, 1, Put(K, b"1"), WriteResult(2)),
            op(2, 3, Get(K), ReadResult(3, b"1", 3, 2)),
        ],
        [put(2, b"1"), put(3, b"1", 2)],
    ),
    "an unknown put done before it was asked for": (
        [
            op(0, 1, Get(K), ReadResult(2, b"1", 2, 1)),
            op(2, 3, Put(K, b"1")),
        ],
        [put(2, b"1")],
    ),
    "a value from nowhere": (
        [op(0, 1, Get(K), ReadResult(2, b"?", 2, 1))],
        [put(2, b"?")],
    ),
    "a deletion that deletes nothing": (
        [op(0, 1, Put(K, b"1"), WriteResult(2)), op(2, 3, Delete(K), WriteResult(2, 0))],
        [put(2, b"1")],
    ),
    "a swap that should have been done": (
        [
            op(0, 1, Put(K, b"1"), WriteResult(2)),
            op(2, 3, Swap(K, b"1", b"2"), ReadResult(2, b"1", 2, 1)),
        ],
        [put(2, b"1")],
    ),
    "a version that skips": (
        [
            op(0, 1, Put(K, b"1"), WriteResult(2)),
            op(2, 3, Get(K), ReadResult(2, b"1", 2, 3)),
        ],
        [put(2, b"1", 3)],
    ),
    "a deleted key comes back": (
        [
            op(0, 1, Put(K, b"1"), WriteResult(2)),
            op(2, 3, Delete(K), WriteResult(3, 1)),
            op(4, 5, Get(K), ReadResult(3, b"1", 2, 1)),
        ],
        [put(2, b"1"), gone(3)],
    ),
}


@pytest.mark.parametrize("name", GOOD)
def test_a_right_history_passes(name: str):
    history, events = GOOD[name]
    assert check_keys(history) >= {event.key for event in events}
    check_replay(history, log_of(events))


@pytest.mark.parametrize("name", BAD)
def test_a_wrong_history_is_not_linearizable(name: str):
    with pytest.raises(Violation):
        check_keys(BAD[name][0])


@pytest.mark.parametrize("name", BAD)
def test_a_wrong_history_does_not_fit_the_log(name: str):
    history, events = BAD[name]
    with pytest.raises(Violation):
        check_replay(history, log_of(events))


def test_half_a_transaction_does_not_fit_the_log():
    history = [op(0, 1, PutAll(((K, b"1"), (L, b"2"))), WriteResult(2))]
    with pytest.raises(Violation):
        check_replay(history, log_of([put(2, b"1")]))


def test_a_transaction_seen_in_parts_runs_against_time():
    """Each key for itself is fine: only the revisions show it."""
    history = [
        op(0, 9, PutAll(((K, b"1"), (L, b"2"))), WriteResult(2)),
        op(1, 2, Get(K), ReadResult(2, b"1", 2, 1), 2),
        op(3, 4, Get(L), ReadResult(1), 2),
    ]
    check_keys(history[:2])
    with pytest.raises(Violation):
        check_time(history)


def both(result: WriteResult | None = None) -> Operation:
    return op(2, 3, Delete(K, L + b"\0"), result)


def test_a_deletion_of_a_range_takes_all_that_is_in_it():
    puts = op(0, 1, PutAll(((K, b"1"), (L, b"2"))), WriteResult(2))
    made = [put(2, b"1"), put(2, b"2", key=L)]
    whole = log_of([*made, gone(3), gone(3, key=L)])
    half = log_of([*made, gone(3)])
    for result in (None, WriteResult(3, 2)):
        check_replay([puts, both(result)], whole)
        with pytest.raises(Violation):
            check_replay([puts, both(result)], half)
    for wrong in (WriteResult(3, 1), WriteResult(2, 0)):
        with pytest.raises(Violation):
            check_replay([puts, both(wrong)], whole)


def test_every_deletion_needs_a_request_of_its_own():
    """Two of unknown fate could both have done the first; only one of them the second."""
    puts = [
        op(0, 1, Put(K, b"1"), WriteResult(2)),
        op(4, 5, PutAll(((K, b"2"), (L, b"3"))), WriteResult(4)),
    ]
    log = log_of(
        [put(2, b"1"), gone(3), put(4, b"2"), put(4, b"3", key=L), gone(5), gone(5, key=L)]
    )
    lone = op(2, 3, Delete(K), None)
    check_replay([*puts, both(), lone], log)
    check_replay([*puts, lone, both()], log)
    with pytest.raises(Violation, match="no client asked"):
        check_replay([*puts, both()], log)


def test_a_log_without_one_revision_is_refused():
    with pytest.raises(Violation, match="gaps"):
        log_of([put(2, b"1"), put(4, b"2")])


def test_only_a_leased_key_may_vanish():
    history = [op(0, 1, Put(K, b"1", lease=7), WriteResult(2))]
    log = log_of([put(2, b"1", lease=7), gone(3)])
    check_replay(history, log, expired=[K])
    with pytest.raises(Violation, match="no client asked"):
        check_replay(history, log)
