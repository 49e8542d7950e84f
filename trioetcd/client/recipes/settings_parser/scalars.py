"""Reads single values as people write them: numbers, booleans, choices, times and paths."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, get_args, get_origin

from trioetcd.client.recipes.settings_parser.entries import Unreadable, unquoted
from trioetcd.client.recipes.settings_parser.hints import class_of, is_subclass

_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on", "1", "t", "y"), True),
    **dict.fromkeys(("false", "no", "off", "0", "f", "n"), False),
}
_DURATIONS = [  # `<unit>` stands for a number, which becomes that argument of `timedelta`
    re.compile(re.sub(r"<\w+>", r"(?P\g<0>\\d+(?:\\.\\d+)?)", form), re.IGNORECASE)
    for form in (
        r"(<weeks>w)?(<days>d)?(<hours>h)?(<minutes>(?-i:m))?(<seconds>s)?(<milliseconds>ms)?",
        r"P(<weeks>W)?(<days>D)?(T(<hours>H)?(<minutes>M)?(<seconds>S)?)?",  # ISO 8601
        r"(<days>d(ays?)?,?)?<hours>:<minutes>:<seconds>",  # as `str` prints it
    )
]
_UNIX_TIME = re.compile(r"(?!(\d{4}|\d{8})$)\d+(\.\d+)?")  # unless it looks like a year or a date


def is_choice(hint: Any) -> bool:
    return get_origin(hint) is Literal or is_subclass(hint, Enum)


def has_reader(hint: Any) -> bool:
    """Whether `read_scalar` knows the type.  For any other type it calls the constructor."""
    return hint is str or is_choice(hint) or class_of(hint) in _READERS


def read_scalar(hint: Any, text: str) -> Any:
    """Convert text to the type.  Raises Unreadable."""
    if hint is str:
        return text
    if is_choice(hint):
        return _choice(hint, text)
    constructor = getattr(hint, "fromisoformat", hint)
    other = constructor, "text that the type's constructor accepts"
    read, expected = _READERS.get(class_of(hint), other)
    try:
        return read(trimmed(hint, text))
    except Exception:  # a constructor may raise anything, and its message may show the value
        raise Unreadable(f"expected {expected}") from None


def trimmed(hint: Any, text: str) -> str:
    """The text without blanks and quotes.  Quotes may be part of a string, secret or pattern."""
    if hint is str:
        return text
    is_text = hasattr(hint, "get_secret_value") or is_subclass(class_of(hint), (str, re.Pattern))
    return text.strip() if is_text else unquoted(text)


def _choice(hint: Any, text: str) -> Any:
    """A member of a Literal or an Enum, by value or name; letter case only breaks ties."""
    is_enum = is_subclass(hint, Enum)
    members = hint.__members__.values() if is_enum else get_args(hint)
    choices = dict(hint.__members__) if is_enum else {}
    for one in members:
        choices[str(one.value if isinstance(one, Enum) else one)] = one
    word = unquoted(text)
    for spelling in (text, text.strip(), word):
        if spelling in choices:
            return choices[spelling]
    similar = {one for name, one in choices.items() if name.casefold() == word.casefold()}
    if len(similar) == 1:
        return similar.pop()
    if is_enum:
        with suppress(ValueError, TypeError):  # a combination of flags, or the enum's `_missing_`
            return hint(int(word) if word.isdigit() else word)
    raise Unreadable(f"expected one of {', '.join(choices)}")


def _integer(text: str) -> int:
    return int(re.sub(r"\.0+$", "", text))


def _duration(text: str) -> timedelta:
    for form in _DURATIONS:
        if (match := form.fullmatch(text.replace(" ", ""))) and any(match.groupdict().values()):
            return timedelta(**{unit: float(n) for unit, n in match.groupdict("0").items()})
    return timedelta(seconds=float(text))


def _datetime(text: str) -> datetime:
    if _UNIX_TIME.fullmatch(text):
        return datetime.fromtimestamp(float(text), UTC)
    return datetime.fromisoformat(text.upper())


def _date(text: str) -> date:
    moment = _datetime(text)
    if moment.time() != time.min:
        raise ValueError
    return moment.date()


_READERS: dict[Any, tuple[Callable[[str], Any], str]] = {
    bool: (lambda text: _BOOLEANS[text.lower()], "true, false, yes, no, on, off, 1 or 0"),
    int: (_integer, "a whole number"),
    float: (float, "a number, such as 1.5"),
    Decimal: (Decimal, "a number, such as 1.5"),
    timedelta: (_duration, "seconds, or a duration such as 1h30m"),
    datetime: (_datetime, "a date and time, such as 2030-01-02T03:04:05Z"),
    date: (_date, "a date, such as 2030-01-02"),
    time: (time.fromisoformat, "a time, such as 03:04"),
    re.Pattern: (re.compile, "a regular expression"),
}
