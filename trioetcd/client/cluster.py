"""The members of the cluster.

Source: etcd api/etcdserverpb/rpc.proto (Cluster), client/v3/cluster.go.
"""

from dataclasses import dataclass

from trioetcd.client.transport.calls import ClientPart
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.replica_ids import is_replica_id

_CLUSTER = "/etcdserverpb.Cluster"
ADD_AUTO_PROMOTED = "/learnerpb.Learners/Add"


@dataclass(frozen=True, slots=True)
class Member:
    """An entry in the cluster's member list."""

    id: int  # The member's id, which `trioetcd ctl` shows in hexadecimal.
    name: str  # The member's name.  It is empty until the member has started.
    peer_urls: tuple[str, ...]  # The URLs at which the other members reach this member.
    # The URLs for clients.  They are empty until the member has started.
    client_urls: tuple[str, ...]
    is_learner: bool  # Whether the member is a learner, which receives all data but does not vote.

    @property
    def is_replica(self) -> bool:
        """Whether the member is a read replica, which is a learner that serves clients."""
        return self.is_learner and is_replica_id(self.id)


class Cluster(ClientPart):
    """The methods of `client.cluster`, which list and change the members of the cluster.

    Every method can raise an `EtcdError`, such as `UnhealthyCluster`.
    """

    async def members(self, *, linearizable: bool = True) -> list[Member]:
        """Return all members.  With `linearizable=False`, the list may be stale."""
        request = etcdserverpb.MemberListRequest(linearizable=linearizable)
        kind = etcdserverpb.MemberListResponse
        found = await self._calls.call(f"{_CLUSTER}/MemberList", request, kind)
        return [_member(one) for one in found.members]

    async def add(
        self, *peer_urls: str, learner: bool = False, auto_promote: bool = False
    ) -> Member:
        """Add a member with these peer URLs.  Start the new member after this call.

        With `learner=True`, the member does not vote until it is promoted.  With
        `auto_promote=True` as well, it is promoted as soon as it has caught up.  Go's etcd
        refuses `auto_promote` with the status UNIMPLEMENTED, and adds no member.
        """
        _refuse_lists(peer_urls)
        if auto_promote and not learner:
            raise ValueError("`auto_promote` is for learners: `learner=True` is missing")
        path = ADD_AUTO_PROMOTED if auto_promote else f"{_CLUSTER}/MemberAdd"
        request = etcdserverpb.MemberAddRequest(peerURLs=peer_urls, isLearner=learner)
        done = await self._calls.call(path, request, etcdserverpb.MemberAddResponse, is_write=True)
        return _member(done.member)

    async def remove(self, member_id: int) -> None:
        """Remove a member permanently.  It exits, and its data cannot be used again."""
        request = etcdserverpb.MemberRemoveRequest(ID=member_id)
        kind = etcdserverpb.MemberRemoveResponse
        await self._calls.call(f"{_CLUSTER}/MemberRemove", request, kind, is_write=True)

    async def update(self, member_id: int, *peer_urls: str) -> None:
        """Change a member's peer URLs, at which the other members reach it."""
        _refuse_lists(peer_urls)
        request = etcdserverpb.MemberUpdateRequest(ID=member_id, peerURLs=peer_urls)
        kind = etcdserverpb.MemberUpdateResponse
        await self._calls.call(f"{_CLUSTER}/MemberUpdate", request, kind, is_write=True)

    async def promote(self, member_id: int) -> None:
        """Promote a learner to a voting member.  The learner must have caught up."""
        request = etcdserverpb.MemberPromoteRequest(ID=member_id)
        kind = etcdserverpb.MemberPromoteResponse
        await self._calls.call(f"{_CLUSTER}/MemberPromote", request, kind, is_write=True)


def _refuse_lists(urls: tuple[str, ...]) -> None:
    """Raises TypeError."""
    for url in urls:
        if not isinstance(url, str):
            raise TypeError(f"each URL is an argument of its own, not {url!r}")


def _member(one: etcdserverpb.Member) -> Member:
    return Member(one.ID, one.name, tuple(one.peerURLs), tuple(one.clientURLs), one.isLearner)
