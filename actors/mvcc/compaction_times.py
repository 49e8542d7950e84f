"""Compaction times: histograms of how long removals took, with etcd's buckets, and two hooks."""

from __future__ import annotations

from collections.abc import Callable

from trioetcd.wire.support.histogram import Histogram, doubling


class CompactionTimes:
    """Measurements of all compactions since the start."""

    def __init__(self) -> None:
        self.steps = Histogram(doubling(1, 13))  # milliseconds of each step
        self.runs = Histogram(doubling(100, 14))  # milliseconds from the first step to the last
        self.indexed = Histogram(doubling(0.5, 14))  # milliseconds to list the keys to compact
        self.removed = 0  # rows
        self.finished_at: float | None = None  # Trio time
        self.begun: Callable[[int], None] = lambda _: None  # called with the revision
        self.ended: Callable[[int, float], None] = lambda *_: None  # also with its seconds
