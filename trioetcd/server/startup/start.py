"""The startup of a member: finds its place, opens its storage, and enters the cluster."""

from __future__ import annotations

import math
import random
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    closing,
    nullcontext,
    suppress,
)
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.auth.tokens import BadTokenOptions
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.kernel import (
    Worker,
)
from trioetcd.actors.wal.disk import Disk
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Components, Seams
from trioetcd.server.node.duties.corruption import Inconsistent
from trioetcd.server.node.embedded_node import (
    StandardLog,
    accepting,
    bound,
    ending_with,
    peer_tls_of,
)
from trioetcd.server.node.joining.join import (
    find_own_ids,
    find_place,
    promote_if_due,
    publish,
    request_place,
    require_contact,
    require_voters_down,
    uses_lobby,
    wait_in_lobby,
)
from trioetcd.server.node.joining.preflight import preflight
from trioetcd.server.node.ports import (
    PeerTLS,
    ServeLobby,
    open_peer_ports,
    serve_lobby_at,
)
from trioetcd.server.node.running_node import Node
from trioetcd.server.node.seams import open_engine, real_seams
from trioetcd.server.peer.join import Joining
from trioetcd.server.storage.departure import discard_data, is_discarding
from trioetcd.server.storage.recovery import (
    IdsLost,
    StartError,
    Storage,
    VotersMayRun,
    holds_data,
    open_storage,
    record_join,
)
from trioetcd.wire.errors import LogIncomplete
from trioetcd.wire.net.network import Network, RealNetwork
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import (
    AS_IT_IS,
    background_tasks,
    is_in_trio,
    move_on_when,
    outer_nursery,
)
from trioetcd.wire.tls.factory import ServerTLS, TLSError, TLSSettings

ServeEarly = Callable[[Node, trio.Nursery], Awaitable[None]]
"""Starts to accept connections that cannot wait until this member has joined, such as those of
other members, in tasks of the nursery."""


@asynccontextmanager
async def open_node(
    settings: NodeSettings | None = None,
    *,
    listen: Sequence[str] = (),
    tls: TLSSettings | None = None,
    log: Log | None = None,
    rng: random.Random | None = None,
    disk: Disk | None = None,
    engine: Engine | None = None,
    network: Network | None = None,
    password_worker: Worker | None = None,
    peer_tls: PeerTLS | None = None,
    serve_early: ServeEarly | None = None,
    serve_lobby: ServeLobby | None = None,
    built: Callable[[], None] = lambda: None,
) -> AsyncIterator[Node]:
    """Start a member, wait until it has joined its cluster, and stop it on the way out.

        async with trioetcd.open_node(listen=["http://127.0.0.1:0"]) as node:
            print(node.client_urls)

    Without a data directory everything is in memory and gone afterwards.  It answers clients at
    the URLs in `listen` (`http`, `https` with the certificate in `tls`, `unix`; port 0: any free
    one), and those of `Node.client` without any.  A member of several listens on its peer URLs.
    What the block raises is raised as it is.

    It logs to the logger `trioetcd.node` of the module `logging`.

    Raises:
        StartError: a port is taken, the storage cannot be used, or the cluster not be joined.
        NodeStopped: the member was removed, or has another history; the block was cancelled.
        ExceptionGroup: a part failed that the member cannot go on without; it is named.
    """
    if not is_in_trio():
        raise RuntimeError(
            "a node runs in Trio; elsewhere there are trioetcd.aio.open_node, "
            "trioetcd.blocking.open_node and, for tests, trioetcd.testing.serve"
        )
    settings = settings or NodeSettings()
    if settings.data_dir is None:  # no disk to scrub, and a test's mock clock may jump by years
        settings = replace(settings, scrub_interval=0)
    log = log or StandardLog("trioetcd.node")
    network = network or RealNetwork(reuse_port=False, reuse_address=True)
    if settings.name in settings.founders and settings.peer_urls == NodeSettings.peer_urls:
        settings = replace(settings, peer_urls=settings.founders[settings.name])
    between = peer_tls or peer_tls_of(settings, log)
    certificate = _certificate(tls, log)
    async with bound(network, listen) as places:
        if places and settings.client_urls == NodeSettings.client_urls:
            settings = replace(settings, client_urls=tuple(place.url for place in places))
        is_embedded = serve_early is None
        if settings.replica and is_embedded and settings.client_urls == NodeSettings.client_urls:
            settings = replace(settings, client_urls=())  # it has no port for clients
        start = partial(
            start_node,
            settings,
            open_engine=partial(open_engine, settings) if engine is None else lambda _: engine,
            log=log,
            tls=between,
            serve_early=serve_early,
            serve_lobby=serve_lobby,
            built=built,
        )
        async with (
            real_seams(settings, network, between.client, disk, password_worker, rng) as seams,
            _again_if_displaced(partial(start, seams), settings, seams.disk) as node,
            node.leaving_if_replica() if is_embedded else nullcontext(),
            accepting(node, places, certificate),
            handing_over(node),
            ending_with(node, is_embedded=is_embedded),
        ):
            node.client_urls = tuple(place.url for place in places)
            gate = node.parts.gate
            # A program can do nothing with a member that waits to be healed; `serve` opens ports.
            while is_embedded and gate.damage and gate.refusal is LogIncomplete:
                await gate.damage_changed.wait()
            yield node


