"""Opens a client: its channels, its credentials, and the tasks that run them.

async with trioetcd.open_client("http://127.0.0.1:2379") as client:
    await client.put("greeting", "hello")
"""

import os
import platform
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any
from urllib.parse import quote

import trio

from trioetcd.client.client import Client, timeout_seconds
from trioetcd.client.foreign_arguments import refusing_foreign_arguments
from trioetcd.client.seams import ClientSeams
from trioetcd.client.transport.channels import ServerChannel
from trioetcd.client.transport.credentials import Credentials, GivenToken
from trioetcd.client.transport.endpoint_sync import EndpointSync
from trioetcd.client.transport.endpoints import Endpoints, Retry
from trioetcd.client.transport.known_cluster import KnownCluster
from trioetcd.client.transport.nursery import IsolatingNursery, logging_failures
from trioetcd.client.transport.tracing import Tracing
from trioetcd.client.transport.urls import User, addresses_and_user
from trioetcd.process.signals import SignalReceiver
from trioetcd.process.trio_internals import keep_clock_running
from trioetcd.wire.grpc.client.channel import Backoff, Channel, ChannelOptions
from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive
from trioetcd.wire.http1.proxy import check_proxy, with_proxy
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.support.fork_guard import delaying_forks_while_busy
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.tasks import is_in_trio, outer_nursery
from trioetcd.wire.support.unentered import OPEN_CLIENT, explained
from trioetcd.wire.tls.factory import ClientTLS, TLSSettings

KEEP_ALIVE = ClientKeepAlive(interval=6.0, timeout=5.0)  # etcd requires at least 5 s between pings
BACKOFF = Backoff(most=1.0)  # shorter than a call's attempts, so that they find a returned server
OPTIONS = ChannelOptions(keep_alive=KEEP_ALIVE, backoff=BACKOFF, follows_certificate=True)


def with_process(options: ChannelOptions) -> ChannelOptions:
    """Name the host and the process in the user agent, by which members know a lock's holder."""
    host = quote(platform.node(), safe="", errors="replace") or "unknown"
    return replace(options, user_agent=f"{options.user_agent} ({host}; pid {os.getpid()})")


@refusing_foreign_arguments
@explained(OPEN_CLIENT)
@asynccontextmanager
async def open_client(
    *urls: str | Sequence[str],
    user: str = "",
    password: str | Callable[[], str] = "",
    token: str = "",
    tls: TLSSettings | None = None,
    allow_plain: bool = False,
    timeout: float | timedelta | None = None,  # noqa: ASYNC109 - for each later call
    retry: Retry | None = None,
    tracing: bool | Tracing = False,
    sync_endpoints: bool = False,
    _seams: ClientSeams | None = None,
) -> AsyncIterator[Client]:
    """Open a client of the cluster at these URLs for the duration of the `async with` block.

    Give the URLs as separate arguments, or as a list.  They may use `http`, `https`, `unix` or
    `unixs`.  The client connects at its first call, and honours `HTTPS_PROXY` and `NO_PROXY` as
    etcdctl does.

    `tls` sets the trusted CA and the client certificate for `https` URLs.  A bare `HOST:PORT` means
    `https` if `tls` is given, and `http` otherwise.  With `tls`, `http` URLs are rejected unless
    you set `allow_plain`, which is meant for a cluster that is migrating to TLS.

    To authenticate, give `user` and `password`, or put them into a URL in percent-encoded form, as
    in `http://web:secret@host:2379`.  `password` may also be a function, which is called for every
    login.  Alternatively, give a `token`, such as a JWT.

    `timeout` limits each request, including its retries, in seconds.  When the time is up, a read
    raises `CallTimeout`, and a write raises `NotApplied` or `MaybeApplied`.  All three are
    subclasses of `NoAnswer`.  The timeout does not limit the wait for a lock, a queue item or a
    watch event.

    With `tracing=True`, calls, waits for locks and runs of jobs make OpenTelemetry spans.  Give a
    `Tracing` instead to choose the tracer provider, or to let the spans show keys.

    With `sync_endpoints=True`, the client also uses the client URLs in the cluster's member list,
    which it reads every five seconds.  It always keeps the given URLs, and checks that a server
    belongs to the same cluster before it sends a password, a token or a call there.  Leave it off
    if the client must go through a proxy or a load balancer, which the members' URLs would bypass.

    An exception in the block propagates unchanged, without being wrapped in an ExceptionGroup.

    Raises:
        BadURL: a URL is malformed, or uses `http` although `tls` is set without `allow_plain`.  It
            is also raised if all URLs need a proxy and `HTTPS_PROXY` is unusable.
        TLSError: the certificates cannot be used.
        ImportError: `tracing` is set, and OpenTelemetry is not installed.
    """
    if not is_in_trio():
        raise RuntimeError("this client needs Trio: in an asyncio program, use trioetcd.aio")
    check_option_types(sync_endpoints, tls)
    seams = _seams or ClientSeams()
    rng = seams.rng or random.Random()
    addresses, login = addresses_and_user(
        urls, User(user, password), has_tls=tls is not None, allow_plain=allow_plain
    )
    credentials = _credentials_of(login)
    is_secure = any(address.secure for address in addresses)
    with delaying_forks_while_busy():  # both load libraries
        secure = ClientTLS(tls or TLSSettings(), NullLog()) if is_secure else None
        new_endpoints = endpoints_factory(tracing)
    options = seams.options or OPTIONS
    if seams.network is None:  # what a simulation sends must follow from its seed
        options = with_process(options)
    network = seams.network or with_proxy(RealNetwork(), os.environ)
    check_proxy(network, addresses)

    def arguments(address: Address) -> tuple[Any, ...]:
        return network, address, rng, secure if address.secure else None, options, logging_failures

    known = seams.known_cluster or KnownCluster(addresses)
    sync = EndpointSync(known, arguments) if sync_endpoints else None
    channels = [sync.channel(one) if sync else Channel(*arguments(one)) for one in addresses]
    identity = GivenToken(token) if token else credentials
    endpoints = new_endpoints(channels, rng, retry or Retry(), identity, timeout_seconds(timeout))
    async with _open_client_of(endpoints) as client:
        if sync:
            sync.start(endpoints)
        yield client


