"""Entries that wait until those before them are committed, where processors are busy."""

from __future__ import annotations

import pytest

from tests.actors.raft.cluster import Cluster
from trioetcd.actors.raft.core.replication import BATCH_ENTRIES
from trioetcd.actors.raft.types import Message, MessageType


class BusyCluster(Cluster):
    """Member 1 leads.  `appends` has the numbers of entries that it has sent to member 2."""

    def __init__(self, *, is_busy: bool = True) -> None:
        super().__init__(3, cpus_are_busy=lambda: is_busy)
        self.elect(1)
        self.run(0.2)  # the leader asks with its heartbeats
        self.appends: list[int] = []
        self.lose = self._look

    def _look(self, message: Message) -> bool:
        if message.to == 2 and message.type is MessageType.APPEND and message.entries:
            self.appends.append(len(message.entries))
        return False


def test_entries_that_come_during_a_round_share_the_next_one():
    cluster = BusyCluster()
    for node, data in ((1, b"a"), (1, b"b"), (2, b"c"), (1, b"d")):
        cluster.propose(node, data)
    cluster.settle()
    assert cluster.appends == [1, 3]
    assert cluster.applied_data(2) == [b"a", b"b", b"d", b"c"]


def test_entries_leave_at_once_where_cpus_are_idle():
    cluster = BusyCluster(is_busy=False)
    for data in (b"a", b"b", b"c"):
        cluster.propose(1, data)
    cluster.settle()
    assert cluster.appends == [1, 1, 1]


def test_many_entries_wait_for_no_round():
    cluster = BusyCluster()
    for _ in range(BATCH_ENTRIES + 1):
        cluster.propose(1, b"a")
    cluster.settle()
    assert cluster.appends == [1, BATCH_ENTRIES]


@pytest.mark.parametrize("lost", [2, 3])
def test_entries_wait_for_a_majority_only(lost: int):
    cluster = BusyCluster()
    cluster.crash(lost)
    for data in (b"a", b"b"):
        cluster.propose(1, data)
    cluster.settle()
    assert cluster.applied_data(5 - lost) == [b"a", b"b"]


def test_a_leader_that_steps_down_writes_what_it_has_held_back():
    cluster = BusyCluster()
    cluster.lose = lambda message: message.sender == 1
    for data in (b"a", b"b"):
        cluster.propose(1, data)
    cluster.run(5.0)
    log = cluster[1].log
    assert log.in_progress == log.last_index
