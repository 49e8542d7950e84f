"""Followers that commit by themselves what their leader has on disk."""

from __future__ import annotations

import pytest

from tests.actors.raft.cluster import Cluster
from trioetcd.actors.raft.types import ConfChange, ConfChangeType, Message, MessageType


def led_by_1(voters: int = 3, **settings: object) -> Cluster:
    cluster = Cluster(voters, **settings)
    cluster.elect(1)
    return cluster


def forward_and_append(cluster: Cluster, data: bytes = b"a") -> None:
    """Member 2 proposes, and followers get the entry; their acknowledgements are on the way."""
    cluster.propose(2, data)
    cluster.deliver_all()
    cluster.deliver_all()


def appends(cluster: Cluster) -> list[Message]:
    return [message for message in cluster.network if message.type is MessageType.APPEND]


def test_a_follower_applies_its_entry_before_the_leader_hears_of_it():
    cluster = led_by_1()
    forward_and_append(cluster)
    assert [cluster.applied_data(node) for node in (1, 2, 3)] == [[], [b"a"], []]
    cluster.settle()
    assert [cluster.applied_data(node) for node in (1, 2, 3)] == [[b"a"]] * 3


def test_no_message_tells_a_commit_index_that_was_delegated():
    cluster = led_by_1()
    forward_and_append(cluster)
    cluster.deliver_all()
    assert [message.to for message in cluster.network] == [3]


def test_a_leader_delegates_nothing_that_its_disk_lacks():
    cluster = led_by_1()
    cluster.auto = False
    cluster.propose(2, b"a")
    cluster.deliver_all()
    assert [(len(one.entries), one.hint) for one in appends(cluster)] == [(1, 0), (1, 0)]
    cluster.write(1)
    assert (appends(cluster)[-1].to, appends(cluster)[-1].hint) == (2, cluster[1].log.last_index)


def test_a_follower_commits_nothing_that_its_own_disk_lacks():
    cluster = led_by_1()
    cluster.propose(2, b"a")
    cluster.deliver_all()
    cluster.auto = False
    cluster.deliver_all()
    log = cluster[2].log
    assert log.committed == log.last_index - 1
    cluster.write(2)
    assert log.committed == log.last_index


def test_a_follower_that_has_missed_the_entry_commits_nothing():
    cluster = led_by_1()
    cluster.lose = lambda message: message.type is MessageType.APPEND and bool(message.entries)
    committed = cluster[2].log.committed
    forward_and_append(cluster)
    assert cluster[2].log.committed == committed


def test_two_of_five_commit_nothing():
    cluster = led_by_1(5)
    forward_and_append(cluster)
    assert cluster.applied_data(2) == []


def test_a_learner_commits_nothing():
    cluster = led_by_1(learners=[4])
    cluster.propose(4, b"a")
    cluster.deliver_all()
    cluster.deliver_all()
    assert cluster.applied_data(4) == []
    cluster.settle()
    assert cluster.applied_data(4) == [b"a"]


def test_nothing_is_delegated_while_the_configuration_changes():
    cluster = led_by_1(spares=[4])
    cluster.propose_conf_change(1, ConfChange(ConfChangeType.ADD_NODE, 4))
    cluster.propose(2, b"a")
    cluster.deliver(cluster.network[-1])
    assert [one.hint for one in appends(cluster)] == [0, 0, 0, 0]


def test_a_follower_of_an_older_release_is_told_the_commit_index():
    cluster = led_by_1()

    def as_older(message: Message) -> bool:
        if message.sender == 2 and message.type is MessageType.APPEND_REPLY:
            message.context = 0
        assert not (message.to == 2 and message.type is MessageType.APPEND and message.hint)
        return False

    cluster.lose = as_older
    cluster.propose(1, b"a")
    cluster.settle()
    for node, data in ((2, b"b"), (3, b"c")):
        cluster.propose(node, data)
        cluster.settle()
    assert cluster.applied_data(2) == [b"a", b"b", b"c"]


@pytest.mark.parametrize("reader", [1, 3])
def test_a_read_includes_what_a_follower_has_applied_without_the_leader(reader: int):
    cluster = led_by_1()
    cluster.lose = lambda message: message.type is MessageType.APPEND_REPLY
    forward_and_append(cluster)
    token = cluster.read(reader)
    cluster.settle()
    assert token not in cluster.members[reader].answered
    cluster.heal()
    cluster.run(0.2)
    assert cluster.members[reader].answered[token] == cluster[2].log.applied


def test_what_one_follower_has_committed_outlives_the_leader():
    cluster = led_by_1()
    cluster.partition([1, 2], [3])
    forward_and_append(cluster)
    assert cluster.applied_data(2) == [b"a"]
    cluster.crash(1)
    cluster.heal()
    cluster.run_until(lambda: cluster.applied_data(3) == [b"a"])
