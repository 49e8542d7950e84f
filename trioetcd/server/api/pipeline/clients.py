"""Clients: what each has cost this member, and whose turn it is.

A client is a user where a token or a certificate names one, and otherwise a connection.  Trio runs
every runnable task in each pass of its loop, so a thousand lists with a task each would make every
pass a thousand slices long.  Long work therefore waits for `Client.turn`, which admits one slice in
a pass, from one client after the other.  Raft's messages, lease renewals, health probes and short
calls need no turn, so they wait for one slice at most.

Writes are shared by a window for each client; see `write_queues.py`.
"""

import math
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from heapq import nlargest
from itertools import cycle, islice

import trio

from trioetcd.wire.grpc.metadata import MONITOR_AGENT
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.net.network import Peer, host_of

MAX_CLIENTS = 4096  # that are remembered; beyond it, idle ones are forgotten, the oldest first
READ_SECONDS = 0.005  # of short reads from one chunk; the remaining ones take turns like lists
THROTTLED_SECONDS = 1.0  # of waiting for other programs; any client waits now and then
MAX_HOSTS, OTHER_HOSTS = 64, "other hosts"  # whose calls are counted apart, for one user
SHOWN_HOSTS = 3
_MONITOR = MONITOR_AGENT.encode()

type _Key = str | int | tuple[str | int]  # a user or a connection; in a tuple if it is a monitor


