"""The raft actor: runs the driver step by step, and wakes up when raft's deadline passes.

Inbox     1024 calls (proposals, reads, transfers); 4096 packets (messages of other members,
          dropped beyond that, which raft expects); notices (what is persisted, what is applied).
Waits on  no one: it hands out writes, entries and messages, and is told what became of them.
Restarts  no: the core's state, and what it has promised to other members, cannot be rebuilt.

`driver` decides what a step does. Between two steps the task waits under a cancel scope whose
deadline is raft's: every heartbeat moves it, and when it passes, that is the election timeout. Each
role is a coroutine. `lead` opens a nursery for everything that only a leader may do, so that
stepping down is one cancellation and nothing of a leadership outlives it.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

import trio

from trioetcd.actors.kernel import Call, Inbox, Notice, Reply
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.driver import Driver
from trioetcd.actors.raft.interfaces import Peers, StableStorage, StateMachine
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import AppliedConfChanges, ConfChange, Message, NodeID, Results
from trioetcd.wire.sole_source import LatestSource

INBOX_CALLS = 1024
INBOX_PACKETS = 4096

Duty = Callable[[int], Awaitable[None]]
"""A task that runs only on the leader and ends when it steps down; called with the term."""


# Messages


@dataclass(frozen=True, slots=True)
class Propose(Call[Results]):
    """Append entries together; answered with their results once they are applied here."""

    entries: Sequence[bytes]
    timing: ProposalTiming | None = None  # set if the batch is timed
    term: int | None = None  # append only while this member leads in this term
    callers: int = 1  # clients' connections that wait for the results


@dataclass(frozen=True, slots=True)
class ProposeConfChange(Call[Results]):
    """Append one change of configuration; answered like `Propose`."""

    change: ConfChange  # has an id, by which the entry is recognized if another member appends it


@dataclass(frozen=True, slots=True)
class ReadIndex(Call[int]):
    """Answered with a log index: a state that has applied it is current as of this call.

    It includes everything that any member had acknowledged before the call.
    """


@dataclass(frozen=True, slots=True)
class TransferLeadership(Call[None]):
    """Answered once another member leads, or refused."""

    to: NodeID


@dataclass(frozen=True, slots=True)
class Persisted(Notice):
    """The log is durable up to this receipt."""

    receipt: int

    def merge(self, older: Persisted) -> Persisted:
        return self  # receipts ascend, and each covers all before it


@dataclass(frozen=True, slots=True)
class AppliedTo(Notice):
    """Everything through `index` is in the state machine; `changes` took effect on the way."""

    index: int
    changes: AppliedConfChanges = ()

    def merge(self, older: AppliedTo) -> AppliedTo:
        return AppliedTo(self.index, older.changes + self.changes)


@dataclass(frozen=True, slots=True)
class CompactTo(Notice):
    """The member needs no log entries through `index`."""

    index: int


@dataclass(frozen=True, slots=True)
class Unreachable(Notice):
    """Messages to these members were lost."""

    peers: frozenset[NodeID]

    def merge(self, older: Unreachable) -> Unreachable:
        return Unreachable(self.peers | older.peers)


@dataclass(frozen=True, slots=True)
class SnapshotSent(Notice):
    """Snapshots whose sending has ended: the receiver, and whether the snapshot arrived."""

    outcomes: tuple[tuple[NodeID, bool], ...]

    def merge(self, older: SnapshotSent) -> SnapshotSent:
        return SnapshotSent(older.outcomes + self.outcomes)


@dataclass(frozen=True, slots=True)
class HastenElection(Notice):
    """Hold an election soon if no leader is heard, instead of after a whole election timeout."""

    within: float


class RaftActor:
    """Handle of the raft actor."""

    def __init__(self, node_id: NodeID) -> None:
        self.inbox = Inbox("raft", calls=INBOX_CALLS, packets=INBOX_PACKETS)
        self.status = RaftStatus(node_id)
        self.leader_waiters = trio.lowlevel.ParkingLot()  # callers that wait for a leader
        self.state: _State | None = None  # while the actor runs
        self._proposers = LatestSource()  # ids of tasks and connections

    async def propose(
        self,
        entries: Sequence[bytes],
        reply: Reply[Results] | None = None,
        timing: ProposalTiming | None = None,
        term: int | None = None,
    ) -> Reply[Results]:
        """Append entries to the log. Waits only while the inbox is full.

        The reply is answered with one result per entry, or refused for all. With a `term`, the
        entries are appended only if this member leads in it, and no other leader gets to see them.
        """
        call = Propose(entries, timing, term, reply=reply or Reply())
        if not self._run_proposal(call, trio.lowlevel.current_task()):
            await self.inbox.send(call)
        return call.reply

    def try_propose(
        self,
        entries: Sequence[bytes],
        reply: Reply[Results],
        timing: ProposalTiming,
        *,
        sources: Sequence[object],
    ) -> bool:
        """Do as `propose` without waiting; returns False if the inbox is full or closed.

        `sources` are the clients' connections, since one task may read from several.
        """
        call = Propose(entries, timing, callers=len(sources), reply=reply)
        return self._run_proposal(call, sources[-1]) or self.inbox.try_send(call)

    @property
    def has_room(self) -> bool:
        """Whether the next proposal need not wait."""
        return self.inbox.has_room

    def _run_proposal(self, call: Propose, proposer: object) -> bool:
        """Run raft's next step with a proposal, unless others may come with which to share it."""
        state = self.state
        return (
            state is not None and self._proposers.is_sole(id(proposer)) and state.run_inline(call)
        )

    async def propose_conf_change(self, change: ConfChange) -> Results:
        """Append one change of configuration and return its result."""
        return await self.inbox.call(ProposeConfChange(change))

    async def read_index(self) -> int:
        """Return a log index that makes a read linearizable once it is applied.

        Raises:
            NoLeader: ask again when `wait_leader` returns.
        """
        call = ReadIndex()
        if self.state is None or not self.state.run_inline(call):
            await self.inbox.send(call)
        return await call.reply.wait()

    async def wait_leader(self) -> None:
        """Wait until this member knows a leader.

        This is no call to the actor, because it may never end, and a cancelled caller leaves
        nothing behind.
        """
        while not self.status.leader:
            await self.leader_waiters.park()

    async def transfer_leadership(self, to: NodeID) -> None:
        """Transfer the leadership to another voter, and wait until it leads."""
        await self.inbox.call(TransferLeadership(to))

    def step(self, messages: Sequence[Message]) -> bool:
        """Deliver messages that another member sent together; returns False if any was dropped.

        If raft is idle, its step runs in the current task, which spares a change of tasks.
        """
        if self.state is not None and self.state.run_inline(None, messages):
            return True
        return sum(map(self.inbox.post, messages)) == len(messages)

    def persisted(self, receipt: int) -> None:
        self.inbox.notify(Persisted(receipt))

    def applied(self, index: int, changes: AppliedConfChanges = ()) -> None:
        """Report progress of the state machine. Wakes raft only if something depends on it."""
        state = self.state
        # A notice that waits may have changes of the configuration, which come first.
        if state is None or changes or self.inbox.depth or not state.driver.took_applied(index):
            wake = bool(changes) or self.status.awaits_applied
            self.inbox.notify(AppliedTo(index, changes), wake=wake)

    def compact(self, index: int) -> None:
        self.inbox.notify(CompactTo(index))

    def unreachable(self, peer: NodeID) -> None:
        self.inbox.notify(Unreachable(frozenset((peer,))))

    def snapshot_sent(self, peer: NodeID, *, arrived: bool) -> None:
        """Report how the sending of a snapshot ended; without it `peer` is sent nothing more."""
        self.inbox.notify(SnapshotSent(((peer, arrived),)))

    def hasten_election(self, within: float) -> None:
        """For a member that starts while others wait for it; `within` is in seconds."""
        self.inbox.notify(HastenElection(within))


