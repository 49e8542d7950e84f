"""The clock of simulated clusters, which jumps to the next event whenever all tasks are blocked.

Trio's `MockClock` spends an extra pass of the event loop on each jump, and a task that delivers the
network's segments spends two more on each arrival.  This clock jumps and delivers at the moment
when Trio asks how long it may sleep.
"""

import math
from collections.abc import Callable

import trio

from tests.sim.process import current_process
from trioetcd.testing.network import SimulatedNetwork


class SimulatedClock(trio.abc.Clock):
    """Simulated time.  A paused process sees the time at which its pause ends."""

    def __init__(self) -> None:
        self._now = 0.0
        self.network: SimulatedNetwork | None = None  # needs no `run` task
        self._conditions: dict[trio.Event, Callable[[], object]] = {}

    async def wait_for(self, condition: Callable[[], object]) -> None:
        """Wait until a condition holds.  It is evaluated before each jump, so none is missed."""
        while not condition():
            holds = trio.Event()
            self._conditions[holds] = condition
            try:
                await holds.wait()
            finally:
                del self._conditions[holds]

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        process = current_process.get(None)
        return self._now if process is None else process.clock(self._now)

    def deadline_to_sleep_time(self, deadline: float) -> float:
        for holds, condition in self._conditions.items():
            if _holds_or_raises(condition):
                holds.set()
                return 0.0
        arrival = math.inf if self.network is None else self.network.next_arrival
        if deadline == arrival == math.inf:
            return math.inf  # only a thread can wake a task
        self._now = max(self._now, min(deadline, arrival))
        if arrival <= self._now:
            self.network.deliver()
        return 0.0


def _holds_or_raises(condition: Callable[[], object]) -> bool:
    """An error must be raised in the waiting task, not in Trio's scheduler."""
    try:
        return bool(condition())
    except Exception:
        return True
