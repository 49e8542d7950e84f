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

Otherwise, if the leader that received an entry is replaced, the entry's outcome is unknown.

A member's proposals may fail, but they do not overtake each other. Three rules keep that order:

1. While a forwarded proposal may still return to be sent again, newer ones are queued behind it.
   That is the case from a change of the term until it is applied, returns or fails.
2. A proposal is not sent again if a newer one may be in a log. That happens if its message was
   lost, and a later message arrived.
3. An entry whose call has ended does not leave the queue, and so is never sent again. Its client
   may already have written a newer value through another member.

Source: etcd server/etcdserver/v3_server.go (processInternalRaftRequestOnce, parseProposeCtxErr).
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count
from typing import NamedTuple, Protocol

from trioetcd.actors.raft.core.errors import ConfChangeRefused, RaftRefusal, TooManyUncommitted
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.proposal_queue import Caller, Proposal, ProposalQueue
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    FORWARDED,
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
MAX_GROUPS = 65_536  # forwarded batches that are tracked at once
FORGOTTEN_SECONDS = 300.0  # for a forwarded batch; clients have given up, whatever the settings

REFUSAL_OF_REASON: dict[int, type[RaftRefusal]] = {
    DeclineReason.TOO_MUCH: TooManyUncommitted,
    DeclineReason.NOT_LEGAL: ConfChangeRefused,
}


class Request(Protocol):
    """Entries that a client proposes, and the slot for their results."""

    @property
    def entries(self) -> Sequence[bytes]: ...

    @property
    def callers(self) -> Sequence[Caller]: ...

    @property
    def term(self) -> int | None:
        """For a leader's own decision, the term in which it must lead; for a write, None."""
        ...

    @property
    def timing(self) -> ProposalTiming | None: ...

    @property
    def reply(self) -> ReplySlot[Results]: ...


@dataclass(frozen=True, slots=True)
class _PreviousLeader:
    """The leader before the present one, which may still decline what it was sent."""

    leader: NodeID = NO_NODE
    term: int = 0
    until: float = math.inf  # no answer is expected after this time


