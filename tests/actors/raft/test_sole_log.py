"""The log in memory of a leader without others."""

from __future__ import annotations

from tests.actors.raft.cluster import Cluster
from trioetcd.actors.raft.types import ConfChange, ConfChangeType

MAX_BYTES = 1000


def written(cluster: Cluster) -> Cluster:
    cluster.elect(1)
    for _ in range(25):
        cluster.propose(1, bytes(100))
        cluster.settle()
    return cluster


def test_applied_entries_are_dropped_beyond_a_limit():
    log = written(Cluster(1, max_sole_bytes=MAX_BYTES))[1].log
    assert log.applied == log.last_index
    assert 0 < log.size_bytes(log.offset, log.last_index) <= MAX_BYTES


def test_entries_are_kept_for_a_learner():
    assert written(Cluster(1, learners=[2], max_sole_bytes=MAX_BYTES))[1].log.offset == 0


def test_a_member_that_joins_later_catches_up():
    cluster = written(Cluster(1, spares=[2], max_sole_bytes=MAX_BYTES))
    cluster.propose_conf_change(1, ConfChange(ConfChangeType.ADD_NODE, 2))
    cluster.run(1.0)
    cluster.propose(1, b"needs both")
    cluster.run(1.0)
    assert cluster[2].log.offset > 0
    assert cluster.applied_data(2)[-1] == b"needs both"
