"""When the disk may take long for an fdatasync, though it is a fast one.

It waits for all that the disk was given before. So it may take long beside large writes, those of
this member, which announce themselves, and those of others, and once more after it has taken long:
stalls come in groups.
"""

from __future__ import annotations

import math
from collections.abc import Callable

# After a disk has stalled, no sync runs on the event loop for so many times as long.  More would
# cost more than it saves: a lone client makes half as many writes then.
AFTER_STALL_FACTOR = 10
REMEMBERED_SECONDS = 60.0
# After an fdatasync, in which the disk cannot get so much to write that the next takes long.
CALM_SECONDS = 0.01


class Stalls:
    """What is known of one disk. Times are Trio's."""

    def __init__(self) -> None:
        self.is_disk_busy: Callable[[], bool] = lambda: False
        self._synced_at = -math.inf
        self._was_busy = False  # at some time since then
        self._large_writers = 0
        self._calm_at = -math.inf  # the disk has written by then what it was given
        self._forgotten_at = -math.inf

    def begin_large_writes(self) -> None:
        self._large_writers += 1

    def end_large_writes(self, now: float, calm_seconds: float) -> None:
        """`calm_seconds` is 0 if what was written is on the disk."""
        self._large_writers -= 1
        self._calm_at = max(self._calm_at, now + calm_seconds)

    def synced(self, now: float) -> None:
        """An fdatasync has ended."""
        self._synced_at, self._was_busy = now, False

    def note(self, now: float, seconds: float) -> None:
        """The latest fdatasync took so long that clients have noticed."""
        self._calm_at = max(self._calm_at, now + AFTER_STALL_FACTOR * seconds)
        self._forgotten_at = now + REMEMBERED_SECONDS

    def are_likely(self, now: float) -> bool:
        """Whether the next fdatasync may well take long."""
        if now > self._synced_at + CALM_SECONDS and not self._was_busy:
            self._was_busy = self.is_disk_busy()
        return self._was_busy or self._large_writers > 0 or now < self._calm_at

    def are_remembered(self, now: float) -> bool:
        """Whether the disk has stalled in the last minute."""
        return now < self._forgotten_at
