"""The transport of a member: its supervised ports, and the services behind them."""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Protocol

import trio

from trioetcd.actors.kernel import ActorState, Child, Restart, Strategy, Supervisor, TreeNode
from trioetcd.server.api.roster.connections import PortRoster, Roster
from trioetcd.server.node.listening import Bound, bound
from trioetcd.server.peer.dialing.tunnels import TunnelListeners
from trioetcd.server.peer.protocol import MAX_MESSAGE_BYTES
from trioetcd.wire.grpc.server.connection import serve_connection
from trioetcd.wire.grpc.server.idle_connection import PrefaceCache
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http import (
    BodyRefusal,
    HTTPHandler,
    dated,
    dated_refusal,
    not_found,
    plain_refusal,
)
from trioetcd.wire.http2.limits import KeepAlive, Limits
from trioetcd.wire.net.network import Network, Peer
from trioetcd.wire.origins import guarded, refusal_at_peer_port
from trioetcd.wire.port.lifecycle import ConnectionLifecycle
from trioetcd.wire.port.listener import DRAIN_SECONDS, OPENING_SECONDS, Port, Protocols, ServeStream
from trioetcd.wire.support.invariant import invariant
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import background_tasks
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS

if TYPE_CHECKING:
    from trioetcd.server.peer.rafthttp.snapshot_upload import Upload

PEER_LIMITS = Limits(
    message_bytes=MAX_MESSAGE_BYTES,
    unread_bytes=MAX_MESSAGE_BYTES + (256 << 20),
    # Large enough for several of the largest requests: when the window is full, the sender waits
    # for a round trip, and for two busy event loops.
    stream_window=8 << 20,
    connection_window=16 << 20,
    http_body_bytes=MAX_MESSAGE_BYTES,  # the largest message in a `POST /raft`
)
# Members ping often, so that a connection to a vanished member ends soon.
PEER_KEEP_ALIVE = KeepAlive(interval=10.0, timeout=10.0, min_time=0.1, without_stream=0.1)


class ServedPort(Protocol):
    """What `Transport` needs of a `Port`, or of the connection of a client in this program."""

    @property
    def tls(self) -> ServerTLS | None: ...

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None: ...

    async def close_listeners(self) -> None: ...


class Transport:
    """The supervisor of a member's ports.  A port that fails ends the member.

    Ports stop in the reverse order of their start.  So client ports drain first, while the peer
    ports and all actors still work for their open calls.
    """

    def __init__(
        self, on_failure: Callable[[str, BaseException], None], peer_tls: ClientTLS | None = None
    ) -> None:
        self._tls: set[ServerTLS | ClientTLS] = set() if peer_tls is None else {peer_tls}
        self._port_tls = defaultdict[str, set[ServerTLS]](set)  # by the name of the ports
        self.is_peer_port_open = False  # to other machines, in a network that is not private
        self._node = TreeNode("transport")
        self._supervisor = Supervisor(
            self._node, [], strategy=Strategy.ONE_FOR_ONE, burst=0, period=0, on_failure=on_failure
        )
        self.child = Child(self._node.name, self._run, own_node=self._node)
        self.stopped = trio.Event()  # all ports are closed for good
        self._has_started = False

    async def _run(self, *, task_status: trio.TaskStatus[None]) -> None:
        self._has_started = True
        try:
            await self._supervisor.run(task_status=task_status)
        finally:
            self.stopped.set()

    def start(self, name: str, ports: Sequence[Port]) -> None:
        """Serve `ports` for as long as the member runs; `name` is shown in the supervision tree."""
        group = PortGroup(ports)
        self._start(name, group, group.run)

    @asynccontextmanager
    async def serving(self, name: str, ports: Sequence[ServedPort]) -> AsyncIterator[None]:
        """Like `start`, but drain and close the ports at the end of the block at the latest."""
        group = PortGroup(ports)
        try:
            if not self._start(name, group, group.run):
                for port in ports:  # so that clients are refused
                    await port.close_listeners()
            yield
        finally:
            await group.stop()

    def adopt(self, name: str, group: PortGroup) -> None:
        """Like `start`, for ports that run already: they now stop with the member."""

        async def stop_at_the_end(*, task_status: trio.TaskStatus[None]) -> None:
            try:
                task_status.started()
                await trio.sleep_forever()
            finally:
                await group.stop()

        self._start(name, group, stop_at_the_end)

    def reload_failures(self) -> set[str]:
        """The TLS files that a restart would fail to load; a key pair is `CERTIFICATE,KEY`."""
        return {",".join(names) for tls in self._tls for names in tls.reload_failures()}

    def expiries(self) -> dict[str, float]:
        """When each certificate file in use expires, in Unix seconds."""
        found = [(name, at.timestamp()) for tls in self._tls for name, at in tls.expiries()]
        return dict(sorted(found, reverse=True))  # of a shared file, the earliest time stays

    def accepts_clients_as_peers(self) -> bool:
        """Whether a certificate for the client port opens the peer port, too."""
        peers, clients = self._port_tls["peer-port"], self._port_tls["client-port"]
        return any(one.accepts_clients_of(other) for one in peers for other in clients)

    def _start(self, name: str, group: PortGroup, run: Callable[..., Awaitable[None]]) -> bool:
        """Add the group as a child; False if the member has stopped."""
        if self._has_started and self._node.state not in (ActorState.STARTING, ActorState.RUNNING):
            return False
        self._port_tls[name].update(port.tls for port in group.ports if port.tls is not None)
        self._tls |= self._port_tls[name]
        if group.ports:
            self._supervisor.start_child(Child(name, run, Restart.TRANSIENT))
        return True