class Proposer:
    """Proposals of one member's clients.

    Two independent pieces of state follow the leaders. First, clients' writes are queued while
    there is an `unusable_leader`, because sending them there would leave their outcome unknown:

        set      `unreachable`     the connection to the leader broke
                 `declined`        the leader says that it does not lead
        cleared  `leader_heard`    it has sent entries, a heartbeat or a snapshot again
                 `leader_changed`  raft knows another leader, or none

    Second, a replaced leader may still decline what it was sent, which is better than an unknown
    outcome. So `_previous` is awaited before those proposals fail:

        begins   `leader_changed`  a leader of a later term than `_sent_term` is known
        ends     `retry_waiting`   an election timeout has passed
                 `unreachable`     its connection broke; if it did so earlier, there is no wait

    In each step the driver first reports messages and broken connections, then calls
    `retry_waiting`, and last `leader_changed`. Until then, only the core knows of a new leader.
    """

    def __init__(self, core: Raft, status: RaftStatus, request_id: Callable[[bytes], int]) -> None:
        """`request_id` returns the id in an entry's data, or 0 if it has none."""
        self._core = core
        self._status = status
        self._timeout = REQUEST_TIMEOUT_SECONDS + 2 * core.config.election_timeout
        self._numbers = count(1)
        self._queue = ProposalQueue()
        self._last_appended = 0  # the number of the newest client's proposal that was appended here
        self.appended = AppendedProposals()
        self.forwarded = ForwardedProposals(request_id)
        self.unusable_leader: NodeID | None = None
        # Leader and term of the last forwarded proposal.
        self._sent_to, self._sent_term = NO_NODE, 0
        self._has_connection_broken = False  # to that leader, since that proposal
        self._previous = _PreviousLeader()

    def propose(self, request: Request, now: float) -> None:
        """Append, forward or queue entries."""
        proposal = Proposal(
            next(self._numbers),
            now,
            request.reply,
            request.entries,
            request.callers,
            request.term,
            request.timing,
        )
        self._submit(proposal, now)

    def propose_conf_change(
        self,
        change: ConfChange,
        reply: ReplySlot[Results],
        now: float,
        callers: Sequence[Caller] = (),
    ) -> None:
        """Like `propose`, for one change of configuration."""
        self._submit(Proposal(next(self._numbers), now, reply, callers=callers, change=change), now)

    def _submit(self, proposal: Proposal, now: float) -> None:
        """Send a new proposal, or queue it. A leader's own decisions wait for no client's write."""
        is_clients_write = proposal.term is None
        is_held = is_clients_write and (self._queue.waiting or self._must_wait(now))
        if is_held or not self._send(proposal, now):
            self._enqueue(proposal, now)

    def _must_wait(self, now: float) -> bool:
        """Whether the way to the leader is broken, or an older proposal may return (rule 1)."""
        if self.unusable_leader is not None:
            return True
        forwarded = self.forwarded
        return bool(forwarded.groups) and forwarded.may_return(self._core.term, now - self._timeout)

    def _send(self, proposal: Proposal, now: float) -> bool:
        """Append, forward or refuse a proposal; returns False if it has to wait."""
        core, reply, change = self._core, proposal.reply, proposal.change
        is_clients_write = proposal.term is None
        if not is_clients_write and proposal.term != core.leading_term:
            reply.refuse(LeaderChanged())
            return True
        try:
            if change is None:
                first_index = core.propose(proposal.entries, now)
            else:
                first_index = core.propose_conf_change(change, now)
        except RaftRefusal as refusal:
            if refusal.is_temporary:
                return False
            self._status.proposals_failed += len(proposal.entries)
            reply.refuse(refusal.client_error())
            return True
        if first_index == FORWARDED:
            self._track_forwarded(proposal, now)
            return True
        batch = AppendedBatch(first_index, core.log.last_index, core.term, reply, proposal.timing)
        self.appended.append(batch, now)
        if is_clients_write:
            self._last_appended = proposal.number
        return True

    def applied(self, entries: Sequence[Entry], results: Results, now: float) -> None:
        """Pass the results of applied entries to the callers that wait for them."""
        if self.appended.batches:
            self.appended.answer(entries, results, now)
        if self.forwarded.groups:
            self._propose_again(self.forwarded.answer(entries, results), now)

    def give_up(self) -> None:
        """Refuse what may be in a log: a leader's snapshot hides whether it was applied."""
        self.appended.give_up()
        self.forwarded.give_up()

    # Forwarded proposals

    def _track_forwarded(self, proposal: Proposal, now: float) -> None:
        """Recognize the proposal's entries by their request ids when they are applied here."""
        core = self._core
        self._sent_to, self._sent_term = core.leader, core.term
        self._has_connection_broken = False
        # The core has just put the entries into the forwarder's newest message.
        token, is_bound = core.forwarder.token, bool(core.forwarder.term)
        self.forwarded.expect(token, proposal, core.term, now, is_bound=is_bound)

    def declined(self, message: Message, now: float) -> None:
        """Propose the entries of a declined message again, or refuse them if that is of no use.

        The sender of `message` guarantees that they are in no log and on their way to none.
        """
        core = self._core
        refusal = REFUSAL_OF_REASON.get(message.hint)  # None if the reason is NOT_LEADING
        if refusal is None and message.sender == core.leader and message.term == core.term:
            # It has stopped leading, and the next leader is not known yet.
            self.unusable_leader = core.leader
        proposals = self.forwarded.take_declined(message.context)
        if refusal is None:
            self._propose_again(proposals, now)
        else:
            for proposal in proposals:
                proposal.reply.refuse(refusal.client_error())

    def _propose_again(self, proposals: list[Proposal], now: float) -> None:
        """Queue proposals that can never be committed, and send what no longer has to wait."""
        for proposal in proposals:
            if now - proposal.since < self._timeout:
                self._enqueue(proposal, now)
            else:  # its client has given up, and would not expect it any more
                proposal.reply.refuse(RequestTimeout())
        self._propose_queued(now)

    def unreachable(self, peer: NodeID) -> None:
        """The connection to `peer` broke, so it cannot decline anything."""
        if peer == self._core.leader:
            self.unusable_leader = peer
        if peer == self._sent_to:
            self._has_connection_broken = True
        if peer == self._previous.leader:
            self._stop_awaiting_previous_leader()

    def _await_previous_leader(self, now: float) -> None:
        """Give the previous leader time to decline the proposals that reached it too late."""
        self._previous = _PreviousLeader(
            self._sent_to, self._sent_term, now + self._core.config.election_timeout
        )
        self._sent_to = NO_NODE

    def _stop_awaiting_previous_leader(self) -> None:
        """Expect no answer from the previous leader: the outcome of what it was sent is unknown."""
        term, self._previous = self._previous.term, _PreviousLeader()
        self.forwarded.expect_no_declines(term)

    # Queued proposals

    def retry_waiting(self, now: float) -> None:
        """Propose what is queued if that is possible again. Called in every step."""
        if now >= self._previous.until:
            self._stop_awaiting_previous_leader()
        if self._queue.waiting:
            self._propose_queued(now)

    def leader_changed(self, leader: NodeID, now: float) -> None:
        """Another member leads, or none.

        Proposals that went to the previous leader will soon be declined, or are lost.
        """
        if leader and self._sent_to and self._sent_term < self._core.term:
            self._await_previous_leader(now)
            if self._has_connection_broken:
                self._stop_awaiting_previous_leader()
        if leader != self.unusable_leader:
            self.unusable_leader = None
            if leader:
                self._propose_queued(now)

    def leader_heard(self, now: float) -> None:
        """The leader whose connection broke has sent a message again."""
        self.unusable_leader = None
        self._propose_queued(now)

    def _propose_queued(self, now: float) -> None:
        """Send the queued proposals in order, up to the first that has to wait."""
        queue = self._queue
        while queue.waiting and self._core.leader and not self._must_wait(now):
            proposal = queue.take_oldest()
            newest_in_log = max(self._last_appended, self.forwarded.newest_possibly_appended)
            if now - proposal.since >= self._timeout:
                proposal.reply.refuse(NoLeader())
            elif proposal.number < newest_in_log:  # rule 2
                proposal.reply.refuse(LeaderChanged())
            elif (wanted := proposal.without_ended_calls()) and not self._send(wanted, now):
                queue.add(wanted)  # it fits, because it has just left
                return

    def _enqueue(self, proposal: Proposal, now: float) -> None:
        """Queue a proposal, or refuse it if the queue is full even without expired ones."""
        queue = self._queue
        while not queue.add(proposal):
            if now - queue.waiting[0].since < self._timeout:
                proposal.reply.refuse(NoLeader())
                return
            queue.take_oldest().reply.refuse(NoLeader())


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
        # The timings of batches that have not reached these stages. Where the stage depends on an
        # index, each is paired with its batch's last index.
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


