"""Histograms of durations, as plain numbers that `/metrics` reads.

They are in this package because every layer measures something.
Source: etcd server/storage/wal/metrics.go.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence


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
