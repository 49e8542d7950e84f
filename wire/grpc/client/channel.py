"""A channel to one server: begins calls on one connection at a time, and connects when needed.

    async with open_channel(network, address, rng, log) as channel:
        answer = await channel.unary("/etcdserverpb.KV/Put", request)
        async with channel.stream("/etcdserverpb.Watch/Watch") as watch: ...

The channel repeats a call that the server cannot have seen.  Any other error says in `maybe_sent`
whether the server may have seen it.  After a broken connection the next call reconnects, with
exponential backoff after failures.

A connection keeps the client certificate with which it began.  So a channel that *follows* its
certificate opens another connection when the files change.  New calls use that connection only once
the server has accepted it, and no open call is interrupted.
Source: grpc/doc/connection-backoff.md, wait-for-ready.md; gRFC A6 (transparent retries).
"""

import random
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    nullcontext,
)
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any, NamedTuple

import trio

from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.connection import TOO_MANY_PINGS, ChannelConnection, RequestHeaders
from trioetcd.wire.grpc.client.errors import (
    CLOSED,
    Breakdown,
    ChannelClosed,
    TimedOut,
    Unavailable,
    Unreachable,
    Unseen,
)
from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive
from trioetcd.wire.http1.proxy import proxy_note, with_proxy_note
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.net.network import Address, DialStep, Network, local_port, look_up, peer_address
from trioetcd.wire.support.tasks import checkpoint_if_late
from trioetcd.wire.tls.errors import SERVER_REVOKED, handshake_words, problem_of
from trioetcd.wire.tls.factory import ClientTLS
from trioetcd.wire.tls.presented import Chain
from trioetcd.wire.tls.stream import TLSStream

MAX_GROWTH = 64  # exponent of the longest pause; thousands would overflow a float
TRIES = 5  # of a call that no server has seen, each on another connection
_TRIES_LEFT = range(TRIES - 1, -1, -1)
CERTIFICATE_SECONDS = 2.0  # between two looks at the files of the client certificate
RENEWAL_RETRY_SECONDS = 30.0  # before a new certificate is tried again, if the connection failed


class Backoff(NamedTuple):
    """Pauses after failed attempts to connect, in seconds."""

    first: float = 0.1
    factor: float = 1.6
    jitter: float = 0.2  # a pause varies by this part of its length
    most: float = 5.0

    def pause(self, failures: int, rng: random.Random) -> float:
        """Return the pause after `failures` in a row."""
        growth = self.factor ** min(failures - 1, MAX_GROWTH)
        length = min(self.first * growth, self.most)
        return length * rng.uniform(1 - self.jitter, 1 + self.jitter)


@dataclass(frozen=True, kw_only=True)
class ChannelOptions:
    """Settings of a channel."""

    connect_seconds: float = 5.0  # for connecting, TLS and the server's SETTINGS
    receive_bytes: int = (1 << 31) - 1  # of one message; the limit of etcd's clients
    keep_alive: ClientKeepAlive = field(default_factory=ClientKeepAlive)
    backoff: Backoff = field(default_factory=Backoff)
    server_name: str = ""  # in the server's certificate; if empty, the address's host
    authority: str = ""  # in requests; if empty, the address
    user_agent: str = "trioetcd"
    fast_path: bool = True  # False: h2 reads and writes every frame, which is slower
    follows_certificate: bool = False  # it reconnects when the client certificate changes


@asynccontextmanager
async def open_channel(
    network: Network,
    address: Address,
    rng: random.Random,
    *,
    tls: ClientTLS | None = None,
    options: ChannelOptions | None = None,
) -> AsyncIterator[Channel]:
    """Open a channel whose tasks run until the end of the block; `tls` is needed for `https`.

    It connects with the first call.
    """
    channel = Channel(network, address, rng, tls, options or ChannelOptions())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(channel.run)
        try:
            yield channel
        finally:
            channel.close()
            nursery.cancel_scope.cancel()


