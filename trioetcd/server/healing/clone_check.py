"""Keeps a clone from handing the address of its original to other members.

A copy of a data directory still lists its member at the original's peer URL.  A member that joins
the copy would dial the original, with more voters than the original knows.  To the original, that
looks exactly as if it had been rolled back (`decision/voters.py`).  Only the copy can tell the
difference, because the listed URL does not lead to it.

The check applies to a cluster's only voter.  A copy of any other member gets no quorum, and so
cannot change the member list.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from trioetcd.wire.errors import Refused, Status

if TYPE_CHECKING:
    from trioetcd.actors.cluster.member import Member
    from trioetcd.server.healing.decision.facts import Own
    from trioetcd.server.healing.inquiries import Inquiries
    from trioetcd.server.healing.self_report import SelfReport


def why_not_to_add(own: Own, listing: Member, responders: frozenset[int]) -> str:
    """Why an only voter must get no new member; `responders` are the processes at its URLs.  Pure.

    Silence proves nothing, since the original may be down, and some networks do not let a machine
    dial itself.  It is then enough that the operator has given the listed URL to this process, in
    its flags or with `member update`.
    """
    if responders - {own.standing.process}:
        urls = " or ".join(dict.fromkeys(own.addresses))
        problem = f"another process runs as this member at {urls}, so this one is a clone"
    elif not (own.standing.has_listed_url or own.standing.is_moving or responders):
        problem = f"this member is listed at {','.join(listing.peer_urls)}, but does not run there"
    else:
        return ""
    return (
        f"etcdserver: {problem}, and a new member would dial that address: first run `trioetcd ctl "
        f"member update {own.id:x} --peer-urls=URL` with this machine's own peer URL, which "
        "--initial-advertise-peer-urls has to name, too"
    )


@dataclass(frozen=True)
class CloneCheck:
    """Its methods raise Refused."""

    report: SelfReport
    inquiries: Inquiries
    listens: bool  # at its peer URLs; an embedded member need not

    async def before_addition(self) -> None:
        own = self.report.facts()
        if own.listing is None or own.standing.voters != {own.id}:
            return
        listed = own.listing.peer_urls
        responders = await self._responders(own, listed)
        # A new member also dials the advertised URLs.  Only another process counts there.
        unlisted = tuple(url for url in own.urls if url not in listed)
        responders |= await self._responders(own, unlisted) - {own.standing.process}
        if reason := why_not_to_add(own, own.listing, responders):
            raise Refused(Status.FAILED_PRECONDITION, reason)

    async def before_update(self) -> None:
        """The original's learners and replicas would take the clone's update for a move."""
        own = self.report.facts()
        has_learners = own.standing.voters == {own.id} and len(own.membership.members) > 1
        if own.listing is None or not has_learners or own.standing.is_moving:
            return
        if await self._responders(own, own.listing.peer_urls) - {own.standing.process}:
            raise Refused(
                Status.FAILED_PRECONDITION,
                "etcdserver: another process runs as this member at its listed peer URL, so this "
                "one is a clone that still lists the original's other members: first start it once "
                "with --force-new-cluster",
            )

    async def _responders(self, own: Own, urls: tuple[str, ...]) -> frozenset[int]:
        return await self.inquiries.responders(own.id, urls if self.listens else ())
