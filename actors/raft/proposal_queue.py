"""Proposals that wait for a leader or for older proposals, in order of arrival. Pure."""

import heapq
from collections.abc import Sequence
from typing import NamedTuple, Protocol

from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.types import ConfChange, ReplySlot, Results
from trioetcd.wire.errors import RequestTimeout

MAX_BATCHES = 65_536  # that are queued
MAX_BYTES = 64 << 20  # of queued entries: 5 s of puts at full speed, or 40 of the largest requests


class Caller(Protocol):
    """The call that waits for the result of one entry."""

    @property
    def closed(self) -> bool:
        """Whether it has ended: it was cancelled or answered, or has timed out."""
        ...


class Proposal(NamedTuple):
    """Entries that arrived together, or one change of configuration, and their reply."""

    number: int  # counts the member's proposals in the order of their arrival
    since: float  # when it arrived
    reply: ReplySlot[Results]
    entries: Sequence[bytes] = ()
    callers: Sequence[Caller] = ()  # one for each entry or for the change; or none, if unknown
    term: int | None = None  # in which this member must lead
    timing: ProposalTiming | None = None
    change: ConfChange | None = None

    def without_ended_calls(self) -> Proposal | None:
        """The part whose callers still wait. If there is none, the proposal is refused."""
        kept = [place for place, caller in enumerate(self.callers) if not caller.closed]
        if len(kept) == len(self.callers):
            return self
        if not kept:
            self.reply.refuse(RequestTimeout())
            return None
        return self._replace(
            reply=_PartialReply(self.reply, kept, len(self.entries)),
            entries=[self.entries[place] for place in kept],
            callers=[self.callers[place] for place in kept],
        )


class _PartialReply(NamedTuple):
    """Takes the results of some entries of a proposal, and reports the others as timed out."""

    whole: ReplySlot[Results]
    places: list[int]  # of those entries in the whole proposal
    size: int  # of the whole proposal

    @property
    def done(self) -> bool:
        return self.whole.done

    def answer(self, results: Results) -> None:
        found = dict(zip(self.places, results, strict=True))
        ended = RequestTimeout()
        self.whole.answer([found.get(place, ended) for place in range(self.size)])

    def refuse(self, error: BaseException) -> None:
        self.whole.refuse(error)


class ProposalQueue:
    """Proposals by their numbers, so one that returns from a leader precedes all newer ones.

    Invariant: `_bytes` is the size of the queued entries.
    """

    def __init__(self) -> None:
        self.waiting: list[Proposal] = []  # a heap, which begins with the oldest
        self._bytes = 0

    def add(self, proposal: Proposal) -> bool:
        """Queue a proposal; returns False if the queue is full. A single one may be of any size."""
        size = sum(map(len, proposal.entries))
        if len(self.waiting) >= MAX_BATCHES or 0 < self._bytes > MAX_BYTES - size:
            return False
        heapq.heappush(self.waiting, proposal)
        self._bytes += size
        return True

    def take_oldest(self) -> Proposal:
        proposal = heapq.heappop(self.waiting)
        self._bytes -= sum(map(len, proposal.entries))
        return proposal
