"""Batches of writes that were proposed and are not answered yet.

The writes of one chunk are one batch: one proposal, with one reply that answers all its calls.  So
are the writes of several connections that a port handles in one step.
Source: etcd server/etcdserver/v3_server.go (processInternalRaftRequestOnce).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple

import trio

from trioetcd.actors.kernel import ActorStopped, Reply
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.types import Result, Results
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.wire.errors import EtcdError, RequestTimeout, Stopped
from trioetcd.wire.grpc.server.service import Responder, Rest, UnaryCall


class _Joined(NamedTuple):
    """What several connections have asked for, to become one batch."""

    entries: list[bytes]
    calls: list[UnaryCall]
    connections: list[Responder]

    def add(self, entries: list[bytes], calls: list[UnaryCall], connection: Responder) -> None:
        self.entries.extend(entries)
        self.calls.extend(calls)
        self.connections.append(connection)


class PendingProposals:
    """Invariant: every proposed call is answered once, at the latest after the request timeout."""

    def __init__(
        self, proposals: Proposals, write_header: Callable[[int], bytes], slow: SlowRequestLog
    ) -> None:
        self._proposals = proposals
        self._header = write_header
        self._slow = slow
        self._clock = trio.lowlevel.current_clock()
        self._open: dict[ProposalTiming, list[UnaryCall]] = {}  # each batch has its own timing
        self._joined: _Joined | None = None  # added, and not proposed yet

    def __len__(self) -> int:
        """The number of calls that wait for their results."""
        return sum(map(len, self._open.values()))

    def add(self, entries: list[bytes], calls: list[UnaryCall]) -> Rest:
        """Add one connection's writes to the next proposal; return the function that makes it."""
        connection = calls[0].connection
        if not self._proposals.raft.has_room:  # each connection has to wait by itself
            return partial(self._propose, entries, calls, (connection,))
        if self._joined is None:
            self._joined = _Joined(entries, calls, [connection])
        else:
            self._joined.add(entries, calls, connection)
        return self._propose_joined

    def _propose_joined(self) -> Awaitable[None] | None:
        joined, self._joined = self._joined, None
        return None if joined is None else self._propose(*joined)

    def _propose(
        self, entries: list[bytes], calls: list[UnaryCall], connections: Sequence[Responder]
    ) -> Awaitable[None] | None:
        timing = ProposalTiming(self._clock.current_time())
        self._open[timing] = calls
        reply = Reply(partial(self._applied, timing), partial(self._refused, timing))
        raft = self._proposals.raft
        if raft.try_propose(entries, reply, timing, sources=connections):
            return None
        return self._propose_later(entries, reply, timing)

    async def _propose_later(
        self, entries: list[bytes], reply: Reply[Results], timing: ProposalTiming
    ) -> None:
        try:
            await self._proposals.raft.propose(entries, reply, timing)
        except ActorStopped:
            if not reply.done:
                reply.refuse(Stopped())

    def _applied(self, timing: ProposalTiming, results: Results) -> None:
        calls = self._open.pop(timing, None)
        if calls is None:
            return  # `give_up` has refused them
        connection, header = calls[0].connection, self._header
        connection.cork()
        for call, answer in zip(calls, results, strict=True):
            if call.connection is not connection:
                connection.uncork()
                connection = call.connection
                connection.cork()
            if isinstance(answer, EtcdError):
                call.refuse(answer)
            else:
                call.reply(header(answer[0]) + answer[1])
        connection.uncork()
        self._judge(calls, results, timing)

    def _refused(self, timing: ProposalTiming, error: BaseException) -> None:
        calls = self._open.pop(timing, None)
        if calls is not None:
            refuse_all(calls, error)
            self._judge(calls, (), timing)

    def _judge(
        self, calls: list[UnaryCall], results: Sequence[Result], timing: ProposalTiming
    ) -> None:
        """Log a batch that was answered after too long."""
        ended = timing.applied  # applied in this step, so the clock need not be read again
        took = (trio.current_time() if ended is None else ended) - timing.received
        if took > self._slow.request_seconds:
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
            timing, calls = next(iter(self._open.items()))
            if timing.received + self._proposals.timeout > now:
                break
            del self._open[timing]
            self._proposals.timed_out += len(calls)
            self._slow.proposals(calls, (), ProposalTiming(timing.received))
            refuse_all(calls, RequestTimeout())

    def give_up(self) -> None:
        """Refuse all open proposals, because this member will not learn their results."""
        while self._open:
            refuse_all(self._open.pop(next(iter(self._open))), Stopped())


def refuse_all(calls: list[UnaryCall], error: BaseException) -> None:
    refusal = error if isinstance(error, EtcdError) else Stopped()
    for call in calls:
        call.refuse(refusal)
