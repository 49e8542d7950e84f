"""Blocking clients that share one thread, and one connection for each server.

Programs for python-etcd3 create clients freely and seldom close them, because grpcio's channels
share their resources in this way.  Each client still has its own login, and can be closed alone.

The shared thread runs Trio with a *pool* of channels, each of which keeps one connection.  A client
has a *session* there, which is a Trio client on the pool's channels, and reaches it through a
*portal* of its own.  Each such portal refers to the thread's portal, to which `_threads` refers
only weakly, so the thread ends with its last client.  A forked child starts all of these anew.

The garbage collector may run a program's `__del__` on the shared thread, which cannot wait for
itself, or after it has ended the client's session.  Such a call gets a temporary thread and pool.
"""

import os
import random
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import trio

from trioetcd import blocking
from trioetcd.blocking import client as blocking_client
from trioetcd.client.bridge.thread import ENDED, Loop, Portal
from trioetcd.client.client import Client
from trioetcd.client.opening import with_process
from trioetcd.client.transport.credentials import Credentials
from trioetcd.client.transport.endpoints import Endpoints, Retry
from trioetcd.client.transport.nursery import IsolatingNursery, logging_failures
from trioetcd.compat.etcd3.finalizers import run_on_own_thread
from trioetcd.compat.etcd3.grpc_options import ConnectionOptions
from trioetcd.process.trio_internals import bypass_gevent
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.http1.proxy import check_proxy, with_proxy
from trioetcd.wire.net.network import Address, Network, RealNetwork
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.tasks import is_in_trio, outer_nursery
from trioetcd.wire.tls.factory import ClientTLS, TLSSettings


@dataclass(frozen=True)
class ClientSettings:
    """What a client connects to, and how."""

    addresses: Sequence[Address]
    tls: TLSSettings | None
    options: ConnectionOptions
    retry: Retry
    user: str
    password: str = field(repr=False)


@dataclass(frozen=True)
class SharingClient:
    """A blocking client on the shared thread, and the way around that thread for finalizers."""

    client: blocking.Client
    _portals: dict[int, _ClientPortal]  # by process id
    _settings: ClientSettings
    _new_session: Callable[[ClientSettings], _Session]

    @property
    def needs_own_thread(self) -> bool:
        """Whether the caller is on the shared thread, or the client's session has ended."""
        if is_in_trio():
            return _is_shared_thread.get(False)
        portal = self._portals.get(os.getpid())
        return portal is not None and portal.has_ended

    def call_on_own_thread[T](
        self, call: Callable[[Client], Awaitable[T]], timeout: float | None
    ) -> T:
        """Make one attempt.  It starts with the client's token, because a login is slow."""
        session = self._new_session(replace(self._settings, retry=Retry(rounds=1)))
        portal = self._portals.get(os.getpid())
        if portal is not None and portal.session.credentials is not None:
            session.credentials = portal.session.credentials.copy()

        async def connect_and_call() -> T:
            async with _open_pool() as pool:
                await session.open(pool)
                with closing(session):
                    return await call(session.client)

        return run_on_own_thread(connect_and_call, tuple(self._settings.addresses), timeout)


def open_sharing_client(settings: ClientSettings) -> SharingClient:
    """Return a client that starts with its first call in each process.

    Raises:
        BadURL: `HTTPS_PROXY` is unusable.
        TLSError: the certificates cannot be used.
    """
    network: Network = RealNetwork()
    if settings.options.uses_proxy:
        network = with_proxy(network, os.environ)
    check_proxy(network, settings.addresses)
    # The certificates are read at once, because programs keep them in temporary files.
    tls = None if settings.tls is None else ClientTLS(settings.tls, NullLog())
    portals: dict[int, _ClientPortal] = {}  # by process id

    def begin() -> Portal:
        """Open this process's session, at the client's first call in it.

        Greenlets can get here together, if gevent has patched the process after its imports.
        """
        return portals.setdefault(os.getpid(), _ClientPortal(_Session(settings, network, tls)))

    def end(loop: Loop[Any]) -> None:
        """Close the session with the client, unless it was only inherited through a fork."""
        if not loop.is_foreign:
            portals[os.getpid()].close()

    def trio_client() -> Client:
        """The client to which the blocking one passes its calls."""
        return portals[os.getpid()].session.client

    client: blocking.Client = blocking_client.Client(begin, end, view=trio_client)
    return SharingClient(client, portals, settings, partial(_Session, network=network, tls=tls))


# -- On the program's threads

_threads = weakref.WeakValueDictionary[int, Portal]()  # by process id


