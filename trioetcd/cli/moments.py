"""Moments of the past as people type them, and the messages when one cannot be found.

1234                  a revision
5m-ago, 1d12h-ago     a duration before the present
2026-01-02T03:04:05Z  a time with its zone, and with a fraction of a second if needed

docs/reference/formats.md states the grammar.
"""

import datetime
import re
from dataclasses import dataclass

from trioetcd.actors.mvcc.revision_times import AmbiguousTime
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.wire.go import parse_days
from trioetcd.wire.support.unix_time import utc_datetime

_LAST_SECOND = 253_402_300_799  # of the year 9999; a float rounds its last microseconds up
_AGO = re.compile(r"(.*)[- ]ago\s*", re.IGNORECASE)
_DATE = "[0-9]{4}-[0-9]{2}-[0-9]{2}|[0-9]{8}"
_TIME = re.compile(
    rf"""(?P<date>{_DATE}) [T_ ]
    (?P<time>\d\d (?P<colon>:?) \d\d (?:(?P=colon) \d\d (?:[.,]\d+)?)? | \d\d (?=[ ]?[A-Z+]))
    [ ]? (?P<zone>Z | UTC | GMT | [+-] (?:0\d|1[0-4]) (?::?[0-5]\d)?)?""",
    re.VERBOSE | re.ASCII,
)


@dataclass(frozen=True)
class Ago:
    seconds: float


@dataclass(frozen=True)
class At:
    unix_seconds: float


def parse_time(text: str, *, takes_revisions: bool = False) -> Ago | At:
    """Raises Misused, whose message also offers a revision if the flag `takes_revisions`."""
    try:
        if found := _AGO.fullmatch(text):
            return Ago(_seconds(found[1]))
        return At(_unix_seconds(text.strip().upper()))
    except (ValueError, OverflowError) as error:
        revision = "a revision, " if takes_revisions else ""
        raise Misused(
            f"{text!r} is not {revision}a time such as 2026-01-02T03:04:05Z, or a duration such "
            f"as 5m-ago: {error}"
        ) from error


def _seconds(duration: str) -> float:
    """Raises ValueError."""
    if re.search("M(?![Ss])", duration) and "h" not in duration.lower().partition("m")[0]:
        raise ValueError("M may mean months; write m for minutes, or d for days")
    return parse_days(duration.lower())


def _unix_seconds(text: str) -> float:
    """Raises ValueError, OverflowError."""
    if re.fullmatch(_DATE, text):
        text += "T00:00:00"
    found = _TIME.fullmatch(text)  # `fromisoformat` alone reads 13-04 as an hour and a zone
    if found is None:
        if re.match(_DATE, text):
            raise ValueError(
                "the date must be followed by T, a time (HH:MM or HH:MM:SS) and a time zone (Z or "
                "+HH:MM)"
            )
        raise ValueError("write a date as YYYY-MM-DD, or end a duration with -ago")
    local = f"{found['date']}T{found['time']}"
    if not found["zone"]:
        raise ValueError(f"the time zone is missing; for UTC, write {local}Z")
    zone = "Z" if found["zone"].isalpha() else found["zone"]
    return datetime.datetime.fromisoformat(local + zone).astimezone(datetime.UTC).timestamp()


def format_time(unix_seconds: float) -> str:
    """A time in UTC, to the second."""
    when = utc_datetime(min(unix_seconds // 1, _LAST_SECOND))
    return when.isoformat().replace("+00:00", "Z")


def in_the_future(unix_seconds: float, now: float) -> CommandFailed:
    return CommandFailed(
        f"{format_time(unix_seconds)} is in the future: the current time is {format_time(now)}"
    )


def ambiguous(text: str, error: AmbiguousTime, *, takes_durations: bool) -> CommandFailed:
    """The failure of a command that was given the time `text`."""
    found = " or ".join(map(str, error.revisions))
    other = " or an unknown one" if len(error.revisions) == 1 else ""
    instead = "a revision, or a duration such as 10m-ago" if takes_durations else "a revision"
    return CommandFailed(
        f"{text} is ambiguous: a clock was changed, or clocks differ, so the time is uncertain by "
        f"{error.seconds:.0f} s; it may be revision {found}{other}; give {instead}"
    )