class _Displaced(StartError):
    """An embedded replica has lost its place in the cluster, and may discard its data."""


@asynccontextmanager
async def _again_if_displaced(
    start: Callable[[], AbstractAsyncContextManager[Node]], settings: NodeSettings, disk: Disk
) -> AsyncIterator[Node]:
    async with AsyncExitStack() as stack:
        try:
            node = await stack.enter_async_context(start())
        except _Displaced:
            discard_data(settings, disk)
            node = await stack.enter_async_context(start())
        yield node


def _certificate(tls: TLSSettings | None, log: Log) -> ServerTLS | None:
    if tls is None:
        return None
    try:
        return ServerTLS(tls, log)
    except TLSError as error:
        raise StartError(str(error)) from error


@asynccontextmanager
async def start_node(
    settings: NodeSettings,
    seams: Seams,
    open_engine: Callable[[Path], Engine],
    *,
    log: Log,
    tls: PeerTLS,
    serve_early: ServeEarly | None = None,
    serve_lobby: ServeLobby | None = None,
    built: Callable[[], None] = lambda: None,
) -> AsyncIterator[Node]:
    """`open_node` with all access to the outside passed in.

    `built` is called after recovery, before any actor runs.
    """
    async with AsyncExitStack() as stack:
        checked = partial(preflight, settings, seams, binds_peer_urls=serve_early is None)
        joining, open_engine = None, _opened_once(open_engine, stack)
        own_ports = partial(serve_lobby_at, settings.peer_urls, seams.network, tls.server, log)
        lobby = partial(wait_in_lobby, settings, seams, log, serve_lobby or own_ports)

        async def join(asked: NodeSettings, earlier: int = 0) -> Joining:
            async with preflight(
                asked, seams, None if earlier else open_engine, binds_peer_urls=False
            ):
                return await request_place(asked, seams, log, earlier)

        if settings.replica and is_discarding(settings, seams.disk):
            discard_data(settings, seams.disk)
        is_new = not holds_data(settings, seams.disk, open_engine)
        if is_new and uses_lobby(settings):
            settings, joining = await lobby(join)
        elif is_new:
            async with checked(open_engine):
                joining = await find_place(settings, seams, log)
        try:
            storage = open_storage(settings, seams.disk, open_engine, joining)
        except IdsLost as lost:
            joining = await find_own_ids(settings, seams, log, lost)
            storage = open_storage(settings, seams.disk, open_engine, joining)
        except VotersMayRun as doubt:
            await require_voters_down(settings, seams, log, doubt)
            new_id = seams.rng.randrange(1, 1 << 64)  # a copy of these data may have been forced
            storage = open_storage(settings, seams.disk, open_engine, new_cluster_id=new_id)
        stack.callback(_close, storage)
        if settings.founders and not (is_new or settings.join) and storage.is_blank:
            settings, joining = await lobby(
                partial(join, earlier=storage.member_id), is_rejoining=True
            )
            assert joining is not None
            storage.rejoin(joining)
        is_joining = bool(settings.join) and storage.is_blank
        if is_joining and joining is None:  # the URLs may have been corrected since
            async with checked(None):
                storage.rejoin(await request_place(settings, seams, log, storage.member_id))
        if is_joining:
            record_join(settings, seams.disk, storage.member_id)
        log = log.bind(local_member_id=f"{storage.member_id:x}")
        try:
            parts = Components(settings, storage, seams, log)
            node = Node(parts, log, tls.client)
        except BadTokenOptions as error:
            raise StartError(str(error)) from error
        except (DecodeError, struct.error) as error:  # in a database that has no checksums yet
            raise StartError(
                f"{storage.backend.engine.name} is damaged: a row is unreadable; move the file "
                "away and start again, which repairs it from the log or from other members"
            ) from error
        built()
        if serve_early is None and settings.has_peers:
            bind = open_peer_ports(parts, node.services, seams.network, tls.server)
            node.transport.start("peer-port", await stack.enter_async_context(bind))
        async with _named(node), outer_nursery() as nursery:
            if serve_early is not None:
                await serve_early(node, nursery)
            await nursery.start(node.run)
            enter = partial(
                _enter_cluster, node, seams, is_joining, is_embedded=serve_early is None
            )
            if not await _unless_refusing(node, enter, or_cut_off=serve_early is not None):
                nursery.start_soon(enter)  # the ports open, to tell clients and probes the reason
            async with handing_over(node):
                yield node