class PortGroup:
    """Ports that start, drain and stop together: one child of `Transport`."""

    def __init__(self, ports: Sequence[ServedPort]) -> None:
        self.ports = ports
        self._scope = trio.CancelScope()
        self._stopped: trio.Event | None = None  # once `run` has begun

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        if self._scope.cancel_called:  # the listeners may be closed already
            return
        self._stopped = trio.Event()
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    for port in self.ports:
                        await nursery.start(port.run)
                    task_status.started()
        finally:
            self._stopped.set()

    async def stop(self) -> None:
        self._scope.cancel()
        if self._stopped is not None:
            with trio.CancelScope(shield=True):  # the ports limit the time for draining
                await self._stopped.wait()


@dataclass(frozen=True)
class PeerTLS:
    """TLS for both sides of connections between members; None: plain."""

    server: ServerTLS | None = None
    client: ClientTLS | None = None


@dataclass(frozen=True)
class Answers:
    """The gRPC services and HTTP endpoints behind a port."""

    registry: Registry
    web: HTTPHandler
    limits: Limits
    keep_alive: KeepAlive
    unix_seconds: Callable[[], float]
    drain: float = DRAIN_SECONDS  # seconds for open calls when the port stops
    opening: float = OPENING_SECONDS  # seconds for the TLS handshake and the first bytes
    whose: str = "client"  # `client` or `peer`, for the log
    refuse_body: BodyRefusal = plain_refusal  # answers requests for `web` whose body is too long
    upload: Upload | None = None  # receives snapshots from members of Go's etcd
    upload_stall: float = 0.0  # seconds for which the sender of a snapshot may be silent
    roster: Roster | None = None  # lists the port's clients


