"""Proposals on a follower: sent on, taken back, or kept while that would be in vain."""

import random

import pytest

from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.actor import Propose
from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.proposal_queue import Proposal
from trioetcd.actors.raft.proposals import Proposer
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    ConfChange,
    ConfChangeType,
    ConfState,
    DeclineReason,
    Message,
    MessageType,
    SnapshotMetadata,
)
from trioetcd.wire.errors import EtcdError, LeaderChanged, TooManyRequests, UnhealthyCluster

PROMOTION = ConfChange(ConfChangeType.ADD_NODE, 3, id=9)


class Tracker:
    """Stands in for `ForwardedProposals`, and records what was forwarded."""

    groups, newest_possibly_appended = (), 0  # it holds no newer proposal back

    def __init__(self) -> None:
        self.sent: dict[int, list[Proposal]] = {}  # by message
        self.given_up = 0  # the last term whose leader is lost

    @property
    def forwarded(self) -> list[object]:
        return [one for sent in self.sent.values() for each in sent for one in each.entries]

    def expect(self, token: int, proposal: Proposal, term: int, now: float, is_bound: bool) -> None:
        self.sent.setdefault(token, []).append(proposal)

    def take_declined(self, token: int) -> list[Proposal]:
        return self.sent.pop(token, [])

    def expect_no_declines(self, term: int) -> None:
        self.given_up = term


class Follower:
    """Member 1 of three, with what it has sent."""

    def __init__(self) -> None:
        start = SnapshotMetadata(0, 0, ConfState(voters=(1, 2, 3)))
        self.core = Raft.restore(Config(node_id=1), random.Random(1), 0.0, snapshot=start)
        self.proposer = Proposer(self.core, RaftStatus(1), len)
        self.tracker = self.proposer.forwarded = Tracker()

    def hear(self, leader: int, term: int, now: float = 0.0) -> None:
        """A heartbeat, and what the driver makes of it."""
        before = self.core.leader, self.core.term
        self.core.step(Message(MessageType.HEARTBEAT, 1, sender=leader, term=term), now)
        if before != (leader, term):
            self.proposer.leader_changed(leader, now)

    def decline(self, token: int, by: int, term: int, why: int = 0, now: float = 0.0) -> None:
        message = Message(
            MessageType.PROPOSE_REPLY, 1, sender=by, term=term, hint=why, context=token
        )
        self.core.step(message, now)
        self.proposer.declined(message, now)

    def propose(self, data: bytes, now: float = 0.0) -> Propose:
        proposal = Propose([data])
        self.proposer.propose(proposal, now)
        return proposal

    def messages(self) -> list[tuple[int, list[bytes]]]:
        """The entries that it has sent since the last call, by receiver."""
        ready = self.core.ready()
        return [
            (message.to, [entry.data for entry in message.entries])
            for message in (ready.messages if ready else ())
            if message.type is MessageType.PROPOSE
        ]


def test_what_is_proposed_while_the_way_to_the_leader_is_broken_waits_for_it_or_another():
    member = Follower()
    member.hear(3, term=1)
    tracker, proposer = member.tracker, member.proposer
    member.propose(b"a")
    assert tracker.forwarded == [b"a"]

    proposer.unreachable(3)
    member.propose(b"b")
    proposer.leader_changed(3, 0.0)  # in another term, but it still is not heard
    assert tracker.forwarded == [b"a"]
    proposer.leader_heard(0.0)
    assert tracker.forwarded == [b"a", b"b"]

    proposer.unreachable(3)
    member.propose(b"c")
    proposer.leader_changed(0, 0.0)
    assert tracker.forwarded == [b"a", b"b"]
    member.hear(2, term=2)
    assert tracker.forwarded == [b"a", b"b", b"c"]


