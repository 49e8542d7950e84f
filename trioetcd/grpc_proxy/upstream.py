"""The cluster behind the proxy: chooses a member, checks its health, and fails over.

All calls go to one member for as long as it is healthy.  So a client's serializable reads and new
watches see its earlier writes, as they would on a direct connection.
"""

from __future__ import annotations

import math
import random
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from enum import IntEnum

import trio

from trioetcd.actors.cluster.versions import is_below
from trioetcd.client.transport.endpoints import HAS_LEADER, decoded
from trioetcd.grpc_proxy.metadata import requires_leader
from trioetcd.wire.errors import (
    EtcdError,
    NoAnswer,
    NoLeader,
    NotSupportedForLearner,
    UserEmpty,
)
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.grpc.client.connection import ChannelConnection
from trioetcd.wire.grpc.client.errors import (
    NotGRPC,
    TimedOut,
    Unavailable,
)
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import background_tasks, move_on_when

CHECK_SECONDS = 1.0  # between two health checks of a healthy member
PROBE_SECONDS = 2.0  # for the response to a health check
RETRY_SECONDS = 0.1  # between two attempts after a failure
CONNECT_SECONDS = 10.0  # for which a call waits until any member can be reached
FAILOVER_SECONDS = 0.25  # for which a call that the member could not serve waits for another member
LEADERLESS_SECONDS = 3.0  # after which streams that require a leader end; etcd's default
DRAIN_SECONDS = 10.0  # for the open calls of an endpoint that was removed from the list
MAX_ATTEMPTS = 5  # of one call

_LEFT = "grpc-proxy: the proxy has stopped using this member"


class Health(IntEnum):
    """The result of a health check; a greater one is better."""

    UNREACHABLE = 0
    REFUSING = 1  # a learner, or a member with a damaged database or a full disk
    LEADERLESS = 2
    HEALTHY = 3


