"""Reads single values as people write them: numbers, booleans, choices, times and paths."""

import re
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache, partial
from typing import Any, Literal, get_args, get_origin

from trioetcd.client.recipes.settings_parser.dates import read_date, read_datetime, read_time
from trioetcd.client.recipes.settings_parser.durations import read_duration
from trioetcd.client.recipes.settings_parser.entries import Unreadable, unquoted
from trioetcd.client.recipes.settings_parser.hints import class_of, is_subclass

_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on", "1", "t", "y"), True),
    **dict.fromkeys(("false", "no", "off", "0", "f", "n"), False),
}
_PYDANTIC_DATES = {  # classes that only stand for a constraint
    **dict.fromkeys(("AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime"), datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), date),
}
_BYTE_SIZE = "ByteSize"  # stands for pydantic's class, because pydantic is optional
_GUESSED_BY_PYDANTIC = (int, timedelta, datetime, date, time, _BYTE_SIZE)


def is_choice(hint: Any) -> bool:
    return get_origin(hint) is Literal or is_subclass(hint, Enum)


def has_reader(hint: Any) -> bool:
    """Whether `read_scalar` knows the type.  For any other type it calls the constructor."""
    return hint is str or is_choice(hint) or _reader_key(hint) in _READERS


def read_scalar(hint: Any, text: str) -> Any:
    """Convert text to the type.  Raises Unreadable."""
    if hint is str:
        return text
    if is_choice(hint):
        return _choice(hint, text)
    other = partial(_construct, hint), "text that the type's constructor accepts"
    read, expected = _READERS.get(_reader_key(hint), other)
    try:
        return read(trimmed(hint, text))
    except Unreadable:
        raise
    except Exception:  # a constructor may raise anything, and its message may show the value
        raise Unreadable(f"expected {expected}") from None


def pydantic_misreads(hint: Any, stored: Any, text: str) -> bool:
    """Whether pydantic accepts a value, although `read_scalar` refuses its `text` or disagrees."""
    key = _reader_key(hint)
    if key not in _GUESSED_BY_PYDANTIC:
        return False
    try:
        guess = _pydantic_reader(key)(stored)
    except ValueError, OverflowError:
        return False
    try:
        return bool(read_scalar(hint, text) != guess)
    except Unreadable:
        return True


@cache
def _pydantic_reader(key: Any) -> Callable[[Any], Any]:
    pydantic = sys.modules["pydantic"]
    adapter = pydantic.TypeAdapter(pydantic.ByteSize if key == _BYTE_SIZE else key)
    read: Callable[[Any], Any] = adapter.validate_python
    return read


def _reader_key(hint: Any) -> Any:
    """The key under which `_READERS` would have the type."""
    kind = class_of(hint)
    if isinstance(kind, type) and kind.__module__ == "pydantic.types":
        return _PYDANTIC_DATES.get(kind.__name__, kind.__name__)
    return kind


def _construct(hint: Any, text: str) -> Any:
    for base, read in ((datetime, read_datetime), (date, read_date), (time, read_time)):
        if is_subclass(hint, base):
            return hint.fromisoformat(read(text).isoformat())
    return getattr(hint, "fromisoformat", hint)(text)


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
    if re.fullmatch(r"[+-]?[1-9]\d{0,2}\.000", text):
        raise Unreadable("the dot may separate thousands or decimals: write the number without it")
    if re.fullmatch(r"0[4-7][0-7]{2}", text):
        raise Unreadable("it may be an octal file mode: begin it with 0o, or remove the first zero")
    if re.match(r"[+-]?0[box]", text, re.IGNORECASE):
        return int(text, 0)
    return int(re.sub(r"\.0+$", "", text))


def _byte_size(text: str) -> Any:
    """pydantic ignores the rest of a text that begins like a size, so `1,5 GB` would be 1 byte."""
    if not re.fullmatch(r"\+?[\d._]+\s*[A-Za-z]*", text):
        raise ValueError
    return _pydantic_reader(_BYTE_SIZE)(text)


_READERS: dict[Any, tuple[Callable[[str], Any], str]] = {
    bool: (lambda text: _BOOLEANS[text.lower()], "true, false, yes, no, on, off, 1 or 0"),
    int: (_integer, "a whole number"),
    float: (float, "a number, such as 1.5"),
    Decimal: (Decimal, "a number, such as 1.5"),
    timedelta: (read_duration, "seconds, or a duration such as 1h30m"),
    datetime: (read_datetime, "a date and time, such as 2030-01-02T03:04:05Z"),
    date: (read_date, "a date, such as 2030-01-02"),
    time: (read_time, "a time, such as 03:04"),
    _BYTE_SIZE: (_byte_size, "a size, such as 1.5GiB"),
    re.Pattern: (re.compile, "a regular expression"),
}
