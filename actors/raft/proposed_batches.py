"""Batches of entries that this member appended as leader, with the callers that wait. Pure."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.types import ReplySlot, Results
from trioetcd.wire.errors import RequestTimeout, TimeoutLeaderFailure


class ProposedBatch(NamedTuple):
    """Entries that were appended together, and the caller that waits for their results."""

    first: int  # log index of the first entry
    last: int  # and of the last
    term: int
    reply: ReplySlot[Results]
    timing: ProposalTiming | None = None  # None if the batch is not timed

    @property
    def size(self) -> int:
        return self.last - self.first + 1


class ProposedBatches:
    """Batches between the log and the commit, in log order.

    Invariant: each batch begins after the beginning of the one before. A member that leads again
    may append at the places of its earlier batches; those leave this queue and are refused as
    "unknown". Of five members one may still have their entries, and lead next, before anything of
    this leadership is committed (thesis figure 3.7).
    """

    def __init__(self) -> None:
        self._waiting: deque[ProposedBatch] = deque()
        # Timed batches that wait for `proposed` and `written`:
        self.unproposed_timings: list[ProposalTiming] = []
        self.unwritten_timed: deque[ProposedBatch] = deque()

    def append(self, batch: ProposedBatch, now: float) -> None:
        """Add a batch that was just appended to the log."""
        waiting = self._waiting
        while waiting and waiting[-1].first >= batch.first:
            lost = waiting.pop()
            if not lost.reply.done:
                lost.reply.refuse(TimeoutLeaderFailure())
        waiting.append(batch)
        if batch.timing is not None:
            batch.timing.queued = now
            self.unwritten_timed.append(batch)
            self.unproposed_timings.append(batch.timing)

    def proposed(self, at: float) -> None:
        """Record that all batches have been handed to the log."""
        for timing in self.unproposed_timings:
            timing.proposed = at
        self.unproposed_timings.clear()

    def written(self, stable: int, at: float | None) -> None:
        """Record that everything through the entry at `stable` is durable.

        `at` is None if that is only known after it is applied.
        """
        while self.unwritten_timed and self.unwritten_timed[0].last <= stable:
            timing = self.unwritten_timed.popleft().timing
            assert timing is not None
            timing.written = at

    def committed(self, last: int, at: float | None) -> list[ProposedBatch]:
        """Remove the batches that begin at or before the entry at `last`, and return them.

        `at` as in `written`.
        """
        waiting = self._waiting
        found: list[ProposedBatch] = []
        while waiting and waiting[0].first <= last:
            batch = waiting.popleft()
            if batch.timing is not None:
                batch.timing.committed = at
            found.append(batch)
        return found

    def stop_timing(self) -> None:
        """Stop timing: in a new term other entries may have these indexes."""
        self.unproposed_timings.clear()
        self.unwritten_timed.clear()

    def give_up(self) -> None:
        """Refuse all batches: a leader's snapshot replaces the log.

        Whether it includes them is unknown.
        """
        for batch in self._waiting:
            if not batch.reply.done:
                batch.reply.refuse(RequestTimeout())
        self._waiting.clear()
