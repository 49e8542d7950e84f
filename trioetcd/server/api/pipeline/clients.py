"""Clients: what each has cost this member, and whose turn it is.

A client is a user where a token or a certificate names one, and otherwise a connection.  Trio runs
every runnable task in each pass of its loop, so a thousand lists with a task each would make every
pass a thousand slices long.  Long work therefore waits for `Client.turn`, which admits one slice in
a pass, from one client after the other.  Raft's messages, lease renewals, health probes and short
calls need no turn, so they wait for one slice at most.

Writes are shared by a window for each client; see `write_queues.py`.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from heapq import nlargest
from itertools import islice

import trio

from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline.response_memory import ResponseMemory
from trioetcd.wire.errors import TooManyRequests
from trioetcd.wire.grpc.server.service import Context, UnaryCall
from trioetcd.wire.net.network import Peer

MAX_CLIENTS = 4096  # that are remembered; beyond it, idle ones are forgotten, the oldest first
ACTIVE_SECONDS = 5.0  # after its last call, for which others leave capacity for a client
RESERVE_CALLS = 4096  # of a client, beyond the limits that all clients share
MAX_PAUSE = 0.1  # seconds, of `Client.pause_while`
# Passes of the loop between two slices.  A short call may need as many, and would otherwise wait
# for a slice in each.
SHARED_PASSES = 8
SHARED_PASSES_SECONDS = 0.0003  # for all of them: busy passes must not starve long work
LONG_SLICE_SECONDS = 0.002  # after such a slice, short calls may have half as much time
POLL_SECONDS, MAX_POLL_SECONDS = 0.001, 0.003  # while they wait for other members
# Of short reads from one chunk; the remaining ones take turns like long lists.
SHARED_READ_SECONDS, LONE_READ_SECONDS = 0.002, 0.02

Release = Callable[[], None]


class Client:
    """One client's use of this member.  The counters start when the client is first seen."""

    __slots__ = (
        "_clients",
        "_paused",
        "bytes",
        "calls",
        "in_reserve",
        "list_responses",
        "lists",
        "peer",
        "queued",
        "refused",
        "seen_at",
        "throttled_at",
        "used",
        "user",
        "waited",
        "waiting",
        "waiting_since",
        "watch_streams",
        "write_responses",
        "writing",
    )

    def __init__(self, clients: Clients, user: str, peer: Peer) -> None:
        self.user = user  # empty: the client is a connection
        self.peer = peer  # of its latest call
        self.calls = 0
        self.bytes = 0  # of requests, and of lists, snapshots and events that it was sent
        self.used = 0.0  # seconds of work
        self.waited = 0.0  # seconds during which any of its work waited
        self.refused = 0  # calls, because its queue was full
        self.seen_at = -math.inf
        self.throttled_at = -math.inf  # when it last waited for the sake of other clients
        self.lists = 0  # open ones
        self.writing = 0  # cost of the writes that are proposed and not answered
        self.queued = 0  # bytes of memory, of the writes that are not proposed yet
        self.in_reserve = 0  # calls; see `Clients.use_reserve`
        self.list_responses = ResponseMemory()
        self.write_responses = ResponseMemory()  # apart, so that a long list delays no update
        self.watch_streams = 0  # open ones
        self.waiting = 0  # tasks
        self.waiting_since = 0.0
        self._clients = clients
        self._paused: trio.lowlevel.ParkingLot | None = None

    @property
    def is_idle(self) -> bool:
        work = self.lists or self.writing or self.queued or self.watch_streams or self.waiting
        memory = self.in_reserve or self.list_responses.bytes or self.write_responses.bytes
        return not (work or memory)

    async def turn(self) -> None:
        """Wait until the caller may do one slice of long work, before its next `await`."""
        clients = self._clients
        has_waited = await clients.turns.acquire(self)
        try:
            if not has_waited:  # the previous slice may have run in this pass
                await trio.lowlevel.checkpoint()
            await self.give_way()
        finally:
            clients.turns.release(self)

    async def give_way(self) -> None:
        await self._clients.let_short_calls_pass(self)

    async def pause_while(self, condition: Callable[[], bool]) -> None:
        """Wait while `condition` holds, for MAX_PAUSE at most.  `progressed` rechecks it."""
        if not condition():
            return
        if self._paused is None:
            self._paused = trio.lowlevel.ParkingLot()
        self.begin_wait()
        try:
            with trio.move_on_after(MAX_PAUSE):
                while condition():
                    await self._paused.park()
        finally:
            self.end_wait()

    async def pause(self, seconds: float) -> None:
        """Wait for the sake of other clients, for MAX_PAUSE at most."""
        with trio.move_on_after(seconds):
            await self.pause_while(lambda: True)

    def progressed(self) -> None:
        """Some of the client's work is complete."""
        if self._paused:
            self._paused.unpark_all()

    def proposes(self, cost: int) -> None:
        """Writes of this cost go to raft."""
        self.writing += cost
        self._clients.writing += cost

    def wrote(self, cost: int, seconds: float) -> None:
        """Writes of this cost are answered; applying them took `seconds`."""
        self.writing -= cost
        self._clients.writing -= cost
        self.used += seconds
        if self._paused:
            self.progressed()

    def note_refusal(self, calls: int = 1) -> None:
        self.refused += calls
        self._clients.refused += calls

    def begin_wait(self) -> None:
        if not self.waiting:
            self.waiting_since = trio.current_time()
        self.waiting += 1

    def end_wait(self) -> None:
        now, clients = trio.current_time(), self._clients
        self.waited += now - self.waiting_since
        clients.waited += now - self.waiting_since
        self.waiting, self.waiting_since = self.waiting - 1, now
        if clients.is_contended(now):
            self.throttled_at = now


