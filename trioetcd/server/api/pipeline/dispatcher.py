"""Dispatcher: serves frequent calls in the step that reads them, without a task for each.

All complete calls in one chunk from a connection arrive together.  A method's handler is a plain
function.  It responds at once, or leaves work that calls can share: a proposal, a request for a
read index, or a message to an actor.  `flush` does that work once for all connections that had
input.  Rare methods, and those that wait several times, are coroutines.

`submit` is the only entry, and `flush` has to follow it.  A call that has to wait, for a read
index, for its connection's backlog or for a task, keeps its place in `UnaryCall.next_step` and is
submitted again.  If no handler has set `next_step`, the method's handler then runs from its start.

Reads are answered in the step that serves them, so their time is limited.  A batch has
READ_SECONDS.  The batches that one `flush` or one read index submits also share
SHARED_READ_SECONDS.  A handler compares the clock with `Batch.reads_until`, and leaves a later read
to its client's turns.
"""

import math
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Any

import trio

from trioetcd.actors.auth.tokens import ANONYMOUS, Principal
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.kernel import Reply
from trioetcd.actors.mvcc.checks import KEY_BYTES
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.observe.interceptors import Observer
from trioetcd.server.api.observe.request_times import RANGE, ReadIndexWait
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.server.api.pipeline.admission import Gate, StorageQuota
from trioetcd.server.api.pipeline.clients import READ_SECONDS, Client
from trioetcd.server.api.pipeline.permissions import RULES, NotYetApplied, Permissions, Rule
from trioetcd.server.api.pipeline.proposals import PendingProposals, Proposals, cork_all, refuse_all
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.response_sizes import returns
from trioetcd.server.api.pipeline.write_costs import BYTES_PER_COST
from trioetcd.server.api.pipeline.write_queues import WriteQueues
from trioetcd.wire.errors import EtcdError, NoSpace, Stopped
from trioetcd.wire.grpc.metadata import Metadata
from trioetcd.wire.grpc.server.handlers import UnaryTasks
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.net.network import Peer
from trioetcd.wire.support.invariant import invariant

type Handler = Callable[[UnaryCall, Batch], None]
"""Serves a call of a batch.  May raise EtcdError, which refuses the call, or NotYetApplied."""

type _Gathered = dict[Callable[[list[Any]], None], list[Any]]  # the items for each receiver
_connection_of = attrgetter("connection")

SHARED_READ_SECONDS = 2 * READ_SECONDS  # in one step, for the gathered reads of all connections


class Batch:
    """The calls of one connection that are served in one step, sorted by what they wait for."""

    __slots__ = (
        "_gathered",
        "_metadata",
        "_permissions",
        "_shared",
        "auth_enabled",
        "began",
        "cost",
        "entries",
        "is_spent",
        "latest_user",
        "reads_until",
        "sent_bytes",
        "short_ranges",
        "waited",
        "writers",
    )

    def __init__(
        self, permissions: Permissions, gathered: _Gathered, began: float, waited: float
    ) -> None:
        self.began = began
        self.reads_until = began + READ_SECONDS
        self.auth_enabled = permissions.auth.enabled
        self.waited = waited  # seconds, for a read index
        self.entries: list[bytes] = []
        self.writers: list[UnaryCall] = []
        self.cost = 0  # of `entries`, in the unit of WRITE_WINDOW
        self.sent_bytes = 0  # of responses to lists
        self.is_spent = False  # its reads have had their time; further ones wait for turns
        self.short_ranges = 0  # ranges that were answered in this step; they are timed together
        self._gathered = gathered
        self._permissions = permissions
        self._metadata: Metadata | None = None  # of the calls that `latest_user` has made
        self.latest_user = ANONYMOUS
        self._shared: tuple[object, bytes] = None, b""  # the last `make`, and its result

    def user(self, call: UnaryCall) -> Principal:
        """`Permissions.identify`, once for calls with the same headers.

        Users and tokens cannot change within a step, so the result is never outdated.
        """
        if self.auth_enabled and call.context.metadata is not self._metadata:
            self.latest_user = self._permissions.identify(call.context)
            self._metadata = call.context.metadata
        return self.latest_user

    def known_user(self, call: UnaryCall) -> Principal:
        """Like `user`, but raises EtcdError if authentication is on and there is none."""
        return self._permissions.known(self.user(call)) if self.auth_enabled else ANONYMOUS

    def shared(self, make: Callable[[], bytes]) -> bytes:
        """A response that depends only on the member's state, made once for a run of calls."""
        if self._shared[0] != make:
            self._shared = make, make()
        return self._shared[1]

    def gather[T](self, receiver: Callable[[list[T]], None], item: T) -> None:
        """Have the next `flush` call `receiver` once, with the items of all connections in order.

        The receiver must neither wait nor raise.
        """
        self._gathered.setdefault(receiver, []).append(item)


