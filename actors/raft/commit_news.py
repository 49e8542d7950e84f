"""When followers hear of a new commit index: with the entries that follow it, or alone.

A message of its own wakes leader and followers once more, so the news waits a little for entries to
travel with. Where entries come one at a time, with long pauses, it leaves as soon as all followers
have acknowledged what is committed: the leader is awake for that anyway.
"""

from __future__ import annotations

import math

PAUSE_FACTOR = 4  # of the delay: after so long a pause, entries come one at a time


class CommitNews:
    """The latest commit index of one leadership, as long as it waits."""

    def __init__(self, delay: float) -> None:
        self._delay = delay  # 0: never wait
        self.leaves_at = math.inf  # on its own, at the latest; infinite if nothing waits
        self._pause_from = math.inf  # entries after this come one at a time; infinite: not known
        self._expects_entries = True

    @property
    def waits(self) -> bool:
        return self.leaves_at != math.inf

    def committed(self, now: float) -> None:
        """There is a new commit index."""
        if self._delay:
            self._pause_from = now + PAUSE_FACTOR * self._delay
            self.leaves_at = min(self.leaves_at, now + self._delay)

    def appended(self, now: float) -> None:
        """Entries were appended, with which it can travel."""
        if self._pause_from != math.inf:
            self._expects_entries = now < self._pause_from
            self._pause_from = math.inf
        self.leaves_at = math.inf

    def all_acknowledged(self) -> None:
        """Followers have all entries and will not wake the leader again."""
        if not self._expects_entries:
            self.leaves_at = math.inf

    def wake(self, now: float) -> None:
        """Let the news go if its time has come."""
        if now >= self.leaves_at:
            self.leaves_at = math.inf
