"""Proposals of this member's clients, from their arrival to their results. Pure.

`Proposer` routes them: a leader appends them (`AppendedProposals`), a follower forwards them to the
leader (`ForwardedProposals`), and without a leader they are queued (`ProposalQueue`). A caller gets
its results when this member has applied the entries.

A follower proposes an entry again only if the first attempt can never be committed:

- Another member has declined it. A forwarded entry is at one member at a time, and a member that
  declines it forgets it.
- It was bound to its term (PROPOSE_IN_TERM), and this member has applied the log up to an entry of
  a later term without meeting it. Terms never fall in the log. A snapshot hides entries, so it
  ends all proposals.

Otherwise, if the leader that received an entry is lost, the entry's outcome is unknown.
Source: etcd server/etcdserver/v3_server.go (processInternalRaftRequestOnce, parseProposeCtxErr).
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from trioetcd.actors.raft.core.errors import ConfChangeRefused, RaftRefusal, TooManyUncommitted
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    NO_NODE,
    ConfChange,
    ConfChangeMalformed,
    DeclineReason,
    Entry,
    Message,
    NodeID,
    ReplySlot,
    Result,
    Results,
    conf_change_of,
)
from trioetcd.wire.errors import LeaderChanged, NoLeader, RequestTimeout, TimeoutLeaderFailure

# Clients give up a write after this and two election timeouts; etcd's value.
REQUEST_TIMEOUT_SECONDS = 5.0
MAX_BATCHES = 65_536  # queued while there is no leader
MAX_BYTES = 64 << 20  # of queued entries: 5 s of puts at full speed, or 40 of the largest requests
MAX_GROUPS = 65_536  # forwarded batches that are tracked at once
FORGOTTEN_SECONDS = 300.0  # for a forwarded batch; clients have given up, whatever the settings

REFUSAL_OF_REASON: dict[int, type[RaftRefusal]] = {
    DeclineReason.TOO_MUCH: TooManyUncommitted,
    DeclineReason.NOT_LEGAL: ConfChangeRefused,
}


class Proposal(Protocol):
    """Entries that a client proposes, and the slot for their results."""

    @property
    def entries(self) -> Sequence[bytes]: ...

    @property
    def term(self) -> int | None:
        """The term in which this member must lead, or None."""
        ...

    @property
    def timing(self) -> ProposalTiming | None: ...

    @property
    def reply(self) -> ReplySlot[Results]: ...


@dataclass(frozen=True, slots=True)
class _ResentProposal:
    """A proposal whose earlier attempt can never be committed."""

    entries: Sequence[bytes]
    reply: ReplySlot[Results]
    term: None = None
    timing: None = None


@dataclass(frozen=True, slots=True)
class _ConfChangeProposal:
    """A change of configuration in the queue."""

    change: ConfChange
    reply: ReplySlot[Results]


@dataclass(frozen=True, slots=True)
class _PreviousLeader:
    """The leader before the present one, which may still decline what it was sent."""

    leader: NodeID = NO_NODE
    term: int = 0
    until: float = math.inf  # no answer is expected after this time


class Proposer:
    """Proposals of one member's clients."""

    def __init__(self, core: Raft, status: RaftStatus, request_id: Callable[[bytes], int]) -> None:
        """`request_id` returns the id in an entry's data, or 0 if it has none."""
        self._core = core
        self._status = status
        self._timeout = REQUEST_TIMEOUT_SECONDS + 2 * core.config.election_timeout
        self._queue: ProposalQueue[Proposal | _ConfChangeProposal] = ProposalQueue(self._timeout)
        self.appended = AppendedProposals()
        self.forwarded = ForwardedProposals(request_id)
        # A leader whose connection broke, until it sends a message again.
        self.lost_leader: NodeID | None = None
        # Leader and term of the last forwarded proposal.
        self._sent_to, self._sent_term = NO_NODE, 0
        self._has_connection_broken = False  # to that leader, since that proposal
        self._previous = _PreviousLeader()

    def propose(self, proposal: Proposal, now: float, since: float | None = None) -> None:
        """Append, forward or queue a proposal. `since` is when it arrived, if not just now."""
        core, entries, reply = self._core, proposal.entries, proposal.reply
        if proposal.term is not None and proposal.term != core.leading_term:
            reply.refuse(LeaderChanged())
            return
        if self.lost_leader is not None:
            self._enqueue(proposal, now, since)
            return
        try:
            first = core.propose(entries, now)
        except RaftRefusal as refusal:
            if refusal.is_temporary:
                self._enqueue(proposal, now, since)
            else:
                self._status.proposals_failed += len(entries)
                reply.refuse(refusal.client_error())
        else:
            if first:
                last = first + len(entries) - 1
                batch = AppendedBatch(first, last, core.term, reply, proposal.timing)
                self.appended.append(batch, now)
            else:
                self._track_forwarded(entries, reply, now)

    def propose_conf_change(
        self,
        change: ConfChange,
        reply: ReplySlot[Results],
        now: float,
        since: float | None = None,
    ) -> None:
        """Like `propose`, for one change of configuration."""
        core = self._core
        if self.lost_leader is not None:
            self._enqueue(_ConfChangeProposal(change, reply), now, since)
            return
        try:
            index = core.propose_conf_change(change, now)
        except RaftRefusal as refusal:
            if refusal.is_temporary:
                self._enqueue(_ConfChangeProposal(change, reply), now, since)
            else:
                reply.refuse(refusal.client_error())
            return
        if index:
            self.appended.append(AppendedBatch(index, index, core.term, reply), now)
        else:
            self._track_forwarded([change], reply, now)

    def applied(self, entries: Sequence[Entry], results: Results, now: float) -> None:
        """Pass the results of applied entries to the callers that wait for them."""
        if self.appended.batches:
            self.appended.answer(entries, results, now)
        if self.forwarded.groups:
            for proposal in self.forwarded.answer(entries, results):
                if now - proposal.since < self._timeout:
                    self._propose_again(proposal, now)
                else:  # its client has given up, and would not expect it any more
                    proposal.reply.refuse(RequestTimeout())

    def give_up(self) -> None:
        """Refuse what may be in a log: a leader's snapshot hides whether it was applied."""
        self.appended.give_up()
        self.forwarded.give_up()

    # Forwarded proposals

    def _track_forwarded(
        self, proposals: Sequence[bytes | ConfChange], reply: ReplySlot[Results], now: float
    ) -> None:
        """Recognize these entries by their request ids when they are applied here."""
        core = self._core
        self._sent_to, self._sent_term = core.leader, core.term
        self._has_connection_broken = False
        token, is_bound = core.forwarder.token, bool(core.forwarder.term)
        self.forwarded.expect(token, proposals, core.term, reply, now, is_bound=is_bound)

    def declined(self, message: Message, now: float) -> None:
        """Propose the entries of a declined message again, or refuse them if that is of no use.

        The sender of `message` guarantees that they are in no log and on their way to none.
        """
        core = self._core
        refusal = REFUSAL_OF_REASON.get(message.hint)
        if refusal is None and message.sender == core.leader and message.term == core.term:
            # It has stopped leading, and the next leader is not known yet.
            self.lost_leader = core.leader
        for proposal in self.forwarded.withdraw(message.context):
            if refusal is None:
                self._propose_again(proposal, now)
            else:
                proposal.reply.refuse(refusal.client_error())

    def _propose_again(self, proposal: DeclinedProposal, now: float) -> None:
        proposals, reply, since = proposal
        for change in proposals:
            if isinstance(change, ConfChange):  # a change travels alone
                self.propose_conf_change(change, reply, now, since)
        entries = [entry for entry in proposals if isinstance(entry, bytes)]
        if entries:
            self.propose(_ResentProposal(entries, reply), now, since)

    def unreachable(self, peer: NodeID) -> None:
        """The connection to `peer` broke, so it cannot decline anything."""
        if peer == self._core.leader:
            self.lost_leader = peer
        if peer == self._sent_to:
            self._has_connection_broken = True
        if peer == self._previous.leader:
            self._forget_previous()

    def _remember_previous(self, now: float) -> None:
        """Remember the previous leader, which declines proposals that reached it too late."""
        self._previous = _PreviousLeader(
            self._sent_to, self._sent_term, now + self._core.config.election_timeout
        )
        self._sent_to = NO_NODE

    def _forget_previous(self) -> None:
        """Expect no answer from the previous leader: the outcome of what it was sent is unknown."""
        term, self._previous = self._previous.term, _PreviousLeader()
        self.forwarded.lose_leaders(term)

    # Queued proposals

    def retry_waiting(self, now: float) -> None:
        """Propose what is queued if that is possible again. Called in every step."""
        if now >= self._previous.until:
            self._forget_previous()
        if self._queue.waiting and self._core.accepts_proposals:
            self._propose_queued(now)

    def leader_changed(self, leader: NodeID, now: float) -> None:
        """Another member leads, or none.

        Proposals that went to the previous leader will soon be declined, or are lost.
        """
        if leader and self._sent_to and self._sent_term < self._core.term:
            self._remember_previous(now)
            if self._has_connection_broken:
                self._forget_previous()
        if leader != self.lost_leader:
            self.lost_leader = None
            if leader:
                self._propose_queued(now)

    def leader_heard(self, now: float) -> None:
        """The leader whose connection broke has sent a message again."""
        self.lost_leader = None
        self._propose_queued(now)

    def _propose_queued(self, now: float) -> None:
        self._refuse_expired(now)
        for since, proposal in self._queue.take_all():
            if isinstance(proposal, _ConfChangeProposal):
                self.propose_conf_change(proposal.change, proposal.reply, now, since)
            else:
                self.propose(proposal, now, since)

    def _enqueue(
        self, proposal: Proposal | _ConfChangeProposal, now: float, since: float | None
    ) -> None:
        """Queue a proposal, or refuse it if the queue is full even without expired ones."""
        size = 0 if isinstance(proposal, _ConfChangeProposal) else sum(map(len, proposal.entries))
        since = now if since is None else since
        if self._queue.add(proposal, size, since):
            return
        self._refuse_expired(now)  # which frees capacity in the queue
        if not self._queue.add(proposal, size, since):
            proposal.reply.refuse(NoLeader())

    def _refuse_expired(self, now: float) -> None:
        """Refuse expired proposals.

        Their clients may be gone, but an unanswered reply would stay in memory.
        """
        for proposal in self._queue.expired(now):
            proposal.reply.refuse(NoLeader())


