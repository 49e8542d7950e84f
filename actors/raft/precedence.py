"""Sends a follower's entries to that follower first, where processors are busy.

Its clients wait for its own disk in any case, and with the leader it is a quorum of three. So the
other follower adds nothing to their answers, but competes for processors if it shares them. It gets
the entries after the first has acknowledged them, and the commit index in the same message.
"""

from __future__ import annotations

from trioetcd.actors.raft.progress import REPLICATE, Progress


class Precedence:
    """The entries at the end of the log that only `follower` is sent for now, if there are any."""

    def __init__(self) -> None:
        self.follower: Progress | None = None
        self._first = self._last = 0  # their indexes

    def give(self, follower: Progress, first: int, last: int) -> None:
        """The entries from `first` to `last` have come from this follower."""
        if self.follower is None:
            self.follower, self._first, self._last = follower, first, last
        elif self.follower is follower and first == self._last + 1:
            self._last = last

    def end(self) -> None:
        self.follower = None

    def last_for_others(self, last_index: int) -> int:
        """The last index that other followers may be sent; the log ends at `last_index`."""
        follower = self.follower
        if (
            follower is not None
            and last_index == self._last  # else clients of another member wait, too
            and follower.match < self._first
            and follower.state is REPLICATE
        ):
            return self._first - 1
        self.follower = None
        return last_index
