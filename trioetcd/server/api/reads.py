"""Reads that wait: linearizable reads for a read index, and long lists for their turn.

Inbox     65,536 reads and 16,384 lists, 4096 of these for one connection; more are refused.
Waits on  raft, for a read index; mvcc, to have applied it.
Restarts  yes: reads that waited are refused.

A linearizable read on a member that is not the whole quorum asks raft for a *read index*: once
that is applied here, the local state includes everything that was acknowledged before the
question.  One question serves all waiting reads; reads that come meanwhile share the next one.
Long lists are read in slices, in turn, each at its own revision.  A list is read only when its
connection has room for the answer; while it waits for that, other lists are read.
Source: Raft thesis §6.4; etcd server/etcdserver/v3_server.go (linearizableReadLoop).
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.apply.actor import ApplyActor
from trioetcd.actors.kernel import ActorStopped, Call, Inbox, Reply
from trioetcd.actors.mvcc.incremental_txn import Cursor
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.server.api.sliced_work import read_through
from trioetcd.wire.errors import EtcdError, NoLeader, RequestTimeout, Stopped, TooManyRequests
from trioetcd.wire.go import show_duration
from trioetcd.wire.grpc.server.service import Responder, UnaryCall
from trioetcd.wire.support.log import Log

INBOX_CALLS = 65_536  # thousands a second, for the seconds of an election
LONG_READS = 256  # lists that are read side by side; others wait
OPEN_LISTS = 16_384  # lists that are read or wait; a waiting one takes about 5 KB
LISTS_PER_CONNECTION = 4096  # of OPEN_LISTS, so that one client cannot take them all
ATTEMPT_SECONDS = 0.5  # after which a read index is asked for again; etcd's


@dataclass(frozen=True, slots=True)
class CurrentRead(Call[None]):
    """A linearizable read, answered when the local state is current."""


@dataclass(frozen=True, slots=True)
class LongRead(Call[None]):
    """A long list, answered when the connection has it, or the client has gone.

    Invariant: its cursor is open until then, and no longer.
    """

    cursor: Cursor
    call: UnaryCall
    finish: Callable[[UnaryCall, Cursor], None]


class Reads:
    """The handle."""

    def __init__(self, raft: RaftActor, apply_actor: ApplyActor, timeout: float, log: Log) -> None:
        """`timeout`: seconds that one read may take."""
        self.log = log
        self.asked = 0  # read indexes asked of raft
        self.inbox = Inbox("reads", calls=INBOX_CALLS)
        self.long_inbox = Inbox("long-reads", calls=OPEN_LISTS)
        self._lists: Counter[Responder] = Counter()  # open lists of each connection
        self.raft = raft
        self.apply_actor = apply_actor
        self.timeout = timeout
        self.slow_seconds = math.inf  # lists that take longer are logged
        self.read_slowly: Callable[[UnaryCall, Cursor, float], None] = lambda *_: None
        self.slow = 0  # read indexes that took longer than that
        self.failed = 0  # read indexes that raft refused

    async def current(self) -> None:
        """Wait until the local state includes all that was acknowledged before this call.

        Raises:
            EtcdError: there is no leader, it changed, or it took too long.
        """
        if self.raft.status.reads_open:
            return
        reply: Reply[None] = Reply()
        self.ask(reply)
        await reply.wait()

    def ask(self, reply: Reply[None]) -> None:
        """Ask for a read index without waiting for it.  May be refused at once."""
        if not self.inbox.try_send(CurrentRead(reply=reply)):
            reply.refuse(Stopped() if self.inbox.closed else TooManyRequests())

    def read(
        self, cursor: Cursor, call: UnaryCall, finish: Callable[[UnaryCall, Cursor], None]
    ) -> None:
        """Queue a long list; `finish` gets it when it is complete.  Never waits.

        The cursor is closed here, in the step in which the call is answered or its client gives up.
        """
        connection = call.connection

        def end() -> None:
            call.on_close = None
            cursor.close()
            self._lists[connection] -= 1
            if not self._lists[connection]:
                del self._lists[connection]

        def refuse(error: BaseException) -> None:
            end()
            call.refuse(error if isinstance(error, EtcdError) else Stopped())

        self._lists[connection] += 1
        reply: Reply[None] = Reply(lambda _: end(), refuse)
        call.on_close = partial(reply.answer, None)
        is_full = (
            self._lists[connection] > LISTS_PER_CONNECTION
            or self.long_inbox.unanswered >= OPEN_LISTS
        )
        if is_full or not self.long_inbox.try_send(LongRead(cursor, call, finish, reply=reply)):
            reply.refuse(Stopped() if self.long_inbox.closed else TooManyRequests())


async def run_reads(
    reads: Reads, *, task_status: trio.TaskStatus[Reads] = trio.TASK_STATUS_IGNORED
) -> None:
    with reads.inbox:
        task_status.started(reads)
        while True:
            await reads.inbox.wait()
            await _settle(reads, [message.reply for message in reads.inbox.drain()])


async def _settle(reads: Reads, waiting: list[Reply[None]]) -> None:
    """Ask raft for one read index for all waiting reads, and answer them together."""
    refusal: EtcdError | None = RequestTimeout()
    try:
        with trio.move_on_after(reads.timeout):
            index = await _read_index(reads)
            if index > reads.apply_actor.applier.store.backend.applied_index:
                await reads.apply_actor.wait_applied(index)
            refusal = None
    except EtcdError as error:
        refusal = error
        reads.failed += 1
        reads.log.warning("failed to get read index from Raft", error=str(error))
    except ActorStopped:
        refusal = Stopped()
    if isinstance(refusal, RequestTimeout):
        reads.slow += 1
        reads.log.warning(
            "timed out waiting for read index response (local node might have slow network)",
            timeout=show_duration(reads.timeout),
        )
    for reply in waiting:
        if refusal is None:
            reply.answer(None)
        else:
            reply.refuse(refusal)


async def _read_index(reads: Reads) -> int:
    """Ask raft for a read index, again after ATTEMPT_SECONDS if the question was lost on its way to
    the leader; without a leader, as soon as there is one."""
    while True:
        reads.asked += 1
        with trio.move_on_after(ATTEMPT_SECONDS) as waiting:
            try:
                return await reads.raft.read_index()
            except NoLeader:
                await reads.raft.wait_leader()
        if waiting.cancelled_caught:
            reads.log.warning(
                "waiting for ReadIndex response took too long, retrying",
                sent_request_id=reads.asked,
                retry_timeout=show_duration(ATTEMPT_SECONDS),
            )


async def run_long_reads(
    reads: Reads, *, task_status: trio.TaskStatus[Reads] = trio.TASK_STATUS_IGNORED
) -> None:
    """Run a task for each list; tasks take turns after each slice.  The lists of a connection
    without room share one task, and do not count as read."""
    places = trio.Semaphore(LONG_READS)
    with reads.long_inbox:
        task_status.started(reads)
        async with trio.open_nursery() as nursery:
            waiting: dict[Responder, deque[LongRead]] = {}
            while True:
                read: LongRead = await reads.long_inbox.receive()
                connection = read.call.connection
                if connection in waiting:
                    waiting[connection].append(read)
                elif connection.is_backlogged:
                    waiting[connection] = deque((read,))
                    nursery.start_soon(_read_with_room, connection, waiting, reads, places)
                else:
                    nursery.start_soon(_read, read, reads, places)


async def _read_with_room(
    connection: Responder,
    waiting: dict[Responder, deque[LongRead]],
    reads: Reads,
    places: trio.Semaphore,
) -> None:
    """Read the lists of a slow connection, one after the other."""
    queue = waiting[connection]
    try:
        while queue:
            if queue[0].reply.done:
                queue.popleft()
                continue
            await connection.wait_for_backlog()
            await _read(queue.popleft(), reads, places)
    except EtcdError as stalled:
        for read in queue:
            if not read.reply.done:
                read.reply.refuse(stalled)
    del waiting[connection]


async def _read(read: LongRead, reads: Reads, places: trio.Semaphore) -> None:
    """Read a list and hand it over, or refuse it."""
    cursor, call, reply = read.cursor, read.call, read.reply
    try:
        await call.connection.wait_for_backlog()  # answers sent in this step may have filled it
        async with places:
            began = trio.current_time()
            await read_through(lambda: not call.closed and cursor.step())
            took = trio.current_time() - began
            if took > reads.slow_seconds:
                reads.read_slowly(call, cursor, took)
            if not call.closed:
                read.finish(call, cursor)
        if not reply.done:
            reply.answer(None)
    except EtcdError as refusal:
        if not reply.done:
            reply.refuse(refusal)
