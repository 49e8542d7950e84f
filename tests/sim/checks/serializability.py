"""Checks a history against the log of all changes, which is ordered by revision.

Four rules together are strict serializability, also of transactions, and need one pass instead of a
search.  Every acknowledged write is in the log at its revision.  Every change was requested, once.
Every read agrees with the changes up to its revision.  Revisions never run against time.  A lost
write, a stale read, a write applied twice and a split brain each break one of the rules.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from tests.sim.checks.history import (
    Delete,
    Event,
    Get,
    Operation,
    Put,
    PutAll,
    ReadResult,
    Request,
    Swap,
    WriteResult,
    has_changed_keys,
    is_serializable,
)
from tests.sim.checks.violations import (
    LostWrite,
    StaleRead,
    UnrequestedWrite,
    Violation,
    WrongResult,
)

type Log = Mapping[int, Sequence[Event]]  # what happened at each revision
FIRST_REVISION = 1  # of an empty store


def log_of(events: Iterable[Event]) -> dict[int, tuple[Event, ...]]:
    """Events by revision.  Raises Violation if a revision has a key twice, or one is missing."""
    log: dict[int, tuple[Event, ...]] = {}
    for event in events:
        log[event.revision] = (*log.get(event.revision, ()), event)
    for revision, changes in log.items():
        if len({event.key for event in changes}) < len(changes):
            raise Violation(f"revision {revision} changes a key twice: {changes}")
    if log and sorted(log) != list(range(FIRST_REVISION + 1, max(log) + 1)):
        raise Violation(f"the log has gaps: {sorted(log)}")
    return log


def check_replay(
    operations: Sequence[Operation],
    log: Log,
    expired: Iterable[bytes] = (),
    others: bytes | tuple[bytes, ...] | None = None,
) -> None:
    """`expired` are keys that a lease's expiry may delete; keys that begin with
    `others` are changed by clients whose operations are not in the history.

    Raises:
        Violation
    """
    may_vanish = frozenset(expired)
    states = _States(log)
    open_changes = {
        revision: tuple(changes)
        for revision, changes in log.items()
        if others is None or not changes[0].key.startswith(others)
    }
    for one in operations:
        if isinstance(one.result, WriteResult):
            _check_write(one, one.result, states, open_changes)
        elif isinstance(one.result, ReadResult):
            _check_read(one, one.result, states)
    _explain(open_changes, operations, may_vanish, states)
    check_time(operations)


def decided(operations: Iterable[Operation], log: Log) -> Iterator[Operation]:
    """Fill in the outcome of unknown writes from the log: done at a revision, or never.

    So a search need not try each of them everywhere.  Deletions cannot be told apart, and stay
    unknown.
    """
    done = {
        (event.key, event.value): revision for revision, events in log.items() for event in events
    }
    for one in operations:
        mark = _mark(one.request)
        if one.is_known or mark is None:
            yield one
        elif mark in done:
            yield replace(one, result=WriteResult(done[mark]))


class _States:
    """The state of each key at each revision."""

    def __init__(self, log: Log) -> None:
        self.last = max(log, default=FIRST_REVISION)
        self._revisions: dict[bytes, list[int]] = {}
        self._events: dict[bytes, list[Event]] = {}
        self._keys: list[bytes] | None = None  # in order, once they are needed
        for revision in sorted(log):
            for event in log[revision]:
                self._check_version(event)
                self._revisions.setdefault(event.key, []).append(revision)
                self._events.setdefault(event.key, []).append(event)

    def _check_version(self, event: Event) -> None:
        before = self.at(event.key, event.revision - 1)
        if event.value is None:
            if before is None:
                raise WrongResult(f"{event} deletes what is not there")
        elif event.version != (1 if before is None else before.version + 1):
            raise WrongResult(f"{event} does not follow {before}")

    def at(self, key: bytes, revision: int) -> Event | None:
        """The newest change of a key up to a revision; None if it is not there."""
        place = bisect_right(self._revisions.get(key, []), revision)
        event = self._events[key][place - 1] if place else None
        return None if event is None or event.value is None else event

    def deleted_by(self, request: Delete, revision: int) -> list[bytes]:
        """The keys that a deletion removes if it is done at `revision`, in order."""
        if not request.range_end:
            keys = [request.key]
        else:
            if self._keys is None:
                self._keys = sorted(self._events)
            first = bisect_left(self._keys, request.key)
            keys = self._keys[first : bisect_left(self._keys, request.range_end)]
        return [key for key in keys if self.at(key, revision - 1) is not None]


def _check_write(
    one: Operation,
    result: WriteResult,
    states: _States,
    open_changes: dict[int, tuple[Event, ...]],
) -> None:
    request = one.request
    if isinstance(request, Delete) and not result.deleted:
        if found := states.deleted_by(request, result.revision + 1):
            raise WrongResult(f"{one} found nothing, but {found[:3]} were there")
        return
    _check_comparison(one, result.revision, states)
    changes = open_changes.pop(result.revision, None)
    if changes is None or not _explains(request, changes, states):
        raise LostWrite(f"{one} was acknowledged; the log has {changes} there")
    if isinstance(request, Delete) and result.deleted != len(changes):
        raise WrongResult(f"{one} deleted {len(changes)}")


def _check_comparison(one: Operation, revision: int, states: _States) -> None:
    if isinstance(one.request, Swap):
        before = states.at(one.request.key, revision - 1)
        if (before.value if before else None) != one.request.expected:
            raise WrongResult(f"{one} was done, but before it there was {before}")


def _check_read(one: Operation, result: ReadResult, states: _States) -> None:
    assert isinstance(one.request, Get | Swap)
    if result.revision > states.last:
        raise LostWrite(f"{one} saw revision {result.revision}; the log ends at {states.last}")
    seen = states.at(one.request.key, result.revision)
    wanted = (None, 0, 0) if seen is None else (seen.value, seen.revision, seen.version)
    if result[1:] != wanted:
        raise WrongResult(f"{one} at a revision where there was {seen}")
    if isinstance(one.request, Swap) and result.value == one.request.expected:
        raise WrongResult(f"{one} was refused, but had what it expected")


def _explains(request: Request, changes: Sequence[Event], states: _States) -> bool:
    made = [(event.key, event.value) for event in changes]
    match request:
        case Put(key, value, lease):
            return made == [(key, value)] and changes[0].lease == lease
        case Swap(key, _, value):
            return made == [(key, value)]
        case Delete():
            deleted = states.deleted_by(request, changes[0].revision)
            return made == [(key, None) for key in deleted]
        case PutAll(pairs):
            return sorted(made, key=lambda one: one[0]) == sorted(pairs)
    return False


def _explain(
    changes: dict[int, tuple[Event, ...]],
    operations: Sequence[Operation],
    may_vanish: frozenset[bytes],
    states: _States,
) -> None:
    """Match the changes that no known write made with unknown writes, one each.

    Values are unique to the write that puts them, so a put is recognized by its value.
    """
    unknown = [one for one in operations if not one.is_known]
    deleted: list[Sequence[Event]] = []
    by_value = {_mark(one.request): one for one in unknown if _mark(one.request)}
    done = Horizon.of(operations)
    for revision, events in sorted(changes.items()):
        if all(event.value is None and event.key in may_vanish for event in events):
            continue
        first = events[0]
        if first.value is None:
            deleted.append(events)
            continue
        cause = by_value.pop((first.key, first.value), None)
        if cause is None or not _explains(cause.request, events, states):
            raise UnrequestedWrite(f"no client asked for {events}, or it was done twice")
        _check_comparison(cause, revision, states)
        if revision <= done.before(cause.called):
            raise UnrequestedWrite(f"{events} came before it was asked for: {cause}")
    _explain_deletions(deleted, unknown, states, done)


def _explain_deletions(
    deleted: Sequence[Sequence[Event]],
    unknown: Iterable[Operation],
    states: _States,
    done: Horizon,
) -> None:
    """Match each deletion with an operation that may have caused it (a bipartite matching)."""
    asked = [
        (one.request, done.before(one.called)) for one in unknown if isinstance(one.request, Delete)
    ]
    taken: dict[int, int] = {}  # cause -> deletion
    causes = [
        [
            number
            for number, (request, before) in enumerate(asked)
            if before < events[0].revision
            and request.covers(events[0].key)
            and _explains(request, events, states)
        ]
        for events in deleted
    ]

    def has_cause(deletion: int, tried: set[int]) -> bool:
        """Whether it finds a cause, for which other deletions may change to another of theirs."""
        for cause in causes[deletion]:
            if cause not in tried:
                tried.add(cause)
                if cause not in taken or has_cause(taken[cause], tried):
                    taken[cause] = deletion
                    return True
        return False

    for deletion, events in enumerate(deleted):
        if not has_cause(deletion, set()):
            raise UnrequestedWrite(f"no client asked for {events}")


def _mark(request: Request) -> tuple[bytes, bytes] | None:
    if isinstance(request, Put | Swap):
        return request.key, request.value
    if isinstance(request, PutAll):
        return request.pairs[0]
    return None


class Horizon:
    """The latest revision that was known to a client at a time."""

    def __init__(self, told: Iterable[tuple[float, int]]) -> None:
        """`told` has times and the revisions that clients learned then."""
        self._times: list[float] = []
        self._revisions: list[int] = []
        highest = 0
        for time, revision in sorted(told):
            highest = max(highest, revision)
            self._times.append(time)
            self._revisions.append(highest)

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> Horizon:
        return cls((one.returned, one.result.revision) for one in operations if one.result)

    def before(self, time: float) -> int:
        # What returned at this very moment may have been at once with it.
        place = bisect_left(self._times, time)
        return self._revisions[place - 1] if place else 0


def check_time(operations: Sequence[Operation]) -> None:
    """Check that an operation saw the revisions of all that had ended before; a write follows them.

    Raises:
        Violation
    """
    done = Horizon.of(operations)
    for one in operations:
        if one.result is None or is_serializable(one):
            continue
        known = done.before(one.called)
        changed = has_changed_keys(one)
        if one.result.revision < known or (changed and one.result.revision == known):
            kind = LostWrite if changed else StaleRead
            raise kind(f"{one}, but revision {known} had been seen before it was called")
