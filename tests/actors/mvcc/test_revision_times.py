"""The record of which revision the store had at which time, under clocks that misbehave."""

import json
import random
from contextlib import suppress

import pytest

from trioetcd.actors.backup.archived_times import ArchivedTimes, Stamped
from trioetcd.actors.mvcc.revision_times import (
    MAX_MARKS,
    AmbiguousTime,
    Excerpt,
    RevisionTimes,
    UnknownTime,
    decide,
)

START, DAY = 1_700_000_000.0, 86_400


class Archived:
    """An archive's times, with the methods of a member's."""

    def __init__(self, excerpts, now):
        self._times, self._now = ArchivedTimes(excerpts, now), now

    def at(self, unix_seconds):
        return decide(*self._times.readings(unix_seconds))

    def ago(self, seconds):
        return decide(*self._times.readings(self._now - seconds, is_relative=True))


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
            self.ship(leader)

    def ship(self, leader=0):
        times = self.members[leader]
        fields = times.excerpt(self.shipped, self.index, times.read_clock()).to_json()
        excerpt = Excerpt.from_json(json.loads(json.dumps(fields)))
        self.excerpts.append(Stamped(excerpt, self.now + 0.3))
        self.shipped = self.index

    def restart(self, seconds, missed=0):
        """All members are down for a while; `missed` entries have not been archived."""
        self.now, self.index = self.now + seconds, self.index + missed
        self.members = list(map(self.start, range(len(self.members))))

    def archive(self, *, is_copy=False):
        later = self.now + 50 * DAY
        copied = [one._replace(stored=later) for one in self.excerpts]
        return Archived(copied, later) if is_copy else Archived(self.excerpts, self.now + 1)


def refused_or_right(times, second):
    """Whether the time was refused; any result must be right, and a refusal must include it."""
    try:
        assert times.at(START + second + 0.5).revision == second
    except AmbiguousTime as error:
        assert second in error.revisions  # noqa: PT017
        return True
    return False


def nearest(times, second):
    """The seconds and revisions on both sides of a time that is refused."""
    with pytest.raises(UnknownTime) as refusal:
        times.at(START + second)
    sides = refusal.value.bounds[:2]
    return tuple(one and (round(one.unix_seconds - START), one.revision) for one in sides)


def test_no_result_contains_a_change_after_the_moment():
    cluster = Cluster(0)
    (times,) = cluster.members
    for revision, moment in enumerate((4.2, 4.997, 5.002, 5.4, 9.0), 1):
        cluster.now = START + moment
        times.note(revision, revision)
    cluster.now, cluster.index = START + 20, 5
    cluster.ship()
    assert times.time_of(4) == pytest.approx(START + 5.4, abs=1e-3)
    for record in (times, cluster.archive()):
        found = [record.at(START + at).revision for at in (0, 4, 5, 5.3, 5.5, 8.9, 20)]
        assert found == [0, 0, 2, 3, 4, 4, 5]
        assert nearest(record, -1) == (None, (0, 0))
        assert nearest(record, 21) == ((20, 5), None)


@pytest.mark.slow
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
        assert archive.ago(50 * DAY + cluster.index - second - 0.5).revision == second


@pytest.mark.slow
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
    assert cluster.archive().ago(51).revision == 53


@pytest.mark.slow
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
    assert cluster.archive().ago(251).revision == 50


def test_a_suspend_counts_as_time():
    cluster = Cluster(0)
    cluster.write(100)
    cluster.now += 3600
    cluster.write(10)
    (times,) = cluster.members
    assert [times.ago(seconds).revision for seconds in (5, 600, 3650)] == [105, 100, 60]
    assert times.at(START + 1000).revision == 100


@pytest.mark.slow
@pytest.mark.parametrize("errors", [(0, 3600, -40), (DAY, 0, 7), (-DAY, 20, 0)])
def test_leaders_whose_clocks_differ_are_joined_by_an_entry_that_both_applied(errors):
    cluster = Cluster(*errors)
    for leader in (0, 1, 2, 0, 2):
        cluster.write(50, leader)
    archive, copy = cluster.archive(), cluster.archive(is_copy=True)
    for second in range(0, 240, 5):
        assert not refused_or_right(archive, second + 1)
        assert refused_or_right(copy, second + 1)
        assert archive.ago(250 - second - 0.5).revision == second + 1