class Channel:
    """A channel to one server.  `run` must be running; see `open_channel`.

    Invariant: `_connection`, if it is set, has received the server's SETTINGS.

    Only `run` connects.  A call that finds no connection sets `_wanted`, and waits in `_changed`
    for the result.  After a failed attempt `run` pauses, and during that pause `_failure` is set:
    calls then fail at once with that error, unless they `wait_for_ready`.
    """

    def __init__(
        self,
        network: Network,
        address: Address,
        rng: random.Random,
        tls: ClientTLS | None,
        options: ChannelOptions,
        supervise: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """`supervise` may catch a connection's unexpected errors, which otherwise end `run`."""
        self._supervise = supervise
        self.address = address
        self.step = DialStep.LOOKUP  # how far the latest attempt to connect has come
        self.remote_address = ""  # IP address and port of the latest connection
        self.local_port = 0  # of that connection, if it uses TCP
        self._network = network
        self._rng = rng
        self._tls = tls
        self._options = options
        self._keep_alive = options.keep_alive
        self._followed = tls if options.follows_certificate and self.has_certificate else None
        scheme = "http" if tls is None else "https"
        self._headers = RequestHeaders(
            scheme, options.authority or address.authority, options.user_agent
        )
        self._connection: ChannelConnection | None = None  # for new calls
        self._running: list[ChannelConnection] = []  # also those that only finish their calls
        self._failure: Unavailable | None = None  # of the last attempt; None after the pause
        self._failures = 0  # in a row
        self._wanted = trio.Event()
        self._changed = trio.lowlevel.ParkingLot()  # calls that wait for a connection
        self.is_closed = False
        self._nursery: trio.Nursery  # of the connections, during `run`

    @property
    def open_calls(self) -> int:
        """Number of open calls."""
        return sum(len(connection.protocol.streams) for connection in self._running)

    @property
    def is_ready(self) -> bool:
        """Whether there is a connection that accepts calls, and its server is not silent."""
        connection = self._connection
        return connection is not None and connection.is_accepting and not connection.is_silent

    @property
    def is_transferring(self) -> bool:
        """See `ChannelConnection.is_transferring`."""
        return any(connection.is_transferring for connection in self._running)

    @property
    def is_congested(self) -> bool:
        """See `ChannelConnection.is_congested`."""
        return any(connection.is_congested for connection in self._running)

    @property
    def has_certificate(self) -> bool:
        """Whether it shows a client certificate to its server."""
        if self._tls is None:
            return False
        certificate_file, _ = self._tls.settings._shown_to_servers
        return bool(certificate_file)

    @property
    def proxy_note(self) -> str:
        """For errors: the HTTP proxy through which it connects; empty if there is none."""
        return proxy_note(self._network, self.address)

    def connect(self) -> None:
        """Start to connect, if there is no connection, without waiting for it."""
        if self._connection is None or not self._connection.is_accepting:
            self._wanted.set()

    async def connected(self) -> None:
        """Wait for a connection.

        Raises:
            Unavailable: the server cannot be reached.
            ChannelClosed: the channel's block was left.
        """
        connection = await self.usable_connection()
        connection.pass_slot_on()

    # -- Calls

    def unary(
        self,
        path: str,
        request: bytes,
        *,
        metadata: Headers = (),
        timeout: float | None = None,
        wait_for_ready: bool = False,
    ) -> Coroutine[Any, Any, bytes]:
        """Call a unary method; the awaitable returns the answer's message.

        `metadata` are header fields as they are sent.  The server is sent the time left: `timeout`
        seconds, or less if the caller's cancel scopes end before.  With `wait_for_ready` the call
        waits as long for a connection, instead of failing with the last error.

        Raises:
            EtcdError: the server's answer, or one of the following.
            Unavailable: there is no connection, or it has broken.
            TimedOut: `timeout` has passed.
            ChannelClosed: the channel's block was left.
        """
        if timeout is None:
            return self._unary(path, request, metadata, wait_for_ready, [])
        return self._unary_within(timeout, path, request, metadata, wait_for_ready)

    async def _unary_within(
        self, seconds: float, path: str, request: bytes, metadata: Headers, wait_for_ready: bool
    ) -> bytes:
        begun: list[ChannelConnection] = []
        with trio.move_on_after(seconds):
            return await self._unary(path, request, metadata, wait_for_ready, begun)
        raise TimedOut(maybe_sent=bool(begun))

    @trio.lowlevel.enable_ki_protection
    async def _unary(
        self,
        path: str,
        request: bytes,
        metadata: Headers,
        wait_for_ready: bool,
        begun: list[ChannelConnection],
    ) -> bytes:
        """`begun` gets the connection of the current attempt, once the call has been sent."""
        for tries_left in _TRIES_LEFT:
            connection = self.free_connection() or await self.usable_connection(wait_for_ready)
            try:
                answer = connection.call(path, request, metadata)
                begun.append(connection)
                return await answer
            except EtcdError as error:
                await checkpoint_if_late()  # the server's timeout may come before our scope's
                begun.clear()
                if not tries_left or not isinstance(error, Unseen):
                    raise
        raise AssertionError("unreachable")

    @asynccontextmanager
    async def stream(
        self,
        path: str,
        *,
        metadata: Headers = (),
        timeout: float | None = None,  # noqa: ASYNC109
        wait_for_ready: bool = False,
    ) -> AsyncIterator[ClientStreamingCall]:
        """Make a streaming call, which ends with the block.

        `timeout` is for the whole call.  Raises what `unary` raises.
        """
        with trio.CancelScope() as scope:
            if timeout is not None:
                scope.deadline = trio.current_time() + timeout
            left = inf if timeout is None else timeout
            async with await self.open_stream(
                path, metadata=metadata, timeout=left, wait_for_ready=wait_for_ready
            ) as call:
                yield call
        if scope.cancelled_caught:
            raise TimedOut(maybe_sent=True)

    async def open_stream(
        self,
        path: str,
        *,
        metadata: Headers = (),
        timeout: float = inf,  # noqa: ASYNC109
        wait_for_ready: bool = False,
    ) -> ClientStreamingCall:
        """Make a streaming call that lasts until its `cancel`, independently of any block.

        The server is sent the `timeout`; the client does not end the call when it has passed.
        """
        deadline = trio.current_time() + timeout
        connection = await self.usable_connection(wait_for_ready)
        return connection.stream(path, metadata, deadline - trio.current_time())

    # -- The connection

    def free_connection(self) -> ChannelConnection | None:
        """Return the connection if a call may begin now and no other call waits; else None."""
        connection = self._connection
        if connection is None or connection.waiting_calls or not connection.protocol.has_capacity():
            return None
        return connection

    async def usable_connection(self, wait_for_ready: bool = False) -> ChannelConnection:
        """Wait for a connection with a slot for a call, which the caller must use at once.

        Raises:
            Unavailable: the server cannot be reached.
            ChannelClosed: the channel's block was left.
        """
        while True:
            if self.is_closed:
                await trio.lowlevel.checkpoint()  # a caller's retry loop must not block Trio
                raise ChannelClosed(maybe_sent=False)
            connection = self._connection
            if connection is not None and connection.is_accepting:
                if self.free_connection() or await connection.wait_for_slot():
                    return connection
                continue
            if self._failure is not None and not wait_for_ready:
                last = self._failure  # each caller gets an error with a traceback of its own
                failure = type(last)(last.text, maybe_sent=False, breakdown=last.breakdown)
                await trio.lowlevel.checkpoint()  # may end the pause, which clears `_failure`
                raise failure
            self._wanted.set()
            await self._changed.park()

    @trio.lowlevel.enable_ki_protection  # Ctrl-C must reach the program's own code
    async def run(self) -> None:
        """Connect whenever a connection is needed, until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                if self._followed is not None:
                    self._nursery.start_soon(self._follow_certificate, self._followed)
                while True:
                    await self._wanted.wait()
                    self._wanted = trio.Event()
                    if self._connection is None or not self._connection.is_accepting:
                        await self._connect()
                    self._changed.unpark_all()
                    if self._failures:
                        await self._pause()
        finally:
            self.close()

    async def _pause(self) -> None:
        await trio.sleep(self._options.backoff.pause(self._failures, self._rng))
        self._failure = None

    async def _connect(self) -> None:
        """Try to connect once; set `_connection`, or `_failure`."""
        try:
            self.change_to(await self._new_connection())
        except Unavailable as error:
            self._failures += 1
            self._failure = error.with_traceback(None)

    @trio.lowlevel.enable_ki_protection
    async def _follow_certificate(self, tls: ClientTLS) -> None:
        """Move to a new certificate.  Files that are unusable, or half written, are no change."""
        failed: Chain = ()
        retry_at = 0.0
        while not self.is_closed:
            await trio.sleep(CERTIFICATE_SECONDS)
            chain = tls.own_chain()
            outdated = [one for one in self._running if one.own_chain != chain]
            if not outdated or (chain == failed and trio.current_time() < retry_at):
                continue
            if self._connection is None or self._connection in outdated:
                try:
                    self.change_to(await self._new_connection())
                except Unavailable:
                    failed, retry_at = chain, trio.current_time() + RENEWAL_RETRY_SECONDS
                    continue
            for connection in outdated:
                connection.note_outdated()

    @asynccontextmanager
    async def trial_connection(self) -> AsyncIterator[ChannelConnection]:
        """Open a further connection for the block; `change_to` keeps it.  Raises Unavailable."""
        connection = await self._new_connection()
        try:
            yield connection
        finally:
            if connection is not self._connection:
                connection.close(CLOSED)

    def change_to(self, connection: ChannelConnection) -> None:
        """Begin new calls on this connection.  The previous one finishes its calls."""
        if self._connection is not None:
            self._connection.retire()
        self._connection, self._failures, self._failure = connection, 0, None
        self._changed.unpark_all()

    def interrupt(self, ends: Callable[[str, Headers], bool], why: str) -> None:
        """See `ChannelConnection.interrupt`."""
        for connection in self._running:
            connection.interrupt(ends, why)

    async def _new_connection(self) -> ChannelConnection:
        """Connect, and wait for the server's SETTINGS.  Raises Unavailable."""
        # The error is preset to a timeout, which stands if the deadline cancels the block.  Every
        # other outcome overwrites it, and success leaves `why` empty.
        why = with_proxy_note("context deadline exceeded", self._network, self.address)
        breakdown = Breakdown(ConnectionProblem.TIMEOUT)
        error_class: type[Unavailable] = Unreachable
        connection: ChannelConnection | None = None
        with self._supervise(), trio.CancelScope() as attempt:
            try:
                self.step = DialStep.LOOKUP
                await look_up(self._network, self.address)
                attempt.deadline = trio.current_time() + self._options.connect_seconds
                # Read before the handshake, so that a change in between is noticed later.
                own_chain = () if self._followed is None else self._followed.own_chain()
                stream = await self._dial()
                connection = ChannelConnection(
                    stream,
                    self._headers,
                    self._options.receive_bytes,
                    self._keep_alive,
                    fast_path=self._options.fast_path,
                )
                connection.own_chain = own_chain
            except OSError as error:
                why, breakdown = f"Error while dialing: {error}", Breakdown(problem_of(error))
            except trio.BrokenResourceError as error:
                why = f"authentication handshake failed: {handshake_words(error)}"
                breakdown = Breakdown(problem_of(error))
                error_class, self.step = Unavailable, DialStep.TLS
            except Exception as error:
                why = f"Error while dialing: {error!r}"
                raise
            else:
                self._nursery.start_soon(self._run_connection, connection, stream)
                try:
                    await connection.settled.wait()
                except trio.Cancelled:
                    connection.close(why)
                    raise
                why, breakdown, error_class = connection.ended, connection.breakdown, Unavailable
                if why and self._tls is not None:
                    self.step = DialStep.TLS  # servers reject a certificate after the handshake
        if connection is None or why:
            text = f'connection error: desc = "transport: {why}"'
            raise error_class(text, maybe_sent=False, breakdown=breakdown)
        return connection

    @trio.lowlevel.enable_ki_protection
    async def _run_connection(self, connection: ChannelConnection, stream: trio.abc.Stream) -> None:
        self._running.append(connection)
        with self._supervise():
            async with self._closing_if_revoked(connection, stream):
                await connection.run()
        self._running.remove(connection)
        if TOO_MANY_PINGS in connection.goaway_text:  # later connections ping half as often
            self._keep_alive = self._keep_alive._replace(interval=2 * self._keep_alive.interval)
        if self._connection is connection:
            self._connection = None
        self._changed.unpark_all()

    def _closing_if_revoked(
        self, connection: ChannelConnection, stream: trio.abc.Stream
    ) -> AbstractAsyncContextManager[None]:
        if self._tls is None or not isinstance(stream, TLSStream):
            return nullcontext()
        close = partial(connection.close, SERVER_REVOKED)
        return self._tls.closing_if_revoked(stream.engine.presented, close)

    async def _dial(self) -> trio.abc.Stream:
        self.step = DialStep.CONNECTION
        stream = await self._network.connect(self.address)
        self.step, self.remote_address = DialStep.RESPONSE, peer_address(stream)
        self.local_port = local_port(stream)
        if self._tls is None:
            return stream
        given = self._options.server_name or self._tls.settings.server_name
        name = given or self.address.host or "localhost"
        secure = TLSStream(stream, self._tls.engine(name))
        try:
            await secure.do_handshake()
        except BaseException:
            await trio.aclose_forcefully(stream)
            raise
        return secure

    def close(self) -> None:
        """Accept no more calls, and end the open ones with ChannelClosed."""
        self.is_closed = True
        for connection in self._running:
            connection.close(CLOSED)
        self._changed.unpark_all()
