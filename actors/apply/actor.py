"""The mvcc actor: owns the replicated state and applies committed entries in log order.

Inbox     256 calls (waits for an index or a compaction); two notices (committed entries, which
          merge into one longer list; a leader's snapshot).
Waits on  backend, to flush when more than UNFLUSHED_BYTES are not on disk, and to install a
          snapshot.
          On a full disk it does not wait for a flush, so that deletions and reads continue; the
          disk policy then limits the changes in memory.
Restarts  no: half an entry may have been applied; the next startup replays the log.

A step applies one slice of entries and changes everything that they change: keys, leases, alarms,
members. No other task sees the state between two entries. The actors that depend on the state get
one notice per slice.

An entry may be too long for one step: the deletion of a million keys, or a comparison with them. It
is then applied incrementally, and other tasks see the previous state until it is complete.

While the database is damaged, entries are dropped.  Raft hands them out again after the snapshot
that repairs it.
"""

import heapq
import itertools
import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, Protocol

import trio

from trioetcd.actors.apply.applier import Applier
from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONF_STATE, META
from trioetcd.actors.cluster.member import conf_state_json
from trioetcd.actors.cluster.origin import FIRST_TERM
from trioetcd.actors.kernel import ActorStopped, Call, Continuation, Inbox, Notice, Reply
from trioetcd.actors.lease.table import LeaseChanges
from trioetcd.actors.mvcc.compaction import BackgroundCompaction, CompactionPace, CompactionTimes
from trioetcd.actors.mvcc.ranges import SLICE_KEYS
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, NeedsIncrementalRun
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.types import (
    AnyConfChange,
    AppliedConfChanges,
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    Result,
    Results,
    Snapshot,
    SnapshotMetadata,
    conf_change_of,
    data_bytes,
)
from trioetcd.wire.errors import EtcdError, MemberDamaged
from trioetcd.wire.support.log import Log, NullLog
from trioetcd.wire.support.timing import long_steps

INBOX_CALLS = 256
SLICE_ENTRIES = 500  # entries applied in one step, which takes a few milliseconds
SETTLED_KEYS = 5000  # moved between leases in one step, after a long entry: 1 to 3 ms
COMPACTED_KEYS = 500  # looked at by compaction in one step
MAX_COMPACTED_KEYS = 5000  # limit of the flag: no other task runs during a step
COMPACTION_PAUSE = 0.01  # seconds between steps of a compaction; etcd's default
COMMIT_SECONDS = 2.0  # for which a compaction waits for its commit, which a full disk delays
UNFLUSHED_BYTES = 32 << 20  # applied but not durable; beyond it, applying waits for the disk
SWEEP_FROM = 256  # waiting calls, above which cancelled ones are removed

NO_CHANGE = ConfChange(ConfChangeType.UPDATE_NODE, 0)  # raft applies this for a refused change


class AppliedProgress(NamedTuple):
    """Everything through the entry at `index` is applied; the store is at `revision`."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    term: int
    revision: int
    changes: AppliedConfChanges  # changes of configuration in this slice
    conf_state: ConfState  # the configuration after them
    entries: list[Entry]  # of this slice; none after a snapshot
    results: Results  # one for each entry


class ApplyListener(Protocol):
    """Passes the actor's progress on to other actors. Is called in steps, so it must not block."""

    def applied(self, progress: AppliedProgress) -> None: ...

    def applied_slowly(self, entries: list[Entry], results: Results, seconds: float) -> None: ...

    def leases_changed(self, changes: LeaseChanges) -> None: ...

    def installing(self, snapshot: SnapshotMetadata) -> None:
        """A leader's snapshot is about to replace the state."""
        ...

    def installed(self, snapshot: SnapshotMetadata) -> None: ...


class Members(Protocol):
    """The membership's method for changes of configuration."""

    def apply_change(self, change: AnyConfChange, index: int) -> AnyConfChange | EtcdError:
        """Change the membership; returns what raft must apply, or why nothing may change."""
        ...


