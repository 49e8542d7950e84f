"""Random histories, and histories of watches."""

import random
from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.sim.checks.history import (
    NEVER,
    Delete,
    Delivery,
    Event,
    Get,
    Operation,
    Put,
    ReadResult,
    Swap,
    WatchRecord,
    WriteResult,
)
from tests.sim.checks.linearizability import check_keys
from tests.sim.checks.operations import K, L, gone, op, put
from tests.sim.checks.serializability import check_replay, decided, log_of
from tests.sim.checks.violations import Violation
from tests.sim.checks.watches import check_watch
from tests.sim.workloads.locks import LockOwnership, check_ownerships

# -- Random histories


def served(rng: random.Random, clients: int = 4, count: int = 60):
    """A history as a correct server with one lock makes it, with its log."""
    time, revision = 0.0, 1
    state: dict[bytes, Event] = {}
    log: list[Event] = []
    history: list[Operation] = []
    free = dict.fromkeys(range(clients), 0.0)
    for number in range(count):
        client = min(free, key=free.__getitem__)
        called = max(free[client], time - rng.random())
        time = max(time, called) + rng.random() * 0.1
        key, value = rng.choice((K, L)), b"%d" % number
        request = rng.choice((Get(key), Put(key, value), Delete(key), Swap(key, None, value)))
        old = state.get(key)
        found = (
            ReadResult(revision, old.value, old.revision, old.version)
            if old
            else ReadResult(revision)
        )
        writes = isinstance(request, Put) or (isinstance(request, Swap) and old is None)
        lost = rng.random() < 0.1
        result: ReadResult | WriteResult = found
        if lost and rng.random() < 0.5:
            pass  # it never arrived
        elif writes:
            revision += 1
            version = old.version + 1 if old else 1
            state[key] = Event(revision, key, value, revision, version)
            log.append(state[key])
            result = WriteResult(revision)
        elif isinstance(request, Delete):
            revision += old is not None
            result = WriteResult(revision, int(old is not None))
            if state.pop(key, None):
                log.append(gone(revision, key))
        free[client] = time + rng.random()
        end = free[client]
        history.append(Operation(client, request, called, end, None if lost else result))
    return history, log


@pytest.mark.parametrize("seed", range(30))
def test_what_a_correct_server_does_passes(seed: int):
    history, log = served(random.Random(seed))
    assert check_keys(history) == {event.key for event in log}
    check_replay(history, log_of(log))


@pytest.mark.parametrize("seed", range(30))
def test_one_forged_result_among_many_is_found(seed: int):
    rng = random.Random(seed)
    history, log = served(rng)
    reads = [o for o in history if isinstance(o.result, ReadResult) and o.result.value is not None]
    victim = rng.choice(reads)
    assert isinstance(victim.result, ReadResult)
    victim.result = victim.result._replace(value=b"forged")
    with pytest.raises(Violation):
        check_keys(history)
    with pytest.raises(Violation):
        check_replay(history, log_of(log))


def test_the_log_decides_writes_whose_responses_were_lost():
    """A search that had to try each of them everywhere would not end."""
    history, log = [], [put(2, b"0")]
    for time in range(1, 100):
        last, value = log[-1], b"%d" % time
        if time % 2:
            seen = ReadResult(last.revision, last.value, last.revision, last.version)
            history.append(op(time, time + 2.5, Get(K), seen))
        else:
            history.append(op(time, NEVER, Put(K, value)))
            if time % 4:
                log.append(put(last.revision + 1, value, last.version + 1))
    history.append(op(0, 1, Put(K, b"0"), WriteResult(2)))
    check_keys(decided(history, log_of(log)))
    history[2] = op(3, 5.5, Get(K), ReadResult(3, b"4", 3, 2))
    with pytest.raises(Violation):
        check_keys(decided(history, log_of(log)))


# -- Watches


