"""Commits that a leader delegates to its followers.

In a cluster of three, the leader and one follower are a quorum. So a follower that is told what the
leader has on disk knows that this is committed as soon as it has the same: it counts its own
acknowledgement. No message has to bring it the commit index, and a write of its clients is answered
one round trip earlier. The leader has to write before it sends, which pays only on a quick disk.

Such a follower may answer its clients before the leader has heard of the commit. So reads wait for
all that was delegated before them; see `leader_reads`.
Source: Raft thesis §3.6.2; the rule for a commit is the same, but another member applies it.
"""

from __future__ import annotations

from collections.abc import Callable

from trioetcd.actors.raft.log import Log


class Delegation:
    """What one leadership has delegated, and when it writes entries before it sends them."""

    def __init__(self, log: Log, disk_is_quick: Callable[[], bool]) -> None:
        """`log` ends with the first entry of this leadership."""
        self._log = log
        self._first = log.last_index  # entries of earlier terms are not committed by counting
        self._disk_is_quick = disk_is_quick
        self.index = 0  # followers may have committed everything through this index
        self.is_wanted = False  # for the entries that are written next

    def sendable(self, last: int) -> int:
        """Return the index up to which entries are sent now, while those to `last` are written.

        The others leave with the next Ready, whether or not the disk has them by then.
        """
        before = self._log.in_progress
        if before >= last:
            return last
        self.is_wanted = False
        return before if self._disk_is_quick() else last

    def extend(self, last: int) -> int:
        """Delegate the entries up to `last` that are on disk; return the last of them, or 0."""
        log = self._log
        index = min(last, log.stable)
        # While a change of configuration is under way, the quorum is the leader's to know.
        if index < self._first or index <= log.committed or log.last_change > log.applied:
            return 0
        self.index = max(self.index, index)
        return index
