"""When changes are committed: soon after a pause or many bytes, and rarely while few trickle in."""

import pytest

from trioetcd.actors.backend.commit_schedule import FEW_BYTES, CommitSchedule


@pytest.mark.parametrize(
    ("latest", "size", "due"),
    [
        (10.0, 100, 10.1),  # one change
        (10.5, 100, 10.6),  # the last before a pause
        (10.95, FEW_BYTES - 1, 11.0),  # no pause within the interval
        (10.5, FEW_BYTES, 10.1),
    ],
)
def test_few_changes_wait_for_a_pause_or_the_interval(latest: float, size: int, due: float):
    assert CommitSchedule(1.0).due(10.0, latest, size) == pytest.approx(due)


@pytest.mark.parametrize("interval", [0.001, 0.1, 1.0, 3600.0])
@pytest.mark.parametrize("size", [0, FEW_BYTES])
def test_no_change_waits_longer_than_the_interval(interval: float, size: int):
    assert CommitSchedule(interval).due(0.0, interval, size) <= interval


def test_a_longer_interval_makes_all_commits_rarer():
    assert CommitSchedule(60.0).due(0.0, 0.0, FEW_BYTES) == pytest.approx(6.0)


def test_with_a_small_quota_changes_are_committed_as_soon_as_in_etcd():
    assert CommitSchedule(1.0, quota_bytes=1 << 20).due(10.0, 10.5, 4096) == pytest.approx(10.1)
