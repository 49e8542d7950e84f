"""Driver of the raft state machine: does what `Ready` asks for, in order, and answers callers.

Pure: it is told what happened and the time, and waits for nothing.
Source: etcd-io/raft node.go (run); etcd server/etcdserver/raft.go (start).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from trioetcd.actors.raft.core.errors import TransferRefused
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import SoftState, Write
from trioetcd.actors.raft.interfaces import Peers, StableStorage, StateMachine
from trioetcd.actors.raft.proposer import Proposer
from trioetcd.actors.raft.reads import ReadIndexes
from trioetcd.actors.raft.sole_member import SoleMember
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    LEADER_MESSAGES,
    AppliedConfChanges,
    Entry,
    Message,
    MessageType,
    NodeID,
    ReplySlot,
    Role,
)
from trioetcd.wire.errors import NotLeader, TimeoutLeaderTransfer

# Callers that wait for a transfer; raft ends a transfer after an election timeout.
MAX_WAITING_TRANSFERS = 64
APPLIED_MEANWHILE = 16  # entries that are applied in less time than an fdatasync takes
HASTENED_SHARE = 0.3  # part of the random wait that remains when the connection to the leader broke

_PROPOSE_REPLY = MessageType.PROPOSE_REPLY  # members of an enum are slow to look up


class Driver:
    """Connects one `Raft` with storage, state machine, peers and callers."""

    def __init__(
        self,
        core: Raft,
        status: RaftStatus,
        storage: StableStorage,
        state_machine: StateMachine,
        peers: Peers,
        clock: Callable[[], float],
    ) -> None:
        """`clock` only stamps the timing of proposals; decisions use the time that is passed in."""
        self.core = core
        self.status = status
        self.proposer = Proposer(core, status, state_machine)
        self.reads = ReadIndexes(core, status)
        self.sole_member = SoleMember(
            core, status, storage, state_machine, self.proposer.local_batches, clock
        )
        self._storage = storage
        self._state_machine = state_machine
        self._peers = peers
        self._clock = clock
        self._is_syncing = False  # a write has begun that ends with the step
        self._snapshots: deque[Write] = deque()  # leaders' snapshots that are being written
        self._transfers: deque[ReplySlot[None]] = deque()  # callers that wait for another leader

    # Events

    def receive(self, message: Message, now: float) -> None:
        """Handle a message of another member."""
        proposer = self.proposer
        self.core.step(message, now)
        if message.type is _PROPOSE_REPLY:
            proposer.declined(message, now)
        elif message.sender == proposer.lost_leader and message.type in LEADER_MESSAGES:
            proposer.leader_heard(now)

    def persisted(self, receipt: int, now: float) -> None:
        """Writes up to `receipt` are durable; leaders' snapshots among them are installed."""
        self.core.persisted(receipt, now)
        self.proposer.local_batches.written(self.core.log.stable, now)
        # The log has the snapshot before the state machine does. After a crash between the two, the
        # next start installs it.
        while self._snapshots and self._snapshots[0].receipt <= receipt:
            snapshot = self._snapshots.popleft().snapshot
            assert snapshot is not None
            self.proposer.local_batches.give_up()
            self._state_machine.install(snapshot)

    def applied(self, index: int, changes: AppliedConfChanges, now: float) -> None:
        """Everything through `index` is applied; `changes` took effect on the way."""
        for at, change in changes:
            self.core.apply_conf_change(change, at, now)
        self.core.applied(index)
        if changes:
            self.reads.voters_changed()

    def took_applied(self, index: int) -> bool:
        """Do as `applied` without changes; False, and nothing done, if a step has to follow it."""
        log = self.core.log
        is_last = index == log.applying == log.committed
        if not is_last or self.status.awaits_applied or log.applied < log.offset:
            return False
        self.core.applied(index)
        return True

    def unreachable(self, peers: Iterable[NodeID], now: float) -> None:
        """Connections to these members broke. If the leader's did, the leader has probably stopped.

        The others ignore an election until they have missed the leader for a whole election
        timeout, too. But the random rest of the wait, which keeps candidates apart, may be shorter.
        """
        core = self.core
        for peer in peers:
            core.report_unreachable(peer)
            self.proposer.unreachable(peer)
            if peer == core.leader:
                shortest = core.config.election_timeout
                core.hasten_election(
                    now, shortest + HASTENED_SHARE * (core.random_timeout() - shortest)
                )

    def transfer_leadership(self, to: NodeID, reply: ReplySlot[None], now: float) -> None:
        """Start a transfer; `reply` is answered once another member leads."""
        if to == self.core.leader:
            reply.answer(None)
        elif self.core.role is not Role.LEADER:
            reply.refuse(NotLeader())
        else:
            try:
                self.core.transfer_leadership(to, now)
            except TransferRefused as refusal:
                reply.refuse(refusal.client_error())
                return
            self._transfers.append(reply)
            if len(self._transfers) > MAX_WAITING_TRANSFERS:
                self._transfers.popleft().refuse(TimeoutLeaderTransfer())

    # Ready

    def process_ready(self, now: float) -> bool:
        """Do all that raft asks for; returns True if the term, leader or role has changed."""
        core, appended = self.core, self.proposer.local_batches
        self.proposer.retry_waiting(now)
        changed = False
        committed: list[Entry] = []
        while (ready := core.ready()) is not None:
            if ready.soft is not None:
                changed = True
                self._publish(ready.soft, now)
            if ready.messages:  # sent first, so that the others work while the log is written
                self._peers.send(ready.messages)
            committed += ready.committed
            is_durable = ready.write is not None and self._write(ready.write, committed, now)
            if is_durable and appended.unwritten_timed:
                if not self._is_syncing:
                    now = self._storage.latest[1]
                appended.written(core.log.stable, None if self._is_syncing else now)
            for token, index in ready.read_states:
                self.reads.answer(token, index)
            if ready.soft is None and not is_durable:
                break  # nothing in this Ready can have led to another one
        if committed:  # applied last: the leader waits for what the writes have acknowledged
            self._apply(committed, None if self._is_syncing else now)
        if self._is_syncing:
            self._is_syncing = False
            self._storage.end_write()
        log = core.log
        self.status.commit_index = log.committed
        self.status.awaits_applied = self.reads.update_reads_open() or (
            log.applying < min(log.committed, log.stable)
        )
        return changed

    def _write(self, write: Write, committed: list[Entry], now: float) -> bool:
        """Store a write; returns True if it is durable, or will be at the end of this step.

        Otherwise `persisted` is called later. What can be applied while the disk works is: the few
        entries in `committed`, or on a sole member those of the write itself.
        """
        storage = self._storage
        if write.snapshot is not None:
            self._snapshots.append(write)
            is_durable = storage.write(write)
        elif len(write.entries) > 1 and self.sole_member.is_sole:
            is_durable = self._is_syncing = storage.begin_write(write)
        elif 0 < len(committed) <= APPLIED_MEANWHILE:
            is_durable = storage.begin_write(write)
            self._apply(committed.copy(), now)
            committed.clear()
            is_durable = is_durable and storage.end_write(write.receipt)
        else:
            is_durable = storage.write(write)
        appended = self.proposer.local_batches
        if appended.unproposed_timings:
            appended.proposed(self._storage.latest[0] if is_durable else self._clock())
        if is_durable:
            self.core.persisted(write.receipt, now)
        return is_durable

    def _apply(self, committed: list[Entry], now: float | None) -> None:
        """`now` is None if their write may go on; see `ProposedBatches.written`."""
        batches = self.proposer.local_batches.committed(committed[-1].index, now)
        self._state_machine.committed(committed, batches)

    def _publish(self, soft: SoftState, now: float) -> None:
        """Publish the new term, leader and role, and end what depended on the old ones."""
        status = self.status
        if soft.leader not in (0, status.leader):
            status.leader_changes += 1
        status.term, status.leader, status.role = soft
        status.leading_term = soft.term if soft.role is Role.LEADER else 0
        status.on_change()
        self.proposer.local_batches.stop_timing()
        self.reads.give_up()
        if soft.leader not in (0, self.core.id):
            while self._transfers:
                self._transfers.popleft().answer(None)
        self.proposer.leader_changed(soft.leader, now)
