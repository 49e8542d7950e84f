"""How a follower or a candidate handles single messages."""

from dataclasses import replace
from itertools import combinations_with_replacement, product
from math import inf
from random import Random

import pytest

from tests.actors.raft.cluster import Cluster
from tests.actors.raft.messages import (
    T,
    add,
    commit,
    give_log,
    led_by_1,
    led_in_term_8,
    remove,
    sent,
    step,
    vote,
    wake,
)
from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.log import ENTRY_BYTES
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.types import (
    IDLE,
    ConfState,
    Entry,
    HardState,
    Message,
    MessageType,
    Role,
    Snapshot,
    SnapshotMetadata,
)


def entries_of(terms: tuple[int, ...]) -> list[Entry]:
    return [Entry(0, term, index, b"") for index, term in enumerate(terms, 1)]


def shared_length(one: list[Entry], other: list[Entry]) -> int:
    return sum(mine == theirs for mine, theirs in zip(one, other, strict=False))


@pytest.mark.parametrize(
    "terms", [(), (5,), (5, 5, 6), (5, 6, 6, 6), (5, 5, 7, 7), (5, 5, 7, 8), (6, 6)]
)
def test_the_reply_to_every_append_and_snapshot_is_true_of_both_logs(terms):
    leaders, own = entries_of((5, 5, 7, 8, 8)), entries_of(terms)
    shared, voters = shared_length(leaders, own), ConfState((1, 2, 3))
    term_at = [0, *(entry.term for entry in leaders)]
    for committed, (after, last), is_snapshot in product(
        range(shared + 1), combinations_with_replacement(range(6), 2), (False, True)
    ):
        raft = Raft.restore(
            Config(node_id=2),
            Random(1),
            0,
            hard_state=HardState(7, 0, committed),
            entries=own,
            conf_state=voters,
        )
        message = Message(
            MessageType.APPEND, 2, 1, 8, after, term_at[after], 5, leaders[after:last]
        )
        if is_snapshot:
            snapshot = Snapshot(SnapshotMetadata(last, term_at[last], voters))
            message = Message(MessageType.SNAPSHOT, 2, 1, 8, snapshot=snapshot)
        raft.step(message, 0)
        raft.persisted(raft.ready().write.receipt, 0)
        [reply], log = raft.ready().messages, raft.log
        matching = log.offset + shared_length(leaders[log.offset :], list(log.entries()))
        assert matching >= shared, "an entry that may have been acknowledged is lost"
        assert reply.reject == (after > shared and not is_snapshot)
        if reply.reject:
            assert shared <= reply.hint <= reply.index == after
            assert (list(log.entries()), log.committed) == (own, committed)
        else:
            is_stale = after < committed and not is_snapshot
            assert reply.index == (committed if is_stale else max(committed, last))
            assert log.committed == reply.index <= matching


@pytest.mark.parametrize("spare_bytes", [0, -1])
def test_a_heartbeat_is_answered_with_the_followers_progress_and_whether_it_waits(spare_bytes):
    cluster = led_in_term_8(max_unapplied_bytes=ENTRY_BYTES + 1 + spare_bytes)
    applied = commit(cluster, b"a", b"b", b"c")
    cluster.auto = False
    index = commit(cluster, b"d")

    def reply(commit: int) -> tuple[int, int, bool, int]:
        step(cluster, Message(MessageType.HEARTBEAT, 2, 1, term=8, commit=commit))
        message = cluster.network.pop()
        return message.index, message.commit, message.log_term == IDLE, message.hint

    assert reply(applied) == (applied, applied, False, 0)
    cluster.write(2)
    assert reply(applied) == (applied, applied, True, 0)
    assert reply(index) == (applied, index, spare_bytes == 0, 0)


def test_a_snapshot_from_before_the_last_compaction_changes_nothing():
    cluster = led_in_term_8()
    late = cluster.members[1].machine.snapshot()
    cluster.compact(2, index := commit(cluster, b"a"))
    step(cluster, Message(MessageType.SNAPSHOT, 2, 1, term=8, snapshot=late))
    assert [reply.index for reply in cluster.network] == [index]


def test_a_snapshot_message_without_a_snapshot_is_ignored():
    cluster = led_by_1()
    step(cluster, Message(MessageType.SNAPSHOT, 2, 1, term=1))
    assert cluster.network == []


@pytest.mark.parametrize("sender", [1, 3])
@pytest.mark.parametrize(
    "message",
    [
        Message(MessageType.PROPOSE, 2, entries=[Entry(0, 0, 0, b"of etcd")]),
        Message(MessageType.TRANSFER_LEADER, 2, context=3),
    ],
)
def test_a_request_is_passed_on_unchanged_but_never_back_to_the_leader(message, sender):
    raft = led_by_1()[2]
    raft.step(replace(message, sender=sender), 0)
    ready = raft.ready()
    assert ready.messages == [replace(message, sender=3, to=1)] if sender == 3 else ready is None


