"""A port: accepts connections, and serves HTTP/2 and HTTP/1.1 on them, with or without TLS.

ALPN or the first bytes show which protocol a connection uses.  Until then it is half-open.
Half-open connections are limited in number and time.  An error of one connection never affects
another.
"""

import errno
import os
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

import trio

from trioetcd.wire.http2.frames import PREFACE
from trioetcd.wire.net.connection_problems import TLS_PROBLEMS, ConnectionProblem
from trioetcd.wire.net.network import Peer, first_byte, keep_alive, peer_address, reason
from trioetcd.wire.net.streams import end_and_drain, receiver_of, socket_input
from trioetcd.wire.port.io_loop import poller_for
from trioetcd.wire.port.lifecycle import ConnectionLifecycle, close
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.portability import os_processes, os_sockets
from trioetcd.wire.tls.errors import PeerRefused, handshake_words, problem_of
from trioetcd.wire.tls.factory import ServerTLS
from trioetcd.wire.tls.stream import TLSStream

READ_BYTES = 65536
OPENING_SECONDS = 10.0  # for the TLS handshake and the first bytes; etcd's handshake deadline
# Connections that have sent nothing yet; with more, the oldest is closed.  When thousands of
# clients connect at once, most send their first bytes only after the others have connected.
MAX_SILENT = 20_000
MAX_SILENT_WHEN_FULL = 1024  # the same for a port that has no slot left
PAUSE_SECONDS = 0.1  # after accepting has failed, usually because descriptors or memory are used up
DRAIN_SECONDS = 5.0  # for open calls when the port stops
LAST_DESCRIPTORS = 50  # the highest file descriptors, which are kept for files
RESERVED_DESCRIPTORS = 150  # that one port leaves free, so that files can be opened; etcd's value

type ServeStream = Callable[[trio.abc.Stream, Peer, bytes, ConnectionLifecycle], Awaitable[None]]
"""Serves one connection, given its stream, peer, bytes read already, and the port's lifecycle."""


@dataclass(frozen=True)
class Protocols:
    """How a port serves each protocol."""

    http2: ServeStream
    http1: ServeStream
    # Receives the address, the certificates, the message and the problem of each failed handshake.
    rejected: Callable[[str, tuple[bytes, ...], str, ConnectionProblem], None] = lambda *_: None


@dataclass(slots=True)
class Opened:
    """A connection whose peer and protocol are known."""

    serve: ServeStream
    stream: trio.abc.Stream
    peer: Peer
    initial: bytes


