"""Puts a proxy together: its services, its background tasks and its ports.

The proxy has no state that a client cannot restore by reconnecting, so it restarts no task:
an error in a call's handler fails that call, and an error in any other task ends the proxy.
"""

import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio

from trioetcd.grpc_proxy.discovery import MEMBER_LIST, Advertisement, synchronize_endpoints
from trioetcd.grpc_proxy.forwarding import Requests, forwarded_methods
from trioetcd.grpc_proxy.pages import MemberMetrics, Pages
from trioetcd.grpc_proxy.renewals import Renewals
from trioetcd.grpc_proxy.upstream import Upstream
from trioetcd.grpc_proxy.watches.feeds import Feeds
from trioetcd.grpc_proxy.watches.service import watch_method
from trioetcd.server.api.pages.origin_policy import OriginPolicy
from trioetcd.server.node.ports import Answers, make_port
from trioetcd.wire.grpc.client.channel import Backoff, Channel, ChannelOptions
from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http2.limits import MAX_STREAMS, KeepAlive, Limits
from trioetcd.wire.net.network import Address, Network
from trioetcd.wire.origins import Origins
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import background_tasks, outer_nursery
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS

REQUEST_BYTES = 4 << 20  # that a port reads at least; grpc-go's limit
RECONNECT = Backoff(most=1.0)  # all clients wait during this pause


@dataclass(frozen=True, kw_only=True)
class ProxySettings:
    """The flags of `grpc-proxy start` describe these."""

    endpoints: Sequence[Address]
    sync_seconds: float = 0.0
    namespace: bytes = b""
    name: str = ""  # in the member list
    advertise_url: str = ""
    resolver_prefix: bytes = b""
    resolver_ttl: int = 0
    origins: Sequence[str] = ()
    send_bytes: int = 1_572_864
    receive_bytes: int = (1 << 31) - 1
    concurrent_streams: int = MAX_STREAMS
    keep_alive: KeepAlive = field(default_factory=KeepAlive)
    dial_keep_alive: ClientKeepAlive = field(default_factory=ClientKeepAlive)


@asynccontextmanager
async def open_proxy(
    settings: ProxySettings,
    network: Network,
    tls: ClientTLS | None,
    member_metrics: MemberMetrics,
    rng: random.Random,
    log: Log,
) -> AsyncIterator[Proxy]:
    """Run a proxy during the block; `tls` is for its secure endpoints.

    At the end, the ports drain while the connections to the cluster still work.
    """
    options = ChannelOptions(
        receive_bytes=settings.receive_bytes,
        keep_alive=settings.dial_keep_alive,
        backoff=RECONNECT,
        user_agent="trioetcd-grpc-proxy",
    )

    def new_channel(address: Address) -> Channel:
        return Channel(network, address, rng, tls if address.secure else None, options)

    async with outer_nursery() as cluster_side, background_tasks() as client_side:
        upstream = Upstream(settings.endpoints, new_channel, cluster_side, rng, log)
        if settings.sync_seconds > 0:
            cluster_side.start_soon(synchronize_endpoints, upstream, settings.sync_seconds, log)
        feeds = Feeds(upstream, settings.namespace, cluster_side)
        requests, registry = Requests(settings.namespace, settings.send_bytes), Registry()
        registry.origins = Origins(settings.origins)
        for method in forwarded_methods(upstream, requests):
            registry.add(method)
        registry.add(watch_method(upstream, feeds, requests))
        registry.add(Renewals(upstream, cluster_side).method)
        if settings.advertise_url:
            _advertise(settings, upstream, registry, client_side, log)
        pages = Pages(upstream, settings.namespace, feeds, registry, member_metrics)
        yield Proxy(settings, upstream, registry, pages, client_side, log)


def _advertise(
    settings: ProxySettings, upstream: Upstream, registry: Registry, nursery: trio.Nursery, log: Log
) -> None:
    prefix = settings.resolver_prefix and settings.namespace + settings.resolver_prefix + b"/"
    advertisement = Advertisement(upstream, settings.name, settings.advertise_url, prefix, log)
    registry.unary(MEMBER_LIST, advertisement.member_list)
    if prefix:
        nursery.start_soon(advertisement.register, settings.resolver_ttl)


@dataclass(frozen=True)
class Proxy:
    """A running proxy."""

    settings: ProxySettings
    upstream: Upstream
    registry: Registry
    pages: Pages
    _nursery: trio.Nursery
    _log: Log

    async def serve(
        self,
        listeners: Sequence[trio.abc.Listener[trio.abc.Stream]],
        tls: ServerTLS | None,
        unix_seconds: Callable[[], float],
        *,
        only_pages: bool = False,
    ) -> None:
        """Start a port, which runs until the proxy stops."""
        limits = Limits(
            message_bytes=max(self.settings.send_bytes, REQUEST_BYTES),
            concurrent_streams=self.settings.concurrent_streams,
        )
        registry = self.registry.without_methods() if only_pages else self.registry
        access = OriginPolicy(self.pages.handle, None, origins=self.settings.origins)
        answers = Answers(registry, access.handle, limits, self.settings.keep_alive, unix_seconds)
        await self._nursery.start(make_port(listeners, answers, tls, self._log).run)
