"""The clocks of Trio's runs: one that tests cannot freeze, and how to tell a virtual one."""

import sys

import trio

from trioetcd.wire.support.portability.os_processes import steady_seconds


class SteadyClock(trio.abc.Clock):
    """A clock for Trio that freezegun neither stops nor moves."""

    def __init__(self, offset: float = 0.0) -> None:
        self._offset = offset

    def start_clock(self) -> None:
        """The system's clock is already running."""

    def current_time(self) -> float:
        return steady_seconds() + self._offset

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - self.current_time()


def is_time_virtual() -> bool:
    """Whether this run has a `MockClock`, as in tests and simulations."""
    # Importing `trio.testing` would import pytest.  A program with such a clock has loaded it.
    mock_clock = getattr(sys.modules.get("trio.testing"), "MockClock", ())
    return isinstance(trio.lowlevel.current_clock(), mock_clock)
