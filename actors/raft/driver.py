"""Driver of the raft state machine: does what `Ready` asks for, and replies to callers.

Pure: events and the time are passed in, and work is handed to other actors as messages.
`process_ready` is the only path on which entries are written and committed.
Source: etcd-io/raft node.go (run); etcd server/etcdserver/raft.go (start).
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from trioetcd.actors.raft.core.errors import TransferRefused
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import SoftState, Write
from trioetcd.actors.raft.proposals import Proposer
from trioetcd.actors.raft.reads import ReadIndexes
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    LEADER_MESSAGES,
    AppliedConfChanges,
    Entry,
    Message,
    MessageType,
    NodeID,
    ReplySlot,
    Results,
    Role,
    Snapshot,
)
from trioetcd.wire.errors import NotLeader, TimeoutLeaderTransfer

# Callers that wait for a transfer; raft aborts a transfer after an election timeout.
MAX_WAITING_TRANSFERS = 64
HASTENED_SHARE = 0.3  # part of the random wait that remains when the connection to the leader broke

_PROPOSE_REPLY = MessageType.PROPOSE_REPLY  # globals are faster to look up than members of an enum
_HEARTBEAT = MessageType.HEARTBEAT


class StableStorage(Protocol):
    """The log on disk; Raft thesis, figure 3.1."""

    def write(self, write: Write) -> None:
        """Start to store `write`; `Driver.persisted` is called when it is durable."""
        ...


class StateMachine(Protocol):
    """The replicated state machine; it reports its progress to `Driver.applied`."""

    def apply(self, entries: list[Entry]) -> None:
        """Start to apply committed entries, which are durable on this member."""
        ...

    def install(self, snapshot: Snapshot) -> None:
        """Start to replace the state by that of a leader's snapshot."""
        ...


class Peers(Protocol):
    """The other members of the cluster."""

    def send(self, messages: list[Message]) -> None: ...


class Driver:
    """Connects one `Raft` with storage, state machine, peers and callers."""

    def __init__(
        self,
        core: Raft,
        status: RaftStatus,
        storage: StableStorage,
        state_machine: StateMachine,
        peers: Peers,
        request_id: Callable[[bytes], int],
    ) -> None:
        """`request_id` returns the id in an entry's data, or 0 if it has none."""
        self.core = core
        self.status = status
        self.proposer = Proposer(core, status, request_id)
        self.reads = ReadIndexes(core, status)
        self._storage = storage
        self._state_machine = state_machine
        self._peers = peers
        self._snapshots: deque[Write] = deque()  # leaders' snapshots that are being written
        self._transfers: deque[ReplySlot[None]] = deque()  # callers that wait for another leader
        # On a replica, a commit index of the leader, and the time at which it arrived.
        self._lag_sample = 0, status.current_at

    # Events

    def receive(self, message: Message, now: float) -> None:
        """Handle a message of another member."""
        proposer = self.proposer
        self.core.step(message, now)
        if message.sender == self.status.leader:
            self.status.leader_heard_at = now
            if message.type is _HEARTBEAT and message.index:
                self._note_lag(message.index, now)
        if message.type is _PROPOSE_REPLY:
            proposer.declined(message, now)
        elif message.sender == proposer.unusable_leader and message.type in LEADER_MESSAGES:
            proposer.leader_heard(now)

    def _note_lag(self, commit: int, now: float) -> None:
        """Update a replica's lag from the leader's commit index, which only replicas are sent.

        A busy replica may never reach the newest commit index. So one sample is kept until its
        index is applied: the replica is then current as of the time of that sample.
        """
        applied, (index, since) = self.core.log.applied, self._lag_sample
        if applied >= index:
            self.status.current_at = now if applied >= commit else since
            self._lag_sample = commit, now

    def persisted(self, receipt: int, now: float) -> None:
        """Writes up to `receipt` are durable; leaders' snapshots among them are installed."""
        self.core.persisted(receipt, now)
        # `appended` only measures how long entries take to be written and committed.
        self.proposer.appended.written(self.core.log.stable, now)
        # The log has the snapshot before the state machine does. After a crash between the two, the
        # next startup installs it.
        while self._snapshots and self._snapshots[0].receipt <= receipt:
            snapshot = self._snapshots.popleft().snapshot
            assert snapshot is not None
            self.proposer.give_up()
            self._state_machine.install(snapshot)

    def applied(
        self,
        index: int,
        changes: AppliedConfChanges,
        entries: Sequence[Entry],
        results: Results,
        now: float,
    ) -> None:
        """Everything through `index` is applied; `changes` took effect on the way.

        `entries` are those applied since the last call, each with its result.
        """
        for at, change in changes:
            self.core.apply_conf_change(change, at, now)
        self.core.applied(index)
        if changes:
            self.reads.voters_changed()
        if entries:
            self.proposer.applied(entries, results, now)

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

    def exited(self, peers: Iterable[NodeID], now: float) -> None:
        """The processes of these members have exited."""
        for peer in peers:
            # The broken connection was reported already, but a last message of the peer may have
            # made it look usable again.
            self.proposer.unreachable(peer)
            self.core.report_exit(peer, now)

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
        core, appended = self.core, self.proposer.appended
        self.proposer.retry_waiting(now)
        changed = False
        while (ready := core.ready()) is not None:
            if ready.soft is not None:
                changed = True
                self._publish(ready.soft, now)
            if ready.messages:  # first, so that followers write while the leader does
                self._peers.send(ready.messages)
            if ready.committed:
                appended.committed(ready.committed[-1].index, now)
                self._state_machine.apply(ready.committed)
            if ready.write is not None:
                appended.proposed(now)
                self._write(ready.write)
            for token, index in ready.read_states:
                self.reads.answer(token, index)
            if ready.soft is None:
                break  # only a new leader, which gets the queued proposals, leads to another Ready
        self.status.commit_index = core.log.committed
        self.status.unapplied = core.log.last_index - core.log.applied
        self.reads.update_reads_open()
        return changed

    def _write(self, write: Write) -> None:
        if write.snapshot is not None:
            self._snapshots.append(write)
        self._storage.write(write)

    def _publish(self, soft: SoftState, now: float) -> None:
        """Publish the new term, leader and role, and abort what depended on the old ones."""
        status = self.status
        if soft.leader not in (0, status.leader):
            status.leader_changes += 1
        status.term, status.leader, status.role = soft
        status.leading_term = soft.term if soft.role is Role.LEADER else 0
        self.proposer.appended.stop_timing()
        self.reads.give_up()
        if soft.leader not in (0, self.core.id):
            while self._transfers:
                self._transfers.popleft().answer(None)
        self.proposer.leader_changed(soft.leader, now)
