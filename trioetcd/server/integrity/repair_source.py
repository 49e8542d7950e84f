"""The healthy member's side of a repair: it sends its database to a member whose own is damaged.

Any member may send, also without a leader, if it has applied all entries that the other member's
log lacks.  A member with a CORRUPT alarm is the last resort.  `repair.py` has the other side.
"""

import math
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.raft.types import REPAIR, Message, MessageType, NodeID
from trioetcd.server.integrity.repair import MAX_PAUSE
from trioetcd.server.peer.link import PeerLink
from trioetcd.wire.errors import MemberDamaged, Refused, Status
from trioetcd.wire.pb import etcdserverpb

if TYPE_CHECKING:
    from trioetcd.actors.apply.alarms import Alarms
    from trioetcd.actors.backend.actor import BackendActor
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.peer.links import Links

ASKED_SECONDS = 3 * MAX_PAUSE  # for which a member that has asked for a copy counts as damaged


class RepairSource:
    """Sends this member's database to members that repair theirs."""

    def __init__(
        self,
        backend: BackendActor,
        core: Raft,
        links: Links,
        membership: Membership,
        alarms: Alarms,
    ) -> None:
        self._backend = backend
        self._core = core
        self._links = links
        self._membership = membership
        self._alarms = alarms
        self._asked_at: dict[NodeID, float] = {}  # when members last asked for this database

    async def send_database(self, request: bytes) -> bytes:
        """The RPC: send a snapshot to a member, whose log begins after an index."""
        try:
            peer, first_index = (int(word, 16) for word in request.split())
        except ValueError:
            raise Refused(Status.INVALID_ARGUMENT, "not a member's id and an index") from None
        link, applied = self._links.link(peer), self._backend.backend.applied_index
        if self._backend.damage:
            raise MemberDamaged
        if peer in self._membership.members:
            self._asked_at[peer] = trio.current_time()
        if self._is_blamed(self._core.id) and (better := self._better_sources()):
            why = f"it has a CORRUPT alarm, and {', '.join(better)} may have better data"
            raise Refused(Status.UNAVAILABLE, why)
        if applied < max(first_index, 1):
            raise Refused(
                Status.UNAVAILABLE,
                f"it has only applied entry {applied}, but entry {first_index} is needed",
            )
        if not isinstance(link, PeerLink) or peer not in self._membership.members:
            raise Refused(Status.UNAVAILABLE, "it does not know this member yet")
        own, term = self._core.id, self._core.term
        if not await link.transfer(Message(MessageType.SNAPSHOT, peer, own, term, context=REPAIR)):
            raise Refused(Status.UNAVAILABLE, "the transfer failed; see the logs of both members")
        return b""

    def _is_blamed(self, member: NodeID) -> bool:
        return self._alarms.is_raised(member, etcdserverpb.CORRUPT)

    def _better_sources(self) -> list[str]:
        """The voters that are neither blamed nor have lately asked for a database.

        If there are none, checksums have proved the majority wrong that blamed this member.
        """
        lately = trio.current_time() - ASKED_SECONDS
        return [
            f"{voter.id:x}"
            for voter in self._membership.voters
            if not self._is_blamed(voter.id) and self._asked_at.get(voter.id, -math.inf) < lately
        ]
