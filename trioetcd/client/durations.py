"""Validates the durations that programs pass to the client."""

from __future__ import annotations

from datetime import timedelta
from math import inf, isfinite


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