def _opened_once(
    open_engine: Callable[[Path], Engine], stack: AsyncExitStack
) -> Callable[[Path], Engine]:
    """Let the checks of a startup share the database, which `stack` closes in any case."""
    return cache(lambda directory: stack.enter_context(closing(open_engine(directory))))


async def _unless_refusing(
    node: Node, work: Callable[[], Awaitable[None]], *, or_cut_off: bool
) -> bool:
    """Run `work`; cancel it and return False after clients were refused for a request timeout.

    With `or_cut_off`, also if this is a replica that has served before, and finds no leader.
    """
    gate, scope = node.parts.gate, trio.CancelScope()

    async def watch() -> None:
        while True:
            while not gate.is_refusing:
                await gate.damage_changed.wait()
            scope.deadline = trio.current_time() + node.parts.settings.request_timeout
            while gate.is_refusing:
                await gate.damage_changed.wait()
            scope.deadline = math.inf

    async def watch_leader() -> None:
        while True:
            await trio.sleep(node.parts.settings.request_timeout)
            own = node.parts.membership.members.get(node.member_id)
            if own and own.is_replica and own.has_published and not node.parts.raft.status.leader:
                scope.cancel()

    async with background_tasks(watch) as nursery:
        if or_cut_off:
            nursery.start_soon(watch_leader)
        with scope:
            await work()
    return not scope.cancelled_caught


async def _enter_cluster(node: Node, seams: Seams, is_joining: bool, *, is_embedded: bool) -> None:
    """The last steps of a startup.  Raises StartError."""
    parts, log = node.parts, node.log
    may_rejoin = is_embedded and parts.settings.replica and not is_joining
    if may_rejoin and parts.peer_filter.standing().is_replica:
        from trioetcd.server.node.joining.rejoin import keeps_place  # loads the whole client

        if not await keeps_place(parts, seams, log):
            raise _Displaced(node.why_removed)
    async with _unless_removed(node):
        await parts.gate.until_undamaged()
        await node.defragment_at_start()
        if parts.settings.check_initially:
            await _check(node)
        node.hasten_election()
        if is_joining:
            await require_contact(parts, seams, log)
        await publish(parts, log)
        await promote_if_due(parts, node.services.cluster, seams, log)
    parts.begin_revision_times()  # it has caught up


@asynccontextmanager
async def handing_over(node: Node) -> AsyncIterator[None]:
    """Transfer the leadership at the end of the block.

    Clients' ports close after that, so that requests already read are answered through the next
    leader.
    """
    try:
        yield
    except AS_IT_IS:
        await node.hand_over()
        raise
    await node.hand_over()
    if node.parts.removed.is_set():
        await node.stopped.wait()  # see `Node._leave_when_removed`


@asynccontextmanager
async def _named(node: Node) -> AsyncIterator[None]:
    """Raise the failure that ended a member with the tree's names, without the nursery's group."""
    try:
        yield
    except BaseExceptionGroup:
        if node.failure is not None:
            raise node.failure from None
        raise


@asynccontextmanager
async def _unless_removed(node: Node) -> AsyncIterator[None]:
    """Cancel the block, and raise StartError, if the member ends because it was removed."""
    async with move_on_when(node.stopped):
        yield
    if node.stopped.is_set():
        raise StartError(node.why_removed)


async def _check(node: Node) -> None:
    try:
        await node.services.corruption.check_initially()
    except Inconsistent as error:
        raise StartError(str(error)) from error


def _close(storage: Storage) -> None:
    with suppress(OSError):  # the file is then a moment behind, as after a crash
        if not storage.log.is_abandoned:
            storage.record_end(storage.log.end)
    storage.log.close()
    storage.backend.engine.close()
    if storage.lock is not None:
        storage.lock.release()


__all__ = ["Node", "StartError", "handing_over", "open_node", "start_node"]
