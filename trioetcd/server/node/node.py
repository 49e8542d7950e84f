"""A running member: starts, serves, hands over its leadership, and stops."""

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
from typing import TYPE_CHECKING

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.auth.tokens import BadTokenOptions
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.kernel import (
    ActorStopped,
    ThreadWorker,
    TreeNode,
    Worker,
    describe,
)
from trioetcd.actors.wal.disk import Disk
from trioetcd.server.api.pages.endpoints import ClientPages, Page, made_late
from trioetcd.server.api.services.joining import JoiningService
from trioetcd.server.api.services.maintenance import transfer_leadership
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Components, Seams
from trioetcd.server.node.duties.corruption import Inconsistent
from trioetcd.server.node.duties.founders import NEW_FOUNDERS, is_last_founder, other_founders
from trioetcd.server.node.embedded_node import (
    StandardLog,
    accepting,
    bound,
    ending_with,
    open_node_client,
    peer_tls_of,
)
from trioetcd.server.node.join import (
    find_own_ids,
    find_place,
    missing_voters,
    promote_if_due,
    publish,
    request_place,
    require_contact,
    require_voters_down,
    uses_lobby,
    wait_in_lobby,
)
from trioetcd.server.node.ports import (
    PeerTLS,
    ServeLobby,
    Transport,
    open_peer_ports,
    serve_lobby_at,
)
from trioetcd.server.node.preflight import preflight
from trioetcd.server.node.seams import open_engine, real_seams
from trioetcd.server.node.services import Services
from trioetcd.server.node.storage.departure import discard_data, is_discarding
from trioetcd.server.node.storage.recovery import (
    IdsLost,
    StartError,
    Storage,
    VotersMayRun,
    holds_data,
    open_storage,
    record_join,
)
from trioetcd.server.node.tree import build_tree
from trioetcd.server.peer.join import Joining
from trioetcd.server.peer.links import FAREWELL_TIMEOUTS
from trioetcd.server.peer.protocol import ForcedOut, Removed
from trioetcd.wire.errors import EtcdError, LogIncomplete, TimeoutLeaderTransfer
from trioetcd.wire.net.network import Network, RealNetwork
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import (
    AS_IT_IS,
    background_tasks,
    is_in_trio,
    move_on_when,
    outer_nursery,
    split,
)
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSError, TLSSettings

if TYPE_CHECKING:
    from trioetcd.client.client import Client


FAREWELL_SECONDS = 0.5  # in which a removed member sends its last responses
LEAVE_RETRY = 0.5  # seconds between attempts to leave
EXIT_TIMEOUTS = 4  # election timeouts in which a replica tries to leave at its exit


