"""A replica's read indexes, which come from a quorum of followers."""

import pytest

from tests.actors.raft.cluster import Cluster
from tests.actors.raft.messages import T, led_by_1, led_in_term_8, step
from tests.actors.raft.simulation import Schedule
from trioetcd.actors.raft.core.errors import NoLeader
from trioetcd.actors.raft.core.replica_reads import MAX_REQUESTS, OVERDUE_SECONDS
from trioetcd.actors.raft.types import ConfChange, ConfChangeType, Message, MessageType
from trioetcd.wire.replica_ids import replica_id

REPLICA = replica_id(1)


def warmed_up(**more) -> Cluster:
    """Member 1 leads, and the followers have won the first race against it."""
    cluster = led_in_term_8(learners=[REPLICA], **more)
    cluster.run(0.2)
    assert is_answered(cluster)
    return cluster


def is_answered(cluster: Cluster) -> bool:
    """Read at the replica; the cluster checks that the index includes all that is committed."""
    token = cluster.read(REPLICA)
    cluster.settle()
    return token in cluster.members[REPLICA].answered


def test_the_leader_is_not_asked_while_the_followers_respond():
    cluster = warmed_up()
    cluster.partition([2, 3, REPLICA])
    for _ in range(2):
        assert is_answered(cluster)


@pytest.mark.parametrize(("voters", "asked"), [(1, {1}), (2, {1}), (3, {1, 2, 3})])
def test_the_first_request_goes_to_the_leader_and_to_followers_that_are_a_quorum(voters, asked):
    cluster = led_by_1(voters, learners=[REPLICA])
    cluster.read(REPLICA)
    assert {message.to for message in cluster.network} == asked


def test_the_leader_is_asked_next_if_a_follower_becomes_unreachable_between_reads():
    cluster = warmed_up()
    cluster.crash(3)
    cluster.act(REPLICA, lambda raft: raft.report_unreachable(3))
    assert is_answered(cluster)


@pytest.mark.parametrize("last", [MessageType.HEARTBEAT, MessageType.TIMEOUT_NOW])
def test_a_partitioned_replica_forgets_the_leader_and_refuses_reads(last):
    cluster = warmed_up()
    step(cluster, Message(last, REPLICA, 1, term=8))
    cluster.partition([1, 2, 3])
    cluster.run(2 * T)
    with pytest.raises(NoLeader):
        cluster.read(REPLICA)


def test_the_leader_is_asked_after_a_request_without_a_result():
    cluster = warmed_up()
    cluster.crash(3)
    token = cluster.read(REPLICA)
    cluster.run(0.9 * OVERDUE_SECONDS)
    assert token not in cluster.members[REPLICA].answered
    cluster.run(0.2 * OVERDUE_SECONDS)
    assert token in cluster.members[REPLICA].answered
    assert [is_answered(cluster) for _ in range(2)] == [True, True]


@pytest.mark.parametrize("count", [2, MAX_REQUESTS + 1])
def test_overlapping_requests_are_answered_without_the_leader(count: int):
    cluster = warmed_up()
    tokens = [cluster.read(REPLICA) for _ in range(count)]
    assert {message.to for message in cluster.network} == {2, 3}
    cluster.settle()
    assert list(cluster.members[REPLICA].answered)[1:] == tokens[-MAX_REQUESTS:]


def test_a_lost_request_is_not_overdue_once_a_later_one_is_answered():
    cluster = warmed_up()
    cluster.read(REPLICA)
    cluster.network.clear()
    assert is_answered(cluster)
    assert cluster[REPLICA].deadline > cluster.now + OVERDUE_SECONDS


def test_requests_that_wait_for_an_uncommitted_entry_ask_the_leader_once():
    cluster = warmed_up()
    cluster.cut = {(2, 1), (3, 1)}
    cluster.propose(1, b"a")
    cluster.settle()
    tokens = [cluster.read(REPLICA) for _ in range(3)]
    cluster.settle()
    raft, later = cluster[REPLICA], cluster.now + OVERDUE_SECONDS
    raft.wake(later)
    assert [(message.to, message.context) for message in raft.ready().messages] == [(1, tokens[-1])]
    raft.read_index(later)
    assert [message.to for message in raft.ready().messages] == [2, 3]


def test_the_leader_is_asked_at_once_if_a_follower_is_unreachable():
    cluster = warmed_up()
    cluster.crash(3)
    assert not is_answered(cluster)
    cluster.act(REPLICA, lambda raft: raft.report_unreachable(3))
    cluster.settle()
    assert len(cluster.members[REPLICA].answered) == 2