@dataclass(frozen=True)
class _Connections:
    """Serves the connections of one port."""

    answers: Answers
    pages: HTTPHandler
    refuse_body: BodyRefusal
    prefaces: PrefaceCache
    log: Log

    async def http2(
        self, stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        await serve_connection(
            stream,
            self.answers.registry,
            log=self.log,
            peer=peer,
            limits=self.answers.limits,
            keep_alive=self.answers.keep_alive,
            http_handler=self.pages,
            refuse_body=self.refuse_body,
            initial=initial,
            lifecycle=lifecycle,
            prefaces=self.prefaces,
        )

    async def http1(
        self, stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        # Imported on demand: few clients need it, and `serve` loads it after startup.
        from trioetcd.wire.http1.server import serve_http1

        upload, pages = self.answers.upload, self.pages
        if upload is not None:
            from trioetcd.server.peer.rafthttp.snapshot_upload import (
                closing_connections,
                first_bytes,
                is_upload,
                serve_upload,
            )

            initial = await first_bytes(stream, initial)
            if is_upload(initial):
                await serve_upload(stream, initial, peer, upload, self.answers.upload_stall)
                return
            pages = closing_connections(pages)
        await serve_http1(
            stream,
            pages,
            log=self.log,
            peer=peer,
            initial=initial,
            draining=lifecycle.draining,
            turn=lifecycle.turn,
            wait_readable=lifecycle.io.wait_readable,
            body_bytes=self.answers.limits.http_body_bytes,
            refuse_body=self.refuse_body,
            backlogs=self.answers.registry.backlogs,
            uploads=self.answers.registry.uploads,
            # As in etcd, a plain client port closes without a response.
            answers_other_protocols=peer.secure or self.answers.whose != "client",
        )


def protocols_of(answers: Answers, log: Log, tls: ServerTLS | None = None) -> Protocols:
    """gRPC over HTTP/2, and HTTP endpoints over HTTP/1.1 and HTTP/2."""
    refusal = refusal_at_peer_port if answers.whose == "peer" else answers.registry.origins.refusal
    connections = _Connections(
        answers,
        dated(guarded(answers.web, refusal), answers.unix_seconds),
        dated_refusal(answers.refuse_body, answers.unix_seconds),
        PrefaceCache(answers.limits),
        log,
    )
    if answers.roster is None:
        return Protocols(connections.http2, connections.http1)
    roster = PortRoster(answers.roster, tls)
    http2, http1 = (
        partial(_serve_in_roster, roster, one) for one in (connections.http2, connections.http1)
    )
    return Protocols(http2, http1, roster.reject)


async def _serve_in_roster(
    roster: PortRoster,
    serve: ServeStream,
    stream: trio.abc.Stream,
    peer: Peer,
    initial: bytes,
    lifecycle: ConnectionLifecycle,
) -> None:
    """Serve a connection, which is in the roster meanwhile."""
    peer, record = roster.enter(peer)
    try:
        await serve(stream, peer, initial, lifecycle)
    finally:
        record.close()


def make_port(
    listeners: Sequence[trio.abc.Listener[trio.abc.Stream]],
    answers: Answers,
    tls: ServerTLS | None,
    log: Log,
    *,
    also_plain: bool = False,
) -> Port:
    return Port(
        listeners,
        protocols_of(answers, log, tls),
        log,
        tls,
        drain=answers.drain,
        opening=answers.opening,
        whose=answers.whose,
        also_plain=also_plain,
    )


def ports_at(
    places: Sequence[Bound], answers: Answers, tls: ServerTLS | None, log: Log
) -> list[Port]:
    """One port for each address; `tls` is for those with an `https` URL."""
    return [
        make_port(one.listeners, answers, tls_at(one, tls), log, also_plain=one.is_plain)
        for one in places
    ]


def tls_at(place: Bound, tls: ServerTLS | None) -> ServerTLS | None:
    invariant(tls is not None or not place.is_secure, "an https URL has a certificate")
    return tls if place.is_secure else None


type ServeLobby = Callable[[Answers], AbstractAsyncContextManager[None]]
"""Serves these answers at the peer URLs during a block, before the member itself exists."""


def lobby_answers(registry: Registry, unix_seconds: Callable[[], float]) -> Answers:
    """The peer port of a `Lobby`."""
    return Answers(registry, not_found, Limits(), PEER_KEEP_ALIVE, unix_seconds, 0.0, whose="peer")


@asynccontextmanager
async def serve_lobby_at(
    urls: Sequence[str], network: Network, tls: ServerTLS | None, log: Log, answers: Answers
) -> AsyncIterator[None]:
    """A `ServeLobby` that binds the URLs.  Raises StartError."""
    async with bound(network, urls) as places, running(ports_at(places, answers, tls, log)):
        yield


@asynccontextmanager
async def running(ports: Sequence[Port]) -> AsyncIterator[None]:
    """Run ports without a supervisor, during the block."""
    async with background_tasks() as nursery:
        for port in ports:
            await nursery.start(port.run)
        yield


async def tunnel_ports(
    tls: ServerTLS | None, tunnels: TunnelListeners, answers: Answers, log: Log
) -> list[Port]:
    """The ports for connections that arrive through tunnels, without TLS and with it.

    The member may be listed with either scheme, whichever it listens with.
    """
    return [
        make_port(await tunnels.listen(secure=kind is not None), answers, kind, log)
        for kind in dict.fromkeys([None, tls])
    ]
