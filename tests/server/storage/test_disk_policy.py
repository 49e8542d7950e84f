"""The disk policy, stepped by hand."""

from functools import partial
from itertools import product

import pytest

from trioetcd.actors.wal.disk import Space
from trioetcd.server.storage.disk_meter import FreePages
from trioetcd.server.storage.disk_policy import (
    Decision,
    DiskPolicy,
    Peers,
    Report,
    SpaceLevel,
    Usage,
    lack_of_room_to_join,
)

MIB = 1 << 20
ROOMY, SHORT = Report(SpaceLevel.ROOMY, 500 * MIB), Report(SpaceLevel.SHORT, 0)


@pytest.mark.parametrize(
    ("data", "wal", "copy", "left", "surplus", "room"),
    [
        ((90, 100_000), None, 0, 64, 0, 74),  # a large disk needs no larger margin
        ((51, 1024), None, 0, 0, 0, 35),  # the next segment takes the place of this one
        ((114, 1024), None, 0, 1, -63, 35),  # and has yet to be allocated
        ((40, 1024), None, 0, 64, 64, 88),  # just after a new segment, whose predecessor goes
        ((36, 128), None, 0, 64, 0, 28),
        ((10, 1024), None, 0, 64, 0, -6),
        ((192, 256), None, 2, 64, 0, 87),  # with a reserved copy, each byte counts twice
        ((104, 256), None, 88, 40, 0, 0),
        ((9000, 10_000), (36, 100), 0, 30, 0, 62),  # the log has a disk of its own
        ((9000, 10_000), (0, 100), 0, 4, 0, 0),
        ((500, 10_000), (9000, 10_000), 500, 64, 256, -8),
    ],
)
def test_room_is_the_free_space_less_a_margin_and_any_copy(data, wal, copy, left, surplus, room):
    shared = Space(data[0] * MIB, data[1] * MIB, 1)
    own = Space(wal[0] * MIB, wal[1] * MIB, 2) if wal else shared
    usage = Usage(shared, own, copy * MIB, 0, left * MIB, surplus * MIB)
    assert min(usage.room()) // MIB == room


def test_free_pages_add_to_the_room_and_pending_writes_take_from_it():
    usage = disk(10, unwritten=3)._replace(copy=0, free_pages=40 * MIB, tombstones=MIB)
    assert min(usage.room()) == 30 * MIB


def test_free_pages_stop_counting_if_the_file_grows_into_the_margin_despite_them():
    usable = partial(FreePages().usable, margin=16)
    assert usable(100, in_use=50, free=30) == 50
    assert usable(114, in_use=64, free=16) == 50
    assert usable(122, in_use=72, free=8) == 50
    assert usable(123, in_use=73, free=7) == 0
    assert usable(124, in_use=20, free=6) == 104, "after a compaction"
    assert usable(124, in_use=90, free=0) == 34, "another program has taken the margin"


def disk(free: float, *, database: int = 10, segment_left: int = 60, unwritten: int = 0) -> Usage:
    """A disk of 400 MiB, whose margin is 16 MiB; figures in MiB."""
    space = Space(int(free * MIB), 400 * MIB, 1)
    size = database * MIB
    return Usage(space, space, size, unwritten * MIB, segment_left * MIB, 0, size)


class Member:
    """Member 1 of three voters, which follows member 2."""

    def __init__(self) -> None:
        self.policy = DiskPolicy(1)
        self.peers = Peers({1, 2, 3}, {2, 3}, leader=2, has_alarm=False)
        self.written = 0

    def step(self, usage: Usage, *reports: Report | None) -> Decision:
        """Measure, hear from members 2 and so on if it asks for that, and decide."""
        if self.policy.step(usage, self.peers, self.written, 0).asks_peers:
            for peer, report in enumerate(reports, 2):
                if report is not None:
                    self.policy.heard(peer, report, self.written)
            self.policy.asked(self.policy.report.level)
        return self.policy.step(usage, self.peers, self.written, 0)


@pytest.mark.parametrize("size", [1, 2, 3, 5])
def test_writes_are_refused_exactly_when_no_majority_has_room(size: int):
    for states in product(("roomy", "short", "down"), repeat=size - 1):
        for free in (300, 10):
            member, others = Member(), dict(enumerate(states, 2))
            running = {peer for peer, state in others.items() if state != "down"}
            member.peers = Peers(range(1, size + 1), running, leader=1, has_alarm=False)
            reports = [ROOMY if state == "roomy" else SHORT for state in states]
            for peer in running:
                member.policy.heard(peer, reports[peer - 2], 0)
            decision = member.step(disk(free), *reports)
            has_majority = 2 * (states.count("roomy") + (free == 300)) > size
            is_refused = not has_majority and (free == 10 or "short" in states)
            assert decision.is_aside == (free == 10 and has_majority)
            assert (decision.allowance == 0, decision.alarm) == (is_refused, is_refused or None)


