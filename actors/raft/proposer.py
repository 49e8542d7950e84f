"""Routes proposals: a leader appends them, a follower sends them on, and else they are queued.

Pure. An entry that may be in a log is never proposed again. A follower proposes again only what
another member has declined: a forwarded entry is at one member at a time, and a member that
declines it forgets it. If the leader it went to is lost, the entry's fate is unknown.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from trioetcd.actors.raft.core.errors import ConfChangeRefused, RaftRefusal, TooManyUncommitted
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.interfaces import StateMachine
from trioetcd.actors.raft.proposal_queue import ProposalQueue
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.proposed_batches import ProposedBatch, ProposedBatches
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    NO_NODE,
    ConfChange,
    DeclineReason,
    Message,
    NodeID,
    ReplySlot,
    Results,
)
from trioetcd.wire import errors

REFUSAL_OF_REASON: dict[int, type[RaftRefusal]] = {
    DeclineReason.TOO_MUCH: TooManyUncommitted,
    DeclineReason.NOT_LEGAL: ConfChangeRefused,
}

# Clients give up a write after this and two election timeouts; etcd's value.
REQUEST_TIMEOUT_SECONDS = 5.0


class Proposal(Protocol):
    """Entries that a client proposes, and the slot for their results."""

    @property
    def entries(self) -> Sequence[bytes]: ...

    @property
    def term(self) -> int | None:
        """The term in which this member must lead, or None."""
        ...

    @property
    def timing(self) -> ProposalTiming | None: ...

    @property
    def reply(self) -> ReplySlot[Results]: ...


@dataclass(frozen=True, slots=True)
class _ResentProposal:
    """A proposal that another member has declined."""

    entries: Sequence[bytes]
    reply: ReplySlot[Results]
    term: None = None
    timing: None = None


@dataclass(frozen=True, slots=True)
class _ConfChangeProposal:
    """A change of configuration in the queue."""

    change: ConfChange
    reply: ReplySlot[Results]


@dataclass(frozen=True, slots=True)
class _PreviousLeader:
    """The leader before the present one, which may still decline what it was sent."""

    leader: NodeID = NO_NODE
    term: int = 0
    until: float = math.inf  # no answer is expected after this time


class Proposer:
    """Proposals of one member's clients."""

    def __init__(self, core: Raft, status: RaftStatus, state_machine: StateMachine) -> None:
        self._core = core
        self._status = status
        self._state_machine = state_machine
        patience = REQUEST_TIMEOUT_SECONDS + 2 * core.config.election_timeout
        self._queue: ProposalQueue[Proposal | _ConfChangeProposal] = ProposalQueue(patience)
        self.local_batches = ProposedBatches()
        # A leader whose connection broke, until it is heard again.
        self.lost_leader: NodeID | None = None
        # Leader and term of the last forwarded proposal.
        self._sent_to, self._sent_term = NO_NODE, 0
        self._previous = _PreviousLeader()

    def propose(self, proposal: Proposal, now: float, since: float | None = None) -> None:
        """Append, forward or queue a proposal. `since` is when it arrived, if not just now."""
        core, entries, reply = self._core, proposal.entries, proposal.reply
        if proposal.term is not None and proposal.term != core.leading_term:
            reply.refuse(errors.LeaderChanged())
            return
        if self.lost_leader is not None:
            self._enqueue(proposal, now, since)
            return
        try:
            first = core.propose(entries, now)
        except RaftRefusal as refusal:
            if refusal.is_temporary:
                self._enqueue(proposal, now, since)
            else:
                self._status.proposals_failed += len(entries)
                reply.refuse(refusal.client_error())
        else:
            if first:
                last = first + len(entries) - 1
                batch = ProposedBatch(first, last, core.term, reply, proposal.timing)
                self.local_batches.append(batch, now)
            else:
                self._track_forwarded(entries, reply, now)

    def propose_conf_change(
        self,
        change: ConfChange,
        reply: ReplySlot[Results],
        now: float,
        since: float | None = None,
    ) -> None:
        """Like `propose`, for one change of configuration."""
        core = self._core
        if self.lost_leader is not None:
            self._enqueue(_ConfChangeProposal(change, reply), now, since)
            return
        try:
            index = core.propose_conf_change(change, now)
        except RaftRefusal as refusal:
            if refusal.is_temporary:
                self._enqueue(_ConfChangeProposal(change, reply), now, since)
            else:
                reply.refuse(refusal.client_error())
            return
        if index:
            self.local_batches.append(ProposedBatch(index, index, core.term, reply), now)
        else:
            self._track_forwarded([change], reply, now)

    # Forwarded proposals

    def _track_forwarded(
        self, proposals: Sequence[bytes | ConfChange], reply: ReplySlot[Results], now: float
    ) -> None:
        """Have the state machine recognize these entries when they are applied here."""
        core = self._core
        self._sent_to, self._sent_term = core.leader, core.term
        self._state_machine.forwarded(core.forwarder.token, proposals, core.term, reply, now)

    def declined(self, message: Message, now: float) -> None:
        """Propose the entries of a declined message again, or refuse them if that is of no use.

        The sender of `message` guarantees that they are in no log and on their way to none.
        """
        core = self._core
        refusal = REFUSAL_OF_REASON.get(message.hint)
        if refusal is None and message.sender == core.leader and message.term == core.term:
            # It has stopped leading, and the next leader is not known yet.
            self.lost_leader = core.leader
        for proposals, reply, since in self._state_machine.withdraw(message.context):
            if refusal is not None:
                reply.refuse(refusal.client_error())
                continue
            for change in proposals:
                if isinstance(change, ConfChange):  # a change travels alone
                    self.propose_conf_change(change, reply, now, since)
            entries = [entry for entry in proposals if isinstance(entry, bytes)]
            if entries:
                self.propose(_ResentProposal(entries, reply), now, since)

    def unreachable(self, peer: NodeID) -> None:
        """The connection to `peer` broke, so it cannot decline anything."""
        if peer == self._core.leader:
            self.lost_leader = peer
        if peer == self._previous.leader:
            self._forget_previous()

    def _remember_previous(self, now: float) -> None:
        """Remember the previous leader, which declines proposals that reached it too late."""
        self._previous = _PreviousLeader(
            self._sent_to, self._sent_term, now + self._core.config.election_timeout
        )
        self._sent_to = NO_NODE

    def _forget_previous(self) -> None:
        """Expect no answer from the previous leader: the fate of what it was sent is unknown."""
        term, self._previous = self._previous.term, _PreviousLeader()
        self._state_machine.give_up_forwarded(term)

    # Queued proposals

    def retry_waiting(self, now: float) -> None:
        """Propose what is queued if that is possible again. Called in every step."""
        if now >= self._previous.until:
            self._forget_previous()
        if self._queue.waiting and self._core.accepts_proposals:
            self._propose_queued(now)

    def leader_changed(self, leader: NodeID, now: float) -> None:
        """Another member leads, or none.

        Proposals that went to the previous leader will soon be declined, or are lost.
        """
        if leader and self._sent_to and self._sent_term < self._core.term:
            is_lost = self._sent_to == self.lost_leader
            self._remember_previous(now)
            if is_lost:
                self._forget_previous()
        if leader != self.lost_leader:
            self.lost_leader = None
            if leader:
                self._propose_queued(now)

    def leader_heard(self, now: float) -> None:
        """The leader whose connection broke is heard again."""
        self.lost_leader = None
        self._propose_queued(now)

    def _propose_queued(self, now: float) -> None:
        self._refuse_expired(now)
        for since, proposal in self._queue.take_all():
            if isinstance(proposal, _ConfChangeProposal):
                self.propose_conf_change(proposal.change, proposal.reply, now, since)
            else:
                self.propose(proposal, now, since)

    def _enqueue(
        self, proposal: Proposal | _ConfChangeProposal, now: float, since: float | None
    ) -> None:
        """Queue a proposal, or refuse it if the queue is full even without expired ones."""
        size = 0 if isinstance(proposal, _ConfChangeProposal) else sum(map(len, proposal.entries))
        since = now if since is None else since
        if self._queue.add(proposal, size, since):
            return
        self._refuse_expired(now)  # which frees their places in the queue
        if not self._queue.add(proposal, size, since):
            proposal.reply.refuse(errors.NoLeader())

    def _refuse_expired(self, now: float) -> None:
        """Refuse expired proposals.

        Their clients may be gone, but an unanswered reply would stay in memory.
        """
        for proposal in self._queue.expired(now):
            proposal.reply.refuse(errors.NoLeader())
