"""Checks the types of values in JSON that comes from a file or from another member.

JSON can have any type in any place.  A wrong one must be refused where the JSON is read, or it
raises an arbitrary exception in whichever task uses the value later.  Everything raises ValueError.
"""

import reprlib
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def expecting(what: str) -> Iterator[None]:
    """Raise ValueError if the block meets JSON that is invalid, or has an unexpected structure."""
    try:
        yield
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"not {what}: {type(error).__name__}: {error}") from error


def uint64(value: object) -> int:
    if type(value) is int and 0 <= value < 1 << 64:
        return value
    raise _mismatch(value, "an unsigned 64-bit integer")


def int64(value: object) -> int:
    if type(value) is int and -(1 << 63) <= value < 1 << 63:
        return value
    raise _mismatch(value, "a 64-bit integer")


def float64(value: object) -> float:
    """A number within the range of `int64`, so that sums of such numbers stay finite."""
    if (type(value) is float or type(value) is int) and abs(value) < 1 << 63:
        return value
    raise _mismatch(value, "a number between -2**63 and 2**63")


def string(value: object) -> str:
    """A string that UTF-8 can encode.  As in Go, null is the empty string."""
    if isinstance(value, str | None):
        return (value or "").encode().decode()
    raise _mismatch(value, "a string")


def strings(value: object) -> tuple[str, ...]:
    """A list of strings.  As in Go, null is the empty list."""
    if isinstance(value, list | None):
        return tuple(map(string, value or ()))
    raise _mismatch(value, "a list")


def _mismatch(value: object, expected: str) -> ValueError:
    return ValueError(f"{reprlib.repr(value)} is not {expected}")
