"""Validates the durations that programs pass to the client."""

from datetime import timedelta
from math import inf, isfinite

MAX_YEARS = 100  # of a delay or a lease, so that a due time fits into its field of an item's key
YEAR_SECONDS = 365 * 24 * 3600


def duration_seconds(argument: str, value: float | timedelta, minimum: float = -inf) -> float:
    """Validate the argument with this name, and return it in seconds.  Raises ValueError."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    is_number = isinstance(seconds, int | float) and not isinstance(seconds, bool)
    if not is_number or not isfinite(seconds) or seconds < minimum:
        bound = "" if minimum == -inf else f", {minimum:g} or more"
        raise ValueError(
            f"`{argument}` must be a timedelta or a number of seconds{bound}, not {value!r}"
        )
    return seconds


def stored_seconds(argument: str, value: float | timedelta, minimum: float = -inf) -> float:
    """Like `duration_seconds`, for a time that a queue stores.  A negative time becomes 0."""
    if (seconds := duration_seconds(argument, value, minimum)) > MAX_YEARS * YEAR_SECONDS:
        raise ValueError(f"`{argument}` must not exceed {MAX_YEARS} years, but is {value!r}")
    return max(seconds, 0)
