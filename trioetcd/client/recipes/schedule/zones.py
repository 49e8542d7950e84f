"""Time zones of cron schedules: from a name or any `tzinfo` to a zone that cronsim can use.

`str` of such a zone is the name that a schedule records, and from which `zone_named` makes the zone
again in other programs.  That is impossible only for a zone with rules of its own.  Pure.
"""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from datetime import timezone as fixed_offset
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

DAY = timedelta(days=1)  # exceeds any offset; no zone changes its offset twice within two days
# A zone counts as a fixed offset if it says so, and has that offset at each of these times.
SAMPLES = [datetime(2020, 1, 1) + 60 * DAY * number for number in range(200)]
_DATEUTIL_FILE = re.compile(r"tzfile\('(?:.*/zoneinfo/)?(.+)'\)")
_NOT_FOUND = ZoneInfoNotFoundError, ValueError, OSError


def zone_of(timezone: str | tzinfo | None) -> tzinfo:
    """The zone for the argument `timezone`.  Raises ValueError."""
    if timezone is None or timezone == "UTC":
        return UTC
    if not isinstance(timezone, str | tzinfo):
        raise ValueError(
            f'`timezone` must be a name such as "Europe/Berlin" or a tzinfo, not {timezone!r}'
        )
    if isinstance(timezone, fixed_offset):
        return fixed_offset(timezone.utcoffset(None))  # so that its name is "UTC+02:00"
    if isinstance(timezone, ZoneInfo):
        return timezone
    with suppress(*_NOT_FOUND):  # a name, or a zone of pytz or dateutil that shows its name
        file = _DATEUTIL_FILE.fullmatch(str(timezone).replace(r"\\", "/"))  # also from Windows
        return ZoneInfo(file[1] if file else str(timezone))
    if isinstance(timezone, tzinfo):
        return _of_rules(timezone)
    raise ValueError(
        f'the time zone {timezone!r} was not found: use a name such as "Europe/Berlin".  '
        "On a machine without time zone files, run `pip install tzdata`"
    )


def zone_named(name: str) -> tzinfo:
    """The zone whose name a schedule has recorded.  Raises ValueError."""
    if name.startswith(("UTC+", "UTC-")):
        return zone_of(datetime.strptime(name, "UTC%z").tzinfo)
    return zone_of(name)


def _of_rules(rules: tzinfo) -> tzinfo:
    zone = _Normalized(rules)
    try:
        offsets = set(map(zone.offset_at, SAMPLES))
    except Exception as error:
        raise ValueError(
            f"the time zone {zone} cannot convert a time from UTC: {error!r}"
        ) from error
    with suppress(Exception):  # many classes need a date
        if offsets == {rules.utcoffset(None)}:
            return fixed_offset(offsets.pop())
    return zone


class _Normalized(tzinfo):
    """Another zone's rules, with skipped and repeated local times as PEP 495 defines them.

    cronsim relies on that, but pytz and many handwritten classes differ.  So this class uses only
    the conversion from UTC, which is never ambiguous.
    """

    def __init__(self, rules: tzinfo) -> None:
        self._rules = rules

    def offset_at(self, utc: datetime) -> timedelta:
        """`utc` is naive."""
        return utc.replace(tzinfo=UTC).astimezone(self._rules).replace(tzinfo=None) - utc

    def utcoffset(self, time: datetime | None, /) -> timedelta | None:
        if time is None:
            return None
        local = time.replace(tzinfo=None)
        before, after = self.offset_at(local - DAY), self.offset_at(local + DAY)
        fitting = [one for one in (before, after) if self.offset_at(local - one) == one]
        return fitting[0] if len(fitting) == 1 else (before, after)[time.fold]

    def fromutc(self, time: datetime, /) -> datetime:
        offset = self.offset_at(time.replace(tzinfo=None))
        local = time + offset
        return local.replace(fold=int(self.utcoffset(local) != offset))

    def dst(self, time: datetime | None, /) -> None:
        return None

    def tzname(self, time: datetime | None, /) -> str:
        return str(self)

    def __str__(self) -> str:
        """The same in each worker, so without the address that a default `repr` contains."""
        return re.sub(r" at 0x\w+", "", repr(self._rules))
