"""The wall clock and the durations that schedules and queues use."""

import time

import trio

from trioetcd.client.durations import duration_seconds as duration_seconds
from trioetcd.process.clocks import is_time_virtual

MILLISECONDS = 1000  # in a second; times are stored in whole ones, which all workers round alike


def wall_clock() -> float:
    """Seconds since 1970; in tests and simulations, the virtual time."""
    return trio.current_time() if is_time_virtual() else time.time()