def test_a_member_with_plenty_of_room_asks_no_other():
    assert not Member().step(disk(330)).asks_peers


def test_a_member_does_not_step_aside_on_reports_from_before_its_shortage():
    member = Member()
    member.step(disk(100), ROOMY, ROOMY)
    assert not member.policy.step(disk(10), member.peers, 0, 0).is_aside
    assert not member.step(disk(10), SHORT, SHORT).is_aside


def test_a_short_member_resumes_only_with_some_room_to_spare():
    member = Member()
    aside = [member.step(disk(free), ROOMY, ROOMY).is_aside for free in (32, 29, 32, 35, 32)]
    assert aside == [False, True, True, False, False]


def test_a_short_learner_always_steps_aside():
    member = Member()
    member.peers = member.peers._replace(voters={2, 3})
    assert member.step(disk(10), SHORT, SHORT).is_aside


def test_a_member_that_is_behind_helps_the_quorum_but_does_not_fill_its_disk():
    member = Member()
    assert member.step(disk(21), ROOMY, ROOMY).is_aside
    assert not member.step(disk(21), ROOMY, SHORT).is_aside, "it may have missed little"
    member.written = 10 * MIB
    assert member.step(disk(20), ROOMY, SHORT).is_aside, "the others can delete without it"
    member.peers = member.peers._replace(connected={2})
    assert not member.step(disk(20), ROOMY).is_aside
    assert member.step(disk(8), ROOMY).is_aside


def test_a_full_disk_takes_deletions_until_the_segment_or_the_memory_is_used_up():
    assert not Member().step(disk(0), SHORT, SHORT).is_aside
    assert Member().step(disk(0, segment_left=0), SHORT, SHORT).is_aside
    assert Member().step(disk(0, unwritten=100), SHORT, SHORT).is_aside


def test_clients_may_write_what_a_majority_can_take():
    member = Member()
    for peer, room in ((2, 20), (3, 50)):
        member.policy.heard(peer, Report(SpaceLevel.ROOMY, room * MIB), 0)
    member.written = 8 * MIB
    assert member.step(disk(330)).allowance == 42 * MIB


@pytest.mark.parametrize("connected", [{2, 3}, {2}])
def test_the_leader_clears_the_alarm_when_the_short_member_has_room_or_is_gone(connected):
    member = Member()
    member.peers = Peers({1, 2, 3}, {2, 3}, leader=1, has_alarm=True)
    assert member.step(disk(300), SHORT, SHORT).alarm is None
    member.peers = member.peers._replace(connected=connected)
    assert member.step(disk(300), ROOMY, SHORT).alarm is False


def test_a_follower_owns_the_alarm_only_under_a_leader_that_makes_no_reports():
    assert Member().step(disk(10), ROOMY, SHORT).alarm is None
    assert Member().step(disk(10), None, SHORT).alarm is True
    assert Member().step(disk(10), None, None).is_aside


def test_a_member_is_short_while_the_snapshot_that_it_needs_does_not_fit():
    member = Member()
    member.policy.snapshot_announced(7, 200 * MIB, room=100 * MIB)
    decision = member.step(disk(108), ROOMY, ROOMY)
    assert (decision.is_aside, decision.snapshot_room) == (True, 100 * MIB)
    assert member.step(disk(108), SHORT, SHORT).is_aside, "it cannot help the quorum either"
    assert not member.step(disk(300), ROOMY, ROOMY).is_aside


@pytest.mark.parametrize(("free", "database"), [(150, 150), (91, 80), (40, 100), (10, 10)])
def test_the_snapshot_that_a_member_asks_for_gives_it_room(free: int, database: int):
    member = Member()
    asked = member.step(disk(free, database=database), ROOMY, ROOMY).snapshot_room // MIB
    assert bool(asked) == (free > 10)
    after = disk(free + database - asked, database=asked)
    assert not asked or not member.step(after, ROOMY, ROOMY).is_aside


@pytest.mark.parametrize(
    ("free", "keeps_copy", "fits"),
    [(400, True, True), (280, False, True), *((free, True, False) for free in (150, 230, 280))],
)
def test_a_new_member_needs_room_for_log_database_and_reserve(free, keeps_copy, fits):
    space = Space(free * MIB, 400 * MIB, 1)
    lack = lack_of_room_to_join(space, space, 100 * MIB, has_log=False, keeps_copy=keeps_copy)
    assert (lack == 0) == fits


@pytest.mark.parametrize("learner", [ROOMY, SHORT])
@pytest.mark.parametrize("voter", [ROOMY, SHORT])
def test_the_room_of_a_learner_does_not_count(voter: Report, learner: Report):
    member = Member()
    member.peers = Peers({1, 2, 3}, {2, 3, 4}, leader=1, has_alarm=False)
    decision = member.step(disk(10), ROOMY, voter, learner)
    assert decision.is_aside == (decision.allowance > 0) == (voter is ROOMY)
