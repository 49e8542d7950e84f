"""Catch-up: watchers that read history, many at once and in bounded steps.

Reading history costs the same for one watcher as for hundreds, so they read in rounds.  A round has
the next watcher of the queue, and those that need nothing older and nothing much newer; they share
one pass over the rows.  A round ends when it has caught up.  After STEPS_PER_ROUND it ends as well,
and its watchers go to the back of the queue, so a watcher that starts a million revisions ago does
not delay the others for long.  In the queue clients take turns, however many watchers each has.

Most watchers have missed nothing, or a few events.  The store's index finds those at once, without
reading changes of other keys, of which one transaction may have a million.  Clients that resume
together have often missed the same events, and the watchers of one step then share a lookup.
Source: etcd server/storage/mvcc/watchable_store.go (syncWatchers, whose "unsynced" these are).
"""

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Protocol

from trioetcd.actors.mvcc.change_feed import FEW_BYTES, Event
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES
from trioetcd.actors.watch.key_interest import Interest, Interests, Previous
from trioetcd.actors.watch.watcher import Client, State, Watcher

# Lookups keep pace with the watches that a batch of connections creates.  A client then gets its
# missed events in the same write as the response to its request.
LOOKED_UP_WATCHERS = 100  # in one step
LOOKED_UP_KEYS = 25_000  # examined in one step: a few milliseconds
KEYS_PER_CHANGE = 50  # of LOOKED_UP_KEYS, for a change that is read and encoded
WATCHERS_PER_ROUND = 512  # etcd's
STEPS_PER_ROUND = 8
LOOKUP_STEPS = 10  # before a round begins, so that it has many watchers; then they alternate
CHANGES_PER_STEP = 1000  # etcd's maximum of revisions in one batch
FIRST_CHANGES = 64  # in the first step; the limit doubles while the values are small
STEP_BYTES = 1 << 20  # of changes; a step that has more halves the limit of the next one
MATCH_BYTES = 128  # of STEP_BYTES, for a change in an interest: ranges may overlap many times
RESPONSE_BYTES = 1 << 20  # of events; only a single revision may have more. Clients accept 4 MiB

# Sends events to watchers, with the revision for the header; returns the watchers whose sink is
# full.
type Send = Callable[[Collection[Watcher], list[bytes], int], list[Watcher]]


class EventSource(Protocol):
    """The store, as far as catch-up reads it."""

    @property
    def revision(self) -> int: ...

    @property
    def compact_revision(self) -> int: ...

    def events(self, first: int, last: int, limit: int, sub: int) -> list[Event]:
        """Return the earliest changes with first <= main <= last; see `Store.events`."""
        ...

    def keys_with_history(self, key: bytes, end: bytes | None) -> list[bytes] | None:
        """Return the keys to look up for a key or range; see `Store.keys_with_history`."""
        ...

    def events_of(self, keys: list[bytes], first: int, last: int) -> list[Event] | None:
        """Return the changes of a few keys, found in the index; see `Store.events_of`."""
        ...


@dataclass(slots=True)
class StepResult:
    """Watchers for which a step has read, and those that have left the catch-up."""

    served: list[Watcher] = field(default_factory=list)
    caught_up: list[Watcher] = field(default_factory=list)  # they have reached the store's revision
    blocked: list[Watcher] = field(default_factory=list)
    compacted: list[Watcher] = field(default_factory=list)  # they need compacted changes


@dataclass(slots=True)
class _Lookup:
    """What the index has found for the watchers with the same keys, options and next revision."""

    cost: int  # of LOOKED_UP_KEYS
    reached: int | None  # the revision up to which it has all events; None: a round is needed
    missed: Interest | None = None  # with these events, if there are any
    size: int = 0  # of STEP_BYTES, for each watcher


class _FairQueue:
    """Watchers in the order of their arrival for each client; clients take turns."""

    def __init__(self) -> None:
        self._of: OrderedDict[Client, OrderedDict[Watcher, None]] = OrderedDict()
        self.size = 0

    def __len__(self) -> int:
        return self.size

    def __contains__(self, watcher: Watcher) -> bool:
        return watcher in self._of.get(watcher.stream.client, ())

    def __iter__(self) -> Iterator[Watcher]:
        return chain.from_iterable(self._of.values())

    def add(self, watcher: Watcher) -> None:
        own = self._of.get(watcher.stream.client)
        if own is None:
            own = self._of[watcher.stream.client] = OrderedDict()
        own[watcher] = None
        self.size += 1

    def remove(self, watcher: Watcher) -> None:
        client = watcher.stream.client
        del self._of[client][watcher]
        self.size -= 1
        if not self._of[client]:
            del self._of[client]

    def pop(self) -> Watcher:
        """Remove the first watcher of the client whose turn it is."""
        client, own = self._of.popitem(last=False)
        watcher, _ = own.popitem(last=False)
        if own:
            self._of[client] = own
        self.size -= 1
        return watcher


