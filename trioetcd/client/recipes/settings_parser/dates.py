"""Reads dates and times of day: ISO 8601, its common variants, and Unix times.

`fromisoformat` gets only text whose form has been checked here.  On its own it reads `10.30` as
10:00:00.3, and `2030-01-02+02:00` as two o'clock.

Each function raises Unreadable for an ambiguous text, and ValueError for other invalid text.
"""

import re
from datetime import UTC, date, datetime, time, timedelta, timezone

from trioetcd.client.recipes.settings_parser.entries import Unreadable
from trioetcd.wire.support.unix_time import utc_datetime

_TIME = re.compile(
    r"""
    T?(?P<clock>
        \d?\d:\d\d(:\d\d([.,]\d+)?)?
        | \d{6}([.,]\d+)? | \d{4} | \d\d(?!-\d\d$)  # without colons; `10-12` is a range
        | \d(?=\s?[AP])
    )
    (\s?(?P<half>[AP])\.?M\.?)?
    \s?(
        (?P<utc>Z|UTC|GMT)
        | (?P<sign>[+-])(?P<hours>\d\d|\d(?!\d))(:?(?P<minutes>[0-5]\d)(:?(?P<seconds>[0-5]\d))?)?
          (\s[A-Z]{3,5})?  # Go adds the name of the zone
    )?
    """,
    re.VERBOSE,
)
_DATE_AND_TIME = re.compile(
    r"(?P<date>\d{4}-\d\d-\d\d|\d{8}|\d{4}-?W\d\d(-?\d)?)([^\d.+-]\s*(?P<time>\S.*))?"
)
_NUMBER = re.compile(r"-?(?P<digits>\d+)(\.\d+)?")
# Numbers that are more likely a date than a Unix time, which would be before 1974 or after 7990.
_LIKE_A_DATE = re.compile(
    r"""
    \d{4} | \d{6} | \d{8}  # a year, and perhaps a month and a day
    | (19|20)\d{5}  # a year, and the day of the year
    | (19|20)\d{10} | \d{14}  # a date and a time
    | [2-7]\d{4}  # the days since 1900, by which spreadsheets count
    """,
    re.VERBOSE,
)
MILLISECOND_DIGITS = 13  # of a Unix time in milliseconds, from 2001 to 2286
MIN_OFFSET, MAX_OFFSET = timedelta(hours=-12), timedelta(hours=14)  # of the world's time zones


def read_time(text: str) -> time:
    match = _TIME.fullmatch(text.upper())
    if match is None:
        raise ValueError
    hour, colon, rest = match["clock"].partition(":")
    found = time.fromisoformat(hour.zfill(2) + colon + rest)
    if match["half"]:
        if not 1 <= found.hour <= 12:
            raise ValueError
        found = found.replace(hour=found.hour % 12 + (12 if match["half"] == "P" else 0))
    return found.replace(tzinfo=_zone(match))


def _zone(match: re.Match[str]) -> timezone | None:
    if not match["sign"]:
        return UTC if match["utc"] else None
    units = ("hours", "minutes", "seconds")
    offset = timedelta(**{unit: int(match["sign"] + (match[unit] or "0")) for unit in units})
    if not MIN_OFFSET <= offset <= MAX_OFFSET:
        raise Unreadable("no time zone has this offset from UTC: for a range, use two settings")
    return timezone(offset)


def read_datetime(text: str) -> datetime:
    if match := _DATE_AND_TIME.fullmatch(text.upper()):
        day = date.fromisoformat(match["date"])
        clock = match["time"] or "00:00"
        if end_of_day := re.fullmatch(r"24(:?00){0,2}(\.0+)?(?P<zone>[\sZ+-].*|)", clock):
            day, clock = day + timedelta(days=1), "00:00" + end_of_day["zone"]
        return datetime.combine(day, read_time(clock))
    number = _NUMBER.fullmatch(text)
    if number is None:
        raise ValueError
    if _LIKE_A_DATE.fullmatch(number["digits"]):
        raise Unreadable(
            "the number may be a date, or seconds since 1970: write it like 2030-01-02T03:04:05Z"
        )
    per_second = 1000 if len(number["digits"]) == MILLISECOND_DIGITS else 1
    return utc_datetime(float(text) / per_second)


def read_date(text: str) -> date:
    moment = read_datetime(text)
    if moment.time() != time.min:
        raise ValueError
    return moment.date()
