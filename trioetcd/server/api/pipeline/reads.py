"""Two actors: `reads` waits for read indexes, and `long-reads` reads long lists in slices.

Inbox     65,536 reads, and as many lists; their connections limit how many are open.
Waits on  raft, for a read index; mvcc, until that index is applied.
Restarts  yes: waiting reads fail.

A linearizable read on a member that is not the whole quorum requests a *read index* from raft:
once that index is applied here, the local state includes everything that was acknowledged before
the request.  Each request is an *attempt*, and its response serves all reads that arrived before
it was sent, but no later one.  A later read would lose up to a round trip by waiting for that
response, so it gets an attempt of its own at once.  When too many are open, the reads that arrive
share the next one.  A request may be lost, so it is repeated, but it may as well be slow, so it is
never abandoned.

Long lists are read in their clients' turns, each at its own revision.  They have passed their
connection's backlog before, so no list waits here for its client to read.
Source: Raft thesis §6.4; etcd server/etcdserver/v3_server.go (linearizableReadLoop).
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.apply.actor import MvccActor, WaitApplied
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.kernel import ActorStopped, Call, Inbox, Notice, Reply
from trioetcd.actors.mvcc.txn_cursor import Cursor
from trioetcd.actors.raft.actor import RaftActor, ReadIndex
from trioetcd.server.api.pipeline.clients import Client, Clients, FairLimiter
from trioetcd.server.api.pipeline.sliced_work import read_through
from trioetcd.wire.errors import (
    EtcdError,
    NoLeader,
    RequestTimeout,
    Stopped,
    TooManyRequests,
)
from trioetcd.wire.go import show_duration
from trioetcd.wire.grpc.server.service import UnaryCall
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import background_tasks

INBOX_CALLS = 65_536  # reads that arrive between two steps
LONG_READS = 8  # lists that are read concurrently, each with its response in memory; others wait
LISTS_AT_ONCE = 2  # of LONG_READS, for one client
OPEN_ATTEMPTS = 8  # requests for a read index that are under way at once, apart from retries
RETRY_SECONDS = 0.5  # after which a read index is requested again; etcd's
POLL_SECONDS = 0.02  # between attempts while there is no leader, or another actor's inbox is full


@dataclass(frozen=True, slots=True)
class CurrentRead(Call[None]):
    """A linearizable read, answered when the local state is current."""


@dataclass(frozen=True, slots=True)
class AttemptSucceeded(Notice):
    """Raft has returned a read index."""

    attempt: int
    index: int

    def merge(self, older: AttemptSucceeded) -> AttemptSucceeded:
        return self if self.attempt > older.attempt else older  # the later one serves more reads


@dataclass(frozen=True, slots=True)
class AttemptFailed(Notice):
    """Raft has rejected a request for a read index."""

    attempt: int
    error: BaseException

    def merge(self, older: AttemptFailed) -> AttemptFailed:
        return self if self.attempt > older.attempt else older


@dataclass(frozen=True, slots=True)
class LeaderKnown(Notice):
    """Raft has a new leader, so the next attempt need not wait."""


@dataclass(frozen=True, slots=True)
class ApplyWaitOver(Notice):
    """The awaited read index is applied, or the member is stopping."""


@dataclass(frozen=True, slots=True)
class LongRead(Call[None]):
    """A long list, answered when the connection has it, or the client has disconnected.

    Invariant: its cursor is open until then, and no longer.
    """

    cursor: Cursor
    call: UnaryCall
    client: Client
    finish: Callable[[UnaryCall, Cursor], None]  # responds


class Reads:
    """Handle of both actors."""

    def __init__(
        self,
        raft: RaftActor,
        mvcc: MvccActor,
        clients: Clients,
        timeout: float,
        log: Log,
        list_finished: Callable[[UnaryCall, Cursor, float], None],
        *,
        inline_steps: bool,
    ) -> None:
        """`timeout` is for one read, in seconds; `list_finished` gets the time a long list took."""
        self.log = log
        self.attempts = 0  # requests for a read index; an attempt's number is never reused
        self.inbox = Inbox("reads", calls=INBOX_CALLS, inline_steps=inline_steps)
        self.long_inbox = Inbox("long-reads", calls=INBOX_CALLS)
        self.clients = clients
        self.raft = raft
        self.mvcc = mvcc
        self.timeout = timeout
        self.list_finished = list_finished
        self.open_lists = 0  # being read, or waiting for a slot
        self.slow = 0  # read indexes that timed out
        self.failed = 0  # read indexes that raft refused

    async def current(self) -> None:
        """Wait until the local state includes all that was acknowledged before this call.

        Raises:
            EtcdError: the request timeout has passed, too many reads wait, or the member stops.
        """
        if self.raft.status.reads_open:
            return
        reply: Reply[None] = Reply()
        self.ask(reply)
        await reply.wait()

    def ask(self, reply: Reply[None]) -> None:
        """Like `current`, with a reply instead of waiting.  The reply may be given at once."""
        if not self.inbox.try_send(CurrentRead(reply=reply), inline=True):
            reply.refuse(Stopped() if self.inbox.closed else TooManyRequests())

    async def leader_applied(self) -> None:
        """If this member leads, wait until it has applied all that it has committed.

        A follower may apply an entry, and respond to its client, before the leader has applied it.
        Unlike `current`, this wait needs no quorum.

        Raises:
            RequestTimeout, Stopped.
        """
        if not self.is_lagging_leader:
            return
        try:
            with trio.fail_after(self.timeout):
                await self.mvcc.wait_applied(self.raft.status.commit_index)
        except trio.TooSlowError:
            raise RequestTimeout from None
        except ActorStopped:
            raise Stopped from None

    @property
    def is_lagging_leader(self) -> bool:
        """Whether `leader_applied` would wait."""
        status = self.raft.status
        return status.is_leader and not self.has_applied(status.commit_index)

    def has_applied(self, index: int) -> bool:
        return index <= self.mvcc.applier.store.backend.applied_index

    def read(
        self, cursor: Cursor, call: UnaryCall, finish: Callable[[UnaryCall, Cursor], None]
    ) -> None:
        """Queue a long list; `finish` gets it when it is complete.  Never waits.

        The cursor is closed here, in the step in which the call is answered or its client gives up.
        """
        client = self.clients.of(call.context)
        self.open_lists += 1

        def end() -> None:
            self.open_lists -= 1
            call.on_close = None
            cursor.close()

        def refuse(error: BaseException) -> None:
            end()
            call.refuse(error if isinstance(error, EtcdError) else Stopped())

        reply: Reply[None] = Reply(lambda _: end(), refuse)
        call.on_close = partial(reply.answer, None)
        if not self.long_inbox.try_send(LongRead(cursor, call, client, finish, reply=reply)):
            reply.refuse(Stopped() if self.long_inbox.closed else TooManyRequests())


async def run_reads(
    reads: Reads, *, task_status: trio.TaskStatus[Reads] = trio.TASK_STATUS_IGNORED
) -> None:
    with reads.inbox:
        async with background_tasks(partial(_announce_leaders, reads)):
            task_status.started(reads)
            await reads.inbox.serve(_PendingReads(reads))


async def _announce_leaders(reads: Reads) -> None:
    while True:
        await reads.raft.leader_waiters.park()
        if reads.raft.status.leader:
            reads.inbox.notify(LeaderKnown())


@dataclass(slots=True)
class _Batch:
    """Reads that arrived together."""

    replies: list[Reply[None]]
    deadline: float
    first_attempt: int  # the first that is sent after they arrived; earlier ones may be stale
    index: int = 0  # their read index, once it is known

    def refuse(self, error: EtcdError) -> None:
        for reply in self.replies:
            reply.refuse(error)


class _PendingReads:
    """State of the `reads` actor.

    Invariant: both queues are in the order of arrival, and `_applying` has the older batches.
    """

    def __init__(self, reads: Reads) -> None:
        self._reads = reads
        self._unconfirmed: deque[_Batch] = deque()  # wait for a read index
        self._applying: deque[_Batch] = deque()  # wait until their read index is applied
        self._awaits_apply = False  # a `WaitApplied` is outstanding
        self._answered = reads.attempts  # no response is expected to this attempt or earlier ones
        self._paused_until = -math.inf  # after a failure, no attempt is sent before this time
        self._retry_at = math.inf  # when the latest attempt counts as lost
        self._warn_at = math.inf  # when to log that raft does not respond
        self._log_timeout_at = -math.inf  # timeouts are logged once per request timeout

    @property
    def deadline(self) -> float:
        """When the next step is due without a message."""
        oldest = self._applying or self._unconfirmed
        deadline = oldest[0].deadline if oldest else math.inf
        if self._applying and not self._awaits_apply:
            deadline = min(deadline, trio.current_time() + POLL_SECONDS)
        return min(deadline, self._send_at, self._warn_at) if self._unconfirmed else deadline

    @property
    def _send_at(self) -> float:
        """The time of the next attempt, while there are unconfirmed reads."""
        attempts = self._reads.attempts
        open_attempts = attempts - self._answered
        is_covered = open_attempts > 0 and self._unconfirmed[-1].first_attempt <= attempts
        if is_covered or open_attempts >= OPEN_ATTEMPTS:
            return self._retry_at
        return self._paused_until

    def step(self, messages: Sequence[object]) -> None:
        now = trio.current_time()
        arrived = []
        for message in messages:
            match message:
                case CurrentRead(reply=reply):
                    arrived.append(reply)
                case AttemptSucceeded(attempt=attempt, index=index):
                    self._confirm(attempt, index, now)
                case AttemptFailed(attempt=attempt, error=error):
                    self._fail(attempt, error, now)
                case LeaderKnown():
                    self._paused_until = -math.inf
                case ApplyWaitOver():
                    self._awaits_apply = False
        if arrived:
            self._enqueue(arrived, now)
        self._expire(now)
        self._respond()
        if self._unconfirmed:
            self._request_index(now)

    def _enqueue(self, replies: list[Reply[None]], now: float) -> None:
        if not self._unconfirmed:
            self._warn_at = now + RETRY_SECONDS
        reads = self._reads
        self._unconfirmed.append(_Batch(replies, now + reads.timeout, reads.attempts + 1))

    def _request_index(self, now: float) -> None:
        reads = self._reads
        if now >= self._warn_at:
            self._warn_at = now + RETRY_SECONDS
            reads.log.warning(
                "waiting for ReadIndex response took too long, retrying",
                sent_request_id=reads.attempts,
                retry_timeout=show_duration(RETRY_SECONDS),
            )
        if now < self._send_at:
            return
        self._retry_at = now + RETRY_SECONDS
        attempt = reads.attempts = reads.attempts + 1
        reply: Reply[int] = Reply(
            lambda index: reads.inbox.notify(AttemptSucceeded(attempt, index), inline=True),
            lambda error: reads.inbox.notify(AttemptFailed(attempt, error)),
        )
        if not reads.raft.inbox.try_send(ReadIndex(reply=reply), inline=reads.raft.is_quiet):
            self._pause(now)

    def _pause(self, now: float) -> None:
        """The latest attempt has failed: send the next one a little later."""
        self._answered, self._paused_until = self._reads.attempts, now + POLL_SECONDS

    def _served_by(self, attempt: int) -> Iterator[_Batch]:
        """Remove the batches that arrived before this attempt was sent."""
        while self._unconfirmed and self._unconfirmed[0].first_attempt <= attempt:
            yield self._unconfirmed.popleft()

    def _confirm(self, attempt: int, index: int, now: float) -> None:
        self._warn_at = now + RETRY_SECONDS
        self._answered = max(self._answered, attempt)
        for batch in self._served_by(attempt):
            batch.index = index
            self._applying.append(batch)

    def _fail(self, attempt: int, error: BaseException, now: float) -> None:
        reads = self._reads
        if attempt != reads.attempts:
            return  # a later attempt serves the same reads
        self._pause(now)
        if isinstance(error, NoLeader):
            return
        refusal = error if isinstance(error, EtcdError) else Stopped()
        if not isinstance(refusal, Stopped):
            reads.failed += 1
            reads.log.warning("failed to get read index from Raft", error=str(error))
        for batch in self._served_by(attempt):
            batch.refuse(refusal)

    def _respond(self) -> None:
        """Answer the reads whose index is applied, and wait for the index of the next ones."""
        reads, applying = self._reads, self._applying
        while applying and reads.has_applied(applying[0].index):
            for reply in applying.popleft().replies:
                reply.answer(None)
        if not applying or self._awaits_apply:
            return

        def over(_: object) -> None:
            reads.inbox.notify(ApplyWaitOver(), inline=True)

        call = WaitApplied(applying[0].index, reply=Reply(over, over))
        self._awaits_apply = reads.mvcc.inbox.try_send(call, inline=True)

    def _expire(self, now: float) -> None:
        reads = self._reads
        for batches in (self._applying, self._unconfirmed):
            while batches and batches[0].deadline <= now:
                batches.popleft().refuse(RequestTimeout())
                if now >= self._log_timeout_at:
                    self._log_timeout_at = now + reads.timeout
                    reads.slow += 1
                    reads.log.warning(
                        "timed out waiting for read index response "
                        "(local node might have slow network)",
                        timeout=show_duration(reads.timeout),
                    )


async def run_long_reads(
    reads: Reads,
    unreadable_row: Callable[[], EtcdError],
    *,
    task_status: trio.TaskStatus[Reads] = trio.TASK_STATUS_IGNORED,
) -> None:
    """`unreadable_row` reports damage, and returns the error for the list that has met it."""
    with reads.long_inbox:
        async with trio.open_nursery() as nursery:
            task_status.started(reads)
            await reads.long_inbox.serve(_LongReads(nursery, reads.list_finished, unreadable_row))


class _LongReads:
    """Runs a task for each list."""

    deadline = math.inf

    def __init__(
        self,
        nursery: trio.Nursery,
        finished: Callable[[UnaryCall, Cursor, float], None],
        unreadable_row: Callable[[], EtcdError],
    ) -> None:
        self._nursery = nursery
        self._finished = finished
        self._unreadable_row = unreadable_row
        self._slots = FairLimiter(LONG_READS, LISTS_AT_ONCE, both_ends=True)

    def step(self, messages: list[LongRead]) -> None:
        for read in messages:
            self._nursery.start_soon(self._read, read)

    async def _read(self, read: LongRead) -> None:
        cursor, call, reply = read.cursor, read.call, read.reply
        try:
            async with self._slots.slot(read.client):
                if not reply.done:
                    began = trio.current_time()
                    await read_through(
                        lambda: not call.closed and cursor.step(), read.client, "reads"
                    )
                    self._finished(call, cursor, trio.current_time() - began)
                if not call.closed:
                    read.finish(call, cursor)
        except (EtcdError, DatabaseDamaged) as error:
            refusal = error if isinstance(error, EtcdError) else self._unreadable_row()
            if not reply.done:
                reply.refuse(refusal)
        if not reply.done:
            reply.answer(None)