def test_clocks_that_nearly_agree_give_the_earliest_result():
    cluster = Cluster(0, -0.8)
    for leader in (0, 1):
        cluster.write(50, leader)
    assert cluster.archive().at(START + 70.5).revision == 70


def test_the_time_in_which_all_members_were_down_is_taken_from_the_wall_clock():
    cluster = Cluster(0)
    cluster.write(50)
    cluster.restart(3600)
    cluster.write(50)
    archive = cluster.archive()
    assert [archive.at(START + at).revision for at in (20, 1000, 3670)] == [20, 50, 70]


def test_a_time_in_a_gap_of_the_archive_is_refused():
    cluster = Cluster(0)
    cluster.write(90)
    del cluster.excerpts[30:60]
    archive = cluster.archive()
    assert [archive.at(START + at).revision for at in (29, 60)] == [29, 60]
    assert nearest(archive, 45) == ((30, 30), (60, 60))


def test_entries_that_are_archived_after_a_restart_have_no_times():
    cluster = Cluster(0)
    cluster.write(30)
    cluster.restart(20, missed=20)
    cluster.write(10)
    assert nearest(cluster.archive(), 40) == ((30, 30), (50, 50))


@pytest.mark.quick(4)
@pytest.mark.parametrize("error", [30 * DAY, -30 * DAY, 60, -60])
@pytest.mark.parametrize("wrong_runs", [{0}, {1}, {2}, {0, 1}, {1, 2}])
def test_the_destination_corrects_a_clock_that_was_wrong_from_one_start_to_the_next(
    error, wrong_runs
):
    cluster = Cluster(0)
    for run in range(3):
        cluster.errors[0] = error if run in wrong_runs else 0
        cluster.restart(0)
        cluster.write(50)
    archive = cluster.archive()
    assert not any(refused_or_right(archive, second) for second in range(1, 149))


@pytest.mark.parametrize("error", [30, -30, 7, -7])
def test_the_only_leader_and_the_destination_disagree(error):
    cluster = Cluster(error)
    cluster.write(100)
    assert refused_or_right(Archived(cluster.excerpts, START + DAY), 50)
    # The reader's clock refutes one that is ahead of it.
    assert refused_or_right(cluster.archive(), 50) == (error < 0)


def test_changes_that_a_member_has_received_late_are_a_gap():
    cluster = Cluster(0)
    cluster.write(10)
    (times,), cluster.now = cluster.members, START + 30
    times.patience = 1.0
    times.confirm(times.read_clock() - 19)
    times.note(25, 25)
    assert nearest(times, 20) == ((11, 10), None)
    times.doubt(times.confirmed)
    cluster.index, times.patience = 25, DAY
    cluster.write(5)
    for record in (times, cluster.archive()):
        assert nearest(record, 20)[1] == (30, 25)
        assert [record.at(START + at).revision for at in (10, 30, 32)] == [10, 25, 27]


@pytest.mark.slow
def test_the_number_of_marks_is_bounded_and_they_stay_right():
    rng, cluster = random.Random(1), Cluster(0)
    (times,), truth = cluster.members, [START]
    for revision in range(1, 2 * MAX_MARKS):
        cluster.now += rng.choice((0.004, 0.3, 1, 2))
        times.note(revision, revision)
        truth.append(cluster.now)
    assert len(times._times) <= MAX_MARKS
    assert nearest(times, 100)[0] is None
    for _ in range(1000):
        moment = rng.uniform(times.known_since, cluster.now)
        with suppress(UnknownTime):
            revision = times.at(moment).revision
            assert truth[revision] <= moment < truth[revision + 1] + 1
        second = cluster.now // 1 - rng.randrange(1, 20_000)
        assert truth[times.at(second).revision + 1] >= second - 1e-5


def test_a_change_has_a_time_unless_the_member_missed_it():
    now = 0.0
    times = RevisionTimes(lambda: now, lambda: 1000 + now, 1)
    times.begin(5, 5)
    for now, revision in ((1.0, 6), (2.0, 8), (3.0, 9), (4.0, 10)):  # noqa: B007
        times.note(revision, revision)
    times.doubt(2.5)
    now = 5.0
    times.note(11, 11)
    found = [times.time_of_change(revision) for revision in range(5, 13)]
    assert found == [None, 1001, 1002, 1002, None, None, 1005, None]
    times.patience = 1.0
    times.confirm(3.9)
    assert times.time_of_change(11) is None