class AppendedBatch(NamedTuple):
    """Entries that this leader appended together, and the caller that waits for their results."""

    first: int  # log index of the first entry
    last: int  # and of the last
    term: int
    reply: ReplySlot[Results]
    timing: ProposalTiming | None = None

    @property
    def size(self) -> int:
        return self.last - self.first + 1


class AppendedProposals:
    """The batches that this member appended as leader, until they are applied.

    A batch's entries are adjacent in the log, so their indexes and term identify its results. But a
    member that is elected again may append at the indexes of its earlier batches, and a later
    leader may still commit either of them (thesis figure 3.7). So only an applied entry decides. If
    its term is not the batch's, the rest of that batch can never be applied (Log Matching, thesis
    §3.5); LeaderChanged reports this certainty to the client.

    Invariant: each batch begins after the beginning of the one before; it may overlap its end.
    """

    def __init__(self) -> None:
        self.batches: deque[AppendedBatch] = deque()
        self._results: list[Result] = []  # of the first batch, as far as it is applied
        # Timed batches that have not reached these stages, as (last index, timing).
        self._unproposed: list[ProposalTiming] = []
        self._unwritten: deque[tuple[int, ProposalTiming]] = deque()
        self._uncommitted: deque[tuple[int, ProposalTiming]] = deque()

    def append(self, batch: AppendedBatch, now: float) -> None:
        """Add a batch that was just appended; batches that it overwrites get an unknown outcome."""
        while self.batches and self.batches[-1].first >= batch.first:
            _refuse(self.batches.pop().reply, TimeoutLeaderFailure())
        self.batches.append(batch)
        timing = batch.timing
        if timing is not None:
            timing.queued = now
            self._unproposed.append(timing)
            self._unwritten.append((batch.last, timing))
            self._uncommitted.append((batch.last, timing))

    def answer(self, entries: Sequence[Entry], results: Results, now: float) -> None:
        """Pass the results of applied entries to the callers that wait."""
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
                    break
            else:
                self._results += [
                    result
                    for entry, result in zip(entries[start:stop], results[start:stop], strict=True)
                    if entry.term == batch.term
                ]
            batches.popleft()
            self._finish(batch, now)

    def _finish(self, batch: AppendedBatch, now: float) -> None:
        """Reply to the first batch. Its entries without a result will never be applied."""
        results, self._results = self._results, []
        if batch.timing is not None:
            batch.timing.applied = now
        if len(results) < batch.size:
            results += [LeaderChanged() for _ in range(batch.size - len(results))]
        if not batch.reply.done:
            batch.reply.answer(results)

    def _drop_overlapping(self, last: int) -> None:
        """Refuse later batches at whose indexes the first batch was applied."""
        while len(self.batches) > 1 and self.batches[1].first <= last:
            lost = self.batches[1]
            del self.batches[1]
            if not lost.reply.done:
                lost.reply.answer([LeaderChanged() for _ in range(lost.size)])

    def give_up(self) -> None:
        """Refuse all batches: a leader's snapshot replaces the log, and may include them or not."""
        while self.batches:
            _refuse(self.batches.popleft().reply, RequestTimeout())
        self._results = []

    # Stage times

    def proposed(self, now: float) -> None:
        """Record that all batches were handed to the wal."""
        for timing in self._unproposed:
            timing.proposed = now
        self._unproposed.clear()

    def written(self, index: int, now: float) -> None:
        """Record that the log is durable through `index`."""
        while self._unwritten and self._unwritten[0][0] <= index:
            self._unwritten.popleft()[1].written = now

    def committed(self, index: int, now: float) -> None:
        """Record that the log is committed through `index`."""
        while self._uncommitted and self._uncommitted[0][0] <= index:
            self._uncommitted.popleft()[1].committed = now

    def stop_timing(self) -> None:
        """Record no further stages: in a new term other entries may have these indexes."""
        self._unproposed.clear()
        self._unwritten.clear()
        self._uncommitted.clear()