class CatchUp:
    """All watchers that read history.

    Invariant: a watcher is BEHIND exactly if it is in `_new`, in `_queue` or in `_round`.

    A watcher begins in `_new`, where the index is asked for the events that it has missed.  If
    there are too many keys or events for that, it moves to `_queue`, and from there into a round.
    A `step` looks up new watchers or reads for the round, and does both only if the lookups have
    merely queued all new watchers.  It reports the watchers that leave in its result, and the
    caller gives them their next state.
    """

    def __init__(self) -> None:
        self._new = _FairQueue()  # watchers to be looked up in the index first
        self._queue = _FairQueue()  # watchers that wait for a round
        self._round: dict[Watcher, None] = {}
        self._interests = Interests()  # interests of the watchers in the round
        self._at = 0  # the next revision that the round reads
        self._sub = 0  # the next sub-revision, if `_at` has more changes than a step reads; else 0
        self._touched: list[Interest] = []  # those with unsent events of that revision
        self._steps_left = 0  # of the round
        self._lookups = 0  # steps with lookups since a round last read
        self._limit = FIRST_CHANGES  # changes to read in the next step

    def __len__(self) -> int:
        return self._new.size + self._queue.size + len(self._round)

    def add(self, watcher: Watcher) -> None:
        watcher.state = State.BEHIND
        self._new.add(watcher)

    def remove(self, watcher: Watcher) -> None:
        if watcher in self._new:
            self._new.remove(watcher)
        elif watcher in self._queue:
            self._queue.remove(watcher)
        else:
            del self._round[watcher]
            self._interests.remove(watcher)

    def step(self, store: EventSource, previous: Previous, send: Send) -> StepResult:
        """Read and send a part of history."""
        outcome = StepResult()
        if self._new and not self._is_round_due():
            self._lookups += 1
            self._look_up(store, previous, send, outcome)
            if self._new or outcome.caught_up or outcome.blocked or not self._queue:
                return outcome
        self._lookups = 0
        if not self._round:
            self._begin_round()
        if self._at < store.compact_revision:  # a compaction has overtaken the round
            self._drop_compacted(store.compact_revision, outcome)
        if not self._round:
            return outcome
        outcome.served += self._round
        now = store.revision
        limit = self._limit
        # A revision that was begun is finished alone.  Otherwise nothing would be sent for as long
        # as each read fills its limit with one revision, which large values do.
        last = self._at if self._sub else now
        changes = store.events(self._at, last, limit, self._sub)
        matched = self._interests.gather(changes, previous)
        matches = sum([len(interest.events) for interest in matched])
        # A step's cost is the largest of what it has read, matched, or gathered for one interest.
        self._adapt(max([_size(changes), MATCH_BYTES * matches, *map(_gathered, matched)]))
        self._touched += matched
        # A revision with more changes than one step reads is gathered over several steps, and then
        # sent as a whole: clients must not see half of it.
        if _may_continue(changes, limit):
            self._at, self._sub = changes[-1].main, changes[-1].sub + 1
            return outcome
        matched, self._touched, self._sub = self._touched, [], 0
        for interest in matched:
            for watcher in _send_each(interest, send, now):
                self.remove(watcher)
                outcome.blocked.append(watcher)
            interest.clear()
        self._at = changes[-1].main + 1 if changes else last + 1
        for watcher in self._round:
            watcher.next_revision = max(watcher.next_revision, self._at)
        self._steps_left -= 1
        if self._at > now:
            outcome.caught_up += self._end_round()
        elif not self._steps_left:
            for watcher in self._end_round():
                self._queue.add(watcher)
        return outcome

    def _is_round_due(self) -> bool:
        """Whether lookups must pause, of which one client may cause any number."""
        if self._round:
            return self._lookups > 0
        return len(self._queue) > 0 and self._lookups >= LOOKUP_STEPS

    def _look_up(
        self, store: EventSource, previous: Previous, send: Send, outcome: StepResult
    ) -> None:
        """Send new watchers the changes that the index finds for them, and queue the others."""
        now, cost, size = store.revision, 0, 0
        lookups: dict[tuple[bytes, bytes | None, int, int], _Lookup] = {}
        for _ in range(min(len(self._new), LOOKED_UP_WATCHERS)):
            watcher = self._new.pop()
            outcome.served.append(watcher)
            wanted = watcher.key, watcher.end, watcher.options, watcher.next_revision
            lookup = lookups.get(wanted)
            if lookup is None:
                lookup = lookups[wanted] = _find_missed(watcher, store, now, previous)
                cost += lookup.cost
            missed, reached = lookup.missed, lookup.reached
            if reached is None:  # the index cannot help
                self._queue.add(watcher)
            elif missed is not None and send_in_parts(missed, [watcher], 0, send, reached):
                outcome.blocked.append(watcher)  # its sink has refused some of the events
            else:
                watcher.next_revision = max(watcher.next_revision, reached + 1)
                if reached < now:
                    self._new.add(watcher)
                else:
                    outcome.caught_up.append(watcher)
            size += lookup.size
            if size > STEP_BYTES or cost > LOOKED_UP_KEYS:
                break

    def _begin_round(self) -> None:
        first = self._queue.pop()
        self._read_from(first.next_revision)
        self._round[first] = None
        horizon = self._at + STEPS_PER_ROUND * CHANGES_PER_STEP
        for watcher in self._queue:
            if self._at <= watcher.next_revision <= horizon:
                self._round[watcher] = None
                if len(self._round) == WATCHERS_PER_ROUND:
                    break
        for watcher in self._round:
            if watcher is not first:
                self._queue.remove(watcher)
            self._interests.add(watcher)
        self._steps_left = STEPS_PER_ROUND

    def _end_round(self) -> dict[Watcher, None]:
        left, self._round = self._round, {}
        self._interests = Interests()
        return left

    def _drop_compacted(self, compact_revision: int, outcome: StepResult) -> None:
        for watcher in list(self._round):
            if watcher.next_revision < compact_revision:
                self.remove(watcher)
                outcome.compacted.append(watcher)
        if self._round:
            self._read_from(min(watcher.next_revision for watcher in self._round))

    def _read_from(self, revision: int) -> None:
        for interest in self._touched:
            interest.clear()
        self._at, self._sub, self._touched = revision, 0, []

    def _adapt(self, size: int) -> None:
        if size > STEP_BYTES:
            self._limit = max(1, self._limit // 2)
        else:
            self._limit = min(CHANGES_PER_STEP, 2 * self._limit)


def _find_missed(watcher: Watcher, store: EventSource, now: int, previous: Previous) -> _Lookup:
    """Look up the events that a watcher has missed until revision `now`."""
    if watcher.next_revision < store.compact_revision:
        return _Lookup(cost=0, reached=None)  # a round cancels the watch
    keys = store.keys_with_history(watcher.key, watcher.end)
    if keys is None:
        return _Lookup(cost=0, reached=None)
    changes = store.events_of(keys, watcher.next_revision, now)
    if changes is None:
        return _Lookup(cost=len(keys), reached=None)
    if not changes:
        return _Lookup(cost=len(keys), reached=now)
    missed, size = Interest(watcher.options), _size(changes)
    missed.gather(changes, previous)
    cost = len(keys) + KEYS_PER_CHANGE * len(changes)
    # The store stops reading at FEW_BYTES, so with as many, later changes may be missing.
    reached = now if size < FEW_BYTES else changes[-1].main
    return _Lookup(cost, reached, missed if missed.events else None, max(size, _gathered(missed)))


def _may_continue(changes: Sequence[Event], limit: int) -> bool:
    """Return whether these changes have one revision, and that revision may have more."""
    if not changes or changes[0].main != changes[-1].main:
        return False
    return len(changes) == limit or _size(changes) >= SLICE_BYTES


def _size(changes: Sequence[Event]) -> int:
    return sum([len(change.keyvalue) for change in changes])


def _gathered(interest: Interest) -> int:
    """Return the bytes of the events, whose previous values may be larger than the changes."""
    return sum(map(len, interest.events))


def _send_each(interest: Interest, send: Send, revision: int) -> list[Watcher]:
    """Send each watcher the gathered events from the revision that it needs.

    Returns the blocked ones.
    """
    by_start: dict[int, list[Watcher]] = {}
    for watcher in interest.watchers:
        start = bisect_left(interest.revisions, watcher.next_revision)
        by_start.setdefault(start, []).append(watcher)
    blocked = []
    for start, watchers in by_start.items():
        if start < len(interest.events):
            blocked += send_in_parts(interest, watchers, start, send, revision)
    return blocked


def send_in_parts(
    interest: Interest, watchers: Collection[Watcher], start: int, send: Send, revision: int
) -> list[Watcher]:
    """Send the gathered events from number `start` on, in responses of RESPONSE_BYTES.

    Returns the watchers that were blocked.  Their `next_revision` is set to what they still need.
    """
    events, revisions = interest.events, interest.revisions
    if sum(map(len, events)) <= RESPONSE_BYTES:
        return send(watchers, events[start:], revision)
    blocked: list[Watcher] = []
    for stop in _ends(interest, start):
        reached = revisions[stop - 1]
        refused = send(watchers, events[start:stop], reached if stop < len(events) else revision)
        if refused:
            blocked += refused
            watchers = dict.fromkeys(watchers).keys() - set(refused)
        for watcher in watchers:
            watcher.next_revision = reached + 1
        start = stop
    return blocked


def _ends(interest: Interest, start: int) -> Iterator[int]:
    """Yield where responses end: between revisions, and before they are too large."""
    size = 0
    for at in range(start, len(interest.events)):
        more = len(interest.events[at])
        if size + more > RESPONSE_BYTES and interest.revisions[at] != interest.revisions[at - 1]:
            if at > start:
                yield at
            size = 0
        size += more
    yield len(interest.events)
