"""Keeps a link to every other member of the cluster.

Inbox     none: messages are put into the links' queues, or dropped.
Waits on  nothing.
Restarts  yes: links are made anew, and raft repeats lost messages.  Each link is a child of the
          same supervisor, and restarted alone.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

import trio

from trioetcd.actors.cluster.versions import FORMAT, parse_version
from trioetcd.actors.kernel import Child, Restart
from trioetcd.actors.raft.types import Message, MessageType, NodeID
from trioetcd.server.peer.link import LinkSettings, PeerLink
from trioetcd.server.peer.protocol import MemberRPCs
from trioetcd.server.peer.traffic import Traffic, TrafficBook
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import BadURL

if TYPE_CHECKING:
    from trioetcd.server.peer.rafthttp.client import Dialler
    from trioetcd.server.peer.rafthttp.link import EtcdLink


MAX_MET = 64  # callers that the membership does not name
FAREWELL_TIMEOUTS = 3  # election timeouts for which a removed member is still spoken to
KIND_SECONDS = 1.0  # after which a member that is not reached is asked of which kind it is

AnyLink: TypeAlias = "PeerLink | EtcdLink"


class Links:
    """The handle: raft's `Peers`."""

    def __init__(self, around: LinkSettings) -> None:
        self._around = around
        self.traffic = TrafficBook()
        self._kinds = Kinds(around)
        self._links: dict[NodeID, AnyLink] = {}
        self._wanted: dict[NodeID, tuple[str, ...]] = {}
        self._met: dict[NodeID, tuple[str, ...]] = {}
        self._changed = trio.Event()
        self._told: list[NodeID] = []  # etcd members in the last log line about them

    def send(self, messages: list[Message]) -> None:
        links = self._links
        for message in messages:
            link = links.get(message.to)
            if link is not None:
                link.send(message)
            elif message.type is MessageType.SNAPSHOT:
                self._around.raft.snapshot_sent(message.to, arrived=False)
            elif message.type is MessageType.APPEND:
                self._around.raft.unreachable(message.to)

    def follow(self, members: Mapping[NodeID, Sequence[str]]) -> None:
        """Replace the members and their peer URLs; this member's own are ignored."""
        own = self._around.own
        self._wanted = {peer: tuple(urls) for peer, urls in members.items() if peer != own and urls}
        if own in members:
            self._met.clear()  # the log has named the members, so callers need not be remembered
        self._changed.set()

    def meet(self, peer: NodeID, urls: Sequence[str]) -> None:
        """Make a link to a caller that the log here does not name yet."""
        if peer not in self._wanted and peer not in self._met and urls and len(self._met) < MAX_MET:
            self._met[peer] = tuple(urls)
            self._changed.set()

    def note_kind(self, peer: NodeID, *, etcd_release: str) -> None:
        """Record a member's release of etcd, empty for trioetcd; a change replaces its link."""
        if self._kinds.note(peer, etcd_release):
            self._changed.set()

    @property
    def etcd_members(self) -> dict[NodeID, str]:
        """The members that are known to run etcd, with their releases."""
        release_of = self._kinds.etcd_release
        return {peer: release_of(peer) for peer in self._met | self._wanted if release_of(peer)}

    def _tell_etcd_members(self) -> None:
        """Log that the cluster has become mixed, or has ceased to be."""
        before, self._told = self._told, list(self.etcd_members)
        if self._told and self._told != before:
            self._around.log.warning(
                "the cluster has members of Go's etcd: mixed operation is for the time of a move",
                etcd_members=[f"{member:x}" for member in self._told],
            )
        elif before and not self._told:
            self._around.log.info("all members of the cluster are trioetcd's")

    def link(self, peer: NodeID) -> AnyLink | None:
        return self._links.get(peer)

    def active_since(self, peer: NodeID) -> float | None:
        """Trio's time since which a member has been connected; None if it is not."""
        link = self._links.get(peer)
        return None if link is None else link.active_since

    @property
    def peers(self) -> list[NodeID]:
        """The members that there is a link to."""
        return list(self._links)

    def channel(self, peer: NodeID) -> MemberRPCs | None:
        """RPCs to a member; None while it is not connected."""
        link = self._links.get(peer)
        return None if link is None else link.channel

    async def until_active(self) -> None:
        """Wait until all members that have a link are connected."""
        for link in list(self._links.values()):
            await link.until_active()

    def introduction(self, peer: NodeID) -> Headers:
        """Metadata for an RPC to a member."""
        return self._around.introduction(peer)

    def take_up(self, begin: Callable[[Child], None]) -> None:
        """Start missing links and end those that are not wanted."""
        self._changed = trio.Event()
        self._tell_etcd_members()
        wanted = {**self._met, **self._wanted}
        for peer, link in list(self._links.items()):
            if peer not in wanted:
                link.retire(FAREWELL_TIMEOUTS * self._around.election_timeout)
            elif (
                link.is_retiring
                or link.urls != wanted[peer]
                or link.etcd_release != self._kinds.etcd_release(peer)
            ):
                link.scope.cancel()
                del self._links[peer]
        for peer, urls in wanted.items():
            if peer not in self._links:
                link = self._links[peer] = self._made(peer, urls)
                run = partial(self._run, link)
                begin(Child(f"link-{peer:x}", run, Restart.TRANSIENT))

    def _made(self, peer: NodeID, urls: tuple[str, ...]) -> AnyLink:
        traffic = self.traffic.of(peer)
        if self._kinds.etcd_release(peer):
            return self._kinds.link(peer, urls, traffic)
        return PeerLink(peer, urls, self._around, traffic)

    async def _ask_kind(self, link: AnyLink) -> None:
        """While the member is not connected, ask whether it has changed its program in place."""
        while True:
            await trio.sleep(KIND_SECONDS)
            if link.active_since is None:
                release = await self._kinds.ask(link.urls)
                if release is not None and self._links.get(link.peer) is link:
                    self.note_kind(link.peer, etcd_release=release)

    async def _run(
        self, link: AnyLink, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Run a link until its member leaves the cluster."""
        task_status.started()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ask_kind, link)
            await link.run()
            nursery.cancel_scope.cancel()
        if self._links.get(link.peer) is link:
            del self._links[link.peer]

    async def run(
        self, begin: Callable[[Child], None], *, task_status: trio.TaskStatus[Links]
    ) -> None:
        """`begin` has the supervisor take on a link."""
        try:
            self.take_up(begin)
            task_status.started(self)
            while True:
                await self._changed.wait()
                self.take_up(begin)
        finally:
            for link in self._links.values():
                link.scope.cancel()
            self._links.clear()


async def run_links(
    links: Links,
    begin: Callable[[Child], None],
    *,
    task_status: trio.TaskStatus[Links] = trio.TASK_STATUS_IGNORED,
) -> None:
    await links.run(begin, task_status=task_status)


# Knows which members run etcd and which run trioetcd.
#
# A member's requests show it.  A member that sends none is asked: both answer `GET /raft/probing`,
# trioetcd with a header of its own, and with 404 in its first release.
#
# The protocol for etcd members is imported when it is needed: most clusters have none.

ASK_SECONDS = 1.0


class Kinds:
    def __init__(self, around: LinkSettings) -> None:
        self._around = around
        self._releases: dict[NodeID, str] = {}  # of the etcd members
        self._dialler: Dialler | None = None

    def etcd_release(self, peer: NodeID) -> str:
        """The release of etcd that a member runs; empty for trioetcd, or if it is not known."""
        return self._releases.get(peer, "")

    def note(self, peer: NodeID, etcd_release: str) -> bool:
        """Record what a member runs; return whether that has changed."""
        before = self._releases.pop(peer, "")
        if etcd_release:
            self._releases[peer] = etcd_release
        return etcd_release != before

    async def ask(self, urls: Sequence[str]) -> str | None:
        """Return the `etcd_release` of the member at these URLs; None if there is no answer."""
        from trioetcd.server.peer.rafthttp.client import BROKEN, FORMAT_HEADER

        with trio.move_on_after(ASK_SECONDS):
            for url in urls:
                with suppress(*BROKEN, BadURL, ValueError, KeyError, TypeError):
                    answer = await self.dialler.ask(url, "GET", "/raft/probing")
                    if answer.status != 200 or FORMAT_HEADER in answer.headers:
                        return ""
                    answer = await self.dialler.ask(url, "GET", "/version")
                    release: str = json.loads(answer.body)["etcdserver"]
                    parse_version(release)
                    return release
        return None

    def link(self, peer: NodeID, urls: Sequence[str], traffic: Traffic) -> EtcdLink:
        from trioetcd.server.peer.rafthttp.client import Caller
        from trioetcd.server.peer.rafthttp.link import EtcdLink

        around = self._around
        caller = Caller(around.own, around.own_urls, around.cluster_id, around.release, FORMAT)
        return EtcdLink(peer, urls, self.etcd_release(peer), around, caller, self.dialler, traffic)

    @property
    def dialler(self) -> Dialler:
        """Made at first use: most clusters never need it."""
        if self._dialler is None:
            from trioetcd.server.peer.rafthttp.client import dialler_for

            self._dialler = dialler_for(self._around.network, self._around.tls)
        return self._dialler
