"""Commits that a leader delegates to its followers.

In a cluster of three, the leader and one follower are a quorum. So a follower that is told what the
leader has on disk knows that this is committed as soon as it has the same: it counts its own
acknowledgement. A follower whose clients wait is told so when the leader's write ends, and answers
them without waiting for its acknowledgement to go to the leader and the commit index to come back.

So clients may be answered before the leader has heard of the commit, and reads wait for all that
was delegated before them; see `leader_reads`.
Source: Raft thesis §3.6.2; the rule for a commit is the same, but another member applies it.
"""

from __future__ import annotations

from trioetcd.actors.raft.log import Log
from trioetcd.actors.raft.progress import Progress


class Delegation:
    """What one leadership may delegate, and has delegated."""

    def __init__(self, log: Log) -> None:
        """`log` ends with the first entry of this leadership."""
        self._log = log
        self._first = log.last_index  # entries of earlier terms are not committed by counting
        self.index = 0  # followers may have committed everything through this index

    def limit(self, progress: Progress, last_sent: int) -> int:
        """The last index that can be delegated to a follower; 0 if there is none."""
        log = self._log
        index = min(last_sent, log.stable)
        if (
            index > log.committed
            and index >= self._first
            and progress.makes_quorum
            and progress.takes_delegation
            and log.last_change <= log.applied  # else the quorum may be another one by then
        ):
            return index
        return 0

    def delegate(self, progress: Progress, last_sent: int) -> int:
        """Return `limit`, which the follower is about to be told."""
        index = self.limit(progress, last_sent)
        self.index = max(self.index, index)
        return index
