"""A member whose database is damaged stays in raft, and continues from any member's snapshot."""

import pytest

from tests.actors.raft.cluster import Cluster
from tests.actors.raft.messages import T, add, commit, led_by_1, led_in_term_8, step
from trioetcd.actors.raft.types import (
    REPAIR,
    Message,
    MessageType,
    Role,
)


def lose_state(cluster: Cluster, node: int) -> None:
    cluster.act(node, lambda raft: raft.lose_state(cluster.now))


def offer(cluster: Cluster) -> Message:
    """Return member 2's present state as a repair for member 3."""
    snapshot = cluster.members[2].machine.snapshot()
    return Message(MessageType.SNAPSHOT, 3, 2, cluster[2].term, context=REPAIR, snapshot=snapshot)


def test_a_member_without_state_appends_but_neither_applies_nor_campaigns():
    cluster = led_by_1()
    lose_state(cluster, 3)
    cluster.crash(2)
    index = commit(cluster, b"a")
    assert cluster[3].log.committed == index
    assert cluster.applied_data(3) == []
    assert not cluster[3].campaign(cluster.now)


def test_a_leader_that_loses_its_state_transfers_the_leadership():
    cluster = led_by_1()
    lose_state(cluster, 1)
    cluster.settle()
    assert cluster.leader in (2, 3)


def test_a_leader_without_state_steps_down_when_the_transfer_times_out():
    cluster = led_by_1()
    cluster.lose = lambda message: message.type is MessageType.TIMEOUT_NOW
    lose_state(cluster, 1)
    cluster.run(0.9 * T)
    assert cluster[1].role is Role.LEADER
    cluster.run(0.1 * T + 1e-9)
    assert cluster[1].role is Role.FOLLOWER


@pytest.mark.parametrize(("voters", "role"), [(1, Role.LEADER), (3, Role.PRE_CANDIDATE)])
def test_a_sole_leader_or_a_candidate_that_loses_its_state_gives_up_at_once(voters, role):
    cluster = Cluster(voters)
    cluster.act(1, lambda raft: raft.campaign(cluster.now))
    assert cluster[1].role is role
    lose_state(cluster, 1)
    assert cluster[1].role is Role.FOLLOWER


def test_the_entries_after_an_older_snapshot_are_kept_and_applied_again():
    cluster = led_in_term_8(spares=[4])
    index = commit(cluster, b"a")
    older, raft = offer(cluster), cluster[3]
    cluster.propose_conf_change(1, add(4))
    last = commit(cluster, b"b")
    lose_state(cluster, 3)
    assert raft.needs_state

    raft.step(older, cluster.now)
    assert not raft.needs_state
    assert (raft.leader, raft.configuration.voters) == (1, {1, 2, 3})
    raft.compact(last, cluster.now)  # requested before the repair
    raft.has_state = True
    ready = raft.ready()
    assert (ready.write.snapshot, ready.committed) == (older.snapshot, [])
    assert (raft.may_campaign, raft.status().applied) == (False, index - 1)

    raft.persisted(ready.write.receipt, cluster.now)
    raft.applied(index)
    assert [entry.index for entry in raft.ready().committed] == [index + 1, last]
    raft.lose_state(cluster.now)
    assert raft.needs_state


def test_a_snapshot_beyond_the_log_replaces_it_and_brings_its_term():
    cluster = led_by_1()
    lose_state(cluster, 3)
    cluster.partition([1, 2])
    cluster.transfer(1, 2)
    cluster.settle()
    index = commit(cluster, b"a")
    step(cluster, offer(cluster))
    assert (cluster[3].term, cluster[3].log.offset) == (2, index)
    assert cluster.members[3].machine == cluster.members[2].machine


@pytest.mark.parametrize("abstains", [False, True])
def test_a_snapshot_waits_until_its_last_entry_is_on_disk(abstains):
    cluster = led_by_1()
    lose_state(cluster, 3)
    cluster.partition([1, 2])
    index, raft = cluster.propose(1, b"a"), cluster[3]
    [append] = [message for message in cluster.network if message.to == 3]
    cluster.settle()
    raft.step(append, cluster.now)
    receipt = raft.ready().write.receipt

    raft.step(offer(cluster), cluster.now)
    assert raft.ready() is None
    assert not raft.needs_state
    if abstains:
        raft.abstain("its log is cut short", cluster.now)
    raft.persisted(receipt, cluster.now)
    if abstains:
        assert raft.ready().write is None
    else:
        assert raft.ready().write.snapshot.metadata.index == raft.log.committed == index


def test_a_member_that_has_its_state_ignores_a_repair():
    cluster = led_by_1()
    cluster[3].step(offer(cluster), cluster.now)
    assert cluster[3].ready() is None


def test_a_member_whose_log_is_incomplete_too_asks_for_no_repair():
    cluster = led_by_1()
    lose_state(cluster, 3)
    cluster[3].abstain("its log is cut short", cluster.now)
    assert not cluster[3].needs_state