async def run_raft(
    raft: RaftActor,
    core: Raft,
    storage: StableStorage,
    state_machine: StateMachine,
    peers: Peers,
    duties: Sequence[Duty] = (),
    *,
    task_status: trio.TaskStatus[RaftActor] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run raft until it is cancelled or fails; `duties` run while this member leads."""
    clock = trio.lowlevel.current_clock().current_time
    state = _State(raft, Driver(core, raft.status, storage, state_machine, peers, clock))
    with raft.inbox:
        task_status.started(raft)
        state.step()  # a member that is its own majority leads from the start
        raft.state = state
        try:
            while True:
                await follow(state)
                await lead(state, core.leading_term, duties)
        finally:
            raft.state = None


async def follow(state: _State) -> None:
    """Run until this member leads; candidacy is part of it."""
    await state.run_while(leading=0)


async def lead(state: _State, term: int, duties: Sequence[Duty]) -> None:
    """Run until this member's leadership in `term` has ended, then cancel all duties."""
    async with trio.open_nursery() as leadership:
        for duty in duties:
            leadership.start_soon(duty, term)
        await state.run_while(leading=term)
        leadership.cancel_scope.cancel()


# Steps


class _State:
    """State of the running actor. A step runs in its task, or in another one while it is idle."""

    def __init__(self, raft: RaftActor, driver: Driver) -> None:
        self._inbox = raft.inbox
        self._clock = trio.lowlevel.current_clock()
        self._status = raft.status
        self._leaderless = raft.leader_waiters
        self.driver = driver
        self._sole_member = driver.sole_member
        self._core = driver.core
        self._stall_seconds = driver.core.config.heartbeat_interval
        self._deadline = -math.inf  # raft's, after the latest step
        self._loop_term = 0  # the term in which `run_while` continues; 0: while not leading
        # Waits for the next step. Its deadline is raft's, or an earlier one that raft had before.
        self._wait_scope = trio.CancelScope()
        self._failure: Exception | None = None  # of a step that ran in another task

    async def run_while(self, *, leading: int) -> None:
        """Run step by step while the member leads in this term; 0: while it does not lead."""
        self._loop_term = leading
        while self._core.leading_term == leading:
            # One scope serves many steps: moving its deadline is cheaper than making a new scope.
            with trio.CancelScope(deadline=self._core.deadline) as self._wait_scope:
                while self._core.leading_term == leading:
                    await self._inbox.wait()
                    await self._inbox.gather(_callers_of)
                    if self._failure is not None:
                        raise self._failure
                    self.step()
            if self._wait_scope.cancelled_caught:
                self.step()  # raft's deadline has passed, or was moved

    def run_inline(self, call: Call[Any] | None, arrived: Sequence[Message] = ()) -> bool:
        """Run a step in another task; returns False, and does nothing, unless the actor is idle.

        The actor is woken only if something is left for it. While several entries are under way,
        more input is likely to wait, and the actor's own step takes all of it together.
        """
        inbox, log = self._inbox, self._core.log
        if log.last_index - log.applied > 1 or not inbox.begin_inline_step():
            return False
        try:
            if not (isinstance(call, Propose) and self._sole_member.propose(call)):
                self.step(arrived if call is None else (call,))
        except Exception as error:
            self._failure = error
        if call is not None and not call.reply.done:
            inbox.answer_later(call.reply)
        if self._failure is not None or self._status.leading_term != self._loop_term:
            inbox.wake()
        inbox.end_inline_step()
        return True

    def step(self, arrived: Sequence[object] = ()) -> None:
        """Handle all messages, then the time, then all that raft asks for. Synchronous."""
        core, driver, status = self._core, self.driver, self._status
        now = self._clock.current_time()
        if now > status.stalled_from:
            status.note_stall(now)
        handle([*self._inbox.drain(), *arrived], driver, now)
        if now >= self._deadline:
            core.wake(now)
        if driver.process_ready(now):
            self._leaderless.unpark_all()  # they check whether a leader is known
        if status.awaits_applied and self._inbox.depth:
            self._inbox.wake()  # it was reported within this step, when the notice woke no task
        before, self._deadline = self._deadline, core.deadline
        is_leader = status.leading_term > 0
        status.stalled_from = self._deadline + self._stall_seconds if is_leader else math.inf
        # Each message of the leader postpones a follower's election. The scope ends at the old time
        # once per timeout, which is cheaper than to move its deadline for every message.
        if self._deadline < before or (is_leader and self._deadline != before):
            self._wait_scope.deadline = self._deadline


def _callers_of(message: object) -> int:
    return message.callers if isinstance(message, Propose) else 0


def handle(messages: list[object], driver: Driver, now: float) -> None:
    """Pass messages on. Reads that wait together share one request for a read index."""
    core, proposer = driver.core, driver.proposer
    readers: list[Reply[int]] = []
    for message in messages:
        match message:
            case Message():
                driver.receive(message, now)
            case Propose():
                proposer.propose(message, now)
            case Persisted(receipt=receipt):
                driver.persisted(receipt, now)
            case AppliedTo(index=index, changes=changes):
                driver.applied(index, changes, now)
            case ReadIndex(reply=reply):
                readers.append(reply)
            case ProposeConfChange(change=change, reply=reply):
                proposer.propose_conf_change(change, reply, now)
            case TransferLeadership(to=to, reply=reply):
                driver.transfer_leadership(to, reply, now)
            case CompactTo(index=index):
                core.compact(index, now)
            case Unreachable(peers=peers):
                driver.unreachable(peers, now)
            case SnapshotSent(outcomes=outcomes):
                for peer, arrived in outcomes:
                    core.report_snapshot(peer, now, arrived=arrived)
            case HastenElection(within=within):
                core.hasten_election(now, within)
    if readers:
        driver.reads.ask(readers, now)
