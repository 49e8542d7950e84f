"""Dispatcher: serves frequent calls in the step that reads them, without a task for each.

All complete calls in one chunk from a connection arrive together.  A method's handler is a plain
function.  It responds at once, or adds the call to what the batch proposes, reads after a read
index, or sends to an actor.  Rare methods, and those that wait several times, are coroutines.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import trio

from trioetcd.actors.auth.tokens import ANONYMOUS, Identity
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.kernel import Reply
from trioetcd.actors.mvcc.checks import KEY_BYTES
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.observe.request_times import RANGE, ReadIndexWait
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.server.api.pipeline.admission import CallFilter, Quota
from trioetcd.server.api.pipeline.clients import Client, Release
from trioetcd.server.api.pipeline.permissions import RULES, NotYetApplied, Permissions, Rule
from trioetcd.server.api.pipeline.proposals import PendingProposals, Proposals, refuse_all
from trioetcd.server.api.pipeline.reads import MANY_LISTS, Reads
from trioetcd.server.api.pipeline.response_memory import MAX_RESPONSE_BYTES, VALUE_BYTES
from trioetcd.server.api.pipeline.write_costs import BYTES_PER_COST
from trioetcd.server.api.pipeline.write_queues import WRITE_WINDOW, WriteQueues
from trioetcd.wire.errors import EtcdError, NoSpace, Stopped
from trioetcd.wire.grpc.metadata import Metadata
from trioetcd.wire.grpc.server.service import Registry, Rest, UnaryCall, finish
from trioetcd.wire.support.invariant import invariant

# Limits for all clients together; see `Clients.use_reserve`.
WAITING_READS = 65_536  # chunks that wait for a read index, as during an election
MAX_DEFERRED = 1024  # calls with a token that the local log does not have yet
SLICE_CALLS = 256  # served in one step while other clients are active: 1 to 3 ms

T = TypeVar("T")

Handler = Callable[[UnaryCall, "Batch"], None]
"""Serves a call of a batch.  May raise EtcdError, which refuses the call, or NotYetApplied."""


class Batch:
    """The calls of one connection that are served in one step, sorted by what they wait for."""

    __slots__ = (
        "_metadata",
        "_permissions",
        "_shared",
        "auth_enabled",
        "began",
        "cost",
        "entries",
        "gathered",
        "is_spent",
        "key_reads",
        "latest_user",
        "reserved",
        "sent_bytes",
        "waited",
        "writers",
    )

    def __init__(self, permissions: Permissions, began: float, waited: float = 0.0) -> None:
        self.began = began
        self.auth_enabled = permissions.auth.enabled
        self.waited = waited  # seconds, for a read index
        self.entries: list[bytes] = []
        self.writers: list[UnaryCall] = []
        self.cost = 0  # of `entries`, in the unit of WRITE_WINDOW
        self.reserved: dict[UnaryCall, int] = {}  # see `may_return`
        self.sent_bytes = 0  # of responses to lists
        self.is_spent = False  # its reads have had their time; further ones wait for turns
        self.key_reads = 0  # answered reads of one key, which are timed together
        self.gathered: dict[Callable[[list[Any]], Rest | None], list[Any]] = {}
        self._permissions = permissions
        self._metadata: Metadata | None = None  # of the calls that `latest_user` has made
        self.latest_user = ANONYMOUS
        self._shared: tuple[object, bytes] = None, b""

    def user(self, call: UnaryCall) -> Identity:
        """`Permissions.identify`, once for calls with the same headers.

        Users and tokens cannot change within a step, so the result is never outdated.
        """
        if self.auth_enabled and call.context.metadata is not self._metadata:
            self.latest_user = self._permissions.identify(call.context)
            self._metadata = call.context.metadata
        return self.latest_user

    def known_user(self, call: UnaryCall) -> Identity:
        """Like `user`, but raises EtcdError if authentication is on and there is none."""
        return self._permissions.known(self.user(call)) if self.auth_enabled else ANONYMOUS

    def may_return(self, call: UnaryCall, values: int) -> None:
        """Have memory reserved for the response to a write, before it is proposed."""
        if values:
            self.reserved[call] = min(values * VALUE_BYTES, MAX_RESPONSE_BYTES)

    def shared(self, make: Callable[[], bytes]) -> bytes:
        """A response that depends only on the member's state, made once for a run of calls."""
        if self._shared[0] != make:
            self._shared = make, make()
        return self._shared[1]

    def gather(self, consumer: Callable[[list[T]], Rest | None], item: T) -> None:
        """Have `consumer` called once, at the end of the batch, with all of its items."""
        self.gathered.setdefault(consumer, []).append(item)