class _Group(NamedTuple):
    """Entries that were sent to the leader together."""

    token: int  # number of the message
    proposal: Proposal
    request_ids: Sequence[int]
    term: int  # term in which they were sent
    is_bound: bool  # no leader of another term appends them
    sent_at: float
    found: dict[int, Result]  # results so far, by request id


class ForwardedProposals:
    """The batches that this member forwarded to a leader, in the order of their messages.

    Each proposal is one *group*, whose id is its first request id. An applied entry is recognized
    by its request id. A group leaves in one of two ways:

    - It is *unappended*, and returns to the proposer: it was declined, or it was bound to its term
      and an entry of a later term is applied before any of its own.
    - It is *possibly appended*, which counts for rule 2: it was applied, or its outcome is unknown.

    Invariant: a group leaves as a whole; the groups' terms and proposal numbers ascend.
    """

    def __init__(self, request_id: Callable[[bytes], int]) -> None:
        self._request_id = request_id
        self.groups: dict[int, _Group] = {}  # by group id
        self._group_of: dict[int, int] = {}  # group ids by request id
        self._no_declines_through = 0  # what was sent up to this term cannot be declined any more
        self._applied_term = 0  # of the last applied entry that `answer` has seen
        self._newest_removed = 0  # the highest number of a proposal that left as possibly appended

    @property
    def newest_possibly_appended(self) -> int:
        """The number of the newest proposal that may be in a log, or on its way into one."""
        newest = next(reversed(self.groups.values()), None)
        return max(self._newest_removed, newest.proposal.number if newest else 0)

    def may_return(self, term: int, expired: float) -> bool:
        """Whether the newest group was sent before `term`, and later than the time `expired`."""
        newest = next(reversed(self.groups.values()))
        return newest.term < term and newest.sent_at > expired

    def expect(
        self, token: int, proposal: Proposal, term: int, now: float, *, is_bound: bool = False
    ) -> None:
        """Add a proposal that was sent in `term`, in the message `token`."""
        self._fail_old(now)
        change = proposal.change
        ids = [*map(self._request_id, proposal.entries)] if change is None else [change.id]
        group_id = ids[0]
        self.groups[group_id] = _Group(token, proposal, ids, term, is_bound, now, {})
        for request_id in ids:
            self._group_of[request_id] = group_id

    def _fail_old(self, now: float) -> None:
        while self.groups:
            group_id, oldest = next(iter(self.groups.items()))
            if len(self.groups) < MAX_GROUPS and now - oldest.sent_at < FORGOTTEN_SECONDS:
                return
            self._remove_possibly_appended(group_id)
            _refuse(oldest.proposal.reply, RequestTimeout())

    def take_declined(self, token: int) -> list[Proposal]:
        """Remove and return the proposals of a declined message: they will never be in a log."""
        found = {}
        for group_id, group in self.groups.items():
            if group.token > token:
                break
            if group.token == token:
                found[group_id] = group
        return self._remove_unappended(found)

    def _remove_unappended(self, found: dict[int, _Group]) -> list[Proposal]:
        """Remove groups that are in no log, and return their proposals."""
        for group_id in found:
            self._remove(group_id)
        return [group.proposal for group in found.values() if not group.proposal.reply.done]

    def give_up(self) -> None:
        """Refuse everything: a leader's snapshot may include the proposals or not."""
        for group_id, group in list(self.groups.items()):
            self._remove_possibly_appended(group_id)
            _refuse(group.proposal.reply, RequestTimeout())

    def answer(self, entries: Sequence[Entry], results: Sequence[Result]) -> list[Proposal]:
        """Pass the results of applied entries to the callers that wait.

        Removes and returns the proposals that these entries show can never be committed.
        """
        for entry, result in zip(entries, results, strict=True):
            request_id = self._id_of(entry)
            group_id = self._group_of.get(request_id)
            if group_id is not None:
                self._add_result(group_id, request_id, result)
        before, self._applied_term = self._applied_term, entries[-1].term
        outdated = self._take_outdated() if self._applied_term > before else []
        self._fail_undecided()
        return outdated

    def _take_outdated(self) -> list[Proposal]:
        """Remove the groups that were bound to an earlier term, unless a part was applied."""
        return self._remove_unappended(
            {
                group_id: group
                for group_id, group in self.groups.items()
                if group.is_bound and group.term < self._applied_term and not group.found
            }
        )

    def _add_result(self, group_id: int, request_id: int, result: Result) -> None:
        group = self.groups[group_id]
        group.found[request_id] = result
        if len(group.found) == len(group.request_ids):
            self._remove_possibly_appended(group_id)
            if not group.proposal.reply.done:
                group.proposal.reply.answer(
                    [group.found[request_id] for request_id in group.request_ids]
                )

    def expect_no_declines(self, term: int) -> None:
        """Stop waiting for the leaders up to `term` to decline what was sent to them."""
        self._no_declines_through = max(self._no_declines_through, term)
        self._fail_undecided()

    def _fail_undecided(self) -> None:
        """Fail the groups of earlier terms that can no longer return to the proposer.

        Terms never fall in the log. Once an entry of a later term is applied, a missing entry can
        come only if its leader has passed it on to the successor, so its outcome is unknown.
        """
        while self.groups:
            group_id, group = next(iter(self.groups.items()))
            may_be_declined = group.term > self._no_declines_through and not group.is_bound
            if may_be_declined or group.term >= self._applied_term:
                break
            self._remove_possibly_appended(group_id)
            if not group.proposal.reply.done:
                unknown = TimeoutLeaderFailure()
                if group.found:  # the others may have been truncated
                    group.proposal.reply.answer(
                        [group.found.get(request_id, unknown) for request_id in group.request_ids]
                    )
                else:
                    group.proposal.reply.refuse(unknown)

    def _remove_possibly_appended(self, group_id: int) -> None:
        """Remove a group that was applied, or whose outcome is unknown."""
        self._newest_removed = max(self._newest_removed, self.groups[group_id].proposal.number)
        self._remove(group_id)

    def _remove(self, group_id: int) -> None:
        for request_id in self.groups.pop(group_id).request_ids:
            self._group_of.pop(request_id, None)

    def _id_of(self, entry: Entry) -> int:
        """The request id by which the proposer knows an entry; 0 if no caller can wait for it."""
        if not entry.type:
            return self._request_id(entry.data)
        try:
            change = conf_change_of(entry)
        except ConfChangeMalformed:
            return 0
        return change.id if isinstance(change, ConfChange) else 0


def _refuse(reply: ReplySlot[Results], error: Exception) -> None:
    if not reply.done:
        reply.refuse(error)
