"""An election without the usual wait, once the leader's process is reported to have exited.

The follower stays a follower, and keeps its leader and its timer. It only stops ignoring
candidates, and asks once for pre-votes. A quorum grants them only if each of its members has had
such a report too, or has missed the leader for an election timeout. The leader's next message
cancels everything, so an attempt that fails changes nothing.

A false report may cost an election, but nothing else: votes and commits follow the usual rules, and
no read relies on a lease. `trioetcd/server/peer/exits.py` has the evidence for a report.

All followers get their reports at about the same time, and a split vote would cost the whole
election timeout. So voters take turns by id, and a voter gives way to a better one that has asked.
Source: Raft thesis §4.2.3, §9.6; etcd-io/raft pull request 78; raft-rs pull request 420.
"""

import math

from trioetcd.actors.raft.core.configuration import Vote
from trioetcd.actors.raft.core.context import RaftContext
from trioetcd.actors.raft.core.vote_requests import request_votes
from trioetcd.actors.raft.types import Message, NodeID

TURN_HEARTBEATS = 0.2  # between the turns of two voters


class QuickElection:
    """The part of one follower, in one term.

    Invariant: it waits for its turn, or counts pre-votes, only while `has_leader_exited`.
    """

    def __init__(self, raft: RaftContext) -> None:
        self._raft = raft
        self.has_leader_exited = False
        self.turn_at = math.inf
        self._grants: dict[NodeID, bool] = {}  # empty unless this member has asked
        self._ignored: dict[NodeID, tuple[float, Message]] = {}  # see `keep`

    def keep(self, request: Message, now: float) -> None:
        """Keep an ignored pre-vote, whose sender may have noticed the leader's exit first."""
        if self._raft.configuration.is_voter(request.sender):
            self._ignored[request.sender] = now, request

    def begin(self, now: float) -> None:
        """The leader has exited: answer the voters that have asked already, or wait for a turn."""
        if self.has_leader_exited:
            return
        raft = self._raft
        self.has_leader_exited = True
        earlier = sum(voter < raft.id for voter in raft.configuration.voters - {raft.leader})
        self.turn_at = now + earlier * TURN_HEARTBEATS * raft.config.heartbeat_interval
        ignored, self._ignored = self._ignored, {}
        for arrival, request in ignored.values():
            if now - arrival < raft.config.election_timeout:
                raft.step(request, now)
        self.wake(now)

    def cancel(self) -> None:
        """The leader has sent a message, so it is alive."""
        self.has_leader_exited = False
        self._withdraw()

    def _withdraw(self) -> None:
        self.turn_at, self._grants = math.inf, {}

    def wake(self, now: float) -> None:
        """Ask for pre-votes if it is this member's turn."""
        if now < self.turn_at:
            return
        self.turn_at = math.inf
        if self._raft.may_campaign:
            self._grants = {self._raft.id: True}
            request_votes(self._raft, pre=True)

    def granted(self, request: Message) -> None:
        """This member has granted a pre-vote, so the sender's log is at least as good as its own.

        If both have asked and their logs are equal, only the one with the higher id withdraws.
        """
        raft = self._raft
        is_tie = (request.log_term, request.index) == (raft.log.last_term, raft.log.last_index)
        if not (self._grants and is_tie and raft.id < request.sender):
            self._withdraw()

    def count(self, reply: Message, now: float) -> None:
        """Count the reply to a pre-vote, and become a candidate with a quorum."""
        raft = self._raft
        if self._grants and not reply.reject and reply.term == raft.term + 1:
            self._grants[reply.sender] = True
            if raft.configuration.vote_result(self._grants) is Vote.WON and raft.may_campaign:
                raft.terms.become_candidate(now)
