"""When a leader answers reads, steps down, changes the membership and declines proposals."""

from __future__ import annotations

import pytest

from tests.actors.raft.cluster import as_long_as
from tests.actors.raft.messages import T, add, commit, led_by_1, remove, sent, step
from trioetcd.actors.raft.core.errors import ConfChangeRefused, ProposalDropped
from trioetcd.actors.raft.types import (
    NO_NODE,
    ConfChange,
    ConfChangeSingle,
    ConfChangeTransition,
    ConfChangeType,
    ConfChangeV2,
    DeclineReason,
    Entry,
    Message,
    MessageType,
    Role,
)


def test_a_new_leader_gives_a_follower_no_read_index_before_its_first_commit():
    """Until then its commit index may be lower than its predecessor's."""
    cluster = led_by_1()
    index = cluster.propose(1, b"a")
    for _ in as_long_as(lambda: cluster[1].log.committed < index):
        cluster.deliver_all()
    cluster.network = []
    cluster.crash(1)
    cluster.lose = lambda message: message.type is MessageType.APPEND_REPLY
    cluster.elect(2)
    assert cluster[2].log.committed < index

    token = cluster.read(3)
    cluster.settle()
    assert cluster.members[3].answered == {}
    cluster.heal()
    cluster.run(0.2)
    assert cluster.members[3].answered[token] >= index


# -- Stepping down


def test_a_leader_does_not_campaign():
    cluster = led_by_1()
    assert not cluster[1].campaign(cluster.now)


def test_a_suspended_leader_gets_one_more_round_of_heartbeats_to_reach_a_quorum():
    cluster = led_by_1()
    cluster.partition()
    cluster.run(1.5 * T)  # past the quorum check that counts the responses to its election
    for role in (Role.LEADER, Role.FOLLOWER):
        cluster.now += 10 * T
        cluster.network = []
        cluster.act(1, lambda raft: raft.wake(cluster.now))
        assert cluster[1].role is role
        assert cluster[1].deadline > cluster.now
        assert bool(sent(cluster, MessageType.HEARTBEAT)) == (role is Role.LEADER)


def test_the_only_voter_keeps_leading_while_its_disk_is_stuck():
    cluster = led_by_1(1, learners=[2])
    cluster.auto = False
    cluster.propose(1, b"a")
    cluster.run(3 * T)
    assert cluster.leader == 1


def test_a_removed_leader_stays_until_the_others_know_of_its_removal():
    cluster = led_by_1(2)
    index = cluster.propose_conf_change(1, remove(1))
    assert not cluster[1].accepts_proposals
    for _ in as_long_as(lambda: cluster[1].log.applied < index):
        cluster.deliver_all()
    cluster.partition()
    cluster.run(3 * T)
    assert cluster.leader == 1


def test_a_transfer_suspends_changes_of_the_membership():
    cluster = led_by_1()
    assert cluster[1].accepts_proposals
    cluster.transfer(1, 2)
    assert not cluster[1].accepts_proposals
    with pytest.raises(ProposalDropped):
        cluster.propose_conf_change(1, add(4))


@pytest.mark.parametrize(("change", "target"), [(remove(3), NO_NODE), (add(4), 3)])
def test_a_change_of_the_membership_ends_a_transfer_only_if_it_removes_the_target(change, target):
    cluster = led_by_1()
    cluster.crash(3)
    cluster.propose_conf_change(1, change)
    cluster.transfer(1, 3)
    cluster.settle()
    assert cluster[1].status().transferring_to == target


# -- Quorums while the membership changes


def test_a_new_voter_has_until_the_second_quorum_check_to_respond():
    cluster = led_by_1(1)
    cluster.propose_conf_change(1, add(2))
    cluster.run(1.5 * T)
    assert cluster.leader == 1


def test_a_removal_commits_the_entries_that_the_smaller_quorum_has():
    cluster = led_by_1(2)
    cluster.propose_conf_change(1, remove(2))
    cluster.deliver_all()
    cluster.crash(2)
    assert commit(cluster, b"a") == cluster[1].log.committed


def test_a_joint_configuration_commits_nothing_without_a_quorum_of_the_old_voters():
    cluster = led_by_1(2, spares=[3])
    changes = (ConfChangeSingle(ConfChangeType.ADD_NODE, 3),)
    cluster.propose_conf_change(1, ConfChangeV2(changes, ConfChangeTransition.JOINT_EXPLICIT))
    cluster.run(0.2)
    cluster.crash(2)
    index = commit(cluster, b"a")
    assert cluster[3].log.last_index == index > cluster[1].log.committed


def test_the_end_of_a_joint_configuration_is_appended_once():
    cluster = led_by_1(spares=[4])
    changes = (ConfChangeSingle(ConfChangeType.ADD_NODE, 4),)
    cluster.propose_conf_change(1, ConfChangeV2(changes, ConfChangeTransition.JOINT_IMPLICIT))
    index = commit(cluster, b"applied while the configuration is joint")
    assert cluster[1].log.last_index == index + 1
    assert not cluster[1].configuration.joint


def test_a_removal_is_refused_if_the_members_that_it_relies_on_have_left():
    cluster = led_by_1()
    with pytest.raises(ConfChangeRefused):
        cluster.propose_conf_change(1, ConfChange.removal(3, needed=[4]))
    assert cluster.propose_conf_change(1, ConfChange.removal(3, needed=[2, 4])) == 2


def test_responses_of_a_member_that_was_removed_are_ignored():
    cluster = led_by_1()
    cluster.propose_conf_change(1, remove(3))
    cluster.settle()
    before = cluster[1].status()
    step(cluster, Message(MessageType.APPEND_REPLY, 1, 3, term=1, index=2))
    cluster[1].report_unreachable(3)
    cluster[1].report_snapshot(3, cluster.now, arrived=True)
    assert cluster[1].status() == before


# -- Proposals of followers


@pytest.mark.parametrize("data", [ConfChangeV2().marshal(), b"\xff"], ids=["illegal", "malformed"])
def test_a_forwarded_change_that_can_never_be_appended_is_declined(data: bytes):
    cluster = led_by_1()
    entry = Entry(ConfChangeV2().entry_type, 0, 0, data)
    step(cluster, Message(MessageType.PROPOSE, 1, 2, entries=[entry], context=9))
    [reply] = sent(cluster, MessageType.PROPOSE_REPLY)
    assert (reply.to, reply.context, reply.hint) == (2, 9, DeclineReason.NOT_LEGAL)


@pytest.mark.parametrize(("sizes", "kept"), [((5, 5, 1), 2), ((20, 1), 1)])
def test_a_forwarded_proposal_is_either_deferred_or_declined(sizes: tuple[int, ...], kept: int):
    """The follower repeats a declined proposal, so doing both would apply it twice."""
    cluster = led_by_1(1, learners=[2], max_unapplied_bytes=1, max_uncommitted_bytes=10)
    cluster.auto = False
    index = cluster.propose(1, b"a")
    cluster.write(1)
    for number, size in enumerate(sizes, 1):
        entries = [Entry(0, 0, 0, bytes(size))]
        step(cluster, Message(MessageType.PROPOSE, 1, 2, entries=entries, context=number))
    [reply] = sent(cluster, MessageType.PROPOSE_REPLY)
    assert (reply.context, reply.hint) == (kept + 1, DeclineReason.TOO_MUCH)
    cluster.apply(1)
    assert cluster[1].log.last_index == index + kept
