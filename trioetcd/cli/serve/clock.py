"""Trio's clock for a member's process."""

from __future__ import annotations

import time

import trio


class ProcessClock(trio.abc.Clock):
    """The system's monotonic clock, read without a function of Python in between.

    Trio's own clock adds a random offset, which exposes programs that confuse it with other clocks.
    A member reads the clock a dozen times for a write.
    """

    current_time = staticmethod(time.perf_counter)

    def start_clock(self) -> None:
        """It runs already."""

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - time.perf_counter()