class Clients:
    """The clients of one member."""

    def __init__(self, user_of: Callable[[Context], str], status: RaftStatus) -> None:
        """`user_of` returns the name of a call's user, or an empty string."""
        self.turns = FairLimiter(1)
        self.own = Client(self, "", Peer())  # the member itself, and other members
        self.waited = 0.0  # sums over all clients, also forgotten ones
        self.writing = 0
        self.refused = 0
        self.awaits_lessor = False  # renewals are under way
        self._user_of = user_of
        self._status = status
        self._forget_at = MAX_CLIENTS
        self._latest_turn = self.own, 0.0  # its client, and the time that it had used before
        # A connection's key is the identity of its `Peer`: Unix sockets have no distinct addresses.
        self._known: dict[str | int, Client] = {}
        self._latest: Client | None = None
        self._other_seen_at = -math.inf  # of the client before `_latest`

    def of(self, context: Context) -> Client:
        """The client of a call."""
        return self.named(self._user_of(context), context.peer, trio.current_time())

    def named(self, user: str, peer: Peer, now: float) -> Client:
        """Like `of`, for a caller that knows the user already."""
        user = user or peer.common_name
        client = self._known.get(user or id(peer)) or self._add(user, peer)
        if client is not self._latest:
            if self._latest is not None:
                self._other_seen_at = self._latest.seen_at
            self._latest = client
        client.peer, client.seen_at = peer, now
        return client

    def _add(self, user: str, peer: Peer) -> Client:
        known = self._known
        if len(known) >= self._forget_at:
            idle = (key for key, client in known.items() if client.is_idle)
            for key in list(islice(idle, MAX_CLIENTS // 8)):
                del known[key]
            self._forget_at = max(MAX_CLIENTS, len(known) + MAX_CLIENTS // 8)
        client = known[user or id(peer)] = Client(self, user, peer)
        return client

    def use_reserve(self, calls: list[UnaryCall]) -> Release | None:
        """Admit a client's calls although a limit for all clients is reached.

        Returns the function to call when they are over.  If the client has RESERVE_CALLS already,
        they are refused instead.  So only a client that has a share in the overload is refused.
        """
        client, count = self.of(calls[-1].context), len(calls)
        if client.in_reserve >= RESERVE_CALLS:
            client.note_refusal(count)
            for call in calls:
                call.refuse(TooManyRequests())
            return None
        client.in_reserve += count

        def release() -> None:
            client.in_reserve -= count

        return release

    def is_contended(self, now: float, seconds: float = ACTIVE_SECONDS) -> bool:
        """Whether more than one client has called in these seconds, or any at another member."""
        return now - max(self._other_seen_at, self._status.others_called_at) < seconds

    async def let_short_calls_pass(self, client: Client) -> None:
        """Pause between two slices of `client` while calls of others are under way."""
        now = trio.current_time()
        previous, used_before = self._latest_turn
        took = previous.used - used_before
        was_long = took > LONG_SLICE_SECONDS and self.is_contended(now)
        for _ in range(SHARED_PASSES):
            if not was_long and not self._has_short_calls(client, now):
                break
            await trio.lowlevel.checkpoint()
            if trio.current_time() > now + SHARED_PASSES_SECONDS:
                break
        while was_long and self._has_short_calls(client, now):
            if trio.current_time() > now + min(took / 2, MAX_POLL_SECONDS):
                break
            await trio.sleep(POLL_SECONDS)
        self._latest_turn = client, client.used

    def _has_short_calls(self, client: Client, now: float) -> bool:
        if self.writing > client.writing:
            return True
        status = self._status
        is_raft_busy = status.awaits_read_index or (status.unapplied > 0 and not client.writing)
        return (is_raft_busy or self.awaits_lessor) and self.is_contended(now)

    def read_seconds(self, now: float) -> float:
        """For how long one chunk's short reads may run without a turn."""
        return SHARED_READ_SECONDS if self.is_contended(now) else LONE_READ_SECONDS

    @property
    def waiting(self) -> int:
        """The number of clients that have work waiting."""
        return sum(client.waiting > 0 for client in self._known.values())

    def heaviest(self, count: int, since: float) -> list[Client]:
        """The clients that have used the most time, among those active after `since`."""
        known = self._known.values()
        active = (client for client in known if client.seen_at > since or not client.is_idle)
        return nlargest(count, active, key=lambda client: (client.used, client.calls))


class FairLimiter:
    """Like `trio.CapacityLimiter`, but clients take turns, however many tasks each has waiting.

    Invariant: while a slot is free, only clients that hold their maximum are waiting.
    """

    def __init__(self, slots: int, per_client: int | None = None) -> None:
        self._free = slots
        self._per_client = per_client or slots
        self._held: Counter[Client] = Counter()
        self._queues: dict[Client, dict[trio.Event, None]] = {}  # the next client first

    @asynccontextmanager
    async def slot(self, client: Client) -> AsyncIterator[None]:
        await self.acquire(client)
        try:
            yield
        finally:
            self.release(client)

    async def acquire(self, client: Client) -> bool:
        """Take a slot; return whether the caller had to wait.  If not, this is no checkpoint."""
        if self._free and self._held[client] < self._per_client:
            self._take(client)
            return False
        granted = trio.Event()
        self._queues.setdefault(client, {})[granted] = None
        client.begin_wait()
        try:
            await granted.wait()
        except BaseException:
            if granted.is_set():
                self.release(client)
            else:
                self._dequeue(client, granted)
            raise
        finally:
            client.end_wait()
        return True

    def release(self, client: Client) -> None:
        """Return a slot, which goes to the client that has not had one for longest."""
        self._free += 1
        self._held[client] -= 1
        if not self._held[client]:
            del self._held[client]
        if client in self._queues:
            self._queues[client] = self._queues.pop(client)
        for following, queue in self._queues.items():
            if self._held[following] < self._per_client:
                granted = next(iter(queue))
                self._dequeue(following, granted)
                self._take(following)
                granted.set()
                return

    def _take(self, client: Client) -> None:
        self._free -= 1
        self._held[client] += 1

    def _dequeue(self, client: Client, granted: trio.Event) -> None:
        del self._queues[client][granted]
        if not self._queues[client]:
            del self._queues[client]