class Restorable(Protocol):
    """The replicated state, which can be loaded from a leader's database."""

    def prepare(self, rows: Backend) -> Iterator[None]:
        """Read most of `rows` in slices, while the present state is still served."""
        ...

    def restore(self) -> None:
        """Replace the state by that in the backend, in one step."""
        ...


# Messages


@dataclass(slots=True)
class Committed(Notice):
    """Entries to apply, in order."""

    entries: list[Entry]

    def merge(self, older: Committed) -> Committed:
        return Committed(older.entries + self.entries)


@dataclass(frozen=True, slots=True)
class InstallSnapshot(Notice):
    """Replace the state by a leader's snapshot; a later one includes an earlier one."""

    snapshot: SnapshotMetadata


@dataclass(frozen=True, slots=True)
class WaitApplied(Call[None]):
    """Answered once the entry at `index` is applied."""

    index: int


@dataclass(frozen=True, slots=True)
class WaitCompacted(Call[None]):
    """Answered once compaction has removed everything below `revision`."""

    revision: int


@dataclass(frozen=True, slots=True)
class WaitCompactionIdle(Call[None]):
    """Answered once no compaction is removing rows."""


# Handle


class MvccActor:
    """Handle of the mvcc actor; raft's `StateMachine`."""

    def __init__(
        self,
        applier: Applier,
        flush: Callable[[], Awaitable[int]],
        *,
        compacted_keys: int = 0,
        compaction_pause: float = 0,
        inline_steps: bool = False,
        log: Log | None = None,
    ) -> None:
        """A compaction examines `compacted_keys` in a step, and then pauses for `compaction_pause`
        seconds; 0 selects the default.  Only the default pause is skipped under heavy writes."""
        self.compacted_keys = min(compacted_keys, MAX_COMPACTED_KEYS) or COMPACTED_KEYS
        self.compaction_pause = compaction_pause
        self.inbox = Inbox("mvcc", calls=INBOX_CALLS, inline_steps=inline_steps)
        self.applier = applier
        self._flush = flush
        self.pins = applier.store.pins
        self.log = log or NullLog()
        self.compactions = CompactionTimes()
        self.index_waiters = IndexWaiters()
        self.is_installing = False  # a leader's snapshot is being installed

    def apply(self, entries: list[Entry]) -> None:
        """Apply committed entries, after all earlier ones."""
        self.inbox.notify(Committed(entries), inline=True)

    def install(self, snapshot: Snapshot) -> None:
        """Install a leader's snapshot. Its database was received, and its record is in the log."""
        self.inbox.notify(InstallSnapshot(snapshot.metadata))

    async def wait_applied(self, index: int) -> None:
        """Wait until this member has applied the entry at `index`, which may never come."""
        call = WaitApplied(index)
        try:
            await self.inbox.call(call)
        finally:
            if not call.reply.done:
                call.reply.answer(None)  # cancelled: the actor may forget the call

    async def wait_compaction_idle(self) -> None:
        """Wait until no compaction is removing rows. Call it under a pin, so that none begins.

        Raises:
            MemberDamaged: the database is being repaired.
        """
        await self.inbox.call(WaitCompactionIdle())

    async def wait_compacted(self, revision: int) -> None:
        """Wait until the compaction to `revision` has removed all that it made unreadable.

        It also waits for the commit, after which the database's size in use shows that.
        """
        await self.inbox.call(WaitCompacted(revision))
        with trio.move_on_after(COMMIT_SECONDS):
            await self._flush()