def test_a_response_is_forgotten_when_its_sender_is_reported():
    cluster = warmed_up()
    cluster.cut = {(1, REPLICA)}
    cluster.propose(1, b"a")
    cluster.settle()
    for _ in range(2):
        assert not is_answered(cluster)  # it has a quorum, and waits for the entry
    cluster.act(REPLICA, lambda raft: raft.report_unreachable(3))
    cluster.settle()
    cluster.heal()
    cluster.run(0.5)
    assert len(cluster.members[REPLICA].answered) == 1


def test_a_follower_whose_disk_may_be_an_older_copy_responds_only_after_a_heartbeat():
    cluster = warmed_up()
    cluster.partition([2, 3, REPLICA])
    cluster.crash(3)
    cluster.restart(3)
    assert not is_answered(cluster)


def test_a_read_waits_for_an_entry_that_only_one_follower_has():
    cluster = warmed_up()
    cluster.cut = {(1, 3), (1, REPLICA)}
    index = cluster.propose(1, b"a")
    cluster.settle()
    assert not is_answered(cluster)
    cluster.heal()
    cluster.run(0.5)
    assert max(cluster.members[REPLICA].answered.values()) == index


@pytest.mark.parametrize("restarts", [False, True])
def test_late_responses_to_an_earlier_request_do_not_answer_a_read(restarts: bool):
    cluster = warmed_up()
    cluster.read(REPLICA)
    cluster.deliver_all()
    late, cluster.network = cluster.network, []
    assert [(message.sender, message.to) for message in late] == [(2, REPLICA), (3, REPLICA)]
    if restarts:
        cluster.crash(REPLICA)
        cluster.restart(REPLICA)
        cluster.run(0.5)
        assert is_answered(cluster)  # the next request is the second of its process, too
    cluster.cut = {(1, REPLICA)}
    index = cluster.propose(1, b"a")
    cluster.settle()

    cluster.network += late
    token = cluster.read(REPLICA)
    cluster.settle()
    assert token not in cluster.members[REPLICA].answered
    cluster.heal()
    cluster.run(0.5)
    assert cluster.members[REPLICA].answered[token] == index


def test_a_promoted_replica_confirms_the_leaders_reads():
    cluster = led_by_1(1, learners=[REPLICA])
    cluster.propose_conf_change(1, ConfChange(ConfChangeType.ADD_NODE, REPLICA))
    token = cluster.read(1)
    cluster.settle()
    assert token in cluster.members[1].answered


def test_former_voters_give_no_read_index():
    cluster = warmed_up()
    cluster.cut = {(1, REPLICA)}
    for node in (2, 3):
        cluster.propose_conf_change(1, ConfChange(ConfChangeType.REMOVE_NODE, node))
        cluster.settle()
    known = cluster[1].log.last_index
    index = cluster.propose(1, b"a")
    token = cluster.read(REPLICA)
    cluster.settle()
    cluster.heal()
    cluster.run(0.5)
    assert cluster.members[REPLICA].answered[token] == index > known


def test_a_read_is_answered_once_and_the_leader_is_asked_once():
    cluster = warmed_up()
    assert is_answered(cluster)
    raft = cluster[REPLICA]
    raft.applied(raft.log.applied)
    assert raft.ready() is None
    raft.read_index(cluster.now)
    assert [(m.to, m.term) for m in raft.ready().messages] == [(2, 8), (3, 8)]
    raft.wake(cluster.now + OVERDUE_SECONDS)
    assert [(m.to, m.term) for m in raft.ready().messages] == [(1, 8)]
    raft.report_unreachable(3)
    assert raft.ready() is None


def test_followers_that_respond_after_the_leader_do_not_replace_it():
    cluster = led_in_term_8(learners=[REPLICA])
    cluster.run(0.2)
    cluster.read(REPLICA)
    late = [message for message in cluster.network if message.to != 1]
    cluster.network = [message for message in cluster.network if message.to == 1]
    cluster.settle()
    cluster.network = late
    cluster.settle()
    cluster.read(REPLICA)
    assert {message.to for message in cluster.network} == {1, 2, 3}


def test_a_replica_that_has_forgotten_the_leader_cannot_ask_it():
    cluster = warmed_up()
    cluster.partition([1, 2, 3])
    cluster.read(REPLICA)
    cluster.run(2 * T)
    cluster[REPLICA].report_unreachable(3)
    assert cluster[REPLICA].ready() is None


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 25), marks=pytest.mark.slow)])
@pytest.mark.parametrize("voters", [1, 3, 5])
def test_every_promise_holds_in_random_schedules_with_replicas(voters: int, seeds: range):
    for seed in seeds:
        Schedule(seed, voters, replicas=[REPLICA, replica_id(2)]).run()
