"""When a member may serve linearizable reads without asking for a read index."""

import pytest

from tests.actors.raft.cluster import Cluster, as_long_as
from tests.actors.raft.messages import give_log, led_by_1
from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.reads import ReadIndexes
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.wire.errors import NoLeader
from trioetcd.wire.replica_ids import replica_id


def reads_locally(raft: Raft) -> bool:
    status = RaftStatus(raft.id)
    ReadIndexes(raft, status).update_reads_open()
    return status.reads_open


@pytest.mark.parametrize(
    ("voters", "learners", "expected"),
    [(1, [], [1]), (1, [2], [1]), (1, [replica_id(1)], []), (2, [], [])],
)
def test_only_a_sole_voter_without_replicas_reads_locally(voters, learners, expected):
    cluster = led_by_1(voters, learners=learners)
    assert [node for node in cluster.members if reads_locally(cluster[node])] == expected


def test_a_restarted_sole_voter_first_applies_an_entry_of_its_new_term():
    cluster = Cluster(1, auto=False)
    give_log(cluster, 1, "1 1")
    cluster.act(1, lambda raft: raft.campaign(cluster.now))
    for _ in as_long_as(lambda: cluster.members[1].disk.writing):
        cluster.write(1)
    for expected in (False, False, True):
        cluster.apply(1, 1)
        assert reads_locally(cluster[1]) == expected


def test_the_end_of_a_leadership_closes_local_reads_and_refuses_readers():
    cluster, status, errors = led_by_1(1), RaftStatus(1), []
    reads = ReadIndexes(cluster[1], status)
    reads.update_reads_open()
    reads.ask([Reply(pytest.fail, errors.append)], cluster.now)
    cluster[1].lose_state(cluster.now)
    reads.give_up()
    reads.update_reads_open()
    reads.ask([Reply(pytest.fail, errors.append)], cluster.now)
    assert not status.reads_open
    assert [type(error) for error in errors] == [NoLeader, NoLeader]