def test_a_numbered_proposal_is_declined_in_the_present_term():
    cluster = led_in_term_8()
    step(cluster, Message(MessageType.PROPOSE, 2, 3, context=9))
    assert [(m.type, m.term) for m in cluster.network] == [(MessageType.PROPOSE_REPLY, 8)]


def test_forwarded_proposals_have_no_index_and_other_numbers_after_a_restart():
    cluster, numbers = led_by_1(), set()
    for _ in range(2):
        assert cluster.propose_conf_change(2, add(4)) == 0
        message = cluster.network.pop()
        assert [(entry.term, entry.index) for entry in message.entries] == [(0, 0)]
        numbers.add(message.context)
        cluster.crash(2)
        cluster.restart(2)
        cluster.run(0.2)
    assert len(numbers) == 2


def test_one_receipt_releases_the_replies_for_all_writes_before_it():
    raft = led_by_1()[2]
    for index in (1, 2):
        raft.step(
            Message(MessageType.APPEND, 2, 1, 1, index, 1, 1, [Entry(0, 1, index + 1, b"")]), 0
        )
        receipt = raft.ready().write.receipt
    raft.persisted(receipt, 0)
    assert [reply.index for reply in raft.ready().messages] == [2, 3]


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
    first, second = raft.ready().messages
    assert (len(first.entries), len(second.entries)) == (2, 1)
    assert first.context < second.context == raft.forwarder.token


def test_the_tokens_of_reads_ascend():
    raft = led_by_1()[2]
    first, second = (raft.read_index(0.0) for _ in range(2))
    assert first < second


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


def test_each_suspension_gives_the_leader_one_more_heartbeat_unless_the_member_is_alone():
    cluster = Cluster(3)
    give_log(cluster, 2, "")
    for now in (10, 20):
        wake(cluster, 2, now)
        assert (cluster[2].role, cluster[2].deadline) == (Role.FOLLOWER, now + 0.1)
        step(cluster, Message(MessageType.HEARTBEAT, 2, 1, term=7))
    assert cluster[2].status().leader == 1
    wake(alone := Cluster([5]), 5, 10)
    assert alone.leader == 5


@pytest.mark.parametrize("hears_leader", [False, True])
def test_a_transfer_to_a_member_that_cannot_campaign_waits_until_the_leader_is_heard(hears_leader):
    cluster = led_in_term_8()
    raft = cluster[2]
    raft.set_room(False, 0, cluster.now)
    step(cluster, Message(MessageType.TIMEOUT_NOW, 2, 1, term=8))
    assert raft.leader == 1
    if hears_leader:
        cluster.run(0.1)
    raft.set_room(True, 0, cluster.now)
    assert (raft.deadline > cluster.now) == hears_leader


def test_a_later_term_restarts_the_election_timeout_unless_a_candidate_brings_it():
    cluster = Cluster(3)
    cluster.now = cluster[1].deadline - 0.01
    step(cluster, Message(MessageType.APPEND_REPLY, 1, 2, term=5))
    assert cluster[1].deadline >= cluster.now + T


def test_pre_votes_wait_for_no_disk_and_are_repeated_after_one_timeout():
    cluster = led_by_1(check_quorum=False)
    cluster.auto = False
    commit(cluster, b"is being written")
    cluster.act(2, lambda raft: raft.campaign(cluster.now))
    assert T <= cluster[2].deadline - cluster.now < 2 * T
    cluster.deliver_all()
    assert len(sent(cluster, MessageType.PRE_VOTE_REPLY)) == 2


def test_a_candidate_asks_both_halves_and_follows_nobody_when_it_has_lost():
    joint = ConfState((1, 2), voters_outgoing=(1, 3), learners_next=(3,), auto_leave=True)
    raft = Raft.restore(Config(node_id=1), Random(1), 0, hard_state=HardState(7), conf_state=joint)
    assert raft.status().conf_state == joint
    raft.campaign(0)
    assert [message.to for message in raft.ready().messages] == [2, 3]
    raft.step(Message(MessageType.PRE_VOTE_REPLY, 1, 3, term=7, reject=True), 0)
    assert raft.soft_state == (7, 0, Role.FOLLOWER)


@pytest.mark.parametrize(("removed", "deadline"), [(1, inf), (2, 0.5)])
def test_a_candidate_acts_on_a_removal_that_it_applies(removed, deadline):
    raft = Cluster(2)[1]
    raft.campaign(0)
    raft.apply_conf_change(remove(removed), 1, 0.5)
    assert raft.deadline == deadline


def test_until_a_snapshot_is_installed_there_is_no_election_and_its_changes_are_not_repeated():
    cluster = Cluster(3, auto=False)
    snapshot = Snapshot(SnapshotMetadata(5, 7, cluster.conf_state))
    step(cluster, Message(MessageType.SNAPSHOT, 2, 1, term=7, snapshot=snapshot))
    assert cluster[2].apply_conf_change(remove(3), 5, 0) == cluster.conf_state
    assert not cluster[2].campaign(0)
    cluster.write(2)
    assert cluster[2].campaign(0)
