"""What a leader sends to a follower that lags behind."""

from __future__ import annotations

import pytest

from tests.actors.raft.cluster import Cluster
from tests.actors.raft.messages import add, commit, led_by_1, sent, step
from trioetcd.actors.raft.core.progress import REPEATED_PROBE_BYTES
from trioetcd.actors.raft.types import (
    ConfChange,
    ConfChangeType,
    Message,
    MessageType,
)
from trioetcd.wire.replica_ids import replica_id

REPLICA = replica_id(1)


def appended_to(cluster: Cluster, node: int) -> list[int]:
    """Return the number of entries of each APPEND that is on its way to a member."""
    return [len(one.entries) for one in sent(cluster, MessageType.APPEND) if one.to == node]


def test_the_bytes_in_flight_are_limited_and_replicas_have_a_lower_limit():
    cluster = led_by_1(
        learners=[REPLICA],
        max_message_bytes=10,
        max_inflight_bytes=30,
        max_replica_inflight_bytes=20,
    )
    cluster.propose(1, *[bytes(10)] * 5)
    assert (appended_to(cluster, 2), appended_to(cluster, REPLICA)) == ([1, 1, 1], [1, 1])

    cluster.network = []
    cluster.act(1, lambda raft: raft.report_unreachable(2))
    assert cluster.network == []
    cluster.run(0.3)
    assert [len(cluster.applied_data(node)) for node in (2, 3, REPLICA)] == [5, 5, 5]


@pytest.mark.parametrize(("excess", "repeated"), [(0, 1), (1, 0)])
def test_a_large_probe_is_repeated_without_its_entries(excess: int, repeated: int):
    cluster = led_by_1()
    cluster[1].report_unreachable(2)
    cluster.propose(1, bytes(REPEATED_PROBE_BYTES + excess))
    for _ in range(2):
        step(cluster, Message(MessageType.HEARTBEAT_REPLY, 1, 2, term=1))
    assert appended_to(cluster, 2) == [1, repeated]


@pytest.mark.parametrize("node", [2, REPLICA])
def test_a_heartbeat_commits_nothing_that_only_a_minority_has(node: int):
    cluster = led_by_1(5, learners=[REPLICA])
    cluster.partition([1, node])
    index = cluster.propose(1, b"a")
    cluster.run(0.2)
    assert cluster[node].log.last_index == index > cluster[node].log.committed


@pytest.mark.parametrize("node", [2, REPLICA])
def test_a_heartbeat_repeats_a_commit_index_that_was_lost(node: int):
    cluster = led_by_1(learners=[REPLICA])
    cluster.lose = lambda message: message.type is MessageType.APPEND and not message.entries
    index = commit(cluster, b"a")
    assert cluster[node].log.committed < index
    cluster.run(0.2)
    assert cluster[node].log.committed == index


@pytest.mark.parametrize("arrived", [True, False])
def test_one_snapshot_is_sent_at_a_time_and_probing_continues_by_its_outcome(arrived: bool):
    cluster = led_by_1()
    cluster.crash(3)
    index = commit(cluster, b"a", b"b")
    cluster.compact(1)
    for _ in range(2):
        cluster[1].report_unreachable(3)
        step(cluster, Message(MessageType.HEARTBEAT_REPLY, 1, 3, term=1))
        step(cluster, Message(MessageType.APPEND_REPLY, 1, 3, term=1, index=1))
    assert [message.type for message in cluster.network] == [MessageType.SNAPSHOT]
    cluster[1].report_snapshot(3, cluster.now, arrived=arrived)
    peer = cluster[1].status().peers[3]
    assert (peer.next, peer.paused) == (index + 1 if arrived else 2, True)


@pytest.mark.parametrize("skips", [True, False])
@pytest.mark.parametrize("learner", [REPLICA, 4])
def test_a_member_that_skips_history_gets_a_snapshot_for_a_replicas_addition(learner, skips):
    skipping: set[int] = set()
    cluster = led_by_1(skips_history=skipping.__contains__)
    skipping.update([3] if skips else [])
    cluster.partition([1, 2])
    cluster.propose_conf_change(1, ConfChange(ConfChangeType.ADD_LEARNER, learner))
    index = commit(cluster, b"a")
    cluster.heal()
    cluster.run(0.3)
    assert cluster[3].log.applied == index
    assert cluster[3].log.offset == (index if skips and learner == REPLICA else 0)


def test_a_new_member_that_skips_history_begins_with_a_snapshot():
    cluster = led_by_1(spares=[4], skips_history=lambda peer: peer == 4)
    index = cluster.propose_conf_change(1, add(4))
    cluster.run(0.3)
    assert cluster[4].log.offset == index