class Node:
    """A member that has joined its cluster and serves."""

    def __init__(self, parts: Components, log: Log, peer_tls: ClientTLS | None = None) -> None:
        self.parts = parts
        self.services = services = Services(parts, parts.seams)
        self.registry = services.registry
        if parts.settings.founders:
            _admit_members(parts, services)
        self.member_id = parts.member_id  # as in `client.cluster.members()`
        self.cluster_id = parts.cluster_id  # the same on all members
        self.tree = TreeNode("member")
        self.web = ClientPages(
            self.tree,
            parts.membership,
            parts.alarms,
            parts.raft.status,
            parts.reads,
            parts.gate,
            log,
        )
        self.log = log
        self.transport = Transport(self._log_failure, peer_tls)
        _add_lazy_endpoints(self.web, parts, services, self.transport)
        self.stopped = trio.Event()  # set when it was removed from its cluster and has ended
        # The failure that ended it, with names of the tree.
        self.failure: ExceptionGroup | None = None
        self.client_urls: tuple[str, ...] = ()  # the URLs at which `open_node` listens
        self.block = trio.CancelScope()  # of the block of `open_node`
        self.stop_reason = ""  # why `block` was cancelled
        self._is_leaving = False

    def client(self, *, user: str = "", password: str = "") -> AbstractAsyncContextManager[Client]:
        """`async with`: a client in this program, without any socket."""
        return open_node_client(self, user=user, password=password)

    async def leave(self) -> None:
        """Take this member out of its cluster for good; a leader hands over first.

        The block of `open_node` should end next; otherwise it is ended with `NodeStopped`.

        Raises:
            RuntimeError: it is the only voter, or the last of the `founders`.
            UnhealthyCluster: for 21 s the others have had no majority without it; it stays.
            NoAnswer: the cluster has not responded, and may still remove it.
        """
        parts = self.parts
        deadline = trio.current_time() + parts.links.timeouts.join
        self._is_leaving = True
        try:
            async with move_on_when(parts.removed):
                while not await self._try_to_leave(deadline):  # noqa: ASYNC110
                    await trio.sleep(LEAVE_RETRY)
                parts.removed.set()
        finally:
            self._is_leaving = parts.removed.is_set()

    @asynccontextmanager
    async def leaving_if_replica(self) -> AsyncIterator[None]:
        """Take a replica out of its cluster at the end of the block, even a cancelled one."""
        parts = self.parts
        try:
            yield
        finally:
            if parts.is_replica and self.failure is None and not parts.removed.is_set():
                deadline = trio.current_time() + EXIT_TIMEOUTS * parts.settings.election_timeout
                with trio.CancelScope(deadline=deadline, shield=True), suppress(EtcdError):
                    await self.leave()
                    self.stopped.set()  # no member needs its last responses
                if not self._is_leaving:
                    self.log.warning("this replica failed to leave; its next startup replaces it")

    async def _try_to_leave(self, deadline: float) -> bool:
        """Return whether this member is removed.  Raises EtcdError after the deadline."""
        parts = self.parts
        if parts.removed.is_set():
            return True
        if [voter.id for voter in parts.membership.voters] == [self.member_id]:
            raise RuntimeError("the only voter cannot leave: stop it, and delete its data")
        if is_last_founder(parts.settings, parts.membership, self.member_id):
            raise RuntimeError(
                "the last founder cannot leave, since founders without data would found a second "
                f"cluster: {NEW_FOUNDERS}"
            )
        # The other founders may be leaving, too; only the leader sees in which order.
        is_founder = parts.settings.name in parts.settings.founders
        needed = other_founders(parts.settings, parts.membership, self.member_id)
        try:
            self.services.cluster.check_removal(self.member_id)  # before it gives up leading
            await self.hand_over()
            await self.services.cluster.remove(self.member_id, needed if is_founder else ())
        except EtcdError as error:
            if trio.current_time() >= deadline:
                if missing := missing_voters(parts):
                    error.text += f": this member does not reach {missing}"  # type: ignore[misc]
                raise
        return parts.membership.is_removed(self.member_id)

    @property
    def why_removed(self) -> str:
        """The message for a member that is no longer in its cluster."""
        if self._is_leaving:
            return "the member has left the cluster"
        if self._is_forced_out:
            return ForcedOut.text
        remedy = f"delete its data directory {self.parts.settings.data_dir or ''}".rstrip()
        if self.parts.settings.replica and self.parts.settings.data_dir is None:
            remedy = "start it again"
        if is_last_founder(self.parts.settings, self.parts.membership, self.member_id):
            remedy = f"{NEW_FOUNDERS}, or it would found a second cluster; then {remedy}"
        if not (self.parts.settings.replica or self.parts.membership.is_removed(self.member_id)):
            # A forced member that has dropped its log cannot tell which writes it lacks.
            remedy += "; if --force-new-cluster removed it, keep a copy: it may have later writes"
        return f"{Removed.text}; to join as a new member, {remedy}"

    @property
    def _is_forced_out(self) -> bool:
        """If this member's own log has the removal, the other member was only behind."""
        parts = self.parts
        return parts.forced_out.is_set() and not parts.membership.is_removed(self.member_id)

    def end_block(self, reason: str) -> None:
        """Cancel the block of `open_node`, which then raises NodeStopped."""
        self.stop_reason = self.stop_reason or reason
        self.block.cancel()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled, until a vital part fails, or until the member is removed from its
        cluster."""
        root = build_tree(
            self.parts, self.services, self.tree, self.transport.child, self._log_failure
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._leave_when_removed, nursery.cancel_scope)
            try:
                await root.run(task_status=task_status)
            except ExceptionGroup as failure:
                self.failure = failure
                raise
        self.stopped.set()

    def _log_failure(self, name: str, error: BaseException) -> None:
        self.log.error("actor failed", actor=name, error=describe(error))
        if split(error, DatabaseDamaged)[0] is not None:  # a row of a watch or a long list
            self.parts.backend.suspect()

    async def _leave_when_removed(self, scope: trio.CancelScope) -> None:
        """End soon after this member was removed; later if the others may not know of it yet.

        They know if their leader has told this member, or if this member has led and then stepped
        down (`Leader._maybe_step_down`).  Otherwise they may need its vote.
        """
        parts = self.parts
        await parts.removed.wait()
        parts.gate.is_removed = True
        say = self.log.info if self._is_leaving else self.log.warning
        say("the member has been permanently removed from the cluster")
        parts.dispatcher.pending.give_up()
        timeout, had_leader = parts.settings.election_timeout, bool(parts.raft.status.leader)
        pause = min(FAREWELL_SECONDS, timeout / 2)  # too short to lose the leadership by silence
        await trio.sleep(pause)
        if parts.raft.status.is_leader or not (had_leader or parts.is_replica):
            await trio.sleep(FAREWELL_TIMEOUTS * timeout - pause)
        if self._is_forced_out:
            self.log.error(self.why_removed)
        elif not parts.settings.replica:  # an embedded one decides that at startup (`rejoin.py`)
            say("the data-dir used by this member must be removed", reason=self.why_removed)
        self.end_block(self.why_removed)
        scope.cancel()

    def hasten_election(self) -> None:
        """Start the first election early: no leader can be alive that would have to fall silent."""
        parts = self.parts
        if parts.settings.hasten_first_election:
            shortest = parts.settings.heartbeat_interval
            parts.raft.hasten_election(parts.rng.uniform(2, 6) * shortest)

    async def defragment_at_start(self) -> None:
        """Defragment the database if that frees `defrag_threshold_bytes`."""
        threshold = self.parts.settings.defrag_threshold_bytes
        engine = self.parts.rows.engine
        unused = engine.size() - engine.size_in_use()
        if not threshold:
            return
        shown = {"unused_bytes": unused, "threshold_bytes": threshold}
        if unused < threshold:
            self.log.info("Skipping defragmentation", **shown)
            return
        try:
            await self.parts.backend.defragment()
        except EtcdError as error:  # the database is as it was
            self.log.warning("failed to defragment before serving", error=str(error), **shown)
        else:
            self.log.info("defragmented before serving", bytes_now=engine.size(), **shown)

    async def hand_over(self) -> None:
        """Transfer the leadership before stopping, so that clients wait for no election."""
        raft, links = self.parts.raft, self.parts.links
        since = {
            member.id: links.active_since(member.id) for member in self.parts.membership.voters
        }
        reached = {member: at for member, at in since.items() if at is not None}
        if not raft.status.is_leader or not reached:
            return
        aside = {peer for peer, one in self.parts.core.status().peers.items() if not one.has_room}
        successor = min(reached, key=lambda member: (member in aside, reached[member], member))
        try:
            with trio.move_on_after(self.parts.settings.election_timeout) as waiting:
                await transfer_leadership(raft, successor, self.log)
            if waiting.cancelled_caught:
                raise TimeoutLeaderTransfer
        except (EtcdError, ActorStopped) as error:
            self.log.warning("leadership transfer failed", error=str(error))
        else:
            # Until other members learn of the new leader, they send proposals here and get them
            # back.  A member of Go's etcd gets none back, and its clients would time out.
            settings, is_mixed = self.parts.settings, bool(links.etcd_members)
            await trio.sleep(settings.election_timeout if is_mixed else settings.heartbeat_interval)

    async def publish(self) -> None:
        """Make this member's name and client URLs known to the cluster again."""
        await publish(self.parts, self.log)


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
        raise RuntimeError("a node runs in Trio; elsewhere there is trioetcd.testing.serve")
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
            storage = open_storage(settings, seams.disk, open_engine, voters_are_down=True)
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
        from trioetcd.server.node.rejoin import keeps_place  # loads the whole client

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
        await node.stopped.wait()  # see `_leave_when_removed`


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


