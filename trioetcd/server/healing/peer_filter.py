"""Decides which members' streams may reach raft, from their `Standing` and this member's.

Refused are members of another history, members that abstain, and outdated processes: those that
have run under a member's name before it was healed.  Every stream tells its receiver which
members were healed, and entries travel only on streams that are newer than this knowledge.  So a
member that has an entry from after a healing knows of it.

etcd and earlier releases send no standing, and are accepted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.origin import Relation, relation
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.standing import Standing
from trioetcd.server.peer.protocol import Introduction
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.replica_ids import has_replica_mark

if TYPE_CHECKING:
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.healing.identity import IdentityFile
    from trioetcd.server.healing.origins import Origins
    from trioetcd.server.peer.links import Links

FOREIGN = "the data of the two members have different histories"
_START_AGAIN = "; if the cluster was restored or founded again, start the replica without data"
_UNPROVEN = "the caller has no data of this cluster, and may have lost them"
_ABSTAINS = "one of the two members abstains: its log is incomplete"
_OUTDATED = "another process was healed under the caller's name, or its disk is an older copy"


class PeerFilter:
    """Implements `PeerService`'s `Filter`."""

    def __init__(
        self,
        file: IdentityFile,
        origins: Origins,
        raft: RaftActor,
        core: Raft,
        membership: Membership,
        links: Links,
        *,
        is_in_memory: bool,
    ) -> None:
        self._is_in_memory = is_in_memory
        self._file = file
        self._healed_at = file.identity.healed_at
        self._origins = origins
        self._raft = raft
        self._core = core
        self._membership = membership
        self._links = links

    def standing(self) -> Standing:
        core = self._core
        token = core.abstainer.token if core.abstainer else 0
        is_replica = has_replica_mark(core.id) and not core.configuration.is_voter(core.id)
        origin, commit = self._origins.own, core.log.committed
        return Standing(
            origin, commit, core.leader, token, self._healed_at, is_replica, self._is_in_memory
        )

    async def report_standing(self, request: bytes) -> bytes:
        """The RPC `STANDING`."""
        return self.standing().encode()

    def require_same_origin(self, caller: Introduction) -> None:
        """Raises Refused."""
        if caller.standing:
            theirs = Standing.decode(caller.standing)
            if theirs.is_replica:  # not recorded: its history must not stop this member
                found = relation(self._origins.own, theirs.origin)
                if self._membership.is_of_earlier_era(caller.sender):
                    found = Relation.FOREIGN
            else:
                found = self._origins.compare(caller.sender, theirs.origin)
            if found is Relation.FOREIGN:
                remedy = _START_AGAIN if theirs.is_replica else ""
                raise Refused(Status.FAILED_PRECONDITION, FOREIGN + remedy)

    async def admit(self, caller: Introduction) -> Callable[[], None]:
        """Wait until a stream of this caller may begin, and return the check for its messages.

        Raises:
            Refused: here, or in the check.
        """
        core, healed_at, sender = self._core, self._healed_at, caller.sender
        theirs = Standing.decode(caller.standing) if caller.standing else None
        if theirs is not None:
            await self._require_history(caller, theirs)
            await self.note_healed(theirs.healed_at)

        def check() -> None:
            if core.abstainer is not None or (theirs is not None and theirs.token):
                raise Refused(Status.UNAVAILABLE, _ABSTAINS)
            if theirs is not None and theirs.commit < healed_at.get(sender, 0):
                raise Refused(Status.FAILED_PRECONDITION, _OUTDATED)

        return check

    async def _require_history(self, caller: Introduction, theirs: Standing) -> None:
        """Check that both members have the same history, unless this one abstains."""
        origins = self._origins
        if theirs.origin.is_settled and not theirs.is_replica:
            with trio.move_on_after(self._links.timeouts.request):
                await origins.enter(theirs.origin, Member(caller.sender, caller.urls))
        found = relation(origins.own, theirs.origin)
        if found is Relation.SAME or (found is Relation.UNPROVEN and self._core.abstainer):
            return
        if self._links.active_since(caller.sender) is not None:
            # The caller has accepted this member's streams when neither had data.
            self._links.reconnect(caller.sender)
        raise Refused(Status.UNAVAILABLE, _UNPROVEN)

    async def note_healed(self, healed_at: Mapping[NodeID, int]) -> None:
        """Shut out the earlier processes of these members; durable when this returns."""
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
        await self._file.save()
