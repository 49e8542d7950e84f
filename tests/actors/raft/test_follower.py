"""How a follower or a candidate handles single messages."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.actors.raft.cluster import Cluster
from tests.actors.raft.messages import T, commit, give_log, led_by_1, step, vote
from trioetcd.actors.raft.types import (
    Entry,
    Message,
    MessageType,
    Role,
    Snapshot,
    SnapshotMetadata,
)


def test_a_follower_commits_no_entry_that_the_append_has_not_matched():
    """Its later entries may be those of another leader."""
    cluster = Cluster(3)
    give_log(cluster, 2, "1 1 1")
    step(cluster, Message(MessageType.APPEND, 2, 1, term=8, index=1, log_term=1, commit=3))
    assert cluster[2].log.committed == 1


def test_an_append_before_the_commit_index_is_answered_with_the_commit_index():
    cluster = led_by_1()
    index = commit(cluster, b"a", b"b")
    step(cluster, Message(MessageType.APPEND, 2, 1, term=1, index=1, log_term=1))
    assert [(reply.index, reply.reject) for reply in cluster.network] == [(index, False)]


@pytest.mark.parametrize("committed", [1, 2])
def test_a_snapshot_within_the_log_acknowledges_no_entry_after_it(committed: int):
    cluster = Cluster(3)
    give_log(cluster, 2, "1 1 1", commit=committed)
    snapshot = Snapshot(SnapshotMetadata(2, 1, cluster.conf_state))
    step(cluster, Message(MessageType.SNAPSHOT, 2, 1, term=7, snapshot=snapshot))
    assert [reply.index for reply in cluster.network] == [2]
    assert (cluster.log(2), cluster[2].log.committed, cluster[2].leader) == ("1 1 1", 2, 1)


def test_a_snapshot_that_does_not_list_the_follower_acknowledges_nothing_new():
    cluster = Cluster(3, spares=[4])
    give_log(cluster, 4, "1 1 1", commit=1)
    snapshot = Snapshot(SnapshotMetadata(5, 7, cluster.conf_state))
    step(cluster, Message(MessageType.SNAPSHOT, 4, 1, term=7, snapshot=snapshot))
    assert [reply.index for reply in cluster.network] == [1]


def test_a_follower_that_is_low_on_disk_space_learns_commits_but_appends_nothing():
    cluster = Cluster(3)
    give_log(cluster, 2, "1")
    cluster[2].set_room(False, 0, cluster.now)
    append = Message(MessageType.APPEND, 2, 1, term=7, index=1, log_term=1, commit=1)
    step(cluster, replace(append, entries=[Entry(0, 7, 2, b"a")]))
    step(cluster, append)
    assert (cluster.log(2), cluster[2].log.committed) == ("1", 1)
    assert not cluster[2].campaign(cluster.now)


def test_a_forwarded_read_request_keeps_its_sender_and_proves_no_term():
    cluster = led_by_1()
    step(cluster, Message(MessageType.READ_INDEX, 2, 3, term=1, context=9))
    assert [(m.sender, m.to, m.term, m.context) for m in cluster.network] == [(3, 1, 0, 9)]


def test_proposals_share_a_message_up_to_its_size_limit():
    raft = led_by_1(max_message_bytes=10)[2]
    for _ in range(3):
        raft.propose([bytes(5)], 0.0)
    assert [len(message.entries) for message in raft.ready().messages] == [2, 1]


# -- Elections


def test_each_heartbeat_renews_the_lease_in_which_candidates_are_ignored():
    cluster = led_by_1()
    cluster.run(2 * T)
    step(cluster, vote(3, to=2, term=2, index=1, log_term=1))
    assert (cluster[2].term, cluster.network) == (1, [])


@pytest.mark.parametrize("kind", [MessageType.VOTE, MessageType.PRE_VOTE])
def test_no_vote_is_granted_in_a_term_that_has_a_leader(kind: MessageType):
    cluster = Cluster(3)
    step(cluster, Message(MessageType.HEARTBEAT, 2, 1, term=1))
    step(cluster, Message(kind, 2, 3, term=1))
    assert [reply.reject for reply in cluster.network if reply.to == 3] == [True]


def test_a_granted_vote_postpones_the_voters_own_election():
    cluster = Cluster(3)
    cluster.now = cluster[1].deadline - 0.01
    step(cluster, vote(2, term=1))
    assert cluster[1].deadline >= cluster.now + T


def test_a_request_for_a_vote_tells_the_commit_index():
    cluster = Cluster(3)
    give_log(cluster, 1, "1 1", commit=2)
    give_log(cluster, 2, "1 1")
    cluster.act(1, lambda raft: raft.campaign(cluster.now))
    cluster.deliver_all()
    assert cluster[2].log.committed == 2


def test_a_candidate_appends_the_entries_that_end_its_candidacy():
    cluster = Cluster(3, pre_vote=False)
    cluster.act(2, lambda raft: raft.campaign(cluster.now))
    step(cluster, Message(MessageType.APPEND, 2, 1, term=1, entries=[Entry(0, 1, 1, b"")]))
    assert (cluster[2].role, cluster.log(2)) == (Role.FOLLOWER, "1")