class ProposalsDispatcher:
    """Runs the handlers of a batch of calls, and proposes their writes together.

    Invariant: every accepted call is answered once, at the latest at its timeout.
    """

    def __init__(
        self,
        proposals: Proposals,
        reads: Reads,
        write_header: Callable[[int], bytes],
        status: RaftStatus,
        quota: StorageQuota,
        gate: Gate,
        permissions: Permissions,
        slow: SlowRequestLog,
    ) -> None:
        self.pending = PendingProposals(proposals, write_header, slow, reads.mvcc.applier.times)
        self.observer: Observer | None = None  # while it is full, new calls wait
        self._proposals = proposals
        self._reads = reads
        self.clients = reads.clients
        self._status = status
        self._quota = quota
        self._gate = gate
        self._permissions = permissions
        self._slow = slow
        self._times = proposals.times
        self._now = trio.lowlevel.current_clock().current_time
        self._handlers: dict[str, Handler] = {}
        self._gathered: _Gathered = {}
        self._gathered_from: Peer | None = None  # the last to submit while items were gathered
        self._reads_until = math.inf  # the end of SHARED_READ_SECONDS, while batches share them
        self._resumed: list[UnaryCall] = []
        self._has_resumed = trio.lowlevel.ParkingLot()
        self._nursery: trio.Nursery | None = None  # while it runs
        self._queues = WriteQueues(self.pending, status, proposals.timeout)

    def register(self, registry: Registry, path: str, handler: Handler) -> None:
        """Serve a unary method."""
        self.add(path, handler)
        registry.batch(self, path)

    def add(self, path: str, handler: Handler) -> None:
        """Serve calls with this path.  Their handler checks permissions itself."""
        invariant(RULES[path] is not Rule.ROOT, "the method's rule would not be checked", path=path)
        size = returns(path)  # 0 if the response is small, or the handler asks for admission itself

        def admitted(call: UnaryCall, batch: Batch) -> None:
            if self.admit(call, size):
                handler(call, batch)

        self._handlers[path] = admitted if size else handler

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Hold the tasks of calls that wait, and answer the writes that time out."""
        async with trio.open_nursery() as self._nursery:
            self._nursery.start_soon(self._submit_resumed)
            self._nursery.start_soon(self._queues.run)
            task_status.started()
            try:
                await self.pending.run()
            finally:
                self._nursery = None

    # -- One connection's calls

    def submit(self, calls: list[UnaryCall], waited: float = 0.0, is_resumed: bool = False) -> None:
        """`BatchHandler.submit`.  Resumed calls may have `waited` seconds for their read index."""
        peer = calls[0].context.peer
        if peer is self._gathered_from:  # these calls must not overtake its gathered ones
            self._hand_over()
        batch = Batch(self._permissions, self._gathered, self._now(), waited)
        if batch.reads_until > self._reads_until:
            batch.reads_until = self._reads_until
        if not is_resumed and self.observer is not None and self.observer.is_full:
            self.later(calls, self.observer.wait_for_capacity)
        else:
            self._serve(calls, batch)
        client = self._charge(batch, calls[-1], len(calls))
        if not is_resumed:
            client.calls += len(calls)
            for call in calls:
                client.bytes += len(call.payload)
        if batch.entries:
            self._queues.add(batch.entries, batch.writers, client, batch.cost)
        if self._gathered:
            self._gathered_from = peer

    def _serve(self, calls: list[UnaryCall], batch: Batch) -> None:
        handlers, is_open = self._handlers, False
        for call in calls:
            try:
                if not is_open and call.method.kind == "unary":  # a stream is checked as a whole
                    is_open = self._gate.is_open
                    if not is_open:
                        self._gate.check(call)
                (call.next_step or handlers[call.method.path])(call, batch)
            except (EtcdError, NotYetApplied, DatabaseDamaged) as error:
                self._failed(call, error)

    def _charge(self, batch: Batch, last: UnaryCall, calls: int) -> Client:
        """Charge a batch to the client of its last call."""
        now = self._now()
        took = now - batch.began
        if batch.short_ranges:
            self._times.note_reads(RANGE, batch.waited, took / calls, True, batch.short_ranges)
        user = batch.latest_user.username
        if batch.auth_enabled and not user:  # a read that waits for a read index, for example
            user = self._permissions.name_of(last.context)
        client = self.clients.of_user(user, last.context, now)
        client.used += took
        client.bytes += batch.sent_bytes
        return client

    def _failed(self, call: UnaryCall, error: EtcdError | NotYetApplied | DatabaseDamaged) -> None:
        if isinstance(error, NoSpace):
            self._quota.when_alarmed(partial(call.refuse, error))
        elif isinstance(error, EtcdError):
            call.refuse(error)
        elif isinstance(error, DatabaseDamaged):
            call.refuse(self._gate.unreadable_row())
        else:  # the log has yet to be applied as far as its token needs
            self.later([call], partial(self._permissions.reached, error.index))

    # -- The work that connections share

    def flush(self) -> None:
        """`BatchHandler.flush`."""
        if self._gathered:
            self._hand_over()
        self.pending.propose()

    def _hand_over(self) -> None:
        """Give the gathered items to their receivers, which may submit calls that gather more."""
        gathered, outer = self._gathered, self._limit_reads()
        try:
            while gathered:
                self._gathered_from = None
                receiver = next(iter(gathered))
                receiver(gathered.pop(receiver))
        finally:
            self._reads_until = outer

    def _limit_reads(self) -> float:
        """Let the following batches share one limit of time; return the limit to restore."""
        outer = self._reads_until
        self._reads_until = min(outer, self._now() + SHARED_READ_SECONDS)
        return outer

    # -- Calls that wait

    def admit(self, call: UnaryCall, size: int) -> bool:
        """Reserve for a response in its connection's backlog.

        If this returns False, the handler must do nothing: it gets the call again later.
        """
        return call.admit(size, self._resume)

    def later(self, calls: list[UnaryCall], wait: Callable[[], Awaitable[None]]) -> None:
        """Submit calls again after `wait`, which runs in a task and may raise their refusal."""

        async def resume() -> None:
            try:
                await wait()
            except EtcdError as refusal:
                refuse_all(calls, refusal)
            except trio.Cancelled:
                refuse_all(calls, Stopped())
                raise
            for call in calls:
                self._resume(call)

        if self._nursery is None:
            refuse_all(calls, Stopped())
        else:
            self._nursery.start_soon(resume)

    def finish_in_task(
        self, call: UnaryCall, handler: Callable[[UnaryCall], Awaitable[bytes]]
    ) -> None:
        """Leave a call to a coroutine, which runs like the handler of a *unary* method."""

        async def finish(tasks: UnaryTasks) -> None:
            try:
                await tasks.run(call, self._slow.timed(handler))
            except trio.Cancelled:
                call.refuse(Stopped())
                raise

        if self._nursery is None:
            call.refuse(Stopped())
        else:
            self._nursery.start_soon(finish, UnaryTasks(self._nursery, self._slow.log))

    def _resume(self, call: UnaryCall) -> None:
        self._resumed.append(call)
        self._has_resumed.unpark()

    async def _submit_resumed(self) -> None:
        """Submit the calls whose wait is over; other tasks run after each READ_SECONDS."""
        while True:
            if not self._resumed:
                await self._has_resumed.park()
            resumed, self._resumed = self._resumed, []
            began = self._now()
            for _, group in groupby(resumed, lambda call: id(call.context.peer)):
                if calls := [call for call in group if not call.closed]:
                    self.submit(calls, is_resumed=True)
                if self._now() > began + READ_SECONDS:
                    self.flush()
                    await trio.lowlevel.checkpoint()
                    began = self._now()
            self.flush()
            await trio.lowlevel.checkpoint()

    def unapplied_bytes(self) -> int:
        """At least the size of the writes that were admitted and have no result yet."""
        return self.pending.writing * BYTES_PER_COST + self._queues.queued_bytes

    # -- For handlers

    def propose(
        self, tag: bytes, payload: bytes, growth: int, call: UnaryCall, batch: Batch
    ) -> None:
        """Add the entry of a validated write.  Raises EtcdError.

        `growth` is the bytes that the write takes of the storage quota: its keys and values, and
        KEY_BYTES for each put.  It is 0 for a write that is accepted even if the database is full.
        The write's cost in the client's window follows from it, and is at least that of one key.
        """
        user = batch.user(call) if batch.auth_enabled else ANONYMOUS
        entry = self._proposals.entry(tag, payload, user)
        if growth:
            self._quota.reserve(growth)
        size = len(payload)
        of_keys = growth - size  # about KEY_BYTES for each put
        batch.cost += (of_keys if of_keys > KEY_BYTES else KEY_BYTES) + size // BYTES_PER_COST
        batch.entries.append(entry)
        batch.writers.append(call)

    def read(self, handler: Handler, serializable: bool, call: UnaryCall, batch: Batch) -> None:
        """Run the handler of a read: at once, or when the local state is current."""
        if serializable or self._status.reads_open:
            handler(call, batch)
        else:
            call.next_step = handler
            batch.gather(self._wait_for_read_index, call)

    def _wait_for_read_index(self, calls: list[UnaryCall]) -> None:
        """Request one read index for the gathered reads, and answer them once it is applied."""
        began = self._now()

        def end_wait() -> float:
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
            outer, connections = self._limit_reads(), cork_all(calls)
            try:
                for _connection, own in groupby(calls, _connection_of):
                    self.submit(list(own), waited, is_resumed=True)
                for connection in connections:
                    connection.uncork()
            finally:
                self._reads_until, self._times.responding = outer, None
            self.flush()

        self._reads.ask(Reply(answer, refuse))