async def run_mvcc(
    handle: MvccActor,
    state: Restorable,
    members: Members,
    conf_state: ConfState,
    backend: BackendActor,
    listener: ApplyListener,
    *,
    task_status: trio.TaskStatus[MvccActor] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Apply entries until cancelled; `conf_state` is the configuration at the applied index."""
    with handle.inbox:
        task_status.started(handle)
        await handle.inbox.serve(_Mvcc(handle, state, members, conf_state, backend, listener))


# Steps


class _Mvcc:
    """The running actor.

    Invariant: `_rows.is_whole` is False from the first change of a slice until `_report` has set
    the applied index. The backend commits only while it is True, so a database never has a part of
    an entry, or an entry beyond its applied index.
    """

    def __init__(
        self,
        handle: MvccActor,
        state: Restorable,
        members: Members,
        conf_state: ConfState,
        backend: BackendActor,
        listener: ApplyListener,
    ) -> None:
        self._handle = handle
        self._state = state
        self._members = members
        self._conf_state = conf_state
        self._backend = backend
        self._listener = listener
        self._applier = handle.applier
        self._store = handle.applier.store
        self._store.step_keys = SLICE_KEYS
        self._rows = self._store.backend
        self._now = trio.lowlevel.current_clock().current_time
        self._long_steps = long_steps()
        self._entries: list[Entry] = []  # committed and not applied yet
        self._snapshot: SnapshotMetadata | None = None  # to install after the entries
        self._compaction = BackgroundCompaction(
            self._store, handle.compactions, self._now, handle.log
        )
        # Restored members recognize each other by the checksums of their rows (`Origin.seed`), also
        # after a restart.  So a compaction that the restore has left waits for a leader's entry.
        # `_restored_index` is the applied index until then, and None on any other member.
        is_restored = self._rows.applied_term == FIRST_TERM
        self._restored_index = self._rows.applied_index if is_restored else None
        self._pace = CompactionPace()
        self._compaction_waiters: list[WaitCompacted | WaitCompactionIdle] = []
        self.deadline = math.inf

    def step(self, messages: list[object]) -> Continuation | None:
        """Apply a slice of entries, and continue the compaction if its pause is over."""
        for message in messages:
            match message:
                case Committed():
                    self._entries += message.entries
                case WaitApplied():
                    self._handle.index_waiters.add(message, self._rows.applied_index)
                case InstallSnapshot():
                    self._snapshot = message.snapshot
                case WaitCompacted() | WaitCompactionIdle():
                    self._compaction_waiters.append(message)
        if self._backend.damage:
            self._entries, self.deadline = [], math.inf
            self._refuse_hash_requests()
            if self._snapshot is None:
                return None
        try:
            return self._advance()
        except Exception as error:
            self._backend.suspect()  # in this step: half an entry may have been applied
            return partial(self._fail_unless_damaged, error)

    async def _fail_unless_damaged(self, error: Exception) -> None:
        """Raise an error of applying, unless damage explains it: a repair replaces all state."""
        self._backend.suspect()
        with suppress(ActorStopped):
            await self._backend.flush()
        if not self._backend.damage:
            raise error

    def _advance(self) -> Continuation | None:
        is_compaction_behind = self._store.put_rows > self._pace.allowed_puts
        if self._entries and not is_compaction_behind:
            pending_bytes = self._rows.pending_bytes
            if pending_bytes > UNFLUSHED_BYTES and not self._backend.is_stalled:
                return self._backend.flush_unless_stalled
            if not self._apply_slice(pending_bytes + SLICE_BYTES):
                return partial(self._apply_incrementally, self._entries.pop(0))
        elif self._snapshot is not None and not self._entries:
            snapshot, self._snapshot = self._snapshot, None
            return partial(self._install, snapshot)
        is_compacting = self._store.is_compaction_due or self._compaction_waiters
        self.deadline = self._compact() if is_compacting else math.inf
        if self._entries or self._snapshot is not None:
            return trio.lowlevel.checkpoint  # other tasks run before the next slice
        return None

    # Entries

    def _apply_slice(self, max_bytes: int) -> bool:
        """Apply the next slice; returns False if it stops at an entry too long for one step.

        A small entry may write or return large values, so the slice also ends when its results and
        the backend's pending bytes exceed `max_bytes`.
        """
        entries = _slice(self._entries)
        apply = self._applier.apply
        changes: list[tuple[int, AnyConfChange]] = []
        results: Results = []
        non_requests = 0  # empty entries and changes of configuration
        is_too_long = False
        self._rows.is_whole = False
        began = self._now()
        try:
            for entry in entries:
                if results and self._rows.pending_bytes > max_bytes:
                    break
                if entry.type:
                    non_requests += 1
                    result = self._change_configuration(entry, changes)
                elif data := entry.data:
                    result = apply(data, entry.index)
                else:
                    non_requests += 1
                    result = 0, b""  # a new leader's empty entry
                results.append(result)
                if isinstance(result, tuple):  # (revision, response), and not an error
                    max_bytes -= len(result[1])
        except NeedsIncrementalRun:
            is_too_long = True  # that entry has changed nothing
        count = len(results)
        if count:
            del self._entries[:count]
            self._report(entries[:count], results, tuple(changes), count - non_requests, began)
            self._long_steps.ended("entries", began)
        else:
            self._rows.is_whole = True
        return not is_too_long

    async def _apply_incrementally(self, entry: Entry) -> None:
        """Apply one entry over several passes of the event loop; the entries after it wait.

        The backend cannot commit meanwhile. So what was applied before is committed first, and
        callers that wait for its durability need not wait for this entry.
        """
        await self._backend.flush_unless_stalled()
        if self._backend.damage:
            return
        self._rows.is_whole = False
        try:
            for _ in self._slices_of(entry):
                await trio.lowlevel.checkpoint()
                if self._backend.damage:
                    return
        except Exception as error:
            await self._fail_unless_damaged(error)
        while self._applier.leases.settle(SETTLED_KEYS):
            await trio.lowlevel.checkpoint()

    def _slices_of(self, entry: Entry) -> Iterator[None]:
        began = self._now()
        try:
            result = self._applier.apply(entry.data, entry.index)
        except NeedsIncrementalRun as long:
            slices = self._applier.finish(entry.data, long.work)
            while True:
                at = self._now()
                try:
                    next(slices)
                except StopIteration as end:
                    result = end.value
                    break
                finally:
                    self._long_steps.ended("entries", at)
                yield
        self._report([entry], [result], (), 1, began)

    def _change_configuration(
        self, entry: Entry, changes: list[tuple[int, AnyConfChange]]
    ) -> Result:
        """Apply a change to the membership and the configuration; raft applies it afterwards."""
        outcome = self._members.apply_change(conf_change_of(entry), entry.index)
        if isinstance(outcome, EtcdError):
            changes.append((entry.index, NO_CHANGE))
            return outcome
        changes.append((entry.index, outcome))
        self._conf_state = Configuration.of(self._conf_state).after(outcome).conf_state()
        self._rows.put(META, CONF_STATE, conf_state_json(self._conf_state))
        return self._store.revision, b""

    def _report(
        self,
        entries: list[Entry],
        results: Results,
        changes: AppliedConfChanges,
        requests: int,
        began: float,
    ) -> None:
        """Advance the applied index, and notify the other actors."""
        _, term, index, _ = entries[-1]
        self._rows.applied_index, self._rows.applied_term = index, term
        self._rows.is_whole = True  # the backend may commit again
        seconds = self._now() - began
        if self._applier.times.note(requests, seconds):
            self._listener.applied_slowly(entries, results, seconds)
        lease_changes = self._applier.leases.take_changes()
        if lease_changes is not None:
            self._listener.leases_changed(lease_changes)
        self._backend.changed()
        self._listener.applied(
            AppliedProgress(
                index, term, self._store.revision, changes, self._conf_state, entries, results
            )
        )
        self._handle.index_waiters.reached(index)

    # Snapshots

    async def _install(self, snapshot: SnapshotMetadata) -> None:
        """Replace the state by a leader's snapshot, unless as much is applied already."""
        index, leases = snapshot.index, self._applier.leases
        if index <= self._rows.applied_index:
            return
        before = {lease_id for lease_id, _, _ in leases.leases()}
        self._compaction.abandon()
        self._pace.release()
        self._handle.is_installing = True
        self._listener.installing(snapshot)
        await self._backend.install(index, self._state.prepare, self._state.restore)
        self._handle.is_installing = False
        self._conf_state = snapshot.conf_state
        self._listener.leases_changed(
            LeaseChanges(
                before,
                {lease_id: ttl for lease_id, ttl, _ in leases.leases()},
                {lease_id: left for lease_id, _, left in leases.leases() if left},
            )
        )
        self._listener.installed(snapshot)
        term, revision = self._rows.applied_term, self._store.revision
        self._listener.applied(AppliedProgress(index, term, revision, (), self._conf_state, [], []))
        self._handle.index_waiters.reached(index)

    # Compaction

    def _compact(self) -> float:
        """Run a step of the compaction if one is due; returns the time for the next one.

        While a long reader has pinned an older revision, every step finds nothing to do yet.
        """
        handle, pace, puts = self._handle, self._pace, self._store.put_rows
        if self._may_compact() and (began := self._now()) >= pace.next_step_at(puts):
            has_worked = self._compaction.step(handle.compacted_keys)
            if has_worked:
                self._backend.changed()
                self._long_steps.ended("compaction", began)
            if has_worked and not handle.compaction_pause:
                pace.note_step(handle.compacted_keys, puts)
            else:
                pace.release()
            pace.pause_end = self._now() + (handle.compaction_pause or COMPACTION_PAUSE)
        if self._compaction_waiters and not self._compaction.is_running:
            self._answer_compaction_waiters()
        if self._may_compact():
            return pace.next_step_at(puts)
        pace.release()
        return math.inf

    def _may_compact(self) -> bool:
        return self._store.is_compaction_due and self._rows.applied_index != self._restored_index

    def _refuse_hash_requests(self) -> None:
        """A peer that compares hashes at its startup must not wait for the end of a repair."""
        for call in self._compaction_waiters[:]:
            if isinstance(call, WaitCompactionIdle):
                self._compaction_waiters.remove(call)
                call.reply.refuse(MemberDamaged())

    def _answer_compaction_waiters(self) -> None:
        calls, self._compaction_waiters = self._compaction_waiters, []
        for call in calls:
            if isinstance(call, WaitCompacted) and call.revision > self._store.finished_compaction:
                self._compaction_waiters.append(call)
            else:
                call.reply.answer(None)


def _slice(entries: list[Entry]) -> list[Entry]:
    """The first entries, as many as one step may apply by count and by size."""
    entries = entries[:SLICE_ENTRIES]
    if len(entries) == 1 or data_bytes(entries) <= SLICE_BYTES:
        return entries
    sizes = itertools.accumulate(len(entry.data) for entry in entries)
    return entries[: next(at for at, size in enumerate(sizes, 1) if size >= SLICE_BYTES)]


class IndexWaiters:
    """The calls that wait for a log index. Cancelled ones go when they may be the majority."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Reply[None]]] = []  # index, order of arrival, reply
        self._arrivals = itertools.count()
        self._sweep_at = SWEEP_FROM

    def __len__(self) -> int:
        return len(self._heap)

    def add(self, call: WaitApplied, applied_index: int) -> None:
        if len(self._heap) >= self._sweep_at:
            self._heap = [waiter for waiter in self._heap if not waiter[2].done]
            heapq.heapify(self._heap)
            self._sweep_at = max(SWEEP_FROM, 2 * len(self._heap))
        heapq.heappush(self._heap, (call.index, next(self._arrivals), call.reply))
        self.reached(applied_index)

    def reached(self, index: int) -> None:
        """Answer the calls that wait for entries up to `index`."""
        while self._heap and self._heap[0][0] <= index:
            _, _, reply = heapq.heappop(self._heap)
            if not reply.done:
                reply.answer(None)
