"""Follower: appends what the leader sends, and calls an election when the leader falls silent.

It differs from etcd's follower in these ways:

- It numbers the proposals that it forwards, so that a member that does not append them can decline
  them. If the leader's heartbeats allow it, the proposals are also bound to the term.
- Its reply to a heartbeat reports its progress and disk space, so that the leader can notice that
  it is stuck itself, or send a snapshot instead of entries that do not fit.
- If it is a read replica, it gets a read index by asking the voters that follow for their last log
  indexes (`ReplicaReads`). `_tell_last_index` is their side of that exchange.
- When the leader's process has exited, it asks for pre-votes before its timeout (`QuickElection`).
- It abstains if a heartbeat shows that its log has lost acknowledged entries.
"""

import math
from collections.abc import Sequence

from trioetcd.actors.raft.core.context import RaftContext
from trioetcd.actors.raft.core.errors import NoLeader, TransferRefused
from trioetcd.actors.raft.core.forwarder import ANY_TERM
from trioetcd.actors.raft.core.quick_election import QuickElection
from trioetcd.actors.raft.core.replica_reads import ReplicaReads
from trioetcd.actors.raft.types import (
    CHECKS_TERM,
    FORWARDED,
    IDLE,
    LAST_INDEX,
    NO_NODE,
    NO_REPLY,
    AnyConfChange,
    Entry,
    EntryType,
    Message,
    MessageType,
    NodeID,
    Role,
)


