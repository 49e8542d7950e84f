"""Keeps a link to every other member of the cluster.

Inbox     none: messages are put into the links' queues, or dropped.
Waits on  nothing.
Restarts  yes: links are recreated, and raft resends lost messages.  Each link is a child of the
          same supervisor, and restarted alone.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.versions import FORMAT, parse_version
from trioetcd.actors.cluster.view import ClusterView
from trioetcd.actors.kernel import Child, Restart
from trioetcd.actors.raft.types import Message, MessageType, NodeID
from trioetcd.server.peer.dialing.link_settings import LinkSettings
from trioetcd.server.peer.dialing.tunnels import TunnelCall, TunnelEnd
from trioetcd.server.peer.direct_calls import ONLY_HTTP1, DirectCalls, NoResponse
from trioetcd.server.peer.link import CatchUp, PeerLink
from trioetcd.server.peer.protocol import MemberRPCs
from trioetcd.server.peer.traffic import Traffic, TrafficBook
from trioetcd.wire.errors import BadURL, Refused, Status
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.replica_ids import is_replica_id
from trioetcd.wire.support.json_values import expecting, string
from trioetcd.wire.support.tasks import background_tasks

if TYPE_CHECKING:
    from trioetcd.server.peer.rafthttp.client import Dialer
    from trioetcd.server.peer.rafthttp.link import EtcdLink


MAX_CALLERS = 64  # members that have called, but are not in the local membership yet
FAREWELL_TIMEOUTS = 3  # election timeouts for which the link to a removed member stays open
KIND_CHECK_SECONDS = 1.0  # between checks of the kind of a member that is not connected
PROXY_CHECK_SECONDS, PROXY_WARNING_SECONDS = 5.0, 60.0  # between checks, and after a warning

type AnyLink = PeerLink | EtcdLink


class Links:
    """The links to all other members; implements raft's `Peers`.

    There is a link to each member in `_wanted`, which follows the membership, and to each in
    `_callers`, which have called although the membership lacks them, as at a new member.  Methods
    only change these tables and set `_changed`.  `run` then starts and closes the links.
    """

    def __init__(self, settings: LinkSettings, catch_up: CatchUp | None = None) -> None:
        self._catch_up = catch_up
        self._settings = settings
        self.timeouts = settings.timeouts
        self.traffic = TrafficBook()
        self.tunnel_listeners = settings.tunnel_listeners
        self.exits = settings.exits
        self._kinds = MemberKinds(settings)
        self._links: dict[NodeID, AnyLink] = {}
        self._wanted: dict[NodeID, tuple[str, ...]] = {}
        self._callers: dict[NodeID, tuple[str, ...]] = {}
        self._caller_commits: dict[NodeID, int] = {}  # see `add_caller`
        self._other_urls: dict[NodeID, tuple[str, ...]] = {}  # see `try_urls`
        self._changed = trio.Event()
        self._logged_etcd: list[NodeID] = []  # in the last log line about etcd members

    def send(self, messages: list[Message]) -> None:
        links = self._links
        for message in messages:
            link = links.get(message.to)
            if link is not None:
                link.send(message)
            elif message.type is MessageType.SNAPSHOT:
                self._settings.raft.snapshot_sent(message.to, arrived=False)
            elif message.type is MessageType.APPEND:
                self._settings.raft.unreachable(message.to)

    def follow(self, members: Mapping[NodeID, Sequence[str]]) -> None:
        """Replace the members and their peer URLs; this member's own are ignored."""
        own = self._settings.own
        self._wanted = {peer: tuple(urls) for peer, urls in members.items() if peer != own and urls}
        if own in members:
            self._callers.clear()  # the membership is known, and includes the callers
            self._caller_commits.clear()
        self._changed.set()

    def add_caller(self, peer: NodeID, urls: Sequence[str], commit: int = 0) -> None:
        """Create a link to a caller that is not in the local membership yet.

        `urls` are from a member list as of the index `commit`, and the latest list counts.  The
        first caller may be the old machine of a moved member, which must not heal this member.
        """
        if peer in self._callers:
            is_news = commit > self._caller_commits[peer]
        else:
            is_news = len(self._callers) < MAX_CALLERS
        if is_news and urls and peer not in self._wanted:
            if self._callers.get(peer) != tuple(urls):
                self._changed.set()
            self._callers[peer], self._caller_commits[peer] = tuple(urls), commit

    def try_urls(self, peer: NodeID, urls: tuple[str, ...]) -> None:
        """Call a member again at once, also at these URLs, which the membership may lack."""
        self._other_urls[peer] = urls
        self._changed.set()
        self.retry()

    def avoid_process(self, peer: NodeID, process: int) -> None:
        if isinstance(link := self._links.get(peer), PeerLink):
            link.avoid_process(process)

    def note_kind(self, peer: NodeID, *, etcd_release: str) -> None:
        """Record a member's release of etcd, empty for trioetcd; a change replaces its link."""
        if self._kinds.note(peer, etcd_release):
            self._changed.set()

    @property
    def etcd_members(self) -> dict[NodeID, str]:
        """The members that are known to run etcd, with their releases."""
        release_of = self._kinds.etcd_release
        return {peer: release_of(peer) for peer in self._callers | self._wanted if release_of(peer)}

    def _report_etcd_members(self) -> None:
        """Report when the cluster becomes mixed, and when the last etcd member has left."""
        before, self._logged_etcd = self._logged_etcd, list(self.etcd_members)
        if self._logged_etcd != before:
            self._settings.on_etcd_members(bool(self._logged_etcd))
        if self._logged_etcd and self._logged_etcd != before:
            self._settings.log.warning(
                "the cluster has both etcd and trioetcd members; a mixed cluster is meant only "
                "for migration",
                etcd_members=[f"{member:x}" for member in self._logged_etcd],
            )
        elif before and not self._logged_etcd:
            self._settings.log.info("all members of the cluster run trioetcd")

    def link(self, peer: NodeID) -> AnyLink | None:
        return self._links.get(peer)

    def active_since(self, peer: NodeID) -> float | None:
        """Trio's time since which a member has been connected; None if it is not."""
        link = self._links.get(peer)
        return None if link is None else link.active_since

    def process_at_urls(self, peer: NodeID) -> int:
        """The process that has last accepted a stream at a member's listed URLs, or 0."""
        link = self._links.get(peer)
        return 0 if link is None else link.addresses.process_at_listed

    @property
    def peers(self) -> list[NodeID]:
        """The members that there is a link to."""
        return list(self._links)

    @property
    def peers_without_replicas(self) -> list[NodeID]:
        return [peer for peer in self._links if not self._settings.is_replica(peer)]

    def channel(self, peer: NodeID) -> MemberRPCs | None:
        """RPCs to a member; None while it is not connected."""
        link = self._links.get(peer)
        return None if link is None else link.channel

    async def until_active(self) -> None:
        """Wait until all members that have a link are connected, except replicas."""
        for link in [self._links[peer] for peer in self.peers_without_replicas]:
            await link.until_active()

    def introduction(self, peer: NodeID) -> Headers:
        """Metadata for an RPC to a member."""
        return self._settings.introduction(peer)

    async def call_connected(
        self, peer: NodeID, path: str, request: bytes, seconds: float | None = None
    ) -> bytes:
        """Make an RPC over the open connection to a member.

        Raises:
            EtcdError: the call has failed, or the member is not connected.
        """
        channel = self.channel(peer)
        if channel is None:
            raise Refused(Status.UNAVAILABLE, "the member is not connected")
        return await channel.unary(path, request, metadata=self.introduction(peer), timeout=seconds)

    async def call(
        self,
        peer: NodeID,
        path: str,
        request: bytes,
        seconds: float | None = None,
        *,
        may_tunnel: bool = True,
    ) -> bytes:
        """Make an RPC to a trioetcd member, connected or not.  Raises EtcdError."""
        link = self._links.get(peer)
        if link is None:
            raise Refused(Status.UNAVAILABLE, "the member's address is unknown")
        if not isinstance(link, PeerLink):
            raise Refused(Status.UNIMPLEMENTED, "it runs etcd")
        return await link.call(path, request, seconds, may_tunnel=may_tunnel)

    async def serve_tunnel(self, peer: NodeID, call: TunnelCall, end: TunnelEnd) -> None:
        """Handle a member's `Tunnel` call.  Raises EtcdError."""
        link = self._links.get(peer)
        if not isinstance(link, PeerLink):
            raise Refused(Status.UNAVAILABLE, "there is no link to the caller yet")
        await link.connector.tunnels.serve(call, end)

    async def ask_members(self, urls: Sequence[str], peer: NodeID = 0) -> ClusterView | None:
        """The member list of `peer`, which has these URLs; None unless this cluster responds."""
        for calls, url in self.routes(urls, peer):
            # Callers repeat the request, and a DNS lookup continues meanwhile.
            with suppress(NoResponse), trio.move_on_after(self.timeouts.request):
                view = await calls.ask_members(url)
                is_meant = not (peer and view.responder) or view.responder == peer
                if view.cluster_id == self._settings.cluster_id and is_meant:
                    return view
        return None

    def routes(self, urls: Sequence[str], peer: NodeID) -> Iterator[tuple[DirectCalls, str]]:
        """The ways to call a member that has these URLs, whether or not there is a link to it."""
        settings, link = self._settings, self._links.get(peer)
        calls = DirectCalls(settings.network, settings.tls, settings.rng, self.timeouts.connect)
        if isinstance(link, PeerLink) and link.connector.failure and link.connector.has_tunnel:
            tunnels = link.connector.tunnels
            for inner_url in dict.fromkeys(chain(*map(tunnels.urls_for, urls))):
                yield replace(calls, network=tunnels), inner_url
        for url in urls:
            yield calls, url

    async def add_members_of(self, peer: NodeID) -> None:
        """Create links to the members that another one lists, while the membership is not known."""
        if not self._wanted and peer in self._callers:
            self._add_listed(await self.ask_members(self._callers[peer], peer))

    def _add_listed(self, view: ClusterView | None) -> None:
        for member in () if view is None else view.members:
            if member.id != self._settings.own and not member.is_replica:
                self.add_caller(member.id, member.peer_urls)

    async def _find_members(self) -> None:
        """Call the others first if this member is new: they may be unable to dial it."""
        view, urls = None, self._settings.initial_urls
        while urls and not (view and view.members):
            await trio.sleep(KIND_CHECK_SECONDS)
            if self._wanted:
                return
            view = await self.ask_members(urls)
        if not self._wanted:
            self._add_listed(view)

    def retry(self) -> None:
        """Open the missing connections without the usual pause."""
        for link in self._links.values():
            link.retry()

    def reconnect(self, peer: NodeID) -> None:
        """Replace the connections to a trioetcd member."""
        if isinstance(link := self._links.get(peer), PeerLink):
            link.reconnect()

    def introduce_again(self) -> None:
        """Send entries only on streams that are opened from now on."""
        for link in self._links.values():
            if isinstance(link, PeerLink):
                link.introduce_again()

    def _reconcile(self, start_child: Callable[[Child], None]) -> None:
        """Start the missing links, and close those that are outdated or not wanted."""
        self._changed = trio.Event()
        self._report_etcd_members()
        wanted = {**self._callers, **self._wanted}
        self._other_urls = {peer: urls for peer, urls in self._other_urls.items() if peer in wanted}
        for peer, urls in self._other_urls.items():
            wanted[peer] += tuple(url for url in urls if url not in wanted[peer])
        log, known = self._settings.log, dict(self._links)
        for peer, link in known.items():
            if peer not in wanted:
                if not link.is_retiring:
                    log.info("removed remote peer", removed_remote_peer_id=f"{peer:x}")
                link.retire(FAREWELL_TIMEOUTS * self._settings.election_timeout)
            elif link.is_retiring or link.etcd_release != self._kinds.etcd_release(peer):
                link.scope.cancel()
                del self._links[peer]
        for peer, urls in wanted.items():
            name, shown = f"{peer:x}", list(urls)
            if peer not in known:
                log.info("added remote peer", remote_peer_id=name, remote_peer_urls=shown)
            elif known[peer].urls != urls:
                fields = {"updated_remote_peer_id": name, "updated_remote_peer_urls": shown}
                log.info("updated remote peer", **fields)
                known[peer].change_urls(urls)
            if peer not in self._links:
                link = self._links[peer] = self._new_link(peer, urls)
                start_child(Child(f"link-{name}", partial(self._run, link), Restart.TRANSIENT))

    def _new_link(self, peer: NodeID, urls: tuple[str, ...]) -> AnyLink:
        traffic = self.traffic.of(peer)
        if self._kinds.etcd_release(peer):
            return self._kinds.link(peer, urls, traffic)
        return PeerLink(peer, urls, self._settings, traffic, self._catch_up)

    async def _check_kind(self, link: AnyLink) -> None:
        """While the member is not connected, check whether it runs the other program."""
        while True:
            await trio.sleep(KIND_CHECK_SECONDS)
            if link.active_since is None and not self._settings.is_replica(link.peer):
                release = await self._kinds.detect(link.urls)
                if release is not None and self._links.get(link.peer) is link:
                    self.note_kind(link.peer, etcd_release=release)

    async def _look_for_proxy(self, link: AnyLink) -> None:
        """While the member is not connected, warn of a reverse proxy that does not pass gRPC."""
        settings = self._settings
        calls = DirectCalls(settings.network, settings.tls, settings.rng, settings.timeouts.request)
        await trio.sleep(PROXY_CHECK_SECONDS)
        while True:
            pause = PROXY_CHECK_SECONDS
            for url in link.urls if link.active_since is None else ():
                if await calls.passes_only_http1(url):
                    settings.log.warning(ONLY_HTTP1, remote_peer_id=f"{link.peer:x}", url=url)
                    pause = PROXY_WARNING_SECONDS
            await trio.sleep(pause)

    async def _run(
        self, link: AnyLink, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Run a link until its member leaves the cluster."""
        task_status.started()
        self._settings.log.info("started remote peer", remote_peer_id=f"{link.peer:x}")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._check_kind, link)
            nursery.start_soon(self._look_for_proxy, link)
            await link.run()
            nursery.cancel_scope.cancel()
        self._settings.log.info("stopped remote peer", remote_peer_id=f"{link.peer:x}")
        if self._links.get(link.peer) is link:
            del self._links[link.peer]
            if is_replica_id(link.peer) and link.peer not in self._wanted:  # they come and go
                self.traffic.members.pop(link.peer, None)
                self._settings.formats.forget(link.peer)
                self.exits.forget(link.peer)

    async def run(
        self, start_child: Callable[[Child], None], *, task_status: trio.TaskStatus[Links]
    ) -> None:
        """Keep the links up to date.  `start_child` adds a link to the supervisor."""
        try:
            self._reconcile(start_child)
            task_status.started(self)
            async with background_tasks(self._find_members, self.exits.run):
                while True:
                    await self._changed.wait()
                    self._reconcile(start_child)
        finally:
            for link in self._links.values():
                link.scope.cancel()
            self._links.clear()


async def run_links(
    links: Links,
    start_child: Callable[[Child], None],
    *,
    task_status: trio.TaskStatus[Links] = trio.TASK_STATUS_IGNORED,
) -> None:
    await links.run(start_child, task_status=task_status)


class MemberKinds:
    """Records which members run etcd, and which release.

    A member's requests show its kind.  One that sends none is asked with `GET /raft/probing`,
    to which trioetcd responds with a header of its own, or with 404 while it starts.
    `rafthttp` is imported on demand, since most clusters have no etcd members.
    """

    def __init__(self, settings: LinkSettings) -> None:
        self._settings = settings
        self._releases: dict[NodeID, str] = {}  # of the etcd members
        self._dialer: Dialer | None = None

    def etcd_release(self, peer: NodeID) -> str:
        """The release of etcd that a member runs; empty for trioetcd, or if it is not known."""
        return self._releases.get(peer, "")

    def note(self, peer: NodeID, etcd_release: str) -> bool:
        """Record what a member runs; return whether that has changed."""
        before = self._releases.pop(peer, "")
        if etcd_release:
            self._releases[peer] = etcd_release
        return etcd_release != before

    async def detect(self, urls: Sequence[str]) -> str | None:
        """Return the `etcd_release` of the member at these URLs; None if there is no response."""
        from trioetcd.server.peer.rafthttp.client import BROKEN, FORMAT_HEADER

        for url in urls:
            with trio.move_on_after(2 * self._settings.timeouts.request):  # two requests
                with suppress(*BROKEN, BadURL, ValueError):
                    response = await self.dialer.request(url, "GET", "/raft/probing")
                    if response.status != 200 or FORMAT_HEADER in response.headers:
                        return ""
                    response = await self.dialer.request(url, "GET", "/version")
                    with expecting("a version"):
                        release = string(json.loads(response.body)["etcdserver"])
                    parse_version(release)
                    return release
        return None

    def link(self, peer: NodeID, urls: Sequence[str], traffic: Traffic) -> EtcdLink:
        from trioetcd.server.peer.rafthttp.client import Caller
        from trioetcd.server.peer.rafthttp.link import EtcdLink

        settings = self._settings
        caller = Caller(
            settings.own, settings.own_urls, settings.cluster_id, settings.release, FORMAT
        )
        return EtcdLink(peer, urls, self.etcd_release(peer), settings, caller, self.dialer, traffic)

    @property
    def dialer(self) -> Dialer:
        """Created at first use: most clusters never need it."""
        if self._dialer is None:
            from trioetcd.server.peer.rafthttp.client import Dialer

            self._dialer = Dialer(self._settings.network, self._settings.tls)
        return self._dialer
