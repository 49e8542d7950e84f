"""The raft actor: feeds messages and the time to the driver.

Inbox     1024 calls (proposals, reads, transfers); 4096 packets (messages of other members,
          dropped beyond that, which raft expects); notices (what is persisted, what is applied).
Waits on  nothing: it sends writes, entries and messages, and is notified of the outcome.
Restarts  no: the core's state, and what it has promised to other members, cannot be rebuilt.

Between two steps the task waits under a cancel scope with raft's deadline: every heartbeat moves
it, and when it expires, that is the election timeout. Each role runs in a nursery of its own. A
leader's duties are started in that nursery, so stepping down is one cancellation, and nothing of a
leadership outlives it.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, Self

import trio

from trioetcd.actors.kernel import Call, Inbox, Notice, Reply
from trioetcd.actors.raft.driver import Driver
from trioetcd.actors.raft.proposal_queue import Caller
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    AppliedConfChanges,
    ConfChange,
    Entry,
    Message,
    NodeID,
    Results,
    Role,
)

INBOX_CALLS = 1024
INBOX_PACKETS = 4096

type Duty = Callable[[int], Awaitable[None]]
"""A task that runs only on the leader and is cancelled when it steps down; gets the term."""


class RaftListener(Protocol):
    """Is called in raft's steps, so it must not block."""

    def leader_changed(self) -> None:
        """The term, the leader or this member's role has changed."""
        ...

    def heartbeats_late(self, seconds: float) -> None:
        """This leader has missed its heartbeat interval by so much."""
        ...


# Messages


@dataclass(frozen=True, slots=True)
class Propose(Call[Results]):
    """Append entries together; the reply has one result for each, once they are applied here."""

    entries: Sequence[bytes]
    timing: ProposalTiming | None = None  # set if the batch is timed
    term: int | None = None  # append only while this member leads in this term; never forward
    callers: Sequence[Caller] = ()  # one for each entry, if its call can end before the reply


@dataclass(frozen=True, slots=True)
class ProposeConfChange(Call[Results]):
    """Append one change of configuration; answered like `Propose`."""

    change: ConfChange  # has an id, by which the entry is recognized if another member appends it
    callers: Sequence[Caller] = ()


@dataclass(frozen=True, slots=True)
class ReadIndex(Call[int]):
    """Answered with a log index: a state that has applied it is current as of this call.

    It includes everything that any member had acknowledged before the call.
    """


@dataclass(frozen=True, slots=True)
class TransferLeadership(Call[None]):
    """Answered once another member leads, or refused."""

    to: NodeID


@dataclass(slots=True)
class Persisted(Notice):
    """The log is durable up to this receipt."""

    receipt: int  # receipts ascend, and each covers all before it


@dataclass(slots=True)
class Applied(Notice):
    """Everything through `index` is in the state machine; see `Driver.applied`."""

    index: int
    changes: AppliedConfChanges
    entries: list[Entry]
    results: Results

    def merge(self, older: Applied) -> Applied:
        return Applied(
            self.index,
            older.changes + self.changes,
            older.entries + self.entries,
            older.results + self.results,
        )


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
class Exited(Notice):
    """The processes of these members have exited; see `Raft.report_exit`."""

    peers: frozenset[NodeID]

    def merge(self, older: Exited) -> Exited:
        return Exited(self.peers | older.peers)


@dataclass(frozen=True, slots=True)
class SnapshotSent(Notice):
    """Finished snapshot transfers: the receiver, and whether the snapshot arrived."""

    outcomes: tuple[tuple[NodeID, bool], ...]

    def merge(self, older: SnapshotSent) -> SnapshotSent:
        return SnapshotSent(older.outcomes + self.outcomes)


@dataclass(frozen=True, slots=True)
class HastenElection(Notice):
    """If there is no leader, hold an election soon instead of after an election timeout."""

    within: float