class Follower:
    """Source: Raft thesis §3.4, §3.5; etcd-io/raft raft.go (stepFollower, tickElection)."""

    role = Role.FOLLOWER

    def __init__(self, raft: RaftContext, now: float) -> None:
        self._raft = raft
        self._since = now
        self._heard = now  # time of the leader's last message; meaningful only while one is known
        self._timeout = raft.random_timeout()
        self.election_at = now + self._timeout
        self._grace_given = False  # `wake` has put off this election once
        self._told_to_campaign = False  # the leader is transferring the leadership to this member
        self._is_log_checked = False  # a heartbeat has shown that no acknowledged entry is missing
        self._leader_checks_term = False  # its heartbeats say that it understands PROPOSE_IN_TERM
        self.replica_reads = ReplicaReads(raft)
        self.quick_election = QuickElection(raft)

    # Time

    @property
    def deadline(self) -> float:
        return min(
            self._election_deadline, self.replica_reads.deadline, self.quick_election.turn_at
        )

    @property
    def _election_deadline(self) -> float:
        raft = self._raft
        if not raft.may_campaign:
            # A replica holds no election, but its clients must learn that the leader is gone.
            is_waiting = raft.leader != NO_NODE and raft.configuration.is_replica(raft.id)
            return self.election_at if is_waiting else math.inf
        if self._told_to_campaign or raft.configuration.is_alone(raft.id):
            return self._since  # no other member needs to be waited for
        return self.election_at

    def wake(self, now: float) -> None:
        """Handle overdue reads, and start an election if it is due; etcd-io/raft `tickElection`."""
        self.replica_reads.wake(now)
        self.quick_election.wake(now)
        if now < self._election_deadline:
            return
        if self._told_to_campaign and self._raft.may_campaign:
            self._raft.terms.campaign(now, transfer=True)
            return
        late = now - self._election_deadline
        grace = self._raft.config.heartbeat_interval
        alone = self._raft.configuration.is_alone(self._raft.id)
        if late > grace and not self._grace_given and not alone:
            # This process was suspended, so the silence says nothing about the leader. First handle
            # what it has sent meanwhile.
            self._grace_given = True
            self.election_at = now + grace
            return
        if not self._raft.campaign(now):
            self._raft.leader = NO_NODE

    def hasten(self, at: float) -> None:
        """Hold the next election at `at` if it was due later."""
        self.election_at = min(self.election_at, at)

    def postpone_election(self, now: float) -> None:
        """Restart the election timeout."""
        self.election_at = now + self._timeout
        self._grace_given = False

    def in_lease(self, now: float) -> bool:
        """Whether a leader was active within the shortest election timeout; thesis §4.2.3."""
        election_timeout = self._raft.config.election_timeout
        return self._raft.leader != NO_NODE and now - self._heard < election_timeout

    # Requests

    def propose(self, datas: Sequence[bytes]) -> int:
        self._send_proposal([Entry(EntryType.NORMAL, 0, 0, data) for data in datas])
        return FORWARDED

    def propose_conf_change(self, change: AnyConfChange) -> int:
        self._send_proposal([Entry(change.entry_type, 0, 0, change.marshal())])
        return FORWARDED

    def read_index(self, token: int, now: float) -> None:
        if self._raft.configuration.is_replica(self._raft.id):
            self._known_leader()
            self.replica_reads.ask(token, now)
            return
        # The term tells the leader that this member still follows it. If the two are a quorum, that
        # saves a round of heartbeats.
        term = self._raft.term
        self._send_to_leader(Message(MessageType.READ_INDEX, NO_NODE, term=term, context=token))

    def transfer_leadership(self, to: NodeID, now: float) -> None:
        try:
            self._send_to_leader(Message(MessageType.TRANSFER_LEADER, NO_NODE, context=to))
        except NoLeader as error:
            raise TransferRefused(str(error)) from error

    def _send_proposal(self, entries: list[Entry]) -> None:
        """Send entries to the leader with those that wait to be sent, or raise NoLeader."""
        term = self._raft.term if self._leader_checks_term else ANY_TERM
        message = self._raft.forwarder.add(entries, self._known_leader(), term)
        if message is not None:
            self._raft.send(message)

    def _send_to_leader(self, message: Message) -> None:
        """Raises NoLeader."""
        message.to = self._known_leader()
        self._raft.send(message)

    def _known_leader(self) -> NodeID:
        if self._raft.leader == NO_NODE:
            raise NoLeader(f"no leader in term {self._raft.term}")
        return self._raft.leader

    def configuration_changed(self, now: float) -> None:
        """Nothing to do: `deadline` reads the configuration."""

    # Messages

    def step(self, message: Message, now: float) -> None:
        """Handle a message of this term, or one without a term; etcd-io/raft `stepFollower`."""
        match message.type:
            case MessageType.APPEND:
                self._note_leader(message.sender, now)
                self._append(message)
            case MessageType.HEARTBEAT:
                self._note_leader(message.sender, now)
                self._heartbeat(message, now)
            case MessageType.SNAPSHOT:
                self._note_leader(message.sender, now)
                self._restore(message)
            case MessageType.TIMEOUT_NOW:
                # Thesis §3.10. If a change of configuration is still being applied, the election
                # follows at once.
                self._told_to_campaign = True
                if self.deadline <= now:
                    self.wake(now)
            case MessageType.PRE_VOTE_REPLY:
                self.quick_election.count(message, now)
            case MessageType.READ_INDEX_REPLY:
                self.replica_reads.responded(message, now)
                if message.hint != LAST_INDEX:  # the leader's read index, not a follower's last one
                    self._raft.answer_read(message.context, message.index)
            case MessageType.READ_INDEX if message.hint == LAST_INDEX:
                # A replica asks. The last index of a log that has lost entries would be too low.
                if self._is_log_checked:
                    self._tell_last_index(message)
            case MessageType.PROPOSE | MessageType.PROPOSE_IN_TERM if message.context:
                # `context` numbers the message, so its sender understands a decline, and proposes
                # the entries again itself. Every PROPOSE_IN_TERM is numbered.
                self._raft.decline(message)
            case MessageType.PROPOSE | MessageType.READ_INDEX | MessageType.TRANSFER_LEADER:
                # A proposal without a number, as etcd sends it, cannot be declined.
                self._forward(message)

    def _note_leader(self, leader: NodeID, now: float) -> None:
        self._raft.leader = leader
        self._heard = now
        self._told_to_campaign = False  # the transfer has failed: the leader is still there
        if self.quick_election.has_leader_exited:
            self.quick_election.cancel()
        self.postpone_election(now)

    @property
    def _accepts_entries(self) -> bool:
        raft = self._raft
        return raft.has_room and raft.log.unapplied_bytes <= raft.config.max_unapplied_bytes

    def _append(self, message: Message) -> None:
        """Append the leader's entries and answer once they are on disk.

        Source: Raft thesis §3.5; etcd-io/raft `handleAppendEntries`.
        """
        raft, log = self._raft, self._raft.log
        if message.entries and not (
            self._accepts_entries and raft.config.has_room_for(message.entries)
        ):
            return  # like a lost message: the leader repeats it after a heartbeat
        reply = Message(MessageType.APPEND_REPLY, message.sender, term=raft.term)
        if message.index < log.committed:
            reply.index = log.committed  # committed entries are the same in every leader's log
        elif log.merge(message.index, message.log_term, message.entries):
            reply.index = message.index + len(message.entries)
            log.commit_to(min(message.commit, reply.index))
            if message.context == NO_REPLY:  # the message only tells a commit index
                return
        else:
            reply.index = message.index
            reply.reject = True
            reply.hint, reply.log_term = log.find_conflict_by_term(
                min(message.index, log.last_index), message.log_term
            )
        reply.commit = log.committed
        raft.send_after_write(reply)

    def _heartbeat(self, message: Message, now: float) -> None:
        """Answer a heartbeat; etcd-io/raft `handleHeartbeat`."""
        # The leader names no index beyond what it knows to be in this log: see
        # `Replication.send_heartbeats`.
        if message.commit > (last := self._raft.log.last_index):
            reason = (
                f"this member has acknowledged entry {message.commit}, but its log ends at entry "
                f"{last}"
            )
            self._raft.abstain(reason, now)
            return
        self._is_log_checked = True
        self._leader_checks_term = message.hint == CHECKS_TERM
        self._raft.log.commit_to(message.commit)
        # The reply reuses fields against their names. `index` is the applied index, and `log_term`
        # says whether this member waits for entries. `reject` means that it has no disk space for
        # entries, and `hint` is then its room for a snapshot. `context` is the round of reads.
        self._raft.send(
            Message(
                MessageType.HEARTBEAT_REPLY,
                message.sender,
                term=self._raft.term,
                index=self._raft.log.applied,
                log_term=IDLE if self._accepts_entries and not self._raft.log.oldest_write else 0,
                commit=self._raft.log.safe_commit,
                reject=not self._raft.has_room,
                hint=self._raft.snapshot_room,
                context=message.context,
            )
        )

    def _tell_last_index(self, request: Message) -> None:
        """Answer a replica in its own term: the index is valid in every term."""
        reply = Message(MessageType.READ_INDEX_REPLY, request.sender, term=request.term)
        reply.index, reply.hint = self._raft.log.last_index, LAST_INDEX
        reply.context = request.context
        self._raft.send(reply)

    def _restore(self, message: Message) -> None:
        """Install a snapshot that is newer than the log; etcd-io/raft `handleSnapshot`."""
        raft = self._raft
        if message.snapshot is None:
            return
        raft.restore_snapshot(message.snapshot)
        index = raft.log.committed  # any later entries may be another leader's
        raft.send_after_write(
            Message(MessageType.APPEND_REPLY, message.sender, term=raft.term, index=index)
        )

    def _forward(self, message: Message) -> None:
        """Send a request on to the leader this member knows, unless that is the sender itself."""
        raft = self._raft
        if raft.leader not in (NO_NODE, message.sender):
            raft.send(
                Message(
                    message.type,
                    raft.leader,
                    sender=message.sender,
                    entries=message.entries,
                    context=message.context,
                )
            )
