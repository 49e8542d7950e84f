"""Decides which members' streams may reach raft, from their `Standing` and this member's.

Refused are members of another history, members that abstain, and outdated processes: those that
have run under a member's name before it was healed.  Every stream tells its receiver which
members were healed, and entries travel only on streams that are newer than this knowledge.  So a
member that has an entry from after a healing knows of it.

A replica is refused by a voter that lacks what it has committed; see `RequestDigests`.  Members
with different voters may be refused by `Rollbacks`.

etcd and earlier releases send no standing, and are accepted.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.origin import Relation, relation
from trioetcd.actors.cluster.urls import share_url
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.standing import Standing
from trioetcd.server.peer.protocol import (
    ForcedOut,
    ForeignHistory,
    ForeignReplica,
    Introduction,
    UnlistedURL,
)
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.replica_ids import has_replica_mark

if TYPE_CHECKING:
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.healing.identity import Identity, IdentityFile
    from trioetcd.server.healing.origins import Origins
    from trioetcd.server.healing.request_digests import RequestDigests
    from trioetcd.server.healing.rollbacks import Rollbacks
    from trioetcd.server.peer.links import Links

_UNCHECKED = "this replica waits until the caller has compared their logs"
_UNPROVEN = "the caller has no data of this cluster, and may have lost them"
_ABSTAINS = "one of the two members abstains: its log is incomplete"
_OUTDATED = "another process was healed under the caller's name, or its disk is an older copy"


class PeerFilter:
    """Implements `PeerService`'s `Filter`."""

    def __init__(
        self,
        file: IdentityFile,
        origins: Origins,
        rollbacks: Rollbacks,
        raft: RaftActor,
        core: Raft,
        membership: Membership,
        links: Links,
        digests: RequestDigests,
        catch_up: Callable[[], Awaitable[object]],
        *,
        is_in_memory: bool,
    ) -> None:
        """`catch_up` waits as a linearizable read does, or raises EtcdError."""
        self._is_in_memory = is_in_memory
        self._file = file
        self._healed_at = file.identity.healed_at
        self._origins = origins
        self._rollbacks = rollbacks
        self._raft = raft
        self._core = core
        self._membership = membership
        self._links = links
        self._digests = digests
        self._catch_up = catch_up

    def standing(self) -> Standing:
        core = self._core
        return Standing(
            self._origins.own,
            core.log.committed,
            core.leader,
            core.abstainer.token if core.abstainer else 0,
            self._healed_at,
            is_replica=has_replica_mark(core.id) and not core.configuration.is_voter(core.id),
            is_in_memory=self._is_in_memory,
            last_request=self._digests.last(),
            last_entry=(core.log.last_term, core.log.last_index),
            has_listed_url=self._lists(core.id, self._links.own_urls),
            voters=core.configuration.voters,
            era=self._membership.era,
        )

    async def report_standing(self, request: bytes) -> bytes:
        """The RPC `STANDING`."""
        return self.standing()._replace(removed=frozenset(self._membership.removed)).encode()

    async def require_same_history(self, caller: Introduction) -> None:
        """Raises EtcdError."""
        if caller.standing:
            theirs, member = Standing.decode(caller.standing), Member(caller.sender, caller.urls)
            if theirs.is_replica:  # not recorded: its history must not stop this member
                await self._require_writes_of(caller, theirs)
            elif self._origins.compare(member, theirs.origin) is Relation.FOREIGN:
                raise ForeignHistory
            elif self._membership.is_removed(caller.sender):
                with suppress(Refused):  # with an unreadable log, it has to keep its data, too
                    if not await self._digests.differs(*theirs.last_request):
                        return
                raise ForcedOut

    async def _require_writes_of(self, replica: Introduction, theirs: Standing) -> None:
        """Check that this member's log has all that a replica has committed."""
        is_foreign = relation(self._origins.own, theirs.origin) is Relation.FOREIGN
        if is_foreign or self._membership.is_of_earlier_era(replica.sender):
            raise ForeignReplica
        if await self._lacks_writes_of(theirs):
            # This member may be behind, even as a leader, or may have lost its data.
            self._links.add_caller(replica.sender, replica.urls)
            await self._catch_up()
            if await self._lacks_writes_of(theirs):
                raise ForeignReplica

    async def _lacks_writes_of(self, replica: Standing) -> bool:
        is_shorter = self._core.log.last_index < replica.commit
        return is_shorter or await self._digests.differs(*replica.last_request)

    def require_current_process(self, caller: Introduction) -> None:
        """Refuse the tunnel of a process that abstains, is outdated, or is at a former address.

        Raises:
            Refused: another process may have this member's vote.
        """
        theirs = Standing.decode(caller.standing)
        if theirs.token:
            raise Refused(Status.UNAVAILABLE, _ABSTAINS)
        if theirs.commit < self._healed_at.get(caller.sender, 0):
            raise Refused(Status.FAILED_PRECONDITION, _OUTDATED)
        is_known = caller.sender in self._membership.members
        # This member may have missed a move.  No list from after a move has the old URL.
        has_later_list = theirs.has_listed_url and theirs.commit > self._core.log.committed
        if is_known and not (self._lists(caller.sender, caller.urls) or has_later_list):
            raise UnlistedURL

    def _lists(self, member_id: NodeID, urls: tuple[str, ...]) -> bool:
        member = self._membership.members.get(member_id)
        return member is not None and share_url(member.peer_urls, urls)

    async def admit(self, caller: Introduction) -> Callable[[], None]:
        """Wait until a stream of this caller may begin, and return the check for its messages.

        Raises:
            Refused: here, or in the check.
        """
        core, healed_at, sender = self._core, self._healed_at, caller.sender
        theirs = Standing.decode(caller.standing) if caller.standing else None
        if theirs is not None:
            await self._require_origin(caller, theirs)
            self._rollbacks.check_new_stream(sender, theirs)
            await self.note_healed(theirs.healed_at)
            self._require_checked_by(caller)

        def check() -> None:
            if core.abstainer is not None or (theirs is not None and theirs.token):
                raise Refused(Status.UNAVAILABLE, _ABSTAINS)
            if theirs is not None and theirs.commit < healed_at.get(sender, 0):
                raise Refused(Status.FAILED_PRECONDITION, _OUTDATED)
            if theirs is not None:
                self._rollbacks.check_messages(sender, theirs)

        return check

    async def note_snapshot(self, sender: Introduction) -> None:
        """Record the last request of a snapshot's sender: the log will have none of its entries."""
        if sender.standing:
            self._file.identity.snapshot_request = Standing.decode(sender.standing).last_request
            await self._file.require_saved(lambda identity: identity.snapshot_request)

    def _require_checked_by(self, voter: Introduction) -> None:
        """A replica with entries listens only to a voter that has accepted its stream."""
        own = self.standing()
        is_checked = self._links.active_since(voter.sender) is not None
        if own.is_replica and own.commit and not (own.token or is_checked):
            self._links.try_urls(voter.sender, voter.urls)  # it may have moved meanwhile
            raise Refused(Status.UNAVAILABLE, _UNCHECKED)

    async def _require_origin(self, caller: Introduction, theirs: Standing) -> None:
        """Check that both members have the same origin, unless this one abstains."""
        origins = self._origins
        if theirs.origin.is_settled and not theirs.is_replica:
            with trio.move_on_after(self._links.timeouts.request):
                await origins.enter(theirs.origin, Member(caller.sender, caller.urls))
        found = origins.relation_to(theirs.origin)
        if found is Relation.SAME or (found is Relation.UNPROVEN and self._core.abstainer):
            return
        if self._links.active_since(caller.sender) is not None:
            # The caller has accepted this member's streams when neither had data.
            self._links.reconnect(caller.sender)
        raise Refused(Status.UNAVAILABLE, _UNPROVEN)

    async def note_healed(self, healed_at: Mapping[NodeID, int]) -> None:
        """Shut out the earlier processes of these members; durable when this returns.

        Raises:
            Refused: the record cannot be saved.  This member must then receive no entries from
                after the healing, because a restart would make it accept an earlier process.
        """
        for member, index in healed_at.items():
            if index > self._healed_at.get(member, 0):
                self._healed_at[member] = index
                self._links.reconnect(member)  # its URL may lead to another process now
                self._links.introduce_again()
                self._raft.unreachable(member)  # a replica forgets what the earlier one has said
        for member in [*filter(self._membership.is_removed, self._healed_at)]:
            del self._healed_at[member]
        if self._core.log.committed < healed_at.get(self._core.id, 0):
            self._raft.abstain(
                "its disk is older than its last healing: it is an earlier copy, or another "
                "process runs under its name"
            )
        await self._file.require_saved(self._healings_of_members)

    def _healings_of_members(self, identity: Identity) -> dict[NodeID, int]:
        is_removed = self._membership.is_removed
        return {member: at for member, at in identity.healed_at.items() if not is_removed(member)}