def _admit_members(parts: Components, services: Services) -> None:
    """Let processes with the same founders join at the peer port."""

    def size_in_use() -> int:
        return parts.rows.engine.size_in_use()

    joining = JoiningService(services.cluster, parts.membership, parts.reads, size_in_use)
    joining.register(services.peer_registry)


def _add_lazy_endpoints(
    pages: ClientPages, parts: Components, services: Services, transport: Transport
) -> None:
    """Add the HTTP endpoints for metrics and debugging; each is imported at its first request."""

    def metrics() -> Page:
        from trioetcd.server.metrics.page import MetricsPage

        return MetricsPage(parts, services, pages, transport.reload_failures)

    def revisions() -> Page:
        from trioetcd.server.api.pages.debug import RevisionsPage

        return RevisionsPage(parts.revision_times, parts.unix_seconds, parts.timekeeper.settle)

    def backup_histories() -> Page:
        from trioetcd.actors.backup.own_histories import read_own_histories
        from trioetcd.server.api.pages.debug import BackupHistoriesPage

        # Without a backup now, the member may have had one before its startup.
        noted = read_own_histories(parts.disk, parts.log.directory).histories
        return BackupHistoriesPage(lambda: parts.shipper.own_histories if parts.shipper else noted)

    def reused_leases() -> Page:
        from trioetcd.server.api.pages.debug import ReusedLeasesPage

        return ReusedLeasesPage(parts.ended_leases, parts.leases.exists)

    def clients() -> Page:
        from trioetcd.server.api.pages.debug import ClientsPage

        return ClientsPage(parts.clients, parts.permissions)

    def lease_holders() -> Page:
        from trioetcd.server.api.pages.debug import LeaseHoldersPage

        return LeaseHoldersPage(parts.lessors.holders, parts.permissions)

    def variables() -> Page:
        from trioetcd.server.api.pages.debug import VariablesPage

        return VariablesPage(parts.core.status)

    def profile() -> Page:
        from trioetcd.actors.kernel.sampler import Sampler
        from trioetcd.server.api.pages.debug import ProfilePage

        return ProfilePage(ThreadWorker(1), Sampler)

    pages.add("/metrics", made_late(metrics))
    pages.add("/debug/backup-histories", made_late(backup_histories))
    pages.add("/debug/clients", made_late(clients))
    pages.add("/debug/lease-holders", made_late(lease_holders))
    pages.add("/debug/history", parts.history.page)
    pages.add("/debug/reused-leases", made_late(reused_leases))
    pages.add("/debug/revisions", made_late(revisions))
    pages.add("/debug/vars", made_late(variables))
    if parts.settings.profiles:
        pages.add("/debug/profile", made_late(profile))


__all__ = ["Node", "StartError", "handing_over", "open_node", "start_node"]
