"""Collects what a running member knows about itself.

Its peers get a `Standing`, which describes its log.  The pure rules that accept or refuse a peer
get `Own`, which adds the facts that are not sent.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.urls import share_url
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.decision.facts import Own
from trioetcd.server.healing.standing import Confirmation, Standing
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.replica_ids import is_replica_id

if TYPE_CHECKING:
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.healing.digests import DigestsOfDatabase, DigestsOfLog
    from trioetcd.server.healing.identity import Identity
    from trioetcd.server.healing.origins import Origins
    from trioetcd.server.healing.own_address import OwnAddress
    from trioetcd.server.peer.links import Links


class SelfReport:
    def __init__(
        self,
        identity: Identity,
        origins: Origins,
        core: Raft,
        membership: Membership,
        links: Links,
        digests: DigestsOfLog,
        data: DigestsOfDatabase,
        address: OwnAddress,
        catch_up: Callable[[], Awaitable[object]],
        *,
        process: int,
        is_in_memory: bool,
    ) -> None:
        """`catch_up` waits as a linearizable read does, or raises EtcdError."""
        self._identity = identity
        self._origins = origins
        self._core = core
        self._membership = membership
        self._links = links
        self._digests = digests
        self._data = data
        self._address = address
        self._catch_up = catch_up
        self.process = process  # a random number that differs after each startup
        self._is_in_memory = is_in_memory

    def standing(self) -> Standing:
        core, address = self._core, self._address
        listing = self._membership.members.get(core.id)
        return Standing(
            origin=self._origins.own,
            commit=core.log.committed,
            leader=core.leader,
            # The snapshot that heals an abstaining member has to carry this number.
            token=core.abstainer.token if core.abstainer else 0,
            healed_at=self._identity.healed_at,
            is_replica=is_replica_id(core.id) and not core.configuration.is_voter(core.id),
            is_in_memory=self._is_in_memory,
            last_request=self._digests.last(),
            last_entry=(core.log.last_term, core.log.last_index),
            has_listed_url=listing is not None and share_url(listing.peer_urls, address.advertised),
            voters=core.configuration.voters,
            era=self._membership.era,
            process=self.process,
            is_moving=address.is_moving,
            former_urls=address.former,
            is_twin=self._identity.evidence.is_twin,
        )

    async def respond(self, request: bytes) -> bytes:
        """The RPC `STANDING`.  Only it names the removed members: they may not fit a header."""
        standing = await self._confirm(Confirmation.decode(request)) if request else self.standing()
        return standing._replace(removed=frozenset(self._membership.removed)).encode()

    async def _confirm(self, confirmation: Confirmation) -> Standing:
        """The standing with the proofs that a peer has asked for.

        They say whether this log has committed the peer's last write, and give the digest of the
        data at a revision.  A member names its leader for a while after that has died, so this
        standing has a leader only if a linearizable read has just succeeded.
        """
        index, digest = confirmation.write
        has_write = await self._digests.has_committed(index, digest)
        confirmed_leader = 0
        data_digest = await self._data.at(confirmation.revision) if confirmation.revision else 0
        if self._core.leader:
            with suppress(EtcdError), trio.move_on_after(self._links.timeouts.identify):
                await self._catch_up()
                confirmed_leader = self._core.leader
        return self.standing()._replace(
            leader=confirmed_leader, has_write=has_write, data_digest=data_digest
        )

    def facts(self) -> Own:
        """Here a listed voter counts as one only while it has its state and does not abstain."""
        core, links = self._core, self._links
        return Own(
            core.id,
            self._address.advertised,
            self.standing(),
            self._membership,
            is_voter=core.configuration.is_voter(core.id) and core.has_state and not core.abstainer,
            active_leader=self._active_leader(),
            has_snapshot=core.log.offset > 0,
            connected=frozenset(one for one in links.peers if links.active_since(one) is not None),
            evidence=self._identity.evidence,
        )

    def raft_facts(self) -> tuple[object, ...]:
        """A cheap value that changes when raft changes a fact by which open streams are judged."""
        core = self._core
        return core.role_state, core.configuration, core.has_state, self._active_leader()

    def _active_leader(self) -> NodeID:
        """The leader if it was heard within an election timeout; this member if alone; else 0."""
        core = self._core
        if core.role_state.in_lease(trio.current_time()):
            return core.leader
        return core.id if core.configuration.is_alone(core.id) else 0
