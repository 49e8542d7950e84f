"""Where a member without data waits until it knows whether its cluster exists.

It asks the founders, and all members that call it.  One response with a history proves that the
cluster exists.  Silence proves nothing, so a cluster is founded only when *every* founder has
responded without a history.  A majority would not do: founders that have lost their disks, or have
left the cluster, could be one while the others are out of reach.  A founder consents by
listing itself as a member that has never started, once it has listened for callers itself.  An
empty list is no consent: a member that waits to be healed has one, too.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import combinations

import trio

from trioetcd.actors.cluster.member import Member, cluster_id
from trioetcd.server.peer.dialing.link_settings import MAX_PAUSE
from trioetcd.server.peer.join import ask_members, ask_reports
from trioetcd.server.peer.links import MAX_CALLERS
from trioetcd.server.peer.protocol import MEMBERS, MESSAGES, Introduction
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.grpc.server.service import Registry, ServerStream, UnaryCall
from trioetcd.wire.net.network import Network
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.factory import ClientTLS

ASK_SECONDS = 0.25  # between two rounds of requests
LISTEN_SECONDS = 2 * MAX_PAUSE  # within which a running member calls one that it misses
WARN_SECONDS = 30.0  # of waiting; then a warning names what is missing, repeatedly
NO_DATA = "the member has no data, and looks for its cluster"


@dataclass(frozen=True)
class Sighting:
    """A cluster, as one of its members has reported it."""

    cluster_id: int
    members: tuple[Member, ...]

    @property
    def has_history(self) -> bool:
        """Whether a member has served clients."""
        return any(member.has_published for member in self.members)

    def awaits(self, member_id: int) -> bool:
        """Whether it has a member with this id that has never started."""
        return any(one.id == member_id and not one.has_published for one in self.members)

    def differs_from(self, other: Sighting, founders: Collection[str]) -> bool:
        """Whether these are two clusters.

        Processes that have run alone with the default peer URL have the same ids, under two names.
        """
        names = {one.id: one.name for one in self.members if one.name in founders}
        return self.cluster_id != other.cluster_id or any(
            names.get(one.id, one.name) != one.name for one in other.members if one.name in founders
        )


async def ask_clusters(
    network: Network, tls: ClientTLS | None, rng: random.Random, urls: list[str], seconds: float
) -> dict[str, Sighting]:
    """Ask at all these peer URLs at once; the result lacks those without a response."""
    seen: dict[str, Sighting] = {}

    async def ask(url: str) -> None:
        response = await ask_members(network, tls, rng, url, seconds)
        if response is not None:
            members = tuple(map(Member.from_message, response.members))
            seen[url] = Sighting(response.header.cluster_id, members)

    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            for url in dict.fromkeys(urls):
                nursery.start_soon(ask, url)
    return {url: seen[url] for url in urls if url in seen}


class _Services(Registry):
    def unknown(self, path: str) -> Refused:
        """Members that join may take this one for the voter that it was; they must try another."""
        return Refused(Status.UNAVAILABLE, NO_DATA)


class Lobby:
    """The services of the peer port, and the search, of a member that has no storage yet."""

    def __init__(
        self,
        name: str,
        founders: Mapping[str, Member],
        network: Network,
        tls: ClientTLS | None,
        rng: random.Random,
        timeouts: PeerTimeouts,
        log: Log,
    ) -> None:
        self._own = founders.get(name)
        self._names = founders.keys()
        self._others = [member for other, member in founders.items() if other != name]
        self.cluster_id = cluster_id(member.id for member in founders.values())  # if they found it
        self._dialing = network, tls, rng
        self._timeouts = timeouts
        self._log = log
        self._callers: dict[str, None] = {}  # their peer URLs
        # Who has responded in the last round; None while it listens, or knows of a history.
        self._without_history: set[str] | None = None
        self.registry = _Services()
        self.registry.unary(MEMBERS, self._list_members)
        self.registry.stream(MESSAGES, self._note_caller, "client_stream")

    @property
    def _is_blank(self) -> bool:
        """Whether it has listened, and only founders that have just begun have called it."""
        return self._without_history is not None and self._without_history >= self._callers.keys()

    async def _list_members(self, call: UnaryCall) -> bytes:
        response = etcdserverpb.MemberListResponse()
        response.header.cluster_id = self.cluster_id
        if self._own is not None and self._is_blank:
            response.members.add(ID=self._own.id, peerURLs=self._own.peer_urls)
        return response.SerializeToString()

    async def _note_caller(self, stream: ServerStream) -> None:
        for url in Introduction.of(stream.context.metadata).urls:
            if len(self._callers) < MAX_CALLERS:
                self._callers[url] = None
        raise Refused(Status.UNAVAILABLE, NO_DATA)

    async def find_cluster(self, *, may_found: bool) -> list[Sighting]:
        """Wait for the reports of members with a history; none: the cluster is to be founded."""
        began = warned = trio.current_time()
        self._log.info("looking for the cluster", founders=[one.name for one in self._others])
        while True:
            has_listened = trio.current_time() - began >= LISTEN_SECONDS
            urls = [*self._callers, *(url for one in self._others for url in one.peer_urls)]
            seen = await ask_clusters(*self._dialing, urls, self._timeouts.connect)
            running = {url: one for url, one in seen.items() if one.has_history}
            self._without_history = set(seen) if has_listened and not running else None
            pairs = combinations(running.values(), 2)
            if running and not any(one.differs_from(other, self._names) for one, other in pairs):
                return list(running.values())
            missing = [one for one in self._others if not self._consents(one, seen)]
            if may_found and self._is_blank and not missing:
                return []
            if trio.current_time() - warned >= WARN_SECONDS:
                if running:
                    self._log.warning(
                        "the founders run different clusters, and this member joins none: keep "
                        "the data of one cluster, and move the other data directories away",
                        clusters={url: f"{one.cluster_id:x}" for url, one in running.items()},
                    )
                else:
                    await self._warn(missing, [url for url in self._callers if url not in seen])
                warned = trio.current_time()
            await trio.sleep(ASK_SECONDS)

    def _consents(self, founder: Member, seen: Mapping[str, Sighting]) -> bool:
        responses = (seen[url] for url in founder.peer_urls if url in seen)
        return any(
            one.cluster_id == self.cluster_id and one.awaits(founder.id) for one in responses
        )

    async def _warn(self, missing: list[Member], silent: list[str]) -> None:
        reports = await ask_reports(
            *self._dialing, missing, self.cluster_id, self._timeouts.connect
        )
        self._log.warning(
            "no cluster yet: all founders must run, with the same list of founders, or one member "
            "that has the data",
            waiting_for={one.name: report.error for one, report in reports.items()}
            | dict.fromkeys(silent, "it has called, and does not respond"),
        )