@dataclass(frozen=True, slots=True)
class StateUsable(Notice):
    """The state machine was lost, or has been replaced since; see `Raft.lose_state`."""

    is_usable: bool


@dataclass(frozen=True, slots=True)
class Abstain(Notice):
    """The member may have lost entries or a vote; see `Raft.abstain`."""

    reason: str


@dataclass(frozen=True, slots=True)
class RoomChanged(Notice):
    """Whether the disk has room for entries, and else for what snapshot; see `Raft.set_room`."""

    has_room: bool
    snapshot_room: int


class _WaitingTask:
    """`with`: the `Caller` of a proposal whose task may be cancelled."""

    closed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.closed = True


class RaftActor:
    """Handle of the raft actor."""

    def __init__(self, node_id: NodeID, *, inline_steps: bool = False) -> None:
        self.inbox = Inbox(
            "raft", calls=INBOX_CALLS, packets=INBOX_PACKETS, inline_steps=inline_steps
        )
        self.status = RaftStatus(node_id)
        self.leader_waiters = trio.lowlevel.ParkingLot()  # callers that wait for a leader or a role

    @property
    def is_quiet(self) -> bool:
        """Whether input from the network is worth an inline step.

        While several entries are in flight, more input is likely in the same pass of the loop. Sent
        through the channel, all of it shares one step, one write and one message to each member.
        """
        return self.status.unapplied <= 1

    async def propose(self, entry: bytes, term: int | None = None) -> Results:
        """Append one entry and return its result; `term` as in `Propose`."""
        with _WaitingTask() as caller:
            return await self.inbox.call(Propose([entry], term=term, callers=[caller]))

    async def propose_conf_change(self, change: ConfChange) -> Results:
        """Append one change of configuration and return its result."""
        with _WaitingTask() as caller:
            return await self.inbox.call(ProposeConfChange(change, [caller]))

    async def read_index(self) -> int:
        """Return a log index that makes a read linearizable once it is applied.

        Raises:
            NoLeader: ask again when `wait_leader` returns.
        """
        return await self.inbox.call(ReadIndex())

    async def wait_leader(self) -> None:
        """Wait until this member knows a leader.

        This is no call to the actor, because it may never end, and a cancelled caller leaves
        nothing behind.
        """
        while not self.status.leader:
            await self.leader_waiters.park()

    async def wait_abstaining(self) -> None:
        """Wait until this member abstains."""
        while self.status.role is not Role.ABSTAINER:
            await self.leader_waiters.park()

    async def transfer_leadership(self, to: NodeID) -> None:
        """Transfer the leadership to another voter, and wait until it leads."""
        await self.inbox.call(TransferLeadership(to))

    def step(self, messages: Sequence[Message], *, is_whole_batch: bool = False) -> bool:
        """Deliver messages of other members; returns False if any was dropped.

        With `is_whole_batch`, no others have arrived in this pass of the loop to share the step.
        """
        return self.inbox.post(messages, inline=is_whole_batch or self.is_quiet)

    def persisted(self, receipt: int) -> None:
        self.inbox.notify(Persisted(receipt), inline=True)

    def applied(
        self, index: int, changes: AppliedConfChanges, entries: list[Entry], results: Results
    ) -> None:
        self.inbox.notify(Applied(index, changes, entries, results), inline=True)

    def compact(self, index: int) -> None:
        self.inbox.notify(CompactTo(index))

    def unreachable(self, peer: NodeID) -> None:
        self.inbox.notify(Unreachable(frozenset((peer,))))

    def exited(self, peer: NodeID) -> None:
        self.inbox.notify(Exited(frozenset((peer,))))

    def snapshot_sent(self, peer: NodeID, *, arrived: bool) -> None:
        """Report the outcome of a snapshot transfer; until then `peer` is sent nothing more."""
        self.inbox.notify(SnapshotSent(((peer, arrived),)))

    def hasten_election(self, within: float) -> None:
        """For a member that starts while others wait for it; `within` is in seconds."""
        self.inbox.notify(HastenElection(within))

    def state_usable(self, is_usable: bool) -> None:
        self.inbox.notify(StateUsable(is_usable))

    def abstain(self, reason: str) -> None:
        self.inbox.notify(Abstain(reason))

    def set_room(self, has_room: bool, snapshot_room: int) -> None:
        self.inbox.notify(RoomChanged(has_room, snapshot_room))


