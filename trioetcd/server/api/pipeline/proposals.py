"""Proposals: wraps requests into log entries, sends them to raft, and returns their results.

All changes of the store pass through here, as `Propose` messages.  `Proposals.propose` serves one
request in a task of its own.  The dispatcher needs no task: `PendingProposals` proposes the writes
that a port has read in one pass as one batch, and responds to them from raft's reply.
Source: etcd server/etcdserver/v3_server.go (processInternalRaftRequestOnce).
"""

import math
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import chain

import trio

from trioetcd.actors.apply.applier import ApplyTimes
from trioetcd.actors.apply.operation import header_field, header_fields, tag_of, wrap
from trioetcd.actors.auth.store import ROOT
from trioetcd.actors.auth.tokens import ANONYMOUS, Principal
from trioetcd.actors.kernel import ActorStopped, Reply
from trioetcd.actors.lease.ids import IDGenerator
from trioetcd.actors.raft.actor import Propose, RaftActor
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.types import Result, Results
from trioetcd.server.api.observe.request_times import RequestTimes
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.server.api.pipeline.clients import Client
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.wire.errors import EtcdError, RequestTimeout, RequestTooLarge, Stopped
from trioetcd.wire.grpc.server.service import Context, Responder, UnaryCall

DEFAULT_MAX_REQUEST_BYTES = 1_572_864
REQUEST_OVERHEAD_BYTES = 512 * 1024  # that gRPC accepts above the request limit

JOINED_BYTES = 1024  # of a response; a longer one is not copied to add its header

type _Charge = tuple[Client, int, int]  # of a client's writes in one batch: their cost and number


class Proposals:
    """Wraps requests into log entries and hands them to raft."""

    def __init__(
        self,
        raft: RaftActor,
        ids: IDGenerator,
        permissions: Permissions,
        *,
        request_timeout: float,
        max_request_bytes: int = DEFAULT_MAX_REQUEST_BYTES,
    ) -> None:
        self.raft = raft
        self._next_id = ids.next
        # An endless supply of headers with new request ids, which are encoded many at a time.
        self._anonymous_headers = chain.from_iterable(map(header_fields, iter(ids.next_run, 0)))
        self._permissions = permissions
        self.timeout = request_timeout
        self._max_bytes = max_request_bytes
        self.pending = 0  # without those of the dispatcher
        self.timed_out = 0
        self.times = RequestTimes()

    def entry(
        self, tag: bytes, payload: bytes, user: Principal = ANONYMOUS, *, is_own: bool = False
    ) -> bytes:
        """The data of an entry, with the request's bytes as the client sent them.

        Requests of the member itself have no limit: with a low one it could not start to serve.

        Raises:
            RequestTooLarge: the whole entry is over the limit.
        """
        if user is ANONYMOUS:
            header = next(self._anonymous_headers)
        else:
            header = header_field(self._next_id(), user.username, user.revision)
        data = wrap(tag, payload, header)
        if len(data) > self._max_bytes and not is_own:
            raise RequestTooLarge
        return data

    async def propose(
        self, name: str, payload: bytes, caller: Context | None = None
    ) -> tuple[int, bytes]:
        """Propose one request ("lease_grant", …) and wait until it is applied.

        `caller` is the context of the client's call; None means the member itself.  Returns the
        store's revision, and the response's bytes without a header.

        Raises:
            EtcdError: it was refused, or, with RequestTimeout, may still be applied.
        """
        user = ANONYMOUS if caller is None else await self._permissions.who(caller)
        entry = self.entry(tag_of(name), payload, user, is_own=caller is None)
        return await self.propose_entry(entry)

    async def propose_as_leader(self, name: str, payload: bytes, term: int) -> tuple[int, bytes]:
        """`propose` what only a leader may decide, with all permissions.

        Raises:
            LeaderChanged: this member does not lead in this term; the proposal was not sent to the
                next leader, which may decide otherwise.
        """
        entry = self.entry(tag_of(name), payload, self._itself(), is_own=True)
        return await self.propose_entry(entry, term)

    async def propose_as_member(self, name: str, payload: bytes) -> tuple[int, bytes]:
        """`propose` with all permissions, for the member's own requests.  Raises EtcdError."""
        entry = self.entry(tag_of(name), payload, self._itself(), is_own=True)
        return await self.propose_entry(entry)

    def _itself(self) -> Principal:
        auth = self._permissions.auth
        return Principal(ROOT, auth.revision) if auth.enabled else ANONYMOUS

    async def propose_entry(self, data: bytes, term: int | None = None) -> tuple[int, bytes]:
        """`propose` an entry that `entry` has made; `term` as in `propose_as_leader`."""
        self.pending += 1
        began, result = trio.current_time(), None
        try:
            with trio.move_on_after(self.timeout):
                [result] = await self.raft.propose(data, term)
        except ActorStopped:
            raise Stopped from None
        finally:
            self.pending -= 1
            self.times.note_proposal(data, trio.current_time() - began, result is not None)
        if result is None:
            self.timed_out += 1
            raise RequestTimeout
        if isinstance(result, EtcdError):
            raise result
        return result


