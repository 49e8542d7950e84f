"""What soft checkpoints achieve and cost.  `test_exploration.py` shows that they are safe."""

from collections.abc import Collection

import pytest

from trioetcd.actors.lease import soft_checkpoints
from trioetcd.actors.lease.queue import NEVER
from trioetcd.actors.lease.soft_checkpoints import LONG_TTL, ROUND_SECONDS, SoftCheckpoints
from trioetcd.actors.lease.table import LeaseChanges
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.wire.pb import etcdserverpb

TTL = 1200


class Cluster:
    """Two members that apply each entry at once.  The first one leads at the beginning."""

    def __init__(self) -> None:
        self.members = SoftCheckpoints(), SoftCheckpoints()
        self.ttls: dict[int, int] = {}
        self.log: list[Entry] = []
        self.written: list[etcdserverpb.SoftCheckpoints] = []
        self.now, self.term = 1000.25, 1
        self.elect(0)

    def append(self, changes: LeaseChanges | None = None, **request: object) -> None:
        index, data = len(self.log) + 1, b""
        if request:
            whole = etcdserverpb.InternalRaftRequest(header={"ID": index}, **request)
            data = whole.SerializeToString()
        self.log.append(Entry(EntryType.NORMAL, self.term, index, data))
        for member in self.members:
            member.leases_changed(changes or LeaseChanges(), index, self.now)
            member.applied(self.log[-1:])

    def elect(self, position: int) -> dict[int, float]:
        self.term += 1
        self.leader = self.members[position]
        self.append()
        left = self.leader.lead(self.term, self.now)
        self.wait(0)
        return left

    def grant(self, *lease_ids: int, ttl: int = TTL) -> None:
        self.ttls |= dict.fromkeys(lease_ids, ttl)
        self.append(LeaseChanges(granted=dict.fromkeys(lease_ids, ttl)), lease_grant={})

    def propose(self, renewing: Collection[int] = ()) -> None:
        if (entry := self.leader.next_entry(self.now, renewing)) is not None:
            self.written.append(entry)
            self.append(lease_checkpoint={"soft": entry})
            self.leader.confirm(entry)

    def wait(self, seconds: float) -> None:
        end = self.now + seconds
        while self.leader.next_due <= end:
            self.now = max(self.now, self.leader.next_due)
            self.propose()
        self.now = end

    def renew(self, lease_id: int) -> bool:
        """Return whether the renewal had to wait for the log."""
        if has_waited := self.leader.must_clear(lease_id):
            self.propose([lease_id])
        assert not self.leader.must_clear(lease_id)
        self.leader.renewed(lease_id, self.now)
        return has_waited

    def load(self, member: SoftCheckpoints) -> None:
        member.load(self.ttls, len(self.log), self.term, self.now)


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_each_leader_continues_from_the_last_round_of_the_one_before(cluster):
    cluster.grant(7)
    for term in range(1, 5):
        cluster.wait(3 * ROUND_SECONDS + 5)
        assert cluster.elect(term % 2) == {7: TTL - term * 3 * ROUND_SECONDS}


def test_elections_in_quick_succession_add_nothing(cluster):
    cluster.grant(7)
    cluster.wait(ROUND_SECONDS)
    assert [cluster.elect(term % 2) for term in range(20)] == [{7: TTL - ROUND_SECONDS}] * 20


def test_an_overdue_lease_has_no_time_left(cluster):
    cluster.grant(7)
    cluster.wait(2 * TTL)
    assert cluster.elect(1) == cluster.elect(0) == {7: 0}


def test_short_leases_need_no_timer_no_entry_and_no_file(cluster):
    cluster.grant(7, ttl=LONG_TTL - 1)
    assert cluster.leader.next_due == NEVER
    cluster.wait(LONG_TTL / 2)
    assert not cluster.renew(7)
    assert (cluster.elect(1), cluster.written, cluster.leader.save()) == ({}, [], None)


def test_the_rounds_end_with_the_last_long_lease(cluster):
    cluster.grant(7)
    cluster.wait(ROUND_SECONDS)
    cluster.append(LeaseChanges(revoked={7}), lease_revoke={"ID": 7})
    cluster.wait(ROUND_SECONDS)
    assert (len(cluster.written), cluster.leader.next_due) == (1, NEVER)
    assert cluster.leader.save() is None


def test_a_renewal_restarts_the_ttl_which_then_runs_on_again(cluster):
    cluster.grant(7, 8)
    cluster.wait(10 * ROUND_SECONDS)
    assert cluster.renew(7)
    cluster.wait(2 * ROUND_SECONDS)
    assert cluster.elect(1) == {7: TTL - 2 * ROUND_SECONDS, 8: TTL - 12 * ROUND_SECONDS}