class Port:
    """Accepts and serves the connections of several listeners; `run` does it until cancelled.

    Invariant: `_half_open` holds the cancel scopes of half-open connections.  `_silent`, a subset
    of it with the oldest first, holds those that have sent nothing.
    """

    def __init__(
        self,
        listeners: Sequence[trio.abc.Listener[trio.abc.Stream]],
        protocols: Protocols,
        log: Log,
        tls: ServerTLS | None = None,
        *,
        max_connections: int | None = None,
        drain: float = DRAIN_SECONDS,
        opening: float = OPENING_SECONDS,
        whose: str = "client",
        also_plain: bool = False,
    ) -> None:
        """With `also_plain`, clients may use TLS or not.

        At most `max_connections` connections are served at once, by default as many as there are
        descriptors for; others wait in the kernel's queue.  When the port stops, open calls have
        `drain` seconds. `whose` is "client" or "peer", for log lines.
        """
        self._listeners = [Acceptor(listener) for listener in listeners]
        self._protocols = protocols
        self._log = log
        self.tls = tls
        self._revocations = tls.revocation_watch() if tls else None
        self._slots = trio.Semaphore(
            descriptors_for_connections() if max_connections is None else max_connections
        )
        self._first_kept_descriptor = max(
            max_descriptors() - LAST_DESCRIPTORS, max_descriptors() // 2
        )
        self._silent: dict[trio.CancelScope, trio.abc.Stream] = {}
        self._half_open: set[trio.CancelScope] = set()
        self._scopes: set[trio.CancelScope] = set()  # of all connections
        self._drain = drain
        self._opening = opening  # seconds for the TLS handshake and the first bytes
        self._whose = whose
        self._also_plain = also_plain
        self._drain_deadline = float("inf")  # Trio time at which connections close, while draining
        self.lifecycle = ConnectionLifecycle(poller_for(listeners))
        self.connections = 0
        self.refused = 0  # silent connections that were closed because there were too many

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Accept connections until cancelled; then let them finish their open calls."""
        async with self.lifecycle.running(), trio.open_nursery() as connections:
            try:
                async with trio.open_nursery() as accepting:
                    for listener in self._listeners:
                        accepting.start_soon(self._accept, listener, connections)
                    if self._revocations is not None:
                        accepting.start_soon(self._revocations.run)
                    task_status.started()
            finally:
                self.lifecycle.drain()
                self._drain_deadline = trio.current_time() + self._drain
                for scope in self._scopes:
                    scope.deadline = self._drain_deadline
                for half_open in self._half_open:
                    half_open.cancel()
                await self.close_listeners()

    async def close_listeners(self) -> None:
        """Close the listeners, even in a cancelled scope; `run` does so when it stops."""
        with trio.CancelScope(shield=True):
            for listener in self._listeners:
                await listener.aclose()

    async def _accept(self, listener: Acceptor, connections: trio.Nursery) -> None:
        has_warned = False
        listener.open()
        while True:
            try:
                self._slots.acquire_nowait()
            except trio.WouldBlock:
                await self._slots.acquire()
            try:
                stream = await listener.accept()
                await self._reserve_descriptors(stream)
            except BaseException as error:
                self._slots.release()
                if not isinstance(error, OSError):
                    raise
                if error.errno in _PEERS_FAULT:
                    continue
                if not has_warned:
                    self._log.warning("cannot accept connections", error=reason(error))
                has_warned = True
                await trio.sleep(PAUSE_SECONDS)
            else:
                has_warned = False
                connections.start_soon(self._serve, stream)

    async def _reserve_descriptors(self, stream: trio.abc.Stream) -> None:
        """Refuse a connection that would use one of the last descriptors, which files need.

        Each port counts its own connections, so several ports together could use all descriptors,
        and a member exits if it cannot open a WAL file.  The kernel assigns the lowest free
        number, so a high one shows that few are left.

        Raises:
            OSError: as if there had been no descriptor for this connection.
        """
        if (
            isinstance(stream, trio.SocketStream)
            and stream.socket.fileno() >= self._first_kept_descriptor
        ):
            await trio.aclose_forcefully(stream)
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    async def _serve(self, stream: trio.abc.Stream) -> None:
        """Serve one connection.  Cancelling `run` does not cancel it, but sets its deadline."""
        with trio.CancelScope(shield=True, deadline=self._drain_deadline) as scope:
            self._scopes.add(scope)
            self.connections += 1
            try:
                await self._serve_contained(stream, scope)
            finally:
                self._scopes.discard(scope)
                self.connections -= 1
                self._slots.release()

    async def _serve_contained(self, stream: trio.abc.Stream, scope: trio.CancelScope) -> None:
        """Serve one connection, and keep its errors from all others."""
        try:
            if not await self._open_and_serve(stream, scope):
                await self.lifecycle.turn()
        except* Exception as defects:
            self._log.error("connection failed", error=repr(defects.exceptions[0]))
        finally:
            await close(stream)

    async def _open_and_serve(self, stream: trio.abc.Stream, scope: trio.CancelScope) -> bool:
        """Returns False if the connection has closed before it was open, or has broken."""
        try:
            if opened := await self._open(stream, scope):
                with self._closing_if_revoked(opened.peer, scope):
                    await opened.serve(opened.stream, opened.peer, opened.initial, self.lifecycle)
                return True
        except* OSError, trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        return False

    def _closing_if_revoked(
        self, peer: Peer, scope: trio.CancelScope
    ) -> AbstractContextManager[None]:
        watch = self._revocations
        return nullcontext() if watch is None else watch.watching(peer.certificates, scope.cancel)

    async def _open(self, stream: trio.abc.Stream, scope: trio.CancelScope) -> Opened | None:
        """Identify peer and protocol; None if the connection closes first."""
        keep_alive(stream)
        address = peer_address(stream)
        self._close_oldest_silent()
        self._silent[scope] = stream
        self._half_open.add(scope)
        timer = self.lifecycle.timers.call_at(trio.current_time() + self._opening, scope.cancel)
        try:
            if self.tls is None or (self._also_plain and await first_byte(stream) != TLS_HANDSHAKE):
                return await self._sniff(stream, Peer(address), scope)
            return await self._open_tls(stream, address, self.tls, scope)
        finally:
            self.lifecycle.timers.cancel(timer)
            self._half_open.discard(scope)
            self._silent.pop(scope, None)

    def _close_oldest_silent(self) -> None:
        """Close the oldest connection that has sent nothing if there are too many.

        While the event loop is busy, a connection may have input that was not read yet: it is kept.
        """
        while len(self._silent) >= (MAX_SILENT if self._slots.value else MAX_SILENT_WHEN_FULL):
            scope, stream = next(iter(self._silent.items()))
            del self._silent[scope]
            if not has_input(stream):
                self.refused += 1
                scope.cancel()
                return

    async def _open_tls(
        self, stream: trio.abc.Stream, address: str, tls: ServerTLS, scope: trio.CancelScope
    ) -> Opened | None:
        secure = TLSStream(stream, tls.engine(), self.lifecycle.io.wait_readable)
        try:
            await secure.do_handshake()
            owner = await tls.check(secure.engine, address)
        except (trio.BrokenResourceError, PeerRefused) as error:
            message, problem = handshake_words(error), problem_of(error)
            log = self._log.debug if problem is ConnectionProblem.EOF else self._log.warning
            what = f"rejected connection on {self._whose} endpoint"
            log(what, remote_addr=address, error=message)
            if secure.engine.presented or problem in TLS_PROBLEMS:  # otherwise it has only hung up
                self._protocols.rejected(address, secure.engine.presented, message, problem)
            await end_and_drain(stream)
            return None
        peer = Peer(address, owner.common_name, secure=True, certificates=secure.engine.presented)
        if secure.engine.alpn == "h2":
            return Opened(self._protocols.http2, secure, peer, b"")
        return await self._sniff(secure, peer, scope)

    async def _sniff(
        self, stream: trio.abc.Stream, peer: Peer, scope: trio.CancelScope
    ) -> Opened | None:
        """Detect the protocol from the first bytes: HTTP/2 begins with a fixed preface."""
        initial, source = b"", socket_input(stream)
        while len(initial) < len(PREFACE) and PREFACE.startswith(initial):
            # The first bytes have usually arrived before the connection was accepted.
            data = source.read(READ_BYTES) if source else None
            if data is None:
                data = bytes(await receiver_of(stream, self.lifecycle.io.wait_readable)(READ_BYTES))
            if not data:
                return None
            self._silent.pop(scope, None)
            initial += data
        if initial.startswith(PREFACE):
            return Opened(self._protocols.http2, stream, peer, initial)
        if initial[:1] == TLS_HANDSHAKE:  # the client uses https:// and could not read a response
            return None
        return Opened(self._protocols.http1, stream, peer, initial)


TLS_HANDSHAKE = b"\x16"  # the first byte of a ClientHello

# Errors of accept(2) that concern the new connection, not the listener.
_PEERS_FAULT = frozenset(
    {errno.ECONNABORTED, errno.EPERM, errno.EPROTO, errno.ENETDOWN, errno.EHOSTUNREACH}
)


def descriptors_for_connections() -> int:
    """Return how many connections the process can have and still open files."""
    return max(max_descriptors() - RESERVED_DESCRIPTORS, 1)


def max_descriptors() -> int:
    return os_processes.descriptor_limit() or 1 << 20


# -- Accepting in batches; part of the network seam
#
# While a server is busy, clients that give up and connect again fill the kernel's queue.  With one
# connection in each pass of the event loop, the server would never reach those that still wait.


BATCH = 8  # connections accepted in one pass of the event loop: a few milliseconds of work


class Acceptor:
    """A listener that accepts several connections from its queue without a checkpoint."""

    def __init__(self, listener: trio.abc.Listener[trio.abc.Stream]) -> None:
        self._listener = listener
        self._queue: socket.socket | None = None  # a duplicate of the listener's socket
        self._listening: trio.socket.SocketType  # that socket, if there is a `_queue`
        self._left = 0  # connections that may still be added to this batch

    def open(self) -> None:
        """Prepare for `accept`; after this, `aclose` has to be called."""
        listening = getattr(self._listener, "socket", None)  # simulated listeners have none
        if isinstance(listening, trio.socket.SocketType) and os_sockets.SOCKETS_ARE_FILES:
            self._listening = listening
            self._queue = socket.socket(fileno=os_sockets.real_os.dup(listening.fileno()))
            self._queue.setblocking(False)

    async def accept(self) -> trio.abc.Stream:
        """Return the next connection; other tasks run after each batch.  Raises OSError."""
        while self._queue is not None:
            if not self._left:
                await trio.lowlevel.wait_readable(self._listening)
                self._left = BATCH
            self._left -= 1
            try:
                connected, _ = self._queue.accept()
                return trio.SocketStream(trio.socket.from_stdlib_socket(connected))
            except BlockingIOError:
                self._left = 0
            except OSError:  # the listener's own `accept` knows which errors to raise
                break
        return await self._listener.accept()

    async def aclose(self) -> None:
        if self._queue is not None:
            self._queue.close()
        await self._listener.aclose()


def has_input(stream: trio.abc.Stream) -> bool:
    """Whether a socket has unread input, or the peer has closed it."""
    if not isinstance(stream, trio.SocketStream) or stream.socket.fileno() < 0:
        return False
    return os_sockets.is_readable(stream.socket)
