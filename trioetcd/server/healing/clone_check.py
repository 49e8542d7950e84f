"""Keeps a copy from handing the address of its original to other members.

A copy of a data directory still lists its member at the original's peer URL.  A member that joins
the copy would dial the original, with more voters than the original knows.  To the original, that
looks exactly as if it had been rolled back (`decision/voters.py`).  Only the copy can tell the
difference, because the listed URL does not lead to it.

If another process responds there, the copy refuses the new member.  If none does, this member may
just as well be behind NAT, so it accepts.  A new member looks for its cluster only at the listed
URLs, so it never finds a copy there.

A copy can change its member list only if it has a quorum, so at first it is its cluster's only
voter.  Later, `member update` could hand out the original's address again.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from trioetcd.wire.errors import Refused, Status

if TYPE_CHECKING:
    from trioetcd.actors.raft.types import NodeID
    from trioetcd.server.healing.decision.facts import Own
    from trioetcd.server.healing.inquiries import Inquiries
    from trioetcd.server.healing.self_report import SelfReport
    from trioetcd.server.healing.standing import Standing

MAX_URLS = 8  # of an update that are dialed; a request may have many more


def why_not_to_add(own: Own, responders: frozenset[int]) -> str:
    """Why an only voter must get no new member, given the processes at its URLs.  Pure."""
    if not responders - {own.standing.process}:
        return ""
    return (
        "etcdserver: this member is a copy, because another process runs as it at its peer URL, "
        f"and a new member would dial that address: first run `trioetcd ctl member update "
        f"{own.id:x} --peer-urls=URL` with this machine's own peer URL, which "
        "--initial-advertise-peer-urls has to name, too"
    )


def is_separate(own: Own, theirs: Standing) -> bool:
    """Whether a process with this cluster's ids has a leader among other voters.  Pure.

    A member that was merely started at its new address has no leader yet, or has these voters.
    """
    return bool(theirs.leader and theirs.voters) and theirs.voters != own.standing.voters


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
        responders = await self._responders(own, own.listing.peer_urls)
        if reason := why_not_to_add(own, responders):
            raise Refused(Status.FAILED_PRECONDITION, reason)

    async def before_update(self, member: NodeID, urls: Sequence[str]) -> None:
        own = self.report.facts()
        if member not in own.membership.members or len(own.membership.members) == 1:
            return  # no other member would dial these URLs
        for url, theirs in (await self.inquiries.standings_at(member, urls[:MAX_URLS])).items():
            if is_separate(own, theirs):
                raise Refused(
                    Status.FAILED_PRECONDITION,
                    f"etcdserver: the process at {url} serves a separate cluster with the same "
                    "IDs, so one of the two is a copy: check the URL and --endpoints, or stop "
                    "that process first",
                )
        await self._require_own_learners(own)

    async def _require_own_learners(self, own: Own) -> None:
        """The original's learners and replicas would take the copy's update for a move."""
        if own.listing is None or own.standing.voters != {own.id} or own.standing.is_moving:
            return
        if await self._responders(own, own.listing.peer_urls) - {own.standing.process}:
            raise Refused(
                Status.FAILED_PRECONDITION,
                "etcdserver: another process runs as this member at its listed peer URL, so this "
                "one is a copy that still lists the original's other members: first start it once "
                "with --force-new-cluster",
            )

    async def _responders(self, own: Own, urls: tuple[str, ...]) -> frozenset[int]:
        found = await self.inquiries.processes_at(own.id, urls if self.listens else ())
        return frozenset(found.values())
