"""A follower's entries go to that follower first, where processors are busy."""

from __future__ import annotations

from tests.actors.raft.cluster import Cluster
from trioetcd.actors.raft.types import MessageType


def after_a_proposal_of_2(voters: int = 3, *, is_busy: bool = True) -> Cluster:
    """The leader, member 1, has appended it."""
    cluster = Cluster(voters, processors_are_busy=lambda: is_busy)
    cluster.elect(1)
    cluster.run(0.25)  # the leader asks with its heartbeats
    cluster.propose(2, b"a")
    cluster.deliver_all()
    return cluster


def receivers(cluster: Cluster) -> list[int]:
    """The members to which entries are on their way."""
    return [one.to for one in cluster.network if one.type is MessageType.APPEND and one.entries]


def test_the_other_follower_gets_entries_and_commit_index_in_one_message():
    cluster = after_a_proposal_of_2()
    assert receivers(cluster) == [2]
    cluster.deliver_all()
    cluster.deliver_all()
    [message] = cluster.network
    assert (message.to, len(message.entries), message.commit) == (3, 1, cluster[1].log.last_index)


def test_all_get_them_at_once_where_processors_are_idle():
    assert receivers(after_a_proposal_of_2(is_busy=False)) == [2, 3]


def test_all_get_them_at_once_if_two_are_no_quorum():
    assert receivers(after_a_proposal_of_2(5)) == [2, 3, 4, 5]


def test_entries_of_another_member_do_not_wait_for_that_follower():
    cluster = after_a_proposal_of_2()
    cluster.partition([1, 3], [2])
    cluster.propose(3, b"b")
    cluster.settle()
    assert cluster.applied_data(3) == [b"a", b"b"]


def test_a_follower_that_falls_silent_holds_entries_up_until_the_next_heartbeat():
    cluster = after_a_proposal_of_2()
    cluster.partition([1, 3], [2])
    cluster.run(cluster[1].config.heartbeat_interval)
    assert cluster.applied_data(1) == cluster.applied_data(3) == [b"a"]


def test_a_broken_connection_ends_the_wait():
    cluster = after_a_proposal_of_2()
    cluster.network.clear()
    cluster.act(1, lambda raft: raft.report_unreachable(2))
    assert receivers(cluster) == [3]
