"""Reads durations as people, Python, Django, Go, systemd, Postgres, .NET and ISO 8601 write them.

A text to which these give different meanings is refused.
"""

import re
from datetime import timedelta
from fractions import Fraction

from trioetcd.client.recipes.settings_parser.entries import Unreadable

MAX_CHARACTERS = 200
_SECONDS = {
    "weeks": Fraction(7 * 86400),
    "days": Fraction(86400),
    "hours": Fraction(3600),
    "minutes": Fraction(60),
    "seconds": Fraction(1),
    "milliseconds": Fraction(1, 10**3),
    "microseconds": Fraction(1, 10**6),
    "nanoseconds": Fraction(1, 10**9),
}
_SPELLINGS = {
    "years": "y|years?",
    "months": "(?-i:M)|mo|mons?|months?",  # in systemd, `M` is a month and `m` a minute
    "weeks": "w|weeks?",
    "days": "d|days?",
    "hours": "h|hrs?|hours?",
    "minutes": "(?-i:m)|mins?|minutes?",
    "seconds": "s|secs?|seconds?",
    "milliseconds": "ms|msecs?|milliseconds?",
    "microseconds": "[uµ]s|usecs?|microseconds?",
    "nanoseconds": "ns|nsecs?|nanoseconds?",
}
_NUMBER = r"\d+(?:\.\d+)?|\.\d+"
_CLOCK = rf"(?P<hours>\d+):(?P<minutes>\d+):(?P<seconds>{_NUMBER})"
_WITH_UNITS = "".join(
    rf"((?P<{unit}>{_NUMBER}) ?({spellings}),? ?)?" for unit, spellings in _SPELLINGS.items()
)
_ISO_8601 = re.sub(  # Java and Postgres give each number its own sign
    r"<\w+>",
    r"(?P\g<0>-?\\d+(?:[.,]\\d+)?)",
    "P(<years>Y)?(<months>M)?(<weeks>W)?(<days>D)?(T(<hours>H)?(<minutes>M)?(<seconds>S)?)?",
)
# Each group is the number of a unit.
_UNSIGNED_FORMS = [
    re.compile(form, re.IGNORECASE)
    for form in (
        _WITH_UNITS,
        _ISO_8601,
        rf"((?P<days>{_NUMBER}) ?d(ays?)?,? ?)?{_CLOCK}",  # Python, Postgres
        rf"(?P<days>\d+)( |[.-](?=\d\d:)){_CLOCK}",  # Django, .NET, Slurm
    )
]
# Python's `-1 day, 23:00:00` and Postgres's `-1 days +23:00:00` both mean minus one hour.
_DAYS_WITH_OWN_SIGN = re.compile(r"(-?\d+ days?)(?:, | (?=[+-]))([+-]?\d+:.*)", re.IGNORECASE)


def read_duration(text: str) -> timedelta:
    """Raises Unreadable for an ambiguous text, and ValueError or OverflowError for others."""
    if len(text) > MAX_CHARACTERS:
        raise Unreadable(f"a duration has at most {MAX_CHARACTERS} characters")
    seconds = _signed_seconds(" ".join(text.split()))
    duration = timedelta(microseconds=round(seconds * 10**6))
    if seconds and not duration:
        raise Unreadable("the shortest duration other than 0 is one microsecond")
    return duration


def _signed_seconds(text: str) -> Fraction:
    if parts := _DAYS_WITH_OWN_SIGN.fullmatch(text):
        return _signed_seconds(parts[1]) + _signed_seconds(parts[2])
    if re.match(r"-.+ \d", text):
        raise Unreadable(
            "the minus sign may apply to the first part or to all parts: write it like -1h30m"
        )
    unsigned = text[1:] if text.startswith(("+", "-")) else text
    if re.fullmatch(r"\d+:[\d.]+", unsigned):
        raise Unreadable(
            "it may be hours and minutes, or minutes and seconds: write it like 1h30m or 1:30:00"
        )
    for form in _UNSIGNED_FORMS:
        if (match := form.fullmatch(unsigned)) and any(match.groupdict().values()):
            seconds = _total_seconds(match.groupdict("0"))
            return -seconds if text.startswith("-") else seconds
    return Fraction(float(text))


def _total_seconds(numbers: dict[str, str]) -> Fraction:
    amounts = {unit: Fraction(number.replace(",", ".")) for unit, number in numbers.items()}
    if amounts.pop("years", 0) or amounts.pop("months", 0):
        raise Unreadable("months and years have no fixed length: write it like 30d or 1h30m")
    return sum((amount * _SECONDS[unit] for unit, amount in amounts.items()), Fraction())
