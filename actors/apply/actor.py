"""The apply actor: owns the replicated state and applies committed entries in log order.

Inbox     256 calls (reads waiting for an index, compactions waited for); two notices (committed
          entries, which merge into one longer list; a long reader has finished).
Waits on  backend, to flush, when more than BACKLOG_BYTES are applied and not yet on disk, and
          to put a leader's snapshot in.
Restarts  no: half an entry may have been applied; the next start replays the log.

One step applies a slice of entries (`SliceApplier`); other tasks run between two steps.

An entry may be too long for one step: the deletion of a million keys, or a comparison with them. It
is then applied in steps of its own. Other tasks run between them and see the state as it was
before. Its inbox is called "mvcc" in `/debug/actors`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate

import trio

from trioetcd.actors.apply.applier import Applier
from trioetcd.actors.apply.forwarded_proposals import ForwardedProposals
from trioetcd.actors.apply.slice_applier import ApplyListener, Members, SliceApplier
from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.kernel import Call, Inbox, Notice
from trioetcd.actors.mvcc.compaction import BackgroundCompaction
from trioetcd.actors.mvcc.compaction_times import CompactionTimes
from trioetcd.actors.mvcc.ranges import SLICE_KEYS
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, NeedsIncrementalRun
from trioetcd.actors.raft.interfaces import DeclinedProposal
from trioetcd.actors.raft.proposed_batches import ProposedBatch
from trioetcd.actors.raft.types import (
    ConfChange,
    ConfState,
    Entry,
    ReplySlot,
    Results,
    Snapshot,
    SnapshotMetadata,
    data_bytes,
)
from trioetcd.wire.support.long_steps import long_steps

INBOX_CALLS = 256
SLICE_ENTRIES = 500  # entries applied in one step, which takes a few milliseconds
COMPACTED_KEYS = 500  # looked at by compaction in one step
MAX_COMPACTED_KEYS = 5000  # limit of the flag: no other task runs during a step
COMPACTION_PAUSE = 0.01  # seconds between steps of a compaction; etcd's default
BACKLOG_BYTES = 32 << 20  # applied but not durable; beyond it, applying waits for the disk


# Messages


@dataclass(frozen=True, slots=True)
class Committed(Notice):
    """Entries to apply, in order, and the local batches that begin among them."""

    entries: list[Entry]
    batches: list[ProposedBatch]

    def merge(self, older: Committed) -> Committed:
        return Committed(older.entries + self.entries, older.batches + self.batches)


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


@dataclass(frozen=True, slots=True)
class InstallSnapshot(Notice):
    """Replace the state by a leader's snapshot that was received."""

    snapshot: Snapshot

    def merge(self, older: InstallSnapshot) -> InstallSnapshot:
        return self  # the later snapshot includes the older one


@dataclass(frozen=True, slots=True)
class ReaderDone(Notice):
    """A long reader has finished, so compaction may be able to go on."""