class DeclinedProposal(NamedTuple):
    """Proposals of one caller that were forwarded, and can never be committed."""

    proposals: Sequence[bytes | ConfChange]
    reply: ReplySlot[Results]
    since: float  # when they were sent


class _Group(NamedTuple):
    """Entries that were sent to the leader together."""

    token: int  # number of the message
    proposals: Sequence[bytes | ConfChange]
    request_ids: Sequence[int]
    term: int  # term in which they were sent
    is_bound: bool  # no leader of another term appends them
    reply: ReplySlot[Results]
    since: float
    found: dict[int, Result]  # results so far, by request id


class ForwardedProposals:
    """The batches that this member forwarded to a leader, in the order of their messages.

    An applied entry is recognized by its request id. A lost leader takes proposals with it: once an
    entry of a later term is applied, those that were bound to their term can be proposed again, and
    the outcome of the others is unknown.

    Invariant: a group is dropped as a whole, answered or forgotten; terms ascend.
    """

    def __init__(self, request_id: Callable[[bytes], int]) -> None:
        self._request_id = request_id
        self.groups: dict[int, _Group] = {}  # by the first request id
        self._group_of: dict[int, int] = {}
        self._lost_term = 0  # what was sent up to this term cannot be declined any more
        self._applied_term = 0

    def expect(
        self,
        token: int,
        proposals: Sequence[bytes | ConfChange],
        term: int,
        reply: ReplySlot[Results],
        now: float,
        *,
        is_bound: bool = False,
    ) -> None:
        """Add proposals that were sent in `term`, in the message `token`."""
        self._forget_old(now)
        ids = [
            one.id if isinstance(one, ConfChange) else self._request_id(one) for one in proposals
        ]
        first = ids[0]
        self.groups[first] = _Group(token, proposals, ids, term, is_bound, reply, now, {})
        for one in ids:
            self._group_of[one] = first

    def _forget_old(self, now: float) -> None:
        while self.groups:
            first, oldest = next(iter(self.groups.items()))
            if len(self.groups) < MAX_GROUPS and now - oldest.since < FORGOTTEN_SECONDS:
                return
            self._forget(first)
            _refuse(oldest.reply, RequestTimeout())

    def withdraw(self, token: int) -> list[DeclinedProposal]:
        """Remove and return the proposals of a declined message: they will never be in a log."""
        found = {}
        for first, group in self.groups.items():
            if group.token > token:
                break
            if group.token == token:
                found[first] = group
        return self._take(found)

    def _take(self, found: dict[int, _Group]) -> list[DeclinedProposal]:
        for first in found:
            self._forget(first)
        return [
            DeclinedProposal(group.proposals, group.reply, group.since)
            for group in found.values()
            if not group.reply.done
        ]

    def give_up(self) -> None:
        """Refuse everything: a leader's snapshot may include the proposals or not."""
        for group in self.groups.values():
            _refuse(group.reply, RequestTimeout())
        self.groups.clear()
        self._group_of.clear()

    def answer(self, entries: Sequence[Entry], results: Sequence[Result]) -> list[DeclinedProposal]:
        """Pass the results of applied entries to the callers that wait.

        Removes and returns the proposals that these entries show can never be committed.
        """
        for entry, result in zip(entries, results, strict=True):
            one = self._id_of(entry)
            first = self._group_of.get(one)
            if first is not None:
                self._add_result(first, one, result)
        before, self._applied_term = self._applied_term, entries[-1].term
        outdated = self._take_outdated() if self._applied_term > before else []
        self._give_up_lost()
        return outdated

    def _take_outdated(self) -> list[DeclinedProposal]:
        """Remove the groups that were bound to an earlier term, unless a part was applied."""
        return self._take(
            {
                first: group
                for first, group in self.groups.items()
                if group.is_bound and group.term < self._applied_term and not group.found
            }
        )

    def _add_result(self, first: int, one: int, result: Result) -> None:
        group = self.groups[first]
        group.found[one] = result
        if len(group.found) == len(group.request_ids):
            self._forget(first)
            if not group.reply.done:
                group.reply.answer([group.found[each] for each in group.request_ids])

    def lose_leaders(self, term: int) -> None:
        """Mark the leaders up to `term` as lost, with all that was sent to them."""
        self._lost_term = max(self._lost_term, term)
        self._give_up_lost()

    def _give_up_lost(self) -> None:
        """Refuse proposals to lost leaders once an entry of a later term is applied.

        Terms never fall in the log. A proposal to an earlier leader that is not there by now can
        come only if that leader has passed it on to its successor.
        """
        while self.groups:
            first, group = next(iter(self.groups.items()))
            if group.term > self._lost_term or group.term >= self._applied_term:
                break
            self._forget(first)
            if not group.reply.done:
                unknown = TimeoutLeaderFailure()
                if group.found:  # the others may have been truncated
                    group.reply.answer([group.found.get(one, unknown) for one in group.request_ids])
                else:
                    group.reply.refuse(unknown)

    def _forget(self, first: int) -> None:
        for one in self.groups.pop(first).request_ids:
            self._group_of.pop(one, None)

    def _id_of(self, entry: Entry) -> int:
        """The request id by which the proposer knows an entry; 0 if no caller can wait for it."""
        if not entry.type:
            return self._request_id(entry.data)
        try:
            change = conf_change_of(entry)
        except ConfChangeMalformed:
            return 0
        return change.id if isinstance(change, ConfChange) else 0