class Member:
    """One endpoint, and what the last health check has found."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.scope = trio.CancelScope()  # of the channel's tasks
        self.left = trio.Event()  # set and replaced when the proxy changes to another member
        self.health = Health.HEALTHY
        self.failure = ""
        # Whether its response to a progress request follows all earlier events; None: unknown.
        self.orders_progress: bool | None = None

    async def run(self) -> None:
        with self.scope:
            await self.channel.run()

    async def check(self) -> Health:
        self.health, self.failure = await self._probe()
        if self.health is Health.UNREACHABLE:
            self.orders_progress = None  # it may return with another release
        elif self.health is Health.HEALTHY and self.orders_progress is None:
            with suppress(EtcdError, ValueError):
                self.orders_progress = await self._has_ordered_progress()
        return self.health

    async def _probe(self) -> tuple[Health, str]:
        """Send an empty transaction, which reads nothing and is admitted like any other call."""
        try:
            await self._ask("/etcdserverpb.KV/Txn")
        except NoLeader as error:
            return Health.LEADERLESS, str(error)
        except (Unavailable, NotGRPC) as error:
            return Health.UNREACHABLE, str(error)
        except TimedOut as error:
            connection = self.channel.free_connection()
            if connection is not None and connection.silence < PROBE_SECONDS / 2:
                return self.health, self.failure  # the response waits behind other data
            return Health.UNREACHABLE, str(error)
        except (NoAnswer, NotSupportedForLearner) as error:
            return Health.REFUSING, str(error)
        except EtcdError:
            pass  # every member would respond like this, for example because it wants a user
        return Health.HEALTHY, ""

    async def _has_ordered_progress(self) -> bool:
        try:
            status = await self._ask("/etcdserverpb.Maintenance/Status")
        except UserEmpty:  # only recent releases want a user for this call
            return True
        return not is_below(decoded(etcdserverpb.StatusResponse, status).version, "3.5.13")

    async def _ask(self, path: str) -> bytes:
        return await self.channel.unary(path, b"", metadata=HAS_LEADER, timeout=PROBE_SECONDS)

    def leave(self) -> None:
        """End the streams that the proxy has here, and the calls that a silent member holds."""
        self.left.set()
        self.left = trio.Event()
        if self.health is Health.UNREACHABLE and (connection := self.channel.free_connection()):
            connection.close(_LEFT)


class Upstream:
    """The endpoints of the cluster.  `run` must be running."""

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
        self._suspected = trio.Event()  # the next health check is due at once
        self._leaderless_since = math.inf
        self._requiring_leader: dict[trio.CancelScope, None] = {}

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
                return await connection.call(path, request, metadata)
            except EtcdError as error:
                attempts += 1
                if attempts == MAX_ATTEMPTS or not await self._may_retry(error, is_write, left):
                    raise

    async def _may_retry(self, error: EtcdError, is_write: bool, left: trio.Event) -> bool:
        if not (classify(error).may_repeat(is_write) or isinstance(error, NotSupportedForLearner)):
            return False
        self._suspected.set()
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
                    self._suspected.set()
                    await member.left.wait()
            if trio.current_time() >= deadline:
                raise self._unavailable()

    def _unavailable(self) -> Unavailable:
        text = f"grpc-proxy: no endpoint is available: {self.current.failure or 'timed out'}"
        return Unavailable(text, maybe_sent=False)

    @asynccontextmanager
    async def stream(self, path: str, metadata: Headers) -> AsyncIterator[ClientStreamingCall]:
        """Open a stream at the current member.

        Raises:
            Unavailable: no member can be reached, or the proxy changes to another member.
        """
        stream = (await self._connection()).stream(path, metadata, _seconds_left())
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
        (await self._connection()).pass_slot_on()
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
            if requires_leader(context):
                if self.current.health is Health.LEADERLESS:
                    raise NoLeader
                self._requiring_leader[scope] = None
            try:
                yield
            finally:
                self._requiring_leader.pop(scope, None)
        if scope.cancelled_caught:
            raise NoLeader if self.current.health is Health.LEADERLESS else self._unavailable()

    # -- The choice of a member

    def _start(self, address: Address) -> Member:
        member = Member(self._new_channel(address))
        self._nursery.start_soon(member.run)
        return member

    def set_endpoints(self, addresses: Sequence[Address]) -> None:
        """Replace the candidates for a failover.  The current member stays among them."""
        old = self.members
        kept = dict.fromkeys([self.current.channel.address, *addresses])
        self.members = {one: old.pop(one) if one in old else self._start(one) for one in kept}
        for member in old.values():
            member.scope.deadline = trio.current_time() + DRAIN_SECONDS

    async def run(self) -> None:
        """Check the current member, and replace it if another one is better."""
        logged = None
        while True:
            self._suspected = trio.Event()
            if await self.current.check() is not Health.HEALTHY:
                await self._fail_over()
            self._check_leader()
            if logged != (self.current, self.current.health):
                logged = self.current, self.current.health
                self._log_state(self.current)
            await trio.sleep(RETRY_SECONDS)
            if self.current.health is Health.HEALTHY:
                with trio.move_on_after(CHECK_SECONDS - RETRY_SECONDS):
                    await self._suspected.wait()

    async def _fail_over(self) -> None:
        old = self.current
        others = [member for member in self.members.values() if member is not old]
        found = await ask_all(others, Member.check, until=lambda by: Health.HEALTHY in by.values())
        for member in self.members.values():
            if member in found and member.health > self.current.health:
                self.current = member
        if self.current is not old:
            self._log_state(old)
            old.leave()

    def _check_leader(self) -> None:
        now = trio.current_time()
        if self.current.health is not Health.HEALTHY:
            self._leaderless_since = min(self._leaderless_since, now)
        else:
            self._leaderless_since = math.inf
        if now - self._leaderless_since >= LEADERLESS_SECONDS:
            for scope in self._requiring_leader:
                scope.cancel()

    def _log_state(self, member: Member) -> None:
        endpoint = str(member.channel.address)
        if member.health is Health.HEALTHY:
            self._log.info("forwarding to endpoint", endpoint=endpoint)
        else:
            self._log.warning("endpoint is unhealthy", endpoint=endpoint, error=member.failure)


def _seconds_left() -> float:
    return trio.current_effective_deadline() - trio.current_time()


async def send(stream: ClientStreamingCall, message: bytes) -> None:
    """Like `send_nowait`, once the stream has capacity."""
    await stream.wait_for_room()
    send_nowait(stream, message)


def send_nowait(stream: ClientStreamingCall, message: bytes) -> None:
    """Send a message, unless the stream has ended: the task that reads it gets the reason."""
    with suppress(EtcdError, trio.BrokenResourceError):
        stream.send_nowait(message)