def test_a_lease_that_is_kept_alive_needs_the_log_only_twice_until_its_holder_is_gone(cluster):
    cluster.grant(7)
    waits = []
    for _ in range(6):
        cluster.wait(TTL / 3)
        waits.append(cluster.renew(7))
    assert waits == [True, True, False, False, False, False]
    cluster.wait(TTL / 2 + ROUND_SECONDS)
    assert cluster.elect(1)[7] <= TTL / 2


def test_a_round_repeats_only_a_few_leases_and_reaches_all_in_turn(cluster, monkeypatch):
    monkeypatch.setattr(soft_checkpoints, "ENTRY_LEASES", 4)
    monkeypatch.setattr(soft_checkpoints, "REPEATED_LEASES", 3)
    cluster.grant(*range(1, 10))
    cluster.wait(ROUND_SECONDS)
    cluster.load(cluster.members[1])  # it drops all
    cluster.wait(3 * ROUND_SECONDS)
    assert [len(entry.leases) for entry in cluster.written] == [4, 4, 1, 3, 3, 3]
    assert cluster.elect(1) == dict.fromkeys(range(1, 10), TTL - 4 * ROUND_SECONDS)


def test_a_leader_that_sees_etcd_clears_all_and_writes_none_until_etcd_is_gone(cluster):
    cluster.grant(7)
    cluster.wait(ROUND_SECONDS)
    cluster.leader.set_mixed(True)
    cluster.wait(5 * ROUND_SECONDS)
    assert not cluster.renew(7)
    assert [(entry.clears_all, entry.leases) for entry in cluster.written[1:]] == [(True, [])]
    assert [member.save() for member in cluster.members] == [None, None]
    cluster.leader.set_mixed(False)
    cluster.wait(2 * ROUND_SECONDS)
    assert cluster.elect(1) == {7: TTL - 2 * ROUND_SECONDS}


def test_a_follower_that_sees_etcd_uses_no_checkpoint_and_writes_none(cluster):
    cluster.grant(7)
    cluster.wait(ROUND_SECONDS)
    cluster.members[1].set_mixed(True)
    cluster.wait(ROUND_SECONDS)
    assert cluster.elect(1) == {7: TTL}
    cluster.wait(5 * ROUND_SECONDS)
    assert len(cluster.written) == 2


def test_checkpoints_in_a_doubted_part_of_the_log_are_ignored(cluster):
    cluster.grant(7)
    cluster.members[1].doubt(len(cluster.log) + 1)
    cluster.wait(ROUND_SECONDS)
    assert cluster.members[1].save() is None
    cluster.wait(ROUND_SECONDS)
    assert cluster.elect(1) == {7: TTL - 2 * ROUND_SECONDS}


def test_a_deposed_leader_renews_no_long_lease(cluster):
    cluster.grant(7)
    deposed, term = cluster.leader, cluster.term
    cluster.elect(1)
    assert deposed.lead(term, cluster.now) == {}
    assert deposed.must_clear(7)


def test_only_the_last_entry_can_confirm_a_clear(cluster):
    cluster.grant(7)
    cluster.wait(ROUND_SECONDS)
    clear = cluster.leader.next_entry(cluster.now, [7])
    cluster.wait(ROUND_SECONDS)
    cluster.leader.confirm(clear)
    assert cluster.leader.must_clear(7)


def test_a_restart_follows_the_log_through_later_rounds_and_terms(cluster):
    cluster.grant(7)
    cluster.wait(ROUND_SECONDS)
    saved = cluster.leader.save()
    for _ in range(3):
        cluster.elect(0)
        cluster.wait(ROUND_SECONDS)
    cluster.members = cluster.members[0], SoftCheckpoints()
    cluster.load(cluster.members[1])
    assert cluster.members[1].resume(saved, cluster.log[saved.index - 1 :])
    assert cluster.elect(1) == {7: TTL - 4 * ROUND_SECONDS}


@pytest.mark.parametrize(("in_log", "in_database"), [(0, 2), (1, 2), (2, 0)])
def test_a_restart_needs_the_saved_entry_in_the_log_and_the_database(cluster, in_log, in_database):
    cluster.grant(7)
    cluster.wait(ROUND_SECONDS)
    saved, member = cluster.leader.save(), SoftCheckpoints()
    cluster.append(put={"key": b"k"})
    member.load(cluster.ttls, saved.index - 1 + in_database, cluster.term, cluster.now)
    assert not member.resume(saved, cluster.log[saved.index - 1 :][:in_log])
    assert member.save() is None