class ApplyActor:
    """Handle of the apply actor; raft's `StateMachine`."""

    def __init__(
        self,
        applier: Applier,
        prepare: Callable[[Backend], Iterator[None]],
        restore: Callable[[], None],
        *,
        compacted_keys: int = 0,
        compaction_pause: float = 0,
    ) -> None:
        """`restore` loads the replicated state from the backend, in one step.

        `prepare` does most of that work before, from a backend that is about to replace the present
        one.

        A compaction looks at `compacted_keys` in a step and pauses for `compaction_pause` seconds
        before the next; 0 stands for the default.
        """
        self.compacted_keys = min(compacted_keys, MAX_COMPACTED_KEYS) or COMPACTED_KEYS
        self.compaction_pause = compaction_pause or COMPACTION_PAUSE
        self.inbox = Inbox("mvcc", calls=INBOX_CALLS)
        self.applier = applier
        self.prepare = prepare
        self.restore = restore
        self.state: _State | None = None  # while the actor runs
        self.forwarded_proposals = ForwardedProposals()
        self.compactions = CompactionTimes()
        self.is_installing = False  # a leader's snapshot is being installed
        # Waits until the entry at an index is on the log's disk; returns False if it never will be.
        self.until_durable: Callable[[int], bool] = lambda _: True
        # Called before a leader's snapshot is installed.
        self.on_installing: Callable[[SnapshotMetadata], None] = lambda _: None
        # Called when it is installed.
        self.on_installed: Callable[[SnapshotMetadata], None] = lambda _: None
        self.on_slow_apply: Callable[[list[Entry], Results, float], None] = lambda *_: None
        self.pins = applier.store.pins
        self.pins.released = lambda: self.inbox.notify(ReaderDone())

    def forwarded(
        self,
        token: int,
        proposals: Sequence[bytes | ConfChange],
        term: int,
        reply: ReplySlot[Results],
        now: float,
    ) -> None:
        """Expect entries that were sent to a leader.

        This is no notice, because entries merge with those that wait already: a notice could arrive
        after the very entries it announces.
        """
        self.forwarded_proposals.expect(token, proposals, term, reply, now)

    def withdraw(self, token: int) -> list[DeclinedProposal]:
        """Return the proposals of a message that its receiver has declined, and forget them."""
        return self.forwarded_proposals.withdraw(token)

    def give_up_forwarded(self, term: int) -> None:
        """Proposals that were sent up to `term` will not be declined any later."""
        self.forwarded_proposals.lose_leaders(term)

    def committed(self, entries: list[Entry], batches: list[ProposedBatch]) -> None:
        """Apply entries. If the actor is idle, the first slice is applied at once.

        That spares a change of tasks.
        """
        if (
            self.state is None
            or not self.inbox.is_idle
            or not self.state.apply_at_once(entries, batches)
        ) and self.until_durable(entries[-1].index):
            self.inbox.notify(Committed(entries, batches))

    def install(self, snapshot: Snapshot) -> None:
        """Install a leader's snapshot. Its database was received, and its record is in the log."""
        self.inbox.notify(InstallSnapshot(snapshot))

    async def wait_applied(self, index: int) -> None:
        """Wait until this member has applied the entry at `index`, which may never come."""
        call = WaitApplied(index)
        try:
            await self.inbox.call(call)
        finally:
            if not call.reply.done:
                call.reply.answer(None)  # cancelled: the actor may forget the call

    @property
    def waiting(self) -> int:
        """Number of calls that wait for an entry, including some that were cancelled."""
        return 0 if self.state is None else len(self.state.slices.waiting)

    async def wait_compaction_idle(self) -> None:
        """Wait until no compaction is removing rows. Call it under a pin, so that none begins."""
        await self.inbox.call(WaitCompactionIdle())

    async def wait_compacted(self, revision: int) -> None:
        """Wait until the compaction to `revision` has removed all that it made unreadable."""
        await self.inbox.call(WaitCompacted(revision))


