"""A schedule accepts any `tzinfo`."""

from datetime import datetime, timedelta, tzinfo

import pytest
from dateutil import tz

from trioetcd.client.recipes.schedule.times import Times
from trioetcd.client.recipes.schedule.timetable import MINUTE, timetable

HOUR = 60 * MINUTE


class Handwritten(tzinfo):
    """Berlin's rules in 2027, in the style from before `fold`."""

    def utcoffset(self, time):
        return timedelta(hours=1) + self.dst(time)

    def dst(self, time):
        begin, end = datetime(2027, 3, 28, 2), datetime(2027, 10, 31, 2)
        return timedelta(hours=time is not None and begin <= time.replace(tzinfo=None) < end)


@pytest.mark.slow
@pytest.mark.parametrize("cron", ["30 2 * * *", "0 3 * * *", "*/30 * * * *"])
@pytest.mark.parametrize(
    "zone", [tz.gettz("Europe/Berlin"), tz.tzstr("CET-1CEST,M3.5.0,M10.5.0/3"), Handwritten()]
)
def test_any_tzinfo_gives_the_times_of_the_named_zone_with_its_rules(zone, cron):
    given, named = (timetable(None, 0, cron, one) for one in (zone, "Europe/Berlin"))
    for day in ("2027-03-28", "2027-10-31"):
        midnight = int(datetime.fromisoformat(f"{day} 00:00Z").timestamp()) * 1000
        for now in range(midnight - 2 * HOUR, midnight + 4 * HOUR, 20 * MINUTE):
            assert given.latest(now) == named.latest(now)
            assert given.following(now) == named.following(now)


@pytest.mark.parametrize(
    ("zone", "name"),
    [
        (tz.gettz("Europe/Berlin"), "Europe/Berlin"),
        (tz.UTC, "UTC"),
        (tz.tzoffset("India", 19800), "UTC+05:30"),
    ],
)
def test_other_programs_can_rebuild_a_zone_from_its_recorded_name(zone, name):
    times = Times.of(None, 0, "@daily", zone, None)
    assert times.timezone == name
    assert times.timetable().following(0) == timetable(None, 0, "@daily", zone).following(0)


def test_a_zone_with_its_own_rules_has_the_same_name_in_each_worker():
    first, second = Handwritten(), Handwritten()
    assert Times.of(None, 0, "@daily", first, None) == Times.of(None, 0, "@daily", second, None)


def test_a_broken_tzinfo_is_refused_with_its_own_error():
    with pytest.raises(ValueError, match="cannot convert a time from UTC: NotImplementedError"):
        timetable(None, 0, "@daily", tzinfo())
