"""Changes of term and role.

Source: Raft thesis §3.3, §3.4; etcd-io/raft raft.go (Step, becomeFollower, becomeCandidate …).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from trioetcd.actors.raft.candidate import Candidate
from trioetcd.actors.raft.follower import Follower
from trioetcd.actors.raft.leader import Leader
from trioetcd.actors.raft.types import LEADER_MESSAGES, NO_NODE, Message, MessageType, NodeID, Role
from trioetcd.actors.raft.voter import Voter
from trioetcd.wire.support.invariant import invariant

if TYPE_CHECKING:
    from trioetcd.actors.raft.raft import Raft


class Terms:
    """Changes the term, vote, leader and role of one `Raft`."""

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