class Dispatcher:
    """Invariant: every accepted call is answered once, at the latest at its timeout."""

    def __init__(
        self,
        proposals: Proposals,
        reads: Reads,
        write_header: Callable[[int], bytes],
        status: RaftStatus,
        quota: Quota,
        call_filter: CallFilter,
        permissions: Permissions,
        slow: SlowRequestLog,
    ) -> None:
        self.pending = PendingProposals(
            proposals, write_header, slow, reads.apply_actor.applier.times, self._left_unsent
        )
        self._proposals = proposals
        self._reads = reads
        self.clients = reads.clients
        self._status = status
        self._quota = quota
        self._filter = call_filter
        self._permissions = permissions
        self._slow = slow
        self._times = proposals.times
        self._now = trio.lowlevel.current_clock().current_time
        self._handlers: dict[str, Handler] = {}
        self._run_handlers: dict[str, Callable[[list[UnaryCall], Batch], None]] = {}
        self._deferred = 0
        self._nursery: trio.Nursery | None = None  # while it runs
        self._queues = WriteQueues(self.pending, self.clients, status, proposals.timeout)

    def register(self, registry: Registry, path: str, handler: Handler) -> None:
        """Serve a unary method."""
        self.add(path, handler)
        registry.batch(self, path)

    def add(self, path: str, handler: Handler) -> None:
        """Serve calls with this path.  Their handler checks permissions itself."""
        invariant(RULES[path] is not Rule.ROOT, "the method's rule would not be checked", path=path)
        self._handlers[path] = handler

    def add_run(self, path: str, handler: Callable[[list[UnaryCall], Batch], None]) -> None:
        """Offer chunks that begin with this method to a handler that may propose leading calls."""
        self._run_handlers[path] = handler

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Propose queued writes, answer those that time out, retry calls that await a token."""
        async with trio.open_nursery() as self._nursery:
            await self._nursery.start(self._queues.run)
            task_status.started()
            try:
                await self.pending.run()
            finally:
                self._nursery = None

    def _left_unsent(self, call: UnaryCall, size: int) -> None:
        if self._nursery is not None:
            client = self.clients.of(call.context)
            memory = client.write_responses
            memory.add_unsent(call.connection, size, self._nursery, client.progressed)

    # -- One chunk's calls

    def submit(self, calls: list[UnaryCall]) -> Rest | None:
        """`BatchHandler.submit`."""
        batch = Batch(self._permissions, self._now())
        handlers, is_open = self._handlers, self._filter.is_open
        if len(calls) > 1:
            if len(calls) > SLICE_CALLS and self._must_take_turns(calls, batch.began):
                return partial(self._submit_in_turns, calls)
            if is_open and calls[0].method.path in self._run_handlers:
                self._run_handlers[calls[0].method.path](calls, batch)
        for call in calls[len(batch.entries) :]:
            try:
                if not is_open and call.method.kind == "unary":  # streams are filtered as a whole
                    self._filter.check(call)
                handlers[call.method.path](call, batch)
            except (EtcdError, NotYetApplied, DatabaseDamaged) as error:
                self._failed(call, error)
        if not calls:
            return None
        client = self._charge(batch, calls[-1], len(calls))
        client.calls += len(calls)
        for call in calls:
            client.bytes += len(call.payload)
        if batch.entries or client.lists <= MANY_LISTS:
            return self._finish(batch, client)
        pause = partial(self._reads.slow_down, client, calls[-1].connection)
        return partial(_in_order, self._finish(batch, client), pause)

    def _must_take_turns(self, calls: list[UnaryCall], now: float) -> bool:
        are_renewals = calls[-1].method.kind != "unary"
        return not are_renewals and self.clients.is_contended(now)

    async def _submit_in_turns(self, calls: list[UnaryCall]) -> None:
        """Serve a long batch like other long work; its connection is not read meanwhile."""
        client = self.clients.of(calls[-1].context)
        for start in range(0, len(calls), SLICE_CALLS):
            await client.turn()
            await finish(self.submit(calls[start : start + SLICE_CALLS]))

    def resume(self, calls: list[tuple[UnaryCall, Handler]], waited: float = 0.0) -> Rest | None:
        """Like `submit`, for calls that have waited, each with its next step."""
        batch = Batch(self._permissions, self._now(), waited)
        for call, handler in calls:
            try:
                handler(call, batch)
            except (EtcdError, NotYetApplied, DatabaseDamaged) as error:
                self._failed(call, error)
        return self._finish(batch, self._charge(batch, calls[-1][0], len(calls))) if calls else None

    def _charge(self, batch: Batch, last: UnaryCall, calls: int) -> Client:
        """Charge a batch to the client of its last call."""
        now = self._now()
        took = now - batch.began
        if batch.key_reads:
            self._times.note_reads(RANGE, batch.waited, took / calls, True, batch.key_reads)
        user = batch.latest_user.username
        if batch.auth_enabled and not user:  # a read that waits for a read index, for example
            user = self._permissions.name_of(last.context)
        client = self.clients.named(user, last.context.peer, now)
        client.used += took
        client.bytes += batch.sent_bytes
        return client

    def _finish(self, batch: Batch, client: Client) -> Rest | None:
        rest: Rest | None
        if not batch.entries:
            rest = None
        elif client.queued or batch.reserved or client.writing + batch.cost > WRITE_WINDOW:
            rest = self._queues.add(
                batch.entries, batch.writers, client, batch.cost, batch.reserved
            )
        else:
            rest = self.pending.add(batch.entries, batch.writers, client, batch.cost)
        if batch.gathered:
            for consumer, items in batch.gathered.items():
                if (more := consumer(items)) is not None:
                    rest = partial(_in_order, rest, more)
        return rest

    def _failed(self, call: UnaryCall, error: EtcdError | NotYetApplied | DatabaseDamaged) -> None:
        if isinstance(error, NoSpace):
            self._quota.when_alarmed(partial(call.refuse, error))
        elif isinstance(error, EtcdError):
            call.refuse(error)
        elif isinstance(error, DatabaseDamaged):
            call.refuse(self._filter.unreadable_row())
        elif self._nursery is None:
            call.refuse(Stopped())
        elif self._deferred < MAX_DEFERRED:
            self._deferred += 1
            self._nursery.start_soon(self._resubmit, call, error.index, None)
        elif release := self.clients.use_reserve([call]):
            self._deferred += 1
            self._nursery.start_soon(self._resubmit, call, error.index, release)

    async def _resubmit(self, call: UnaryCall, index: int, release: Release | None) -> None:
        """Submit a call again once the log has been applied as far as its token needs."""
        try:
            await self._permissions.reached(index)
            await finish(self.submit([call]))
        except EtcdError as refusal:
            call.refuse(refusal)
        finally:
            self._deferred -= 1
            if release:
                release()

    def unapplied_bytes(self) -> int:
        """At least the size of the writes that were admitted and have no result yet."""
        return self.pending.cost() * BYTES_PER_COST + self._queues.queued_bytes()

    # -- For handlers

    def propose(self, tag: bytes, payload: bytes, cost: int, call: UnaryCall, batch: Batch) -> None:
        """Add the entry of a validated write; `cost` is 0 if it does not grow the database."""
        user = batch.user(call) if batch.auth_enabled else ANONYMOUS
        entry = self._proposals.entry(tag, payload, user)
        if cost:
            self._quota.reserve(cost)
        size = len(payload)
        of_keys = cost - size  # about KEY_BYTES for each put
        batch.cost += (of_keys if of_keys > KEY_BYTES else KEY_BYTES) + size // BYTES_PER_COST
        batch.entries.append(entry)
        batch.writers.append(call)

    def read(self, handler: Handler, serializable: bool, call: UnaryCall, batch: Batch) -> None:
        """Run the handler of a read: at once, or when the local state is current."""
        if serializable or self._status.reads_open:
            handler(call, batch)
        else:
            batch.gather(self._wait_for_read_index, (call, handler))

    def _wait_for_read_index(self, waiting: list[tuple[UnaryCall, Handler]]) -> None:
        """Request one read index for all reads of the chunk, and answer them once it is applied."""
        began, calls = self._now(), [call for call, _ in waiting]
        release = None
        is_full = self._reads.inbox.unanswered >= WAITING_READS
        if is_full and not (release := self.clients.use_reserve(calls)):
            return

        def end_wait() -> float:
            if release:
                release()
            took = self._now() - began
            if took > self._slow.request_seconds:
                self._slow.waited(calls, took)
            return took

        def refuse(error: BaseException) -> None:
            self._times.note_refused_reads(calls, end_wait())
            refuse_all(calls, error)

        def answer(_: None) -> None:
            waited = end_wait()
            self._times.responding = ReadIndexWait(waited)
            connection = calls[0].connection
            connection.cork()
            self.resume(waiting, waited)  # reads leave no rest
            connection.uncork()
            self._times.responding = None

        self._reads.ask(Reply(answer, refuse))


async def _in_order(first: Rest | None, second: Rest) -> None:
    await finish(first)
    await finish(second)
