"""Answers the questions that `judge` asks about a peer, from the log and from other members."""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.decision.facts import Peer, Testimony
from trioetcd.server.healing.standing import Confirmation, Standing
from trioetcd.server.peer.dialing.link_settings import MAX_PAUSE
from trioetcd.server.peer.protocol import Introduction
from trioetcd.wire.errors import EtcdError, Refused
from trioetcd.wire.support.fan_out import ask_all

if TYPE_CHECKING:
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.healing.digests import DigestsOfDatabase, DigestsOfLog
    from trioetcd.server.peer.direct_calls import DirectCalls
    from trioetcd.server.peer.links import Links

DIGEST_SECONDS = 300.0  # for a peer to read its whole database


class Inquiries:
    def __init__(
        self,
        raft: RaftActor,
        core: Raft,
        links: Links,
        calls: DirectCalls,
        cluster_id: int,
        digests: DigestsOfLog,
        data: DigestsOfDatabase,
        catch_up: Callable[[], Awaitable[object]],
    ) -> None:
        """`catch_up` waits as a linearizable read does, or raises EtcdError."""
        self._raft = raft
        self._core = core
        self._links = links
        self._calls = replace(calls, seconds=links.timeouts.identify)
        self._cluster_id = cluster_id
        self._digests = digests
        self._data = data
        self._catch_up = catch_up
        self._first_testimony_at = math.inf

    async def has_other_writes(self, peer: Peer) -> bool:
        """Whether the peer has committed what this log lacks.  Raises EtcdError for a replica."""
        if not peer.standing.is_replica:
            with suppress(Refused):
                return await self._digests.differs(*peer.standing.last_request)
            return True  # this log is unreadable, so the peer had better keep its data
        if not await self._lacks_writes_of(peer.standing):
            return False
        # This member may be behind, even as a leader, or may have lost its data.
        self._links.add_caller(peer.id, peer.listed_urls or peer.urls)
        await self._catch_up()
        return await self._lacks_writes_of(peer.standing)

    async def _lacks_writes_of(self, replica: Standing) -> bool:
        is_shorter = self._core.log.last_index < replica.commit
        return is_shorter or await self._digests.differs(*replica.last_request)

    async def processes_at(self, member: NodeID, urls: Sequence[str]) -> dict[str, int]:
        """The processes that respond as this member, by URL."""
        caller = Introduction(self._cluster_id, self._core.id, member)
        found = await ask_all(urls, lambda url: self._calls.ask_process(url, caller))
        return {url: process for url, process in found.items() if process is not None}

    async def with_responders(self, peer: Peer, listed: Sequence[str]) -> Peer:
        """Add who responds at the peer's listed URLs, and whether it responds at a former one."""
        theirs = peer.standing
        found = await self.processes_at(peer.id, [*listed, *theirs.former_urls])
        responders = frozenset(found[url] for url in listed if url in found)
        is_at_former_url = theirs.process in map(found.get, theirs.former_urls)
        return replace(peer, responders=responders, is_at_former_url=is_at_former_url)

    async def standings_at(self, member: NodeID, urls: Sequence[str]) -> dict[str, Standing]:
        """The standings of the processes that respond as this member, by URL."""
        # In the member's own name, because a forced clone refuses all others as removed.
        caller, found = Introduction(self._cluster_id, member, member), {}

        async def ask(url: str) -> None:
            _, standing = await self._calls.ask_standing(url, caller)
            if standing:
                found[url] = Standing.decode(standing)

        with trio.move_on_after(self._calls.seconds):
            await ask_all(urls, ask, ignoring=(Refused,))
        return found

    async def testimony(self, peer: Peer, suffices: Callable[[Testimony], bool]) -> Testimony:
        """Ask the peer for its voters, and these for their member lists until that `suffices`."""
        self._first_testimony_at = min(self._first_testimony_at, trio.current_time())
        ask = self._links.ask_members
        listed = await ask(peer.addresses, peer.id)
        voters = listed.voters if listed and listed.member(self._core.id) else ()
        urls = {voter.id: voter.peer_urls for voter in voters if voter.id != self._core.id}
        silent = dict.fromkeys(urls)
        views = await ask_all(
            urls,
            lambda voter: ask(urls[voter], voter),
            until=lambda views: suffices(Testimony(listed, {**silent, **views}, has_waited=False)),
        )
        waited = trio.current_time() - self._first_testimony_at
        return Testimony(listed, silent | views, waited >= self._links.timeouts.connect)

    async def until_voters_are_current(self) -> None:
        """Wait until a quorum confirms that this member has applied all changes of the voters."""
        core = self._core
        while True:
            await self._raft.wait_leader()
            with suppress(EtcdError):
                await self._catch_up()
                last_change = max(core.log.committed_change, core.log.offset)
                if core.has_state and last_change <= core.log.applied:
                    return
            await trio.sleep(MAX_PAUSE)

    async def with_view(self, peer: Peer) -> Peer:
        """Add the peer's member list, its removals and its leader, as far as it responds."""
        view = await self._links.ask_members(peer.addresses, peer.id)
        if view is None:
            return peer
        write = self._last_write()
        confirmed = await self._confirmed_standing(peer, Confirmation(write or (0, 0)))
        if confirmed is None:  # it is asked again when it next calls
            return replace(peer, view=view)
        return replace(
            peer,
            standing=peer.standing._replace(removed=confirmed.removed),
            view=view,
            has_leader=bool(confirmed.leader),
            has_own_writes=confirmed.has_write
            and write is not None
            and write == self._last_write(),
        )

    async def has_own_data(self, peer: Peer) -> bool | None:
        """Whether the peer's database has all of this member's data; None if it is not known."""
        write, revision = self._last_write(), self._data.revision
        if write is None or write[0] > self._core.log.applied:  # the database may lack a write
            return None
        confirmed = await self._confirmed_standing(peer, Confirmation(revision=revision))
        if confirmed is None:
            return None
        theirs = confirmed.data_digest
        is_equal = theirs != 0 and theirs == await self._data.at(revision)
        return is_equal and write == self._last_write()

    def _last_write(self) -> tuple[int, int] | None:
        """The index and digest of the last request in the log that may have changed data.

        None unless this member is the only voter, because its log may otherwise lack a write.
        """
        is_alone = self._core.configuration.is_alone(self._core.id)
        return self._digests.last_write() if is_alone else None

    async def _confirmed_standing(self, peer: Peer, confirmation: Confirmation) -> Standing | None:
        # In the peer's own name, because it may refuse this member as removed.
        caller = Introduction(self._cluster_id, peer.id, peer.id)
        seconds = DIGEST_SECONDS if confirmation.revision else self._links.timeouts.request
        for calls, url in self._links.routes(peer.addresses, peer.id):
            with suppress(Refused), trio.move_on_after(seconds):
                _, response = await calls.ask_standing(url, caller, confirmation.encode())
                standing = Standing.decode(response)
                if peer.standing.process in (0, standing.process):
                    return standing
        return None
