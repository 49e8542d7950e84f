"""Durations of applied entries, by kind of request.

Pure. Reading the clock for each entry would cost more than some entries do. So a slice of entries
is timed as a whole, and each of them counts with the slice's mean. For the same reason puts, which
are most of what is applied, are not counted one by one: they are the rest of a slice.
Source: etcd server/etcdserver/metrics.go (applySec), apply/apply.go.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import ParamSpec, TypeVar

from trioetcd.actors.apply.operation import FIELDS, NAMES
from trioetcd.wire.support.histogram import Histogram, doubling

PUT = FIELDS["put"]
BOUNDS = doubling(0.0001, 20)  # seconds

P = ParamSpec("P")
T = TypeVar("T")


def operation_name(number: int) -> str:
    """Name of an operation in etcd's metrics: `lease_grant` is LeaseGrant."""
    return "".join(word.capitalize() for word in NAMES[number].split("_"))


class ApplyTimes:
    """Durations by operation and success."""

    def __init__(self) -> None:
        self.durations: dict[tuple[int, bool], Histogram] = {}
        self.puts = 0  # successful puts outside transactions
        self._of_puts = Histogram(BOUNDS)
        self.slow_seconds = math.inf  # a slice that takes longer counts as slow
        self.slow = 0  # number of slow slices
        self.v2_requests = 0  # requests of the v2 API in the present slice
        # Requests of the present slice other than successful puts, by kind and success.
        self._counted: dict[tuple[int, bool], int] = {}

    def counted(self, number: int, step: Callable[P, T]) -> Callable[P, T]:
        """Wrap the function of an operation other than a put, so that each success is counted."""

        def run(*args: P.args, **kwargs: P.kwargs) -> T:
            answer = step(*args, **kwargs)
            self.count(number)
            return answer

        return run

    def count(self, number: int) -> None:
        """Count a successful operation of the present slice."""
        self._counted[number, True] = self._counted.get((number, True), 0) + 1

    def refused(self, number: int) -> None:
        """Count a refused operation of the present slice."""
        self._counted[number, False] = self._counted.get((number, False), 0) + 1

    def note(self, requests: int, seconds: float) -> bool:
        """End a slice: `requests` were applied in `seconds`. Returns True if that was slow."""
        if not requests:
            return False
        mean = seconds / requests
        puts = requests
        if self._counted or self.v2_requests:
            puts -= self._note_counted(mean)
        if puts:
            if not self.puts:
                self.durations[PUT, True] = self._of_puts
            self.puts += puts
            self._of_puts.note(mean, puts)
        if seconds <= self.slow_seconds:
            return False
        self.slow += 1
        return True

    def _note_counted(self, mean: float) -> int:
        """Note all but the successful puts, and return their number."""
        found, self.v2_requests = self.v2_requests, 0
        while self._counted:
            kind, count = self._counted.popitem()
            durations = self.durations.get(kind)
            if durations is None:
                durations = self.durations[kind] = Histogram(BOUNDS)
            durations.note(mean, count)
            found += count
        return found
