"""The cluster behind the proxy: chooses a member, and fails over.

All calls go to one member for as long as it is healthy.  So a client's serializable reads and new
watches see its earlier writes, as they would on a direct connection.  The client's
`transport/health.py` judges the members.
"""

import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress

import trio

from trioetcd.actors.cluster.versions import is_below
from trioetcd.client.transport.channels import ServerChannel
from trioetcd.client.transport.endpoint import Endpoint
from trioetcd.client.transport.endpoints import decoded
from trioetcd.client.transport.health import Condition
from trioetcd.wire.errors import (
    EtcdError,
    NoLeader,
    NotSupportedForLearner,
    UserEmpty,
)
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.grpc.client.connection import ChannelConnection
from trioetcd.wire.grpc.client.errors import (
    Unavailable,
)
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.grpc.metadata import wants_leader
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import background_tasks, move_on_when

CHECK_SECONDS = 1.0  # between two probes of the current member, even without calls
STATUS_SECONDS = 2.0  # for a member to name its release
RETRY_SECONDS = 0.1  # between two attempts after a failure
CONNECT_SECONDS = 10.0  # for which a call waits until any member can be reached
FAILOVER_SECONDS = 0.25  # for which a call that the member could not serve waits for another member
LEADERLESS_SECONDS = 3.0  # after which streams that require a leader end; etcd's default
DRAIN_SECONDS = 10.0  # for the open calls of an endpoint that was removed from the list
MAX_ATTEMPTS = 5  # of one call

_STATUS = "/etcdserverpb.Maintenance/Status"
# The methods whose response shows that a majority works, whatever the request says.
_COMMITS = {"/etcdserverpb.KV/Put", "/etcdserverpb.KV/DeleteRange"}
_LEFT = "grpc-proxy: the proxy has stopped using this member"


class Member(Endpoint[Channel]):
    """One endpoint of the proxy."""

    def __init__(self, channel: Channel, upstream: Upstream) -> None:
        super().__init__(channel, upstream)
        self.scope = trio.CancelScope()  # of the channel's tasks
        self.left = trio.Event()  # set and replaced when the proxy changes to another member
        # Whether its response to a progress request follows all earlier events; None: unknown.
        self.orders_progress: bool | None = None

    async def run(self) -> None:
        with self.scope:
            await self.channel.run()

    async def learn_release(self) -> None:
        with suppress(EtcdError, ValueError):
            try:
                status = await self.channel.unary(_STATUS, b"", timeout=STATUS_SECONDS)
            except UserEmpty:  # only recent releases want a user for this call
                self.orders_progress = True
            else:
                version = decoded(etcdserverpb.StatusResponse, status).version
                self.orders_progress = not is_below(version, "3.5.13")

    def leave(self) -> None:
        """End the streams that the proxy has here."""
        self.left.set()
        self.left = trio.Event()