class ProposalQueue[P]:
    """Proposals that wait for a leader that accepts them, in order of arrival.

    Invariant: `_bytes` is the sum of the queued sizes.
    """

    def __init__(self, seconds: float) -> None:
        """A proposal expires after `seconds`: by then its client has given up."""
        self._seconds = seconds
        self.waiting: deque[tuple[float, int, P]] = deque()  # arrival, size in bytes, proposal
        self._bytes = 0

    def add(self, proposal: P, size: int, since: float) -> bool:
        """Queue a proposal; returns False if the queue is full.

        `size` is in bytes; a single proposal may be of any size.
        """
        if len(self.waiting) >= MAX_BATCHES or 0 < self._bytes > MAX_BYTES - size:
            return False
        self.waiting.append((since, size, proposal))
        self._bytes += size
        return True

    def expired(self, now: float) -> list[P]:
        """Remove the expired proposals and return them."""
        expired = []
        while self.waiting and now - self.waiting[0][0] >= self._seconds:
            _, size, proposal = self.waiting.popleft()
            self._bytes -= size
            expired.append(proposal)
        return expired

    def take_all(self) -> list[tuple[float, P]]:
        """Remove all proposals and return them in order, each with its time of arrival."""
        waiting, self.waiting, self._bytes = self.waiting, deque(), 0
        return [(since, proposal) for since, _, proposal in waiting]


