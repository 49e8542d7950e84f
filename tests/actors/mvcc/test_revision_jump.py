"""The default jump of `snapshot restore`."""

import pytest

from trioetcd.actors.mvcc.revision_jump import (
    BUMP,
    CLOCK_START,
    revision_by_clock,
    snapshot_jump,
)

NOW = CLOCK_START + 30_000_000
BY_CLOCK = revision_by_clock(NOW)
REVISIONS = [1, BUMP, BY_CLOCK - BUMP, BY_CLOCK - 5, BY_CLOCK, BY_CLOCK + 7, BY_CLOCK + 3 * BUMP]


@pytest.mark.parametrize("revision", [1, BUMP, BY_CLOCK - BUMP])
def test_a_single_member_begins_at_the_revision_of_the_clock(revision):
    assert revision + snapshot_jump(revision, 1, NOW) == BY_CLOCK


@pytest.mark.parametrize("now", [0, NOW])
@pytest.mark.parametrize("revision", REVISIONS)
def test_it_jumps_by_at_least_a_billion_even_if_its_clock_is_wrong(revision, now):
    assert snapshot_jump(revision, 1, now) >= BUMP
    assert revision + snapshot_jump(revision, 1, now) >= revision_by_clock(now)


@pytest.mark.parametrize("revision", REVISIONS)
def test_a_second_restore_of_a_snapshot_begins_above_the_first(revision):
    assert snapshot_jump(revision, 1, NOW + 61) > snapshot_jump(revision, 1, NOW + 1) + 10**6


@pytest.mark.parametrize("members", [2, 3])
def test_several_members_agree_whenever_they_restore(members):
    assert {snapshot_jump(one, members, now) for one in REVISIONS for now in (0, NOW)} == {BUMP}