class PendingProposals:
    """Batches of writes, from their validation to their responses.

    Invariant: every added call is answered once, at the latest after the request timeout.
    """

    def __init__(
        self,
        proposals: Proposals,
        write_header: Callable[[int], bytes],
        slow: SlowRequestLog,
        apply_times: ApplyTimes,
    ) -> None:
        self.writing = 0  # cost of the writes that wait for their results
        self.applied_at = -math.inf  # when a batch last got results
        self.answered = trio.lowlevel.ParkingLot()  # unparked when `writing` falls
        self._apply_times = apply_times
        self._proposals = proposals
        self._raft = proposals.raft
        self._header = write_header
        self._slow = slow
        self._times = proposals.times
        self._now = trio.lowlevel.current_clock().current_time
        self._entries: list[bytes] = []  # of the next batch
        self._calls: list[UnaryCall] = []
        self._charges: list[_Charge] = []
        # Proposed batches, oldest first.  The timing object of a batch also identifies it.
        self._open: dict[ProposalTiming, tuple[list[UnaryCall], list[_Charge]]] = {}

    def __len__(self) -> int:
        """The number of calls that wait for their results."""
        return sum(len(calls) for calls, _ in self._open.values())

    def add(self, entries: list[bytes], calls: list[UnaryCall], client: Client, cost: int) -> None:
        """Add one connection's writes to the next batch; `propose` has to follow."""
        client.writing += cost
        self.writing += cost
        self._entries += entries
        self._calls += calls
        self._charges.append((client, cost, len(calls)))

    def propose(self) -> None:
        """Send the batch to raft.

        It never waits for room in raft's inbox, where the next batch could overtake it.  The
        windows of `write_queues.py` limit the batches instead.
        """
        entries, calls, charges = self._entries, self._calls, self._charges
        if not calls:
            return  # it was proposed for another connection
        self._entries, self._calls, self._charges = [], [], []
        timing = ProposalTiming(self._now())
        self._open[timing] = calls, charges
        reply = Reply(partial(self._applied, timing), partial(self._refused, timing))
        message = Propose(entries, timing, callers=calls, reply=reply)
        if not self._raft.inbox.send_beyond_limit(message, inline=self._raft.is_quiet):
            reply.refuse(Stopped())

    def _close(self, timing: ProposalTiming, entry_seconds: float = 0.0) -> list[UnaryCall]:
        """Remove a batch and reopen the windows; return its calls if it was open.

        The clients are charged `entry_seconds` of work for each of their writes.
        """
        if timing not in self._open:
            return []
        calls, charges = self._open.pop(timing)
        for client, cost, count in charges:
            client.writing -= cost
            client.used += count * entry_seconds
            self.writing -= cost
        if self.answered:
            self.answered.unpark()
        return calls

    def _applied(self, timing: ProposalTiming, results: Results) -> None:
        calls = self._close(timing, self._apply_times.latest_mean)
        if not calls:
            return  # `give_up` has refused them
        header = self._header
        self.applied_at = self._now()
        self._times.responding = timing
        connections = cork_all(calls)
        for call, answer in zip(calls, results, strict=True):  # an error, or (revision, body)
            if isinstance(answer, EtcdError):
                call.refuse(answer)
            elif not answer[1]:
                call.reply(header(answer[0]))
            elif len(answer[1]) <= JOINED_BYTES:
                call.reply(header(answer[0]) + answer[1])
            else:
                call.reply_in_pieces((header(answer[0]), answer[1]))
        for connection in connections:
            connection.uncork()
        self._times.responding = None
        self._record(calls, results, timing)

    def _refused(self, timing: ProposalTiming, error: BaseException) -> None:
        calls = self._close(timing)
        if calls:
            refuse_all(calls, error)
            self._record(calls, (), timing)

    def _record(
        self, calls: list[UnaryCall], results: Sequence[Result], timing: ProposalTiming
    ) -> None:
        """Count a batch's duration, and log it if it was slow.  No results: all were refused."""
        seconds = self._now() - timing.received
        self._times.note_writes(calls, seconds, bool(results))
        if seconds > self._slow.request_seconds:
            self._slow.proposals(calls, results, timing)

    async def run(self) -> None:
        """Answer proposals that time out; they may still be applied later."""
        while True:
            now = trio.current_time()
            self._refuse_late(now)
            # Later proposals have later deadlines.
            first = next((timing.received for timing in self._open), now)
            await trio.sleep_until(first + self._proposals.timeout)

    def _refuse_late(self, now: float) -> None:
        while self._open:
            timing = next(iter(self._open))
            if timing.received + self._proposals.timeout > now:
                break
            calls = self._close(timing)
            self._proposals.timed_out += len(calls)
            self._times.note_writes(calls, now - timing.received, False)
            self._slow.proposals(calls, (), ProposalTiming(timing.received))
            refuse_all(calls, RequestTimeout())

    def give_up(self) -> None:
        """Refuse all open proposals, because this member will not learn their results."""
        while self._open:
            refuse_all(self._close(next(iter(self._open))), Stopped())


def cork_all(calls: list[UnaryCall]) -> Iterable[Responder]:
    """Cork the calls' connections, and return them.

    Answering all calls before the first write is faster, like the stages in `io_loop.py`.
    """
    connections = {call.connection: None for call in calls}
    for connection in connections:
        connection.cork()
    return connections


def refuse_all(calls: list[UnaryCall], error: BaseException) -> None:
    refusal = error if isinstance(error, EtcdError) else Stopped()
    for call in calls:
        call.refuse(refusal)
