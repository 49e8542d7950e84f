"""`sync_endpoints`: keeps a client's endpoints in step with the cluster's member list.

A task reads the list every few seconds, and sooner when a connection has to be replaced.  It adds
an endpoint for each learned address, and removes those of forgotten ones.  Every channel asks each
of its new connections for the cluster's id before any call, login or probe can use it.
`known_cluster.py` makes the decisions.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

import trio

from trioetcd.client.errors import log
from trioetcd.client.transport.endpoints import Endpoints, Server, decoded
from trioetcd.client.transport.known_cluster import NO_ID, KnownCluster
from trioetcd.client.transport.nursery import logging_failures
from trioetcd.client.transport.remedies import interrupt_calls, serves
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.grpc.client.connection import ChannelConnection
from trioetcd.wire.grpc.client.errors import CLOSED, ChannelClosed, Unavailable
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.grpc.health_probe import EMPTY_RANGE, HAS_LEADER, MEMBERS_PATH, MEMBERS_PROBE
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address
from trioetcd.wire.pb.etcdserverpb import MemberListResponse, WatchResponse

SYNC_SECONDS = 5.0  # between two member lists
SOONEST_SECONDS = 0.5  # the same, after an outage or a new connection
REFUSED_SECONDS = 60.0  # the same, after a refusal such as a wrong password
RESPONSE_SECONDS = 5.0  # for a server to show its id, or to list the members
DRAIN_SECONDS = 10.0  # for the writes that are open at a forgotten address

# Recent servers want a login for the member list and the status.  But all of them reject a watch
# of an empty range with a response that has the cluster's id, also without a login or a leader.
_WATCH = "/etcdserverpb.Watch/Watch"
_EMPTY_WATCH = b"\x0a\x06\x0a\x01%b\x12\x01%b" % EMPTY_RANGE  # create_request: key, range_end
_FORGOTTEN = "it has left the member list"
_FOREIGN = "the server belongs to another cluster"
_NAMELESS = "the server has not shown the id of its cluster"


class CheckedChannel(Channel):
    """A channel whose connections, including trial connections, lead to the client's cluster."""

    def __init__(self, sync: EndpointSync, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._sync = sync
        self._scope = trio.CancelScope()
        self._is_forgotten = False

    async def run(self) -> None:
        with self._scope:
            await super().run()

    async def _new_connection(self) -> ChannelConnection:
        if not self._failures:  # an address that stays dead is no news
            self._sync.is_due.set()
        connection = await super()._new_connection()
        try:
            shown_id = await _cluster_id(connection)
            if self._is_forgotten:
                raise self._unavailable(_FORGOTTEN)
            if not self._sync.known.admits(self.address, shown_id):
                raise self._unavailable(_NAMELESS if shown_id == NO_ID else _FOREIGN)
        except BaseException as error:
            connection.close(CLOSED)
            if isinstance(error, EtcdError):  # `run` survives only this class
                raise Unavailable(error.text, maybe_sent=False) from error
            raise
        return connection

    async def usable_connection(self, wait_for_ready: bool = False) -> ChannelConnection:
        try:
            return await super().usable_connection(wait_for_ready)
        except ChannelClosed:
            if self._is_forgotten:  # the client is still open, so the caller has to go elsewhere
                raise self._unavailable(_FORGOTTEN) from None
            raise

    def forget(self) -> None:
        """Send reads, watches and renewals elsewhere, and let the open writes finish."""
        self._is_forgotten = True
        interrupt_calls(self, _FORGOTTEN, also_writes=False)
        if self._connection is not None:
            self._connection.retire()

    async def close_when_drained(self) -> None:
        await trio.sleep(DRAIN_SECONDS)
        self.interrupt(lambda path, metadata: True, str(self._unavailable(_FORGOTTEN)))
        self._scope.cancel()

    def _unavailable(self, why: str) -> Unavailable:
        return Unavailable(f"{self.address} is not used: {why}", maybe_sent=False)


async def _cluster_id(connection: ChannelConnection) -> int:
    """Ask without a token.  NO_ID means that the server declines; an outage raises EtcdError."""
    with trio.move_on_after(RESPONSE_SECONDS), suppress(trio.BrokenResourceError):
        if connection.protocol.has_capacity():
            try:
                async with connection.stream(_WATCH, (), inf) as stream:
                    stream.send_nowait(_EMPTY_WATCH)
                    return decoded(WatchResponse, await stream.receive() or b"").header.cluster_id
            except EtcdError as error:
                if classify(error).is_transient:
                    raise
                return NO_ID
    raise Unavailable(_NAMELESS, maybe_sent=False)


class EndpointSync:
    """The task that reads the member list, and the channels of the learned addresses."""

    def __init__(
        self, known: KnownCluster, arguments: Callable[[Address], tuple[Any, ...]]
    ) -> None:
        """`arguments` returns those of the `Channel` to an address."""
        self.known = known
        self.is_due = trio.Event()
        self._arguments = arguments
        self._learned: dict[Address, CheckedChannel] = {}

    def channel(self, address: Address) -> CheckedChannel:
        return CheckedChannel(self, *self._arguments(address))

    def start(self, endpoints: Endpoints) -> None:
        """Begin with the addresses that the parent of a forked process has learned."""
        self._endpoints = endpoints
        self._apply()
        endpoints.start_soon(self._run)

    @trio.lowlevel.enable_ki_protection  # Ctrl-C must reach the program's own code
    async def _run(self) -> None:
        while not self._endpoints.lifetime.is_closed:
            self.is_due, pause = trio.Event(), REFUSED_SECONDS
            with logging_failures():  # of a `password` function
                pause = await self._sync()
            await trio.sleep(SOONEST_SECONDS)
            with trio.move_on_after(pause - SOONEST_SECONDS):
                await self.is_due.wait()

    async def _sync(self) -> float:
        """Read the list once, and return the seconds until the next time."""
        endpoints = self._endpoints
        try:
            endpoint = await endpoints.choose()
            await endpoint.channel.connected()
        except EtcdError:
            if self.known.note_unreachable():
                log.warning("the cluster is gone, so the client uses the new one at its URLs")
                self._apply()
            return SOONEST_SECONDS
        try:
            await endpoints.logged_in(partial(self._read_list, endpoint))
        except EtcdError as error:
            if classify(error).is_transient or endpoints.passes_over(error):
                return SOONEST_SECONDS
            if not endpoints.lifetime.is_closed:
                log.warning("cannot read the member list for `sync_endpoints`: %s", error)
            return REFUSED_SECONDS
        return SYNC_SECONDS

    async def _read_list(self, endpoint: Server, token: Headers) -> None:
        channel, source = endpoint.channel, endpoint.channel.address
        assert isinstance(channel, Channel)

        async def members() -> MemberListResponse:
            connection, fields = await channel.usable_connection(), HAS_LEADER + token
            response = await endpoint.call(connection, MEMBERS_PATH, MEMBERS_PROBE, fields, False)
            return decoded(MemberListResponse, response)

        with trio.move_on_after(RESPONSE_SECONDS):
            response = await members()
            if self.known.learned_after(response, source) != self.known.learned:
                # etcd 3.4 ignores the request for a linearizable list.  A removed or partitioned
                # member must not make us forget the others, so it has to pass a probe first.
                if not await serves(await channel.usable_connection()):
                    raise Unavailable("the member list may be stale", maybe_sent=False)
                response = await members()
            self.known.note_list(response, source)
            self._apply()
            return
        raise Unavailable("the member list has not arrived in time", maybe_sent=True)

    def _apply(self) -> None:
        """Give the client an endpoint for each learned address, and for no forgotten one."""
        endpoints, old = self._endpoints, self._learned
        self._learned = {}
        for address in self.known.learned:
            channel = old.pop(address, None)
            if channel is None:
                channel = self.channel(address)
                endpoints.add(channel)
                endpoints.start_soon(channel.run)
                log.info("learned the endpoint %s", address)
            self._learned[address] = channel
        for address, channel in old.items():
            endpoints.remove(channel)
            channel.forget()
            endpoints.start_soon(channel.close_when_drained)
            log.info("forgot the endpoint %s", address)