class Client:
    """One client's use of this member.  The counters start when the client is first seen."""

    __slots__ = (
        "_calls_by_host",
        "_clients",
        "_counted",
        "bytes",
        "calls",
        "delayed",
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
        self.delayed = 0.0  # seconds that it has waited for other programs, since `throttled_at`
        self.throttled_at = -math.inf  # when these last reached THROTTLED_SECONDS
        self.writing = 0  # cost of the writes that are proposed and not answered
        self.queued = 0  # bytes of the writes that are not proposed yet
        self.watch_streams = 0  # open ones
        self.waiting = 0  # tasks
        self.waiting_since = 0.0
        self._clients = clients
        # Calls are added to their host when the next connection takes over, not one by one.
        self._calls_by_host: dict[str, int] | None = None  # None: it has had only one connection
        self._counted = 0  # the part of `calls` that `_calls_by_host` has

    def change_peer(self, peer: Peer) -> None:
        """The following calls come from another connection."""
        by_host, host = self._calls_by_host or {}, host_of(self.peer.address)
        if len(by_host) >= MAX_HOSTS and host not in by_host:
            host = OTHER_HOSTS
        by_host[host] = by_host.get(host, 0) + self.calls - self._counted
        self._calls_by_host, self._counted, self.peer = by_host, self.calls, peer

    def origin(self) -> str:
        """Its only connection or host, or else its busiest hosts with their share of the calls."""
        if self._calls_by_host is None:
            return self.peer.address
        self.change_peer(self.peer)  # adds the calls of the present connection
        hosts = Counter(self._calls_by_host).most_common()
        if len(hosts) == 1:
            return hosts[0][0]
        shares = [f"{host} ({calls / (self.calls or 1):.0%})" for host, calls in hosts]
        return ", ".join(shares[:SHOWN_HOSTS] + ["…"] * (len(hosts) > SHOWN_HOSTS))

    @property
    def is_idle(self) -> bool:
        return not (self.writing or self.queued or self.watch_streams or self.waiting)

    @property
    def program(self) -> str:
        """The user, or else the host: one program, such as an API server, has many connections."""
        return self.user or host_of(self.peer.address)

    async def turn(self) -> None:
        """Wait until the caller may do one slice of long work, before its next `await`."""
        turns = self._clients.turns
        has_waited = await turns.acquire(self)
        try:
            if not has_waited:  # the previous slice may have run in this pass
                await trio.lowlevel.checkpoint()
        finally:
            turns.release(self)

    def note_delay(self, seconds: float, now: float) -> None:
        """It has waited for a slot that another program held."""
        self.delayed += seconds
        if self.delayed >= THROTTLED_SECONDS:
            self.delayed, self.throttled_at = 0.0, now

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


class Clients:
    """The clients of one member."""

    def __init__(self, user_of: Callable[[Context], str]) -> None:
        """`user_of` returns the name of a call's user, or an empty string."""
        self.turns = FairLimiter(1)
        self.own = Client(self, "", Peer())  # the member itself, and other members
        self.waited = 0.0  # sums over all clients, also forgotten ones
        self.refused = 0
        self._user_of = user_of
        self._forget_at = MAX_CLIENTS
        # A connection's key is the identity of its `Peer`: Unix sockets have no distinct addresses.
        self._known: dict[_Key, Client] = {}

    def of(self, context: Context) -> Client:
        """The client of a call."""
        return self.of_user(self._user_of(context), context, trio.current_time())

    def of_user(self, user: str, context: Context, now: float) -> Client:
        """Like `of`, for a caller that knows the user already."""
        agents = context.metadata.get("user-agent")
        is_monitor = agents[0].startswith(_MONITOR) if agents else False
        return self.named(user, context.peer, now, is_monitor)

    def named(self, user: str, peer: Peer, now: float, is_monitor: bool = False) -> Client:
        """The client of a user, or else of a connection.  Monitors are counted apart."""
        user = user or peer.common_name
        key: _Key = (user or id(peer),) if is_monitor else user or id(peer)
        client = self._known.get(key) or self._add(key, user, peer)
        client.seen_at = now
        if peer is not client.peer:
            client.change_peer(peer)
        return client

    def _add(self, key: _Key, user: str, peer: Peer) -> Client:
        known = self._known
        if len(known) >= self._forget_at:
            idle = (old for old, client in known.items() if client.is_idle)
            for old in list(islice(idle, MAX_CLIENTS // 8)):
                del known[old]
            self._forget_at = max(MAX_CLIENTS, len(known) + MAX_CLIENTS // 8)
        client = known[key] = Client(self, user, peer)
        return client

    @property
    def waiting(self) -> int:
        """The number of clients that have work waiting."""
        return sum(client.waiting > 0 for client in self._known.values())

    def heaviest(self, count: int, since: float) -> list[Client]:
        """The clients that have used the most time, among those active after `since`.

        Monitors would fill the list that they ask for, so they count only if they were limited.
        """
        known = (
            client
            for key, client in self._known.items()
            if not isinstance(key, tuple) or client.refused or client.throttled_at > since
        )
        active = (client for client in known if client.seen_at > since or not client.is_idle)
        return nlargest(count, active, key=lambda client: (client.used, client.calls))


class FairLimiter:
    """Like `trio.CapacityLimiter`, but clients take turns, however many tasks each has waiting.

    Invariant: while a slot is free, only clients that hold their maximum are waiting.
    """

    def __init__(
        self, slots: int, per_client: int | None = None, *, both_ends: bool = False
    ) -> None:
        """With `both_ends`, every other slot goes to the client that has asked last.

        Then no client waits for a whole crowd before it, and the crowd at most twice as long.
        """
        self._from_newest = cycle((both_ends, False))  # whether each next slot goes that way
        self._asked: dict[Client, None] = {}  # the keys of `_queues`; the latest to ask is last
        self._free = slots
        self._per_client = per_client or slots
        self._held: Counter[Client] = Counter()
        self._queues: dict[Client, dict[trio.Event, None]] = {}  # the next client first
        self._passed_at = 0.0  # when a slot last went to a waiting client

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
        self._asked[client] = self._asked.pop(client, None)  # moves it to the end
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
        """Return a slot, which as a rule goes to the client that has not had one for longest."""
        self._free += 1
        self._held[client] -= 1
        if not self._held[client]:
            del self._held[client]
        if client in self._queues:
            self._queues[client] = self._queues.pop(client)  # it has just had its turn
        for following in reversed(self._asked) if next(self._from_newest) else self._queues:
            if self._held[following] < self._per_client:
                granted = next(iter(self._queues[following]))
                self._dequeue(following, granted)
                self._take(following)
                self._note_delay(following, client)
                granted.set()
                return

    def _note_delay(self, client: Client, holder: Client) -> None:
        """Count the wait if another program has held the slot; the member itself has no address."""
        now = trio.current_time()
        if holder.peer.address and holder.program != client.program:
            client.note_delay(now - max(self._passed_at, client.waiting_since), now)
        self._passed_at = now

    def _take(self, client: Client) -> None:
        self._free -= 1
        self._held[client] += 1

    def _dequeue(self, client: Client, granted: trio.Event) -> None:
        del self._queues[client][granted]
        if not self._queues[client]:
            del self._queues[client], self._asked[client]