class ProposalTiming:
    """The times at which a batch passed each stage, for the log of slow requests.

    Times are Trio's. A stage that was not passed, or was passed on another member, is None.
    """

    __slots__ = ("applied", "committed", "proposed", "queued", "received", "written")

    def __init__(self, received: float) -> None:
        self.received = received  # by the API
        self.queued: float | None = None  # when raft's actor received it
        self.proposed: float | None = None  # when raft handed it to the log
        self.written: float | None = None  # durable on this member
        self.committed: float | None = None  # durable on enough members
        self.applied: float | None = None

    def durations(self, answered: float) -> dict[str, float]:
        """Seconds spent in each stage that is known, in order.

        Writing and replicating run concurrently, so "replicate" is only the time beyond
        "fsync".
        """
        if self.queued is None:
            return {"forward": answered - self.received}
        stages = (
            ("queue", self.queued),
            ("propose", self.proposed),
            ("fsync", self.written),
            ("replicate", self.committed),
            ("apply", self.applied),
            ("send", answered),
        )
        found: dict[str, float] = {}
        before = self.received
        for name, ended in stages:
            if ended is not None:
                found[name] = max(ended - before, 0.0)
                before = max(ended, before)
        return found


def _refuse(reply: ReplySlot[Results], error: Exception) -> None:
    if not reply.done:
        reply.refuse(error)
