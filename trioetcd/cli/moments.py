"""Moments of the past as people type them, and the messages when one cannot be found.

1234                  a revision
5m-ago, 1d12h-ago     a duration before the present
2026-01-02T03:04:05Z  a time with its zone, and with a fraction of a second if needed
"""

from __future__ import annotations

import datetime
import re
from dataclasses import dataclass

from trioetcd.actors.mvcc.revision_times import AmbiguousTime, UnknownTime
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.wire.go import BadValue, parse_days

_AGO = re.compile(r"(.*)[- ]ago\s*", re.IGNORECASE)


@dataclass(frozen=True)
class Ago:
    seconds: float


@dataclass(frozen=True)
class At:
    unix_seconds: float


def parse_time(text: str) -> Ago | At:
    """Raises Misused."""
    try:
        if found := _AGO.fullmatch(text):
            return Ago(parse_days(found[1].lower()))
        when = datetime.datetime.fromisoformat(re.sub(" ?(Z|UTC)$", "Z", text.strip().upper()))
        if when.tzinfo is not None:
            return At(when.astimezone(datetime.UTC).timestamp())
    except (BadValue, ValueError, OverflowError) as error:
        raise Misused(
            f"{text!r} is no revision, no time such as 2026-01-02T03:04:05Z, and not 5m-ago"
        ) from error
    raise Misused(f"{text}: a time needs its zone, as in {when.isoformat()}Z")


def format_time(unix_seconds: float) -> str:
    """A time in UTC, to the second."""
    when = datetime.datetime.fromtimestamp(unix_seconds // 1, datetime.UTC)
    return when.strftime("%Y-%m-%dT%H:%M:%SZ")


def not_found(text: str, error: UnknownTime | AmbiguousTime) -> CommandFailed:
    """The failure of a command that was given the time `text`."""
    if isinstance(error, UnknownTime):
        since = format_time(error.known_since + 1)  # the first whole second that is known
        return CommandFailed(f"{text}: revisions are not known before {since}")
    found = " or ".join(map(str, error.revisions))
    other = " or an unknown one" if len(error.revisions) == 1 else ""
    instead = "a revision" if _AGO.fullmatch(text) else "a revision, or a duration such as 10m-ago"
    return CommandFailed(
        f"{text} is ambiguous: a clock was set, or clocks differ, which leaves "
        f"{error.seconds:.0f} s of doubt; it may be revision {found}{other}; give {instead}"
    )