async def run_apply(
    apply_actor: ApplyActor,
    members: Members,
    conf_state: ConfState,
    backend: BackendActor,
    followers: ApplyListener,
    *,
    task_status: trio.TaskStatus[ApplyActor] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Apply entries until cancelled; `followers` are notified after each slice."""
    inbox = apply_actor.inbox
    state = _State(apply_actor, members, conf_state, backend, followers)
    with inbox:
        apply_actor.state = state
        task_status.started(apply_actor)
        try:
            while True:
                state.compact()
                # The next compaction may have come due while the last one was under way.
                if state.compaction.is_running or state.compaction.is_due:
                    with trio.move_on_after(apply_actor.compaction_pause):
                        await inbox.wait()
                else:
                    await inbox.wait()
                if state.failure is not None:
                    raise state.failure
                await state.handle(inbox.drain())
        finally:
            apply_actor.state = None


def _slice(entries: list[Entry]) -> list[Entry]:
    """The first entries, as many as one step can apply by the size of their values."""
    if data_bytes(entries) <= SLICE_BYTES:
        return entries
    sizes = accumulate(len(entry.data) for entry in entries)
    return entries[: next(at for at, size in enumerate(sizes, 1) if size >= SLICE_BYTES)]


class _State:
    """State of the running actor."""

    def __init__(
        self,
        apply_actor: ApplyActor,
        members: Members,
        conf_state: ConfState,
        backend: BackendActor,
        followers: ApplyListener,
    ) -> None:
        self._apply_actor = apply_actor
        self._applier = apply_actor.applier
        self._store = apply_actor.applier.store
        self._store.step_keys = SLICE_KEYS
        self._rows = self._store.backend
        self._backend = backend
        self.slices = SliceApplier(
            apply_actor.applier,
            members,
            conf_state,
            apply_actor.forwarded_proposals,
            followers,
            now=trio.lowlevel.current_clock().current_time,
            rows_changed=backend.changed,
            until_durable=apply_actor.until_durable,
            on_slow_apply=apply_actor.on_slow_apply,
        )
        self._apply = self.slices.apply
        self._appended = self.slices.local_proposals
        self._compaction_waiters: list[WaitCompacted] = []
        self._idle_waiters: list[WaitCompactionIdle] = []
        self.compaction = BackgroundCompaction(
            self._store, apply_actor.pins, apply_actor.compactions, trio.current_time
        )
        self.failure: Exception | None = None  # of a step that ran in another task
        self._steps = long_steps()

    def apply_at_once(self, entries: list[Entry], batches: list[ProposedBatch]) -> bool:
        """Apply entries in the calling task, while the actor is idle.

        What needs more than one step is left to the actor. Returns False, and has done nothing, if
        the backend has to be waited for.
        """
        if self._rows.pending_bytes > BACKLOG_BYTES:
            return False
        some = _slice(entries[:SLICE_ENTRIES]) if len(entries) > 1 else entries
        self._appended.expect(batches)
        try:
            left = self._apply(some) + entries[len(some) :]
            if left and self._apply_actor.until_durable(left[-1].index):
                self._apply_actor.inbox.notify(Committed(left, []))
        except Exception as error:
            self.failure = error
            self._apply_actor.inbox.wake()
        if self.compaction.is_due:
            self._apply_actor.inbox.wake()
        return True

    async def handle(self, messages: Sequence[object]) -> None:
        """Handle messages in order, with a checkpoint between slices of entries."""
        for message in messages:
            match message:
                case Committed(entries=entries, batches=batches):
                    self._appended.expect(batches)
                    at = 0
                    while at < len(entries):
                        if at:
                            await trio.lowlevel.checkpoint()
                        some = _slice(entries[at : at + SLICE_ENTRIES])
                        at += len(some)
                        began = trio.current_time()
                        left = self._apply(some)
                        self._steps.ended("entries", began)
                        while left:
                            await self._apply_in_steps(left[0])
                            left = self._apply(left[1:]) if left[1:] else []
                        if self._rows.pending_bytes > BACKLOG_BYTES:
                            await self._backend.flush()
                case InstallSnapshot(snapshot=snapshot):
                    await self._install(snapshot)
                case WaitApplied(index=index, reply=reply):
                    if not reply.done:
                        self.slices.wait(index, reply)
                        self.slices.answer_waiting(self._rows.applied_index)
                case WaitCompacted(revision=revision, reply=reply):
                    if revision <= self._store.finished_compaction:
                        reply.answer(None)
                    else:
                        self._compaction_waiters.append(message)
                case WaitCompactionIdle():
                    self._idle_waiters.append(message)

    async def _install(self, snapshot: Snapshot) -> None:
        """Replace the state by a leader's snapshot, unless as much is applied already."""
        index = snapshot.metadata.index
        if index <= self._rows.applied_index:
            return
        before = {lease_id for lease_id, _, _ in self._applier.leases.leases()}
        self.compaction.abandon()
        self._apply_actor.is_installing = True
        self._apply_actor.on_installing(snapshot.metadata)
        await self._backend.install(index, self._apply_actor.prepare, self._apply_actor.restore)
        self._apply_actor.is_installing = False
        self.slices.store_replaced(snapshot.metadata, before)
        self._apply_actor.on_installed(snapshot.metadata)

    async def _apply_in_steps(self, entry: Entry) -> None:
        """Apply one entry in as many steps as it needs; the entries behind it wait.

        The backend cannot commit meanwhile. So what was applied before is committed first, and
        callers that wait for its durability need not wait for this entry.
        """
        await self._backend.flush()
        self._rows.is_whole = False
        began = trio.current_time()
        try:
            result = self._applier.apply(entry.data, entry.index)
        except NeedsIncrementalRun as long:
            slices = self._applier.finish(entry.data, long.work)
            while True:
                at = trio.current_time()
                try:
                    next(slices)
                except StopIteration as end:
                    result = end.value
                    break
                finally:
                    self._steps.ended("entries", at)
                await trio.lowlevel.checkpoint()
        self.slices.report([entry], [result], [], 1, began)

    # Compaction

    def compact(self) -> None:
        """Run one step of the compaction under way, or start one that is due."""
        began = trio.current_time()
        if self.compaction.step(self._apply_actor.compacted_keys):
            self._backend.changed()
            self._steps.ended("compaction", began)
        if not self.compaction.is_running:
            self._answer_compaction_waiters()

    def _answer_compaction_waiters(self) -> None:
        finished = self._store.finished_compaction
        for call in self._compaction_waiters:
            if call.revision <= finished:
                call.reply.answer(None)
        self._compaction_waiters = [
            call for call in self._compaction_waiters if call.revision > finished
        ]
        for idle in self._idle_waiters:
            idle.reply.answer(None)
        self._idle_waiters.clear()
