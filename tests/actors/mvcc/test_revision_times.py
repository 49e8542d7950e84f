"""The record of which revision the store had at which time, under clocks that misbehave."""

from __future__ import annotations

import json
import random

import pytest

from trioetcd.actors.mvcc.revision_times import (
    MAX_MARKS,
    AmbiguousTime,
    ArchivedTimes,
    Excerpt,
    RevisionTimes,
    UnknownTime,
)

START, DAY = 1_700_000_000.0, 86_400


class Cluster:
    """Members that apply each entry at once; index and revision count the seconds since START."""

    def __init__(self, *errors):
        self.now, self.index, self.shipped = START, 0, 0
        self.errors = list(errors)  # of the wall clocks
        self.members = [self.start(number) for number in range(len(errors))]
        self.excerpts = []

    def start(self, number):
        boot = self.now - 1000.0 * number
        times = RevisionTimes(
            lambda: self.now - boot, lambda: self.now + self.errors[number], number
        )
        times.begin(self.index, self.index)
        return times

    def write(self, seconds, leader=0):
        for _ in range(seconds):
            self.now, self.index = self.now + 1, self.index + 1
            for member in self.members:
                member.note(self.index, self.index)
            excerpt = self.members[leader].excerpt(self.shipped, self.index)
            self.excerpts.append(Excerpt.from_json(json.loads(json.dumps(excerpt.to_json()))))
            self.shipped = self.index

    def archive(self, *, is_copy=False):
        return ArchivedTimes(self.excerpts, self.now + (5 * DAY if is_copy else 0.3))


def refused_or_right(times, second):
    """Whether the time was refused; any result must be right, and a refusal must include it."""
    try:
        assert times.at(START + second + 0.5).revision == second
    except AmbiguousTime as error:
        assert second in error.revisions  # noqa: PT017
        return True
    return False


def test_no_result_contains_a_change_after_the_moment():
    cluster = Cluster(0)
    (times,) = cluster.members
    for revision, moment in enumerate((4.2, 4.997, 5.002, 5.4, 9.0), 1):
        cluster.now = START + moment
        times.note(revision, revision)
    for record in (times, ArchivedTimes([times.excerpt(0, 5)])):
        found = [record.at(START + at).revision for at in (0, 4, 5, 5.3, 5.5, 8.9, 1e6)]
        assert found == [0, 0, 2, 3, 4, 4, 5]
        assert record.time_of(4) == pytest.approx(START + 5.4, abs=1e-3)
        with pytest.raises(UnknownTime) as refusal:
            record.at(START - 1)
        assert refusal.value.known_since == START


@pytest.mark.parametrize("error", [DAY, -DAY, 30, -30])
@pytest.mark.parametrize("seconds", [3, 300])
def test_a_clock_that_was_wrong_for_a_while_changes_nothing(error, seconds):
    cluster = Cluster(0)
    cluster.write(100)
    cluster.errors[0] = error
    cluster.write(seconds)
    cluster.errors[0] = 0
    cluster.write(100)
    (times,), archive = cluster.members, cluster.archive(is_copy=True)
    assert times.clock_changes == 2
    for second in range(cluster.index):
        assert not refused_or_right(times, second)
        assert not refused_or_right(archive, second)
        assert times.ago(cluster.index - second - 0.5).revision == second
        assert archive.ago(cluster.index - second - 0.5, cluster.now).revision == second


@pytest.mark.parametrize("error", [DAY, -DAY, 30, -30])
def test_a_clock_that_is_still_wrong_gives_no_wrong_result(error):
    cluster = Cluster(0)
    cluster.write(100)
    cluster.errors[0] = error
    cluster.write(3)
    for second in range(60):
        assert refused_or_right(cluster.members[0], second)
        assert not refused_or_right(cluster.archive(), second)
        assert refused_or_right(cluster.archive(is_copy=True), second)
    assert cluster.members[0].ago(50).revision == 53
    assert cluster.archive().ago(50, cluster.now).revision == 53


@pytest.mark.parametrize("error", [DAY, -DAY, 30, -30])
def test_a_clock_that_was_wrong_from_the_start_counts_as_corrected(error):
    cluster = Cluster(error)
    cluster.write(200)
    cluster.errors[0] = 0
    cluster.write(100)
    for times in (cluster.members[0], cluster.archive()):
        refused = [second for second in range(300) if refused_or_right(times, second)]
        assert max(refused, default=0) <= 231
        assert not refused or error != DAY
    assert cluster.members[0].ago(250).revision == 50
    assert cluster.archive().ago(250, cluster.now).revision == 50


def test_a_suspend_counts_as_time():
    cluster = Cluster(0)
    cluster.write(100)
    cluster.now += 3600
    cluster.write(10)
    (times,) = cluster.members
    assert [times.ago(seconds).revision for seconds in (5, 600, 3650)] == [105, 100, 60]
    assert times.at(START + 1000).revision == 100


@pytest.mark.parametrize("errors", [(0, 3600, -40), (DAY, 0, 7), (-DAY, 20, 0)])
def test_leaders_whose_clocks_differ_are_joined_by_an_entry_that_both_applied(errors):
    cluster = Cluster(*errors)
    for leader in (0, 1, 2, 0, 2):
        cluster.write(50, leader)
    archive, copy = cluster.archive(), cluster.archive(is_copy=True)
    for second in range(0, 240, 5):  # within 2 s after a change of the clock it is earlier
        refused_or_right(archive, second)
        assert refused_or_right(copy, second)
        if 7 not in errors:  # which the storage's clock cannot tell from a slow upload
            assert archive.ago(250 - second - 0.5, cluster.now).revision == second


def test_clocks_that_nearly_agree_give_the_earliest_result():
    cluster = Cluster(0, -0.8)
    for leader in (0, 1):
        cluster.write(50, leader)
    assert cluster.archive().at(START + 70.5).revision == 70


def test_the_time_in_which_all_members_were_down_is_taken_from_the_wall_clock():
    cluster = Cluster(0)
    cluster.write(50)
    cluster.now += 3600
    cluster.members = [cluster.start(0)]
    cluster.write(50)
    archive = cluster.archive()
    assert [archive.at(START + at).revision for at in (20, 1000, 3670)] == [20, 50, 70]


def test_a_time_in_a_gap_of_the_archive_is_refused():
    cluster = Cluster(0)
    cluster.write(90)
    archive = ArchivedTimes(cluster.excerpts[:30] + cluster.excerpts[60:])
    assert [archive.at(START + at).revision for at in (29, 60)] == [29, 60]
    with pytest.raises(UnknownTime) as refusal:
        archive.at(START + 45)
    assert refusal.value.known_since == START + 60


def test_the_number_of_marks_is_bounded_and_they_stay_right():
    rng, cluster = random.Random(1), Cluster(0)
    (times,), truth = cluster.members, [START]
    for revision in range(1, 2 * MAX_MARKS):
        cluster.now += rng.choice((0.004, 0.3, 1, 2))
        times.note(revision, revision)
        truth.append(cluster.now)
    assert len(times._times) <= MAX_MARKS
    for _ in range(1000):
        moment = rng.uniform(START, cluster.now)
        assert truth[times.at(moment).revision] <= moment
        second = cluster.now // 1 - rng.randrange(1, 20_000)
        assert truth[times.at(second).revision + 1] >= second - 1e-5
