"""A cluster as one of its members reports it, and what other members conclude from that.

Pure.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.urls import share_url
from trioetcd.wire.pb import etcdserverpb


@dataclass(frozen=True)
class ClusterView:
    """The member list of one member, which may be behind its cluster."""

    cluster_id: int
    members: tuple[Member, ...] = ()
    responder: int = 0  # the id of that member; Go's etcd does not say
    revision: int = 0  # of its store; Go's etcd and releases before 0.5 do not say

    @classmethod
    def from_message(cls, response: etcdserverpb.MemberListResponse) -> ClusterView:
        members = tuple(map(Member.from_message, response.members))
        header = response.header
        return cls(header.cluster_id, members, header.member_id, header.revision)

    @property
    def has_history(self) -> bool:
        """Whether any member of the cluster has served clients."""
        return any(member.has_published for member in self.members)

    @property
    def is_restored(self) -> bool:
        """Whether the member has keys from a snapshot, and still waits for its first quorum."""
        return self.revision > 1 and not self.has_history

    @property
    def voters(self) -> list[Member]:
        return [member for member in self.members if not member.is_learner]

    def member(self, member_id: int) -> Member | None:
        return next((one for one in self.members if one.id == member_id), None)

    def member_at(self, peer_urls: Collection[str]) -> Member | None:
        """The member that has one of these peer URLs."""
        return next((one for one in self.members if share_url(one.peer_urls, peer_urls)), None)

    def has_seen_run(self, member_id: int) -> bool:
        """Whether this member has run, and so may have voted or acknowledged entries."""
        member = self.member(member_id)
        return member is not None and member.has_published

    def awaits(self, member_id: int) -> bool:
        """Whether it lists this member as one that has never run."""
        member = self.member(member_id)
        return member is not None and not member.has_published

    def differs_from(self, other: ClusterView, founders: Collection[str]) -> bool:
        """Whether these are two clusters.

        Processes that have run alone with the default peer URL have the same ids, under two names.
        """
        names = {one.id: one.name for one in self.members if one.name in founders}
        return self.cluster_id != other.cluster_id or any(
            names.get(one.id, one.name) != one.name for one in other.members if one.name in founders
        )


def witnesses_needed(voters: int, *, has_waited: bool) -> int:
    """How many intact members must deny that a member without data has run before.

    `voters` counts that member, too.  A member that has run has published its client URLs, so a
    quorum has that entry.  If the *witnesses*, which deny it, are so many that every quorum
    contains one of them, then the entry cannot exist.  In a cluster of three that takes both other
    members, because the member could have formed a quorum with either.

    That proof would keep two members of three without a quorum while the third one is down.  So
    after a wait, it is enough that the witnesses form a majority with the member, as in etcd.
    """
    return voters // 2 if has_waited else (voters + 1) // 2
