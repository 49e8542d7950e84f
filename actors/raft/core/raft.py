"""Raft consensus for one member: its term, vote, log and role.

Pure: no clock, no disk, no network. The driver passes in events and the time (in seconds of
any clock that never goes back), and does what `ready()` returns:

    raft = Raft.restore(config, rng, now, ...)
    loop: at `raft.deadline` call `wake(now)`; `step(message, now)`, `propose(datas, now)`, ...;
          then `ready()` until it is None; `persisted(receipt, now)`, `applied(index)` when done.

This module has what all roles share: term, vote, log and configuration. The state of a role is an
object (`Follower`, `Candidate`, `Leader`, `Abstainer`) that is dropped when the role ends, so that
nothing of a leadership can outlive it.
Source: Raft thesis ch. 3, 4, 6.4, 9.6; etcd-io/raft raft.go, rawnode.go.
"""

import random
from collections.abc import Iterable, Sequence

from trioetcd.actors.raft.core.abstainer import Abstainer
from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.core.election import ELECTION_MESSAGES, VOTE_REPLY_TYPES, Candidate, Voter
from trioetcd.actors.raft.core.errors import TransferRefused
from trioetcd.actors.raft.core.follower import Follower
from trioetcd.actors.raft.core.forwarder import ProposalForwarder
from trioetcd.actors.raft.core.leader import Leader
from trioetcd.actors.raft.core.log import Log
from trioetcd.actors.raft.core.ready import LogWrites, ReadState, Ready, SoftState, Status
from trioetcd.actors.raft.types import (
    LEADER_MESSAGES,
    NO_HARD_STATE,
    NO_NODE,
    NO_SNAPSHOT,
    REPAIR,
    TERMLESS,
    AnyConfChange,
    ConfState,
    DeclineReason,
    Entry,
    HardState,
    Message,
    MessageType,
    NodeID,
    Role,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.wire.support.invariant import invariant

_ABSTAINER = Role.ABSTAINER  # globals are faster to look up than members of an enum


class Raft:
    """The state machine of one member.

    Invariant: `term` never falls; within a term `vote` changes once, from NO_NODE;
    a member whose role is LEADER has `leader == id`.
    """

    def __init__(
        self,
        config: Config,
        rng: random.Random,
        now: float,
        *,
        log: Log,
        configuration: Configuration,
        hard_state: HardState,
    ) -> None:
        self.config = config
        self.id = config.node_id
        self.log = log
        self.configuration = configuration
        self.term, self.vote, _ = hard_state
        self.leader = NO_NODE
        self._rng = rng
        self._voter = Voter(self)
        self.terms = Terms(self, self._voter)
        self._outbox: list[Message] = []
        self.writes = LogWrites(hard_state)
        self._snapshot: Snapshot | None = None  # a leader's snapshot that must be written
        self.has_state = True  # False while the state machine's database is damaged
        self.has_room = True  # on disk, for entries
        self.snapshot_room = 0  # bytes that a snapshot may take while there is no room for entries
        # A snapshot that repairs the state machine, and waits until the log has its last entry on
        # disk.
        self._offered: Snapshot | None = None
        self._read_states: list[ReadState] = []
        # Random, so that tokens from before a restart match nothing.
        self._last_token = rng.getrandbits(62)
        self.forwarder = ProposalForwarder(self._last_token, config.max_message_bytes)
        self.role_state: Follower | Candidate | Leader | Abstainer = Follower(self, now)
        self._published = self.soft_state

    @classmethod
    def restore(
        cls,
        config: Config,
        rng: random.Random,
        now: float,
        *,
        hard_state: HardState = NO_HARD_STATE,
        snapshot: SnapshotMetadata = NO_SNAPSHOT,
        entries: Iterable[Entry] = (),
        applied: int = 0,
        conf_state: ConfState | None = None,
    ) -> Raft:
        """Load a member as it was stored.

        `entries` follow `snapshot`, `applied` is the last index in the state machine, and
        `conf_state` the configuration after it (the snapshot's if None).
        """
        log = Log(snapshot, entries)
        log.start_from(hard_state.commit, applied)
        if conf_state is None:
            conf_state = snapshot.conf_state
        return cls(
            config,
            rng,
            now,
            log=log,
            configuration=Configuration.of(conf_state),
            hard_state=hard_state,
        )

    # Time

    @property
    def deadline(self) -> float:
        """The time at which `wake` must be called at the latest; may be infinite."""
        return self.role_state.deadline

    def wake(self, now: float) -> None:
        """Campaign, send heartbeats or step down, if the deadline has come; etcd-io/raft `tick`."""
        if now >= self.role_state.deadline:
            self.role_state.wake(now)

    def random_timeout(self) -> float:
        """Draw the seconds without a leader after which an election begins; thesis §3.4."""
        return self.config.election_timeout * (1 + self._rng.random())

    # Requests of the driver

    def propose(self, datas: Sequence[bytes], now: float) -> int:
        """Append `datas`, in order and without gaps, and return the index of the first.

        A follower sends them to the leader instead and returns FORWARDED. They may get lost. If the
        leader does not append them, a PROPOSE_REPLY names the value that `forwarder.token` has
        after this call.

        Raises:
            NoLeader, ProposalDropped, TooManyUncommitted: nothing was appended.
        """
        return self.role_state.propose(datas)

    def propose_conf_change(self, change: AnyConfChange, now: float) -> int:
        """Like `propose`, for one change of configuration.

        Raises:
            ConfChangeRefused: (leader only) not legal from the configuration in use.
            ConfChangeTooEarly: (leader only) the change before it is not applied yet.
        """
        return self.role_state.propose_conf_change(change)

    def read_index(self, now: float) -> int:
        """Ask for an index that includes everything committed so far, and return the read's token.

        The answer is a `ReadState` in some later Ready. It may never come: ask again (for a new
        token) when `Ready.soft` reports another leader or term, and after a while.
        Source: Raft thesis §6.4.

        Raises:
            NoLeader: no leader is known.
            TooManyReads: too many reads wait already.
        """
        token = self._last_token + 1
        self.role_state.read_index(token, now)
        self._last_token = token
        return token

    def transfer_leadership(self, to: NodeID, now: float) -> None:
        """Make `to` the leader, or give up after an election timeout; thesis §3.10.

        Raises:
            TransferRefused: `to` is no voter, or no leader is known.
        """
        if not self.configuration.is_voter(to):
            raise TransferRefused("only a voter can become leader")
        self.role_state.transfer_leadership(to, now)

    def report_unreachable(self, peer: NodeID) -> None:
        """Messages to `peer` were lost: the leader probes it until it responds."""
        if isinstance(self.role_state, Leader):
            self.role_state.replication.unreachable(peer)
        elif isinstance(self.role_state, Follower):
            self.role_state.replica_reads.unreachable()

    def report_exit(self, peer: NodeID, now: float) -> None:
        """The process of `peer` has exited. If it led, a `QuickElection` follows."""
        if peer == self.leader and isinstance(self.role_state, Follower):
            self.role_state.quick_election.begin(now)

    def report_snapshot(self, peer: NodeID, now: float, *, arrived: bool) -> None:
        """The snapshot for `peer` has arrived, or has failed and will be tried again."""
        if isinstance(self.role_state, Leader):
            self.role_state.replication.snapshot_done(peer, now, arrived=arrived)

    def campaign(self, now: float) -> bool:
        """Start an election, with a pre-vote first if configured; returns False if impossible."""
        return not isinstance(self.role_state, Leader) and self.terms.campaign(now, transfer=False)

    def hasten_election(self, now: float, within: float) -> None:
        """Hold the next election within `within` seconds instead of a whole election timeout."""
        if isinstance(self.role_state, Follower):
            self.role_state.hasten(now + within)

    def set_room(self, has_room: bool, snapshot_room: int, now: float) -> None:
        """Without disk space, append no entries and do not lead; still vote and answer heartbeats.

        To the other members this is like the loss of every APPEND.  The leader sends a snapshot
        instead if it has fewer than `snapshot_room` bytes.
        """
        self.has_room, self.snapshot_room = has_room, snapshot_room
        if not has_room:
            self._stop_leading(now)

    def _stop_leading(self, now: float) -> None:
        if isinstance(self.role_state, Leader):
            self.role_state.resign(now)
        elif isinstance(self.role_state, Candidate):
            self.terms.become_follower(self.term, NO_NODE, now)

    @property
    def may_lead(self) -> bool:
        return self.has_state and self.has_room and self.role_state.role is not _ABSTAINER

    # A log that is incomplete

    def abstain(self, reason: str, now: float) -> None:
        """Take part in nothing until a leader has replaced the log; see `Abstainer`."""
        if self.abstainer is None:
            self.terms.become_follower(self.term, NO_NODE, now)
            self.role_state = Abstainer(self, self._rng.getrandbits(62) + 1, reason)
            self._offered = None

    @property
    def abstainer(self) -> Abstainer | None:
        """The role's state while this member abstains."""
        return self.role_state if isinstance(self.role_state, Abstainer) else None

    # A state machine that is lost, because its database is damaged

    def lose_state(self, now: float) -> None:
        """Apply nothing and do not lead until `has_state` is set again, after a snapshot.

        The member still votes and appends, since its log is intact.
        """
        self.has_state = False
        self._stop_leading(now)

    @property
    def needs_state(self) -> bool:
        """Whether the state machine is lost, and no snapshot is about to replace it."""
        # A log that begins after the applied index waits for its snapshot to be installed.
        is_coming = self._offered is not None or self.log.applied < self.log.offset
        return not (self.has_state or is_coming or self.abstainer)

    def _offer_state(self, snapshot: Snapshot, sender_term: int, now: float) -> None:
        """Handle a snapshot for a repair.  It is committed state, so its sender need not lead."""
        if not self.needs_state:
            return
        term = max(self.term, sender_term, snapshot.metadata.term)
        if term > self.term or self.role is not Role.FOLLOWER:
            self.terms.become_follower(term, NO_NODE, now)
        self._offered = snapshot
        self._take_offered_state()

    def _take_offered_state(self) -> None:
        """Continue from the offered snapshot, and keep the entries after it; thesis §5.1.

        The snapshot may be older than what was applied.  The entries after it are then applied
        again, as after a restart.
        """
        snapshot, log = self._offered, self.log
        assert snapshot is not None
        index, term, conf_state = snapshot.metadata
        if log.term(index) != term:
            self.restore_snapshot(snapshot)  # ignores it if it is older than the log's beginning
        elif index > log.stable:
            return  # `persisted` tries again
        else:
            log.apply_from(index)
            self._snapshot = snapshot
            self.configuration = Configuration.of(conf_state)
        self._offered = None

    # Reports of the driver

    def ready(self) -> Ready | None:
        """Return what the driver must do, or None; etcd-io/raft rawnode.go (Ready)."""
        role = self.role_state
        if isinstance(role, Leader):
            role.flush()
        write, free = self.writes.begin(self.log, self.term, self.vote, self._snapshot)
        self._snapshot = None
        self._outbox += free  # never a candidate's own vote, which waits for a write
        committed = self.log.begin_apply(self.config.max_apply_bytes) if self.has_state else []
        if self._published == (self.term, self.leader, role.role):
            if not (write or committed or self._outbox or self._read_states):
                return None
            soft = None
        else:
            soft = self._published = self.soft_state
        messages, self._outbox = self._outbox, []
        if messages:
            self.forwarder.sent()
        reads, self._read_states = self._read_states, []
        return Ready(write, messages, committed, reads, soft)

    def persisted(self, receipt: int, now: float) -> None:
        """Record that the write with this receipt, and every one before it, is durable."""
        free = self.writes.finish(self.log, receipt)
        if isinstance(self.role_state, Leader):
            self.role_state.persisted()
        elif self._offered is not None:
            self._take_offered_state()
        for message in free:
            if message.to == self.id:
                self.step(message, now)  # a candidate's own vote
            else:
                self._outbox.append(message)

    def applied(self, index: int) -> None:
        """Record that everything through `index` is in the state machine."""
        self.log.applied_to(index)
        if isinstance(self.role_state, Leader):
            self.role_state.applied()
        elif isinstance(self.role_state, Follower):
            self.role_state.replica_reads.applied()
        self._limit_applied_entries()

    def _limit_applied_entries(self) -> None:
        """Drop old entries from memory. A follower that lacks them gets a snapshot instead."""
        log, role = self.log, self.role_state
        is_sole = isinstance(role, Leader) and not role.replication.followers
        limit = self.config.max_sole_bytes if is_sole else self.config.max_applied_bytes
        if log.memory_bytes(log.offset, log.applied) > limit:
            index = log.start_of_recent(limit // 2)
            log.compact(role.replication.replicated(index) if isinstance(role, Leader) else index)

    def apply_conf_change(self, change: AnyConfChange, index: int, now: float) -> ConfState:
        """Put the committed change at `index` into effect and return the new configuration.

        A change that the driver refuses is applied with node id 0, which changes nothing. A change
        that was handed out before a snapshot that includes it changes nothing either. A removed
        member should keep responding to messages for some election timeouts before it stops: the
        remaining members may not know yet that they can do without its vote.

        Raises:
            ConfChangeRefused: the log holds an illegal change, so it was not proposed here.
        """
        if index > self.log.offset:
            self.configuration = self.configuration.after(change)
            self.role_state.configuration_changed(now)
        return self.configuration.conf_state()

    def compact(self, index: int, now: float) -> None:
        """Drop the log entries through `index`, except those that a follower is about to need."""
        if isinstance(self.role_state, Leader):
            index = self.role_state.replication.compactable(index, now)
        self.log.compact(min(index, self.log.applied))  # a repair may have set `applied` back

    # State

    @property
    def role(self) -> Role:
        return self.role_state.role

    @property
    def leading_term(self) -> int:
        """The term in which this member leads; 0 while it does not."""
        return self.term if self.role_state.role is Role.LEADER else 0

    @property
    def soft_state(self) -> SoftState:
        return SoftState(self.term, self.leader, self.role_state.role)

    def status(self) -> Status:
        leading = self.role_state if isinstance(self.role_state, Leader) else None
        return Status(
            node_id=self.id,
            term=self.term,
            vote=self.vote,
            leader=self.leader,
            role=self.role_state.role,
            commit=self.log.committed,
            applied=self.log.applied,
            last_index=self.log.last_index,
            first_index=self.log.offset + 1,
            conf_state=self.configuration.conf_state(),
            transferring_to=leading.transferring_to if leading else NO_NODE,
            peers=leading.replication.status() if leading else {},
        )

    # Messages

    def step(self, message: Message, now: float) -> None:
        """Handle a message of another member; etcd-io/raft `Step`."""
        if message.to != self.id:
            return
        if self.role_state.role is _ABSTAINER:
            self.role_state.step(message, now)
            return
        kind = message.type
        if kind in ELECTION_MESSAGES:
            self._voter.learn_commit(message)
        elif message.snapshot is not None and message.context == REPAIR:
            self._offer_state(message.snapshot, message.term, now)
            return
        if (
            kind not in TERMLESS
            and message.term != self.term
            and not self.terms.admit(message, now)
        ):
            return
        if kind in VOTE_REPLY_TYPES:
            self._voter.vote(message, now)
        else:
            self.role_state.step(message, now)

    # For the roles

    def send(self, message: Message) -> None:
        """Send a message with the next Ready, whether or not anything is on disk."""
        message.sender = message.sender or self.id
        self._outbox.append(message)

    def send_after_write(self, message: Message) -> None:
        """Send a message once all decided so far is on disk; etcd-io/raft msgsAfterAppend."""
        message.sender = self.id
        self.writes.send_after_write(message)

    def decline(self, message: Message, why: DeclineReason = DeclineReason.NOT_LEADING) -> None:
        """Tell a member that its entries were neither appended nor passed on here.

        This must be sent before the entries are forgotten, because their proposer may then propose
        them again. Messages without a `context` come from members that would not understand it.
        """
        if message.context:
            self.send(
                Message(
                    MessageType.PROPOSE_REPLY,
                    message.sender,
                    term=self.term,
                    hint=why,
                    context=message.context,
                )
            )

    def answer_read(self, token: int, index: int) -> None:
        self._read_states.append(ReadState(token, index))

    def restore_snapshot(self, snapshot: Snapshot) -> None:
        """Restart the log from a leader's snapshot, unless the snapshot has nothing new.

        Source: etcd-io/raft `restore`.
        """
        index, term, conf_state = snapshot.metadata
        if index <= self.log.committed:
            return
        if self.log.term(index) == term:
            self.log.commit_to(index)  # the log has all of it already
        elif self.id in Configuration.of(conf_state).members:
            self.restart_log(snapshot)

    def restart_log(self, snapshot: Snapshot) -> None:
        """Drop all entries, and continue after a snapshot beyond the commit index."""
        self.log.restore(snapshot.metadata)
        self._snapshot, self._offered = snapshot, None
        self.configuration = Configuration.of(snapshot.metadata.conf_state)

    @property
    def may_campaign(self) -> bool:
        """Whether this member can be elected; etcd-io/raft `promotable`, `hasUnappliedConfChanges`.

        It must be a voter, be able to lead, and know the configuration that would elect it.
        """
        return (
            self.configuration.is_voter(self.id)
            and self.may_lead
            and self.log.applied >= self.log.offset
            and self.log.committed_change <= self.log.applied
        )


class Terms:
    """Changes the term, vote, leader and role of one `Raft`.

    Source: Raft thesis §3.3, §3.4; etcd-io/raft raft.go (Step, becomeFollower, becomeCandidate).
    """

    def __init__(self, raft: Raft, voter: Voter) -> None:
        self._raft = raft
        self._voter = voter

    # Messages of other terms

    def admit(self, message: Message, now: float) -> bool:
        """Handle the term of a message from another term; returns False if it is to be ignored."""
        if message.term < self._raft.term:
            self._answer_outdated(message)
            return False
        if self._voter.ignores(message, now):
            state = self._raft.role_state
            if message.type is MessageType.PRE_VOTE and isinstance(state, Follower):
                state.quick_election.keep(message, now)
            return False
        self._enter_term_of(message, now)
        return True

    def _enter_term_of(self, message: Message, now: float) -> None:
        """Enter a later term (thesis §3.3), unless it belongs to a pre-vote and may never begin."""
        kind = message.type
        asked = kind is MessageType.PRE_VOTE
        granted = kind is MessageType.PRE_VOTE_REPLY and not message.reject
        if not (asked or granted):
            leader = message.sender if kind in LEADER_MESSAGES else NO_NODE
            before = self._raft.role_state
            follower = self.become_follower(message.term, leader, now)
            if kind is MessageType.VOTE and isinstance(before, Follower):
                # Only a granted vote postpones an election (§3.4), or a candidate that cannot win
                # could keep this member from being one.
                follower.hasten(before.election_at)

    def _answer_outdated(self, message: Message) -> None:
        """Tell the sender of an outdated message the present term, if it could miss it for good.

        A leader of an earlier term whose messages arrive may lead members that ignore this one's
        votes. A pre-candidate of an earlier term does not learn the present one from votes at all.
        """
        if message.type in LEADER_MESSAGES:
            raft = self._raft
            raft.send(Message(MessageType.APPEND_REPLY, message.sender, term=raft.term))
        elif message.type is MessageType.PRE_VOTE:
            self._voter.answer(message, granted=False)
        elif message.type is MessageType.PROPOSE_IN_TERM:
            self._raft.decline(message)

    # Roles

    def campaign(self, now: float, *, transfer: bool) -> bool:
        """Start an election, with a pre-vote first if configured; returns False if impossible."""
        raft = self._raft
        if not raft.may_campaign:
            return False
        if raft.config.pre_vote and not transfer:
            self.become_pre_candidate(now)
        else:
            self.become_candidate(now, transfer=transfer)
        return True

    def become_follower(self, term: int, leader: NodeID, now: float) -> Follower:
        raft = self._raft
        invariant(term >= raft.term, "terms never fall", term=term, ours=raft.term)
        if term != raft.term:
            raft.term, raft.vote = term, NO_NODE
        raft.leader = leader
        if isinstance(raft.role_state, Leader):
            raft.role_state.decline_deferred()
        raft.role_state = follower = Follower(raft, now)
        return follower

    def become_pre_candidate(self, now: float) -> None:
        raft = self._raft
        raft.leader = NO_NODE
        raft.role_state = Candidate(raft, now, Role.PRE_CANDIDATE)
        raft.role_state.ask_for_votes(now)

    def become_candidate(self, now: float, *, transfer: bool = False) -> None:
        raft = self._raft
        raft.term, raft.vote = raft.term + 1, raft.id
        raft.leader = NO_NODE
        raft.role_state = Candidate(raft, now, Role.CANDIDATE)
        raft.role_state.ask_for_votes(now, transfer=transfer)

    def become_leader(self, now: float) -> None:
        raft = self._raft
        raft.leader = raft.id
        raft.role_state = Leader(raft, now)