def _shared_thread() -> Portal:
    """The portal of the thread, which runs for as long as any client refers to that portal.

    Blocking clients start under a lock, so callers do not race.
    """
    bypass_gevent()  # the process may have been patched since the thread started
    portal = _threads.get(os.getpid())
    if portal is None or portal.loop.has_ended:
        loop = Loop(_open_pool())
        loop.start()
        portal = _threads[os.getpid()] = Portal(loop)
    return portal


class _ClientPortal(Portal):
    """One client's way to the shared thread.  As garbage it ends its session, not the thread.

    It inherits only `run`.  `Portal.__init__` is left out, because it would stop the loop when this
    portal is garbage.  `_shared` is the portal that does so, and is held only to keep it alive.
    """

    def __init__(self, session: _Session) -> None:
        self.session = session
        self._shared: Portal | None = _shared_thread()
        self.loop = self._shared.loop
        self._end_session = weakref.finalize(self, _run_soon, self.loop, session.close)
        self._end_session.atexit = False
        pool = self.loop.value
        super().run(partial(session.open, pool), is_limited=False)

    def run[T](self, function: Callable[[], Awaitable[T]], *, is_limited: bool = True) -> T:
        """Run a call, which `close` cancels.

        A call that is not `is_limited` by the caller's timeouts is a clean-up, as at the end of a
        watch, so `close` does not cancel it either.
        """
        call = partial(self.session.call, function) if is_limited else function
        return super().run(call, is_limited=is_limited)

    @property
    def has_ended(self) -> bool:
        """Whether `close` or the garbage collector has ended the session."""
        return not self._end_session.alive

    def close(self) -> None:
        """End the client's calls.  The last client also waits for the end of the thread."""
        self._end_session()
        # If this is the last reference to the thread's portal, reference counting removes that
        # portal from the weak `_threads` at once.
        self._shared = None
        if os.getpid() not in _threads:
            self.loop.stop()


def _run_soon(loop: Loop[Any], function: Callable[[], None]) -> None:
    """Schedule a function on the loop, unless that has ended, or belongs to the parent process."""
    if not loop.is_foreign:
        with suppress(trio.RunFinishedError):
            loop.token.run_sync_soon(function)


# -- On the shared thread

_is_shared_thread = trio.lowlevel.RunVar[bool]("is_shared_thread")


class _Session:
    """A Trio client on the pool's channels, and its calls that are under way."""

    def __init__(self, settings: ClientSettings, network: Network, tls: ClientTLS | None) -> None:
        self.client: Client  # after `open`
        self.credentials = Credentials(settings.user, settings.password) if settings.user else None
        self._settings, self._network, self._tls = settings, network, tls
        self._calls = set[trio.CancelScope]()
        self._channels = ExitStack()
        self._is_closed = False

    async def open(self, pool: _ChannelPool) -> None:
        settings, rng = self._settings, random.Random()
        options = with_process(settings.options.channel)
        # Sessions share a channel if its key is equal, so an owner in the key rules sharing out.
        owner = None if settings.options.shares_connection else self
        channels = []
        for address in settings.addresses:
            # Each client has its own `ClientTLS`, so no other client can act with its certificate.
            tls = self._tls if address.secure else None
            channel = Channel(self._network, address, rng, tls, options, logging_failures)
            key = address, tls, options, channel.proxy_note, owner
            channels.append(self._channels.enter_context(pool.share(key, channel)))
        endpoints = Endpoints(channels, rng, settings.retry, self.credentials)
        self.client = Client(endpoints, IsolatingNursery(pool.nursery))

    async def call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Raises RuntimeError if the session is closed before the function has returned."""
        if not self._is_closed:
            with trio.CancelScope() as scope:
                self._calls.add(scope)
                try:
                    return await function()
                finally:
                    self._calls.remove(scope)
        raise RuntimeError(ENDED)

    def close(self) -> None:
        self._is_closed = True
        for scope in self._calls:
            scope.cancel()
        self._channels.close()


@dataclass
class _SharedChannel:
    channel: Channel
    users: int = 0
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    async def run(self) -> None:
        with self.scope:
            await self.channel.run()


class _ChannelPool:
    """Runs each channel for as long as a session uses it."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self._running: dict[Hashable, _SharedChannel] = {}

    @contextmanager
    def share(self, key: Hashable, candidate: Channel) -> Iterator[Channel]:
        """Use the channel that has this key.  If there is none, the candidate becomes that one."""
        shared = self._running.setdefault(key, _SharedChannel(candidate))
        if not shared.users:
            self.nursery.start_soon(shared.run)
        shared.users += 1
        yield shared.channel
        shared.users -= 1
        if not shared.users:
            self._running.pop(key).scope.cancel()


@asynccontextmanager
async def _open_pool() -> AsyncIterator[_ChannelPool]:
    _is_shared_thread.set(True)
    async with outer_nursery() as nursery:
        yield _ChannelPool(nursery)