async def run_raft(
    raft: RaftActor,
    driver: Driver,
    listener: RaftListener,
    duties: Sequence[Duty] = (),
    *,
    task_status: trio.TaskStatus[RaftActor] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run raft until it is cancelled or fails; `duties` run while this member leads."""
    with raft.inbox:
        task_status.started(raft)
        while True:
            term = driver.core.leading_term
            async with trio.open_nursery() as role:
                for duty in duties if term else ():
                    role.start_soon(duty, term)
                await raft.inbox.serve(_Role(raft, driver, listener, role.cancel_scope))


# Steps


class _Role:
    """The actor during one leadership, or between two: as a follower and a candidate."""

    def __init__(
        self, raft: RaftActor, driver: Driver, listener: RaftListener, scope: trio.CancelScope
    ) -> None:
        """`scope` is cancelled when this member is elected or steps down."""
        self._raft = raft
        self._driver = driver
        self._core = driver.core
        self._listener = listener
        self._scope = scope
        self._leading_term = driver.core.leading_term
        self._now = trio.lowlevel.current_clock().current_time
        self.deadline = self._core.deadline

    def step(self, messages: list[object]) -> None:
        """Handle the messages, then the time, then all that raft asks for."""
        core, now = self._core, self._now()
        late = now - self.deadline - core.config.heartbeat_interval
        if late > 0 and core.leading_term:
            self._raft.status.late_heartbeats += 1
            self._listener.heartbeats_late(late)
        handle(messages, self._driver, now)
        if now >= self.deadline:
            core.wake(now)
        if self._driver.process_ready(now):
            self._listener.leader_changed()
            self._raft.leader_waiters.unpark_all()  # they check whether a leader is known
            if core.leading_term != self._leading_term:
                self._scope.cancel()
        # The heartbeat for a sole leader's first peer is due now, and has not been missed.
        self.deadline = max(core.role_state.deadline, now)


def handle(messages: list[object], driver: Driver, now: float) -> None:
    """Dispatch messages. Reads that wait together share one request for a read index."""
    core, proposer = driver.core, driver.proposer
    readers: list[Reply[int]] = []
    for message in messages:
        match message:
            case Message():
                driver.receive(message, now)
            case Propose():
                proposer.propose(message, now)
            case Persisted():
                driver.persisted(message.receipt, now)
            case Applied():
                driver.applied(
                    message.index, message.changes, message.entries, message.results, now
                )
            case ReadIndex(reply=reply):
                readers.append(reply)
            case ProposeConfChange(change=change, reply=reply):
                proposer.propose_conf_change(change, reply, now, message.callers)
            case TransferLeadership(to=to, reply=reply):
                driver.transfer_leadership(to, reply, now)
            case CompactTo(index=index):
                core.compact(index, now)
            case Unreachable(peers=peers):
                driver.unreachable(peers, now)
            case Exited(peers=peers):
                driver.exited(peers, now)
            case SnapshotSent(outcomes=outcomes):
                for peer, arrived in outcomes:
                    core.report_snapshot(peer, now, arrived=arrived)
            case HastenElection(within=within):
                core.hasten_election(now, within)
            case StateUsable(is_usable=True):
                core.has_state = True
            case StateUsable():
                core.lose_state(now)
            case Abstain(reason=reason):
                core.abstain(reason, now)
            case RoomChanged():
                core.set_room(message.has_room, message.snapshot_room, now)
    if readers:
        driver.reads.ask(readers, now)
