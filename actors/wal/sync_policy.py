"""Decides where the next fdatasync runs: on the event loop, or on a thread.

A thread costs the way there and back, which is as much as the fdatasync of a fast disk (100 to 200
µs). And when it is done it must get the interpreter lock from a busy event loop, which may take the
lock's switch interval, 5 ms. On the event loop a slow disk would hold up everything else,
heartbeats included.

So the decision depends on how long the disk itself takes. A time measured on the event loop is
exactly that. One measured on the thread includes waiting for the lock, so that a long time proves
nothing and a short one does. While the disk counts as slow, one fdatasync in PROBE_EVERY runs on
the loop to measure it. A small group means that few clients wait and the loop has little else to
do, so then the loop is used for slower disks, too. So it is for a large group that takes as long to
apply meanwhile. A group of many bytes always goes to the thread: every disk takes milliseconds.
"""

from __future__ import annotations

import math
from collections.abc import Callable

INLINE_SECONDS = 0.0005  # 1/200 of the heartbeat interval
SMALL_GROUP_SECONDS = 0.005  # 1/20 of the heartbeat interval
SMALL_GROUP_ENTRIES = 16  # a group of up to so many entries is small
APPLY_SECONDS, SLICE_SECONDS = 0.000005, 0.0025  # to apply an entry, and all that one step may
LARGE_GROUP_BYTES = 1 << 20
STEP = 1.25  # factor by which one fdatasync moves the typical duration
SLOW_SECONDS = 0.02  # waiting for the lock never takes that long
PROBE_EVERY = 32
FIRST_PROBE = 2  # the second fdatasync of all runs on the loop; its time is taken as typical


class FsyncPolicy:
    """Learns from the duration of each fdatasync. A disk is slow until it has proved fast.

    `_typical` follows the median, since one slow fdatasync proves nothing. But the next one after
    it does not run on the event loop: if each suddenly took a second, the member would stand still
    for as many seconds as the median takes to follow.
    """

    def __init__(self) -> None:
        self._typical = SLOW_SECONDS / 2
        self._latest = 0.0
        self._since_probe = 0
        self._probe_every = FIRST_PROBE

    def is_inline(self, entries: int, size: int, *, meanwhile: bool = False) -> bool:
        """Whether the disk is fast enough for an fdatasync of such a group on the event loop.

        `size` is in bytes.  `meanwhile`: entries are applied while the kernel syncs.
        """
        if self._latest > SLOW_SECONDS:
            return False  # the next may be as slow; a thread finds out at less risk
        if size >= LARGE_GROUP_BYTES:
            return False
        if entries <= SMALL_GROUP_ENTRIES:
            return self._typical < SMALL_GROUP_SECONDS
        hidden = min(entries * APPLY_SECONDS, SLICE_SECONDS) if meanwhile else 0.0
        return self._typical < INLINE_SECONDS + hidden

    def next_is_inline(self, entries: int, size: int) -> bool:
        """Like `is_inline`, but also True when a slow disk is to be measured.

        Call it once for each fdatasync.
        """
        if self.is_inline(entries, size):
            return True
        self._since_probe += 1
        if (
            self._since_probe < self._probe_every
            or self._latest > SLOW_SECONDS
            or size >= LARGE_GROUP_BYTES
        ):
            return False
        self._since_probe = 0
        return True

    def note(self, seconds: float, *, inline: bool) -> None:
        """Record the duration of an fdatasync, and whether it ran on the event loop."""
        self._latest = seconds
        if not inline and seconds > INLINE_SECONDS:
            return  # it may have waited for the interpreter lock
        if inline and self._probe_every == FIRST_PROBE:
            self._probe_every = PROBE_EVERY
            self._typical = min(seconds, SLOW_SECONDS)
        elif seconds < self._typical:
            self._typical /= STEP
        elif self._typical < SLOW_SECONDS:
            self._typical *= STEP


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