def open_channel_client(
    channel: ServerChannel, user: str, password: str, tracing: bool | Tracing = False
) -> AbstractAsyncContextManager[Client]:
    """Like `open_client`, with one channel that the caller has made."""
    credentials = _credentials_of(User(user, password))
    new_endpoints = endpoints_factory(tracing)
    return _open_client_of(new_endpoints([channel], random.Random(), Retry(), credentials))


def endpoints_factory(tracing: bool | Tracing) -> Callable[..., Endpoints]:
    """The constructor of `Endpoints`, with or without spans.  Raises TypeError or ImportError."""
    if not tracing:
        return Endpoints
    if not isinstance(tracing, bool | Tracing):
        raise TypeError(
            f"`tracing` must be True, False or a `trioetcd.client.Tracing`: {tracing!r}"
        )
    try:
        from trioetcd.client.transport.spans import TracedEndpoints
    except ImportError as error:
        from trioetcd.wire.support.extras import install_command

        raise ImportError(f"`tracing` needs OpenTelemetry: {install_command('tracing')}") from error
    return partial(TracedEndpoints, Tracing() if tracing is True else tracing)


def check_option_types(sync_endpoints: object, tls: object) -> None:
    """Raises TypeError for what other clients take: an interval, or a context of `ssl`."""
    if not isinstance(sync_endpoints, bool):
        raise TypeError(f"`sync_endpoints` must be True or False, not {sync_endpoints!r}")
    if not isinstance(tls, TLSSettings | None):
        raise TypeError(f"`tls` must be a `trioetcd.TLSSettings`, not {type(tls).__name__}")


def _credentials_of(login: User) -> Credentials | None:
    """None without a user.  Raises ValueError for a password without a user."""
    if login.password and not login.name:
        raise ValueError("a password needs a user")
    return Credentials(*login) if login.name else None


@asynccontextmanager
async def _open_client_of(endpoints: Endpoints) -> AsyncIterator[Client]:
    """Run the channels of `endpoints`, and a client that uses them, during the block."""

    def interrupt() -> None:
        block.cancel()
        if client is not None and client._jobs.is_closing:
            client._jobs.cut_off()

    keep_clock_running()
    block, client = trio.CancelScope(), None
    with SignalReceiver(interrupt), delaying_forks_while_busy():
        async with outer_nursery() as nursery:  # outlives the blocks, which revoke their leases
            for channel in endpoints.channels:
                nursery.start_soon(channel.run)
            client = Client(endpoints, IsolatingNursery(nursery))
            try:
                with block:
                    yield client
            finally:
                await client._close()