def test_what_gathers_in_a_step_travels_as_one_message():
    member = Follower()
    member.hear(3, term=1)
    for data in (b"a", b"b", b"c"):
        member.propose(data)
    assert len(member.tracker.sent) == 1
    assert member.messages() == [(3, [b"a", b"b", b"c"])]
    member.propose(b"d")
    member.proposer.propose_conf_change(PROMOTION, Reply(), 0.0)
    member.propose(b"e")
    assert [entries for _, entries in member.messages()] == [[b"d"], [PROMOTION.marshal()], [b"e"]]
    member.propose(b"f")
    member.hear(2, term=2)
    member.propose(b"g")
    assert member.messages() == [(3, [b"f"]), (2, [b"g"])]


def test_what_a_leader_declines_on_its_way_out_goes_to_the_next():
    member = Follower()
    member.hear(3, term=1)
    proposal = member.propose(b"a", now=1.0)
    [(token, _)] = member.tracker.sent.items()
    member.messages()
    member.decline(token, by=3, term=2, now=2.0)  # of the next one nothing is known yet
    assert member.messages() == []
    member.hear(2, term=2)
    assert member.messages() == [(2, [b"a"])]
    member.decline(token, by=3, term=2)  # said again
    assert member.messages() == []
    assert not proposal.reply.done


def test_a_leader_that_declines_in_its_own_term_is_not_asked_again_until_it_leads():
    member = Follower()
    member.hear(3, term=1)
    member.propose(b"a")
    [(token, _)] = member.tracker.sent.items()
    member.messages()
    member.decline(token, by=3, term=1)
    member.propose(b"b")
    assert member.messages() == []
    member.proposer.leader_heard(0.0)
    assert member.messages() == [(3, [b"a", b"b"])]


@pytest.mark.parametrize(
    ("why", "error"),
    [(DeclineReason.TOO_MUCH, TooManyRequests), (DeclineReason.NOT_LEGAL, UnhealthyCluster)],
)
async def test_what_waiting_would_not_help_is_refused(why: DeclineReason, error: type[EtcdError]):
    member = Follower()
    member.hear(3, term=1)
    proposal = member.propose(b"a")
    [(token, _)] = member.tracker.sent.items()
    member.messages()
    member.decline(token, by=3, term=1, why=why)
    with pytest.raises(error):
        await proposal.reply.wait()
    member.propose(b"b")
    assert member.messages() == [(3, [b"b"])]  # it leads on


def test_a_leader_that_was_replaced_has_an_election_timeout_to_decline():
    member = Follower()
    member.hear(3, term=1)
    member.propose(b"a")
    member.hear(2, term=2, now=10.0)
    member.proposer.retry_waiting(10.9)
    assert member.tracker.given_up == 0
    member.proposer.retry_waiting(11.0)
    assert member.tracker.given_up == 1


def test_a_leader_that_is_not_reached_declines_nothing():
    member = Follower()
    member.hear(3, term=1)
    member.propose(b"a")
    member.hear(2, term=2)
    member.proposer.unreachable(3)
    assert member.tracker.given_up == 1
    member.propose(b"b")
    member.proposer.unreachable(2)
    assert member.tracker.given_up == 1  # it may lead on
    member.hear(3, term=3)
    assert member.tracker.given_up == 2


@pytest.mark.parametrize("voters", [(1,), (1, 2, 3)])
@pytest.mark.parametrize("term", [1, 3])
async def test_a_proposal_for_another_term_is_neither_appended_nor_forwarded(voters, term):
    """A lease that expired under one leadership may have been renewed under the next."""
    start = SnapshotMetadata(0, 0, ConfState(voters=voters))
    core = Raft.restore(Config(node_id=1), random.Random(1), 0.0, snapshot=start)
    core.terms.become_follower(1, 0, 0.0)
    core.terms.become_candidate(0.0)
    core.terms.become_leader(0.0)
    proposer, last = Proposer(core, RaftStatus(1), len), core.log.last_index
    stale = Propose([b"revoke"], term=term)
    proposer.propose(stale, 0.0)
    assert core.log.last_index == last
    with pytest.raises(LeaderChanged):
        await stale.reply.wait()
    proposer.propose(Propose([b"revoke"], term=2), 0.0)
    assert core.log.last_index == last + 1