class Upstream:
    """The endpoints of the cluster."""

    def __init__(
        self,
        addresses: Sequence[Address],
        new_channel: Callable[[Address], Channel],
        nursery: trio.Nursery,
        rng: random.Random,
        log: Log,
    ) -> None:
        self._new_channel = new_channel
        self._nursery = nursery
        self._log = log
        self.members = {address: self._start(address) for address in dict.fromkeys(addresses)}
        self.current = self.members[rng.choice(addresses)]
        self._logged: tuple[str, Condition] | None = None
        self._leaderless_since = math.inf  # infinite while the current member serves, even slowly
        self._requiring_leader: dict[trio.CancelScope, None] = {}  # the blocks of `leader_check`
        self.current.want_probe()

    @property
    def is_congested(self) -> bool:
        """Whether the current member serves, and calls wait behind a transfer that advances."""
        return self.current.health.is_serving and self.current.channel.is_congested

    # -- Calls and streams

    async def call(
        self, path: str, request: bytes, metadata: Headers = (), is_write: bool = False
    ) -> bytes:
        """Make a unary call.  A write is repeated only if no member can have applied it.

        Raises:
            EtcdError: the member's response, or the reason why there is none.
        """
        attempts = 0
        while True:
            connection = self.current.channel.free_connection() or await self._connection()
            left = self.current.left
            try:
                return await self.current.call(
                    connection, path, request, metadata, needs_majority=path in _COMMITS
                )
            except EtcdError as error:
                attempts += 1
                if attempts == MAX_ATTEMPTS or not await self._may_retry(error, is_write, left):
                    raise

    async def _may_retry(self, error: EtcdError, is_write: bool, left: trio.Event) -> bool:
        """Whether a retry is safe, and may get another connection or another member.

        `left` is set once the proxy has left the member that has failed.
        """
        if not (classify(error).may_repeat(is_write) or isinstance(error, NotSupportedForLearner)):
            return False
        if isinstance(error, Unavailable):  # the connection has failed
            await trio.lowlevel.checkpoint()
            return True
        if len(self.members) > 1:
            with trio.move_on_after(FAILOVER_SECONDS):
                await left.wait()
        return left.is_set()

    async def _connection(self) -> ChannelConnection:
        """Wait for a connection to the current member, which the caller must use at once.

        Raises:
            Unavailable: no member can be reached.
        """
        deadline = trio.current_time() + CONNECT_SECONDS
        while True:
            member = self.current
            with trio.move_on_after(RETRY_SECONDS):  # then the member may be another one
                try:
                    connection = await member.channel.usable_connection()
                    if member is self.current:
                        return connection
                except EtcdError:
                    member.want_probe()
                    await member.left.wait()
            if trio.current_time() >= deadline:
                raise self._unavailable()

    def _unavailable(self) -> Unavailable:
        text = f"grpc-proxy: no endpoint is available: {self.current.health.reason or 'timed out'}"
        return Unavailable(text, maybe_sent=False)

    @asynccontextmanager
    async def stream(self, path: str, metadata: Headers) -> AsyncIterator[ClientStreamingCall]:
        """Open a stream at the current member.

        Raises:
            Unavailable: no member can be reached, or the proxy changes to another member.
        """
        stream = (await self._connection()).stream(path, metadata, _seconds_left())
        self.current.observe(stream)
        async with stream, move_on_when(self.current.left):
            yield stream
            return
        raise Unavailable(_LEFT, maybe_sent=True)

    @asynccontextmanager
    async def download(self, path: str, metadata: Headers) -> AsyncIterator[ClientStreamingCall]:
        """Open a stream on a connection of its own.  Raises EtcdError.

        A member limits the large responses on each connection, so downloads that their clients
        read slowly would delay the lists of all other clients.
        """
        (await self._connection()).pass_slot_on()  # only to wait until a member can be reached
        channel = self._new_channel(self.current.channel.address)
        async with background_tasks(channel.run):
            yield await channel.open_stream(path, metadata=metadata, timeout=_seconds_left())

    @contextmanager
    def leader_check(self, context: Context) -> Iterator[None]:
        """Apply the require-leader metadata to a stream that outlives failovers.

        Raises:
            NoLeader: the caller requires a leader, and no member that can be reached has one.
            Unavailable: it requires a leader, and no member serves.  Another proxy may do better.
        """
        with trio.CancelScope() as scope:
            if wants_leader(context.metadata):
                if self.current.health.condition is Condition.LEADERLESS:
                    raise NoLeader
                self._requiring_leader[scope] = None
            try:
                yield
            finally:
                self._requiring_leader.pop(scope, None)
        if scope.cancelled_caught:
            is_leaderless = self.current.health.condition is Condition.LEADERLESS
            raise NoLeader if is_leaderless else self._unavailable()

    # -- The choice of a member

    def _start(self, address: Address) -> Member:
        member = Member(self._new_channel(address), self)
        self._nursery.start_soon(member.run)
        return member

    def set_endpoints(self, addresses: Sequence[Address]) -> None:
        """Replace the candidates for a failover.  The current member stays among them."""
        old = self.members
        kept = dict.fromkeys([self.current.channel.address, *addresses])
        self.members = {one: old.pop(one) if one in old else self._start(one) for one in kept}
        for member in old.values():
            member.scope.deadline = trio.current_time() + DRAIN_SECONDS

    # -- As the `Owner` of the endpoints

    @property
    def endpoints(self) -> Iterable[Member]:
        return self.members.values()

    @property
    def probe_token(self) -> Headers:
        return ()  # the proxy has no user, and its certificate has no name

    def start_soon(self, task: Callable[[], Awaitable[None]]) -> None:
        self._nursery.start_soon(task)

    def on_health_update(self, endpoint: Endpoint[ServerChannel]) -> None:
        """Change to a better member if there is one, and keep probing the current one."""
        old, now = self.current, trio.current_time()
        if better := [one for one in self.endpoints if old.health.is_outdone_by(one.health, now)]:
            self._log_state()
            self.current = max(better, key=lambda one: one.health.condition)
            old.leave()
        elif endpoint is not old:
            return  # news of another member, which is no better than the current one
        if not old.health.is_serving:
            old.orders_progress = None  # it may return with another release
        if self.current.health.is_troubled:
            for member in self.endpoints:
                member.want_probe()
        elif self.current.orders_progress is None:
            self.start_soon(self.current.learn_release)
        self.current.want_probe(within=CHECK_SECONDS)
        self._check_leader()
        self._log_state()

    def on_reconnect(self, endpoint: Endpoint[ServerChannel], reason: str) -> None:
        address = str(endpoint.channel.address)
        self._log.warning("leaving the member behind endpoint", endpoint=address, error=reason)

    def _check_leader(self) -> None:
        """End the streams that require a leader, once no member has served for long enough."""
        now = trio.current_time()
        is_worse_than_slow = self.current.health.condition < Condition.SLOW
        if is_worse_than_slow:
            self._leaderless_since = min(self._leaderless_since, now)
        else:
            self._leaderless_since = math.inf
        if now - self._leaderless_since >= LEADERLESS_SECONDS:
            for scope in self._requiring_leader:
                scope.cancel()

    def _log_state(self) -> None:
        endpoint, health = str(self.current.channel.address), self.current.health
        if self._logged == (endpoint, health.condition):
            return
        self._logged = endpoint, health.condition
        if health.is_serving:
            self._log.info("forwarding to endpoint", endpoint=endpoint)
        else:
            self._log.warning("endpoint is unhealthy", endpoint=endpoint, error=health.reason)


def _seconds_left() -> float:
    return trio.current_effective_deadline() - trio.current_time()


async def send(stream: ClientStreamingCall, message: bytes) -> None:
    """Like `send_nowait`, once the stream has capacity."""
    await stream.wait_for_capacity()
    send_nowait(stream, message)


def send_nowait(stream: ClientStreamingCall, message: bytes) -> None:
    """Send a message, unless the stream has ended: the task that reads it gets the reason."""
    with suppress(EtcdError, trio.BrokenResourceError):
        stream.send_nowait(message)
