"""Measures whether a thread spends much of its time waiting for a CPU.

That happens when members share CPUs with each other, or with their clients.
Source: Linux Documentation/scheduler/sched-stats.rst, "/proc/<pid>/schedstat".
"""

from __future__ import annotations

import os

WAIT_PER_RUN = 0.5  # seconds spent waiting for a CPU, per second of running


class CPULoad:
    """Run queue delay of the thread that creates this object; never busy without /proc."""

    def __init__(self) -> None:
        try:
            self._descriptor = os.open("/proc/thread-self/schedstat", os.O_RDONLY | os.O_CLOEXEC)
        except OSError:  # another system
            self._descriptor = -1
        self._ran = self._waited = 0  # nanoseconds
        self.is_busy()  # discards the counts from before

    def is_busy(self) -> bool:
        """Whether the thread had to wait much since the last call.  Takes 5 µs."""
        if self._descriptor < 0:
            return False
        before = self._ran, self._waited
        self._ran, self._waited, _ = map(int, os.pread(self._descriptor, 100, 0).split())
        return self._waited - before[1] > WAIT_PER_RUN * (self._ran - before[0])

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
