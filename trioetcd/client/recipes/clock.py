"""The wall clock and the durations that schedules and queues use."""

from __future__ import annotations

import time
from datetime import timedelta
from math import inf, isfinite

import trio
import trio.testing

MILLISECONDS = 1000  # in a second; times are stored in whole ones, which all workers round alike


def wall_clock() -> float:
    """Seconds since 1970; in tests and simulations, the virtual time."""
    is_virtual = isinstance(trio.lowlevel.current_clock(), trio.testing.MockClock)
    return trio.current_time() if is_virtual else time.time()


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