EVENTS = [put(2, b"1"), put(3, b"2", 2), put(3, b"a", key=L), gone(4), put(5, b"3")]


def watching(*deliveries: Delivery, start: int = 1, key: bytes = b"\0", end: bytes = b"\0"):
    return WatchRecord(start, key, end, list(deliveries))


def test_a_right_watch_passes():
    reported = check_watch(
        watching(
            Delivery(2, (EVENTS[0],)),
            Delivery(4, tuple(EVENTS[1:4])),
            Delivery(4),
            Delivery(5, (EVENTS[4],)),
        ),
        log_of(EVENTS),
        complete_to=5,
    )
    assert reported == [*EVENTS[:5]]


def test_a_watch_of_one_key_receives_no_other():
    reported = check_watch(
        watching(Delivery(3, (EVENTS[1],)), Delivery(4, (EVENTS[3],)), start=3, key=K, end=b""),
        log_of(EVENTS),
        complete_to=4,
    )
    assert reported == [EVENTS[1], EVENTS[3]]


def test_fragments_are_one_response():
    reported = check_watch(
        watching(
            Delivery(3, tuple(EVENTS[:2]), is_fragment=True),
            Delivery(3, (EVENTS[2],)),
        ),
        log_of(EVENTS),
        complete_to=3,
    )
    assert reported == [*EVENTS[:3]]


BAD_WATCHES: dict[str, Callable[[], WatchRecord]] = {
    "missing at the beginning": lambda: watching(Delivery(3, tuple(EVENTS[1:3]))),
    "missing in the middle": lambda: watching(Delivery(2, (EVENTS[0],)), Delivery(4, (EVENTS[3],))),
    "missing at the end": lambda: watching(Delivery(4, tuple(EVENTS[:4]))),
    "out of order": lambda: watching(
        Delivery(5, (EVENTS[0], EVENTS[3], EVENTS[1], EVENTS[2], EVENTS[4]))
    ),
    "responses out of order": lambda: watching(
        Delivery(5, tuple(EVENTS[3:])), Delivery(5, tuple(EVENTS[:3]))
    ),
    "told twice": lambda: watching(Delivery(5, tuple(EVENTS)), Delivery(5, (EVENTS[4],))),
    "twice in one response": lambda: watching(Delivery(5, (*EVENTS, EVENTS[4]))),
    "a revision in two responses": lambda: watching(
        Delivery(3, tuple(EVENTS[:2])), Delivery(5, tuple(EVENTS[2:]))
    ),
    "what never happened": lambda: watching(Delivery(5, (*EVENTS[:4], put(5, b"?")))),
    "events later than the header": lambda: watching(Delivery(4, tuple(EVENTS))),
    "progress that is not true": lambda: watching(
        Delivery(2, (EVENTS[0],)), Delivery(5), Delivery(5, tuple(EVENTS[1:]))
    ),
    "another's key": lambda: watching(Delivery(5, tuple(EVENTS)), key=K, end=b""),
    "before its start": lambda: watching(Delivery(5, tuple(EVENTS)), start=3),
    "a gap where it was resumed": lambda: watching(
        Delivery(3, tuple(EVENTS[:3])), Delivery(5, (EVENTS[4],))
    ),
}


@pytest.mark.parametrize("name", BAD_WATCHES)
def test_a_wrong_watch_is_found(name: str):
    with pytest.raises(Violation):
        check_watch(BAD_WATCHES[name](), log_of(EVENTS), complete_to=5)


def test_two_concurrent_lock_holders_are_detected():
    first, second = (
        LockOwnership("a", 5, began=1.0, ended=2.0),
        LockOwnership("b", 6, began=2.0, ended=3.0),
    )
    check_ownerships([first, second])
    with pytest.raises(Violation, match="at once"):
        check_ownerships([replace(first, ended=2.1), second])
    with pytest.raises(Violation, match="token"):
        check_ownerships([first, replace(second, token=5)])
