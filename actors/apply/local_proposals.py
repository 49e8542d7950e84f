"""Results of the batches that this member has appended as leader.

A batch's entries are adjacent in the log, so their indexes and their term say which results are its
own. But a member can lose the leadership and win it again, and then its batches may overlap: any
member that still has the first one's entries can lead next, and commit those instead of the later
ones (thesis figure 3.7). So only an applied entry decides. If its term is not that of the batch at
this index, the rest of that batch can never be applied: an entry follows only those that were in
its leader's log (Log Matching, thesis §3.5). This certainty is what LeaderChanged tells a client.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from trioetcd.actors.raft.proposed_batches import ProposedBatch
from trioetcd.actors.raft.types import Entry, Result
from trioetcd.wire.errors import LeaderChanged, RequestTimeout


class LocalProposals:
    """Batches whose entries are being applied.

    Invariant: each batch begins after the beginning of the one before; it may overlap its end.
    """

    def __init__(self) -> None:
        self.batches: deque[ProposedBatch] = deque()
        self._results: list[Result] = []  # results of the first batch, as far as it is applied

    def expect(self, batches: Sequence[ProposedBatch]) -> None:
        """Add the batches that begin among the entries to be applied next."""
        self.batches.extend(batches)

    def give_up(self) -> None:
        """Refuse all batches: a leader's snapshot replaces the state.

        Whether it includes them is unknown.
        """
        for batch in self.batches:
            if not batch.reply.done:
                batch.reply.refuse(RequestTimeout())
        self.batches.clear()
        self._results = []

    def answer(self, entries: Sequence[Entry], results: list[Result], now: float) -> None:
        """Give the results of applied entries to the callers that wait for them."""
        base, last = entries[0].index, entries[-1].index
        batches = self.batches
        while batches and batches[0].first <= last:
            batch = batches[0]
            start = batch.first + len(self._results) - base
            stop = min(batch.last, last) - base + 1
            if entries[stop - 1].term == batch.term:
                self._results += results[start:stop]
                if batch.last > last:
                    self._drop_overlapping(last)
                    return
            else:
                self._results += [
                    result
                    for entry, result in zip(entries[start:stop], results[start:stop], strict=True)
                    if entry.term == batch.term
                ]
            batches.popleft()
            self._finish(batch, now)

    def _finish(self, batch: ProposedBatch, now: float) -> None:
        """Answer the first batch. Entries without a result will never be applied."""
        done, self._results = self._results, []
        timing = batch.timing
        if timing is not None:
            timing.applied = now
            if timing.committed is None:  # the disk synced meanwhile, which took longer
                timing.written = timing.committed = now
        if len(done) < batch.size:
            done += [LeaderChanged() for _ in range(batch.size - len(done))]
        if not batch.reply.done:
            batch.reply.answer(done)

    def _drop_overlapping(self, last: int) -> None:
        """Refuse later batches at whose indexes the first batch was applied."""
        while len(self.batches) > 1 and self.batches[1].first <= last:
            lost = self.batches[1]
            del self.batches[1]
            if not lost.reply.done:
                lost.reply.answer([LeaderChanged() for _ in range(lost.size)])
