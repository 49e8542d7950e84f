"""Time measurements, as plain numbers that `/metrics` reads: histograms, and long steps.

They are in this package because every layer measures something.
Source: etcd server/storage/wal/metrics.go.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import trio


def doubling(first: float, count: int) -> tuple[float, ...]:
    """Return `count` bounds for a histogram, each twice the one before."""
    return tuple(first * 2**n for n in range(count))


FSYNC_BOUNDS = doubling(0.001, 14)  # seconds


class Histogram:
    """A histogram of durations in seconds.

    `counts[n]` is the number of durations up to `bounds[n]` and above the bound before it; the last
    count is for durations above all bounds.
    """

    __slots__ = ("bounds", "counts", "total_seconds")

    def __init__(self, bounds: Sequence[float] = FSYNC_BOUNDS) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total_seconds = 0.0

    def note(self, seconds: float, times: int = 1) -> None:
        """Add a duration, `times` times."""
        self.counts[bisect_left(self.bounds, seconds)] += times
        self.total_seconds += seconds * times


# -- Long steps of the event loop
#
# Such a step blocks all tasks, also those of other members in the same program.  So there is one
# counter for each event loop, and code whose steps may be long reports when they began.


LONG_SECONDS = 0.02


@dataclass(slots=True)
class Kind:
    """Long steps of one kind."""

    count: int = 0
    longest: float = 0.0  # in seconds


class LongSteps:
    """The long steps of one event loop, by kind."""

    def __init__(self, now: Callable[[], float]) -> None:
        """`now` is Trio's clock, which can be read on any thread."""
        self.kinds: dict[str, Kind] = {}
        self.now = now

    def ended(self, kind: str, began: float) -> None:
        """Report the end of a step that began at the Trio time `began`."""
        took = self.now() - began
        if took > LONG_SECONDS:
            found = self.kinds.setdefault(kind, Kind())
            found.count += 1
            found.longest = max(found.longest, took)


def long_steps() -> LongSteps:
    """Return the counter of the event loop that runs the caller."""
    import trio  # the pure cores use `Histogram`, and load without Trio

    try:
        return _counters().get()
    except LookupError:
        found = LongSteps(trio.lowlevel.current_clock().current_time)
        _counters().set(found)
        return found


@cache
def _counters() -> trio.lowlevel.RunVar[LongSteps]:
    import trio

    return trio.lowlevel.RunVar("long steps")
