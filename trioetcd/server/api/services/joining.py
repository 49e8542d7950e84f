"""The calls of a join, on the peer port of members that have `founders`.

A process that joins such a cluster knows peer URLs only, and its members may have no client port.
Like raft's messages, the calls need no user: the peer port trusts whatever reaches it.  They add
only learners, and remove only what an unfinished join has left.
"""

from collections.abc import Callable
from functools import partial

from trioetcd.actors.cluster.membership import Membership
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.request_parser import parse
from trioetcd.server.api.services.cluster.service import ClusterService
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.pb import etcdserverpb


class JoiningService:
    def __init__(
        self,
        cluster: ClusterService,
        membership: Membership,
        reads: Reads,
        size_in_use: Callable[[], int],
    ) -> None:
        self._cluster = cluster
        self._membership = membership
        self._reads = reads
        self._size_in_use = size_in_use

    def register(self, registry: Registry) -> None:
        add = partial(self._cluster.member_add, auto_promote=True)
        registry.unary("/learnerpb.Learners/Add", add)
        registry.unary("/learnerpb.Learners/AddReplica", self._cluster.add_replica)
        registry.unary("/etcdserverpb.Cluster/MemberList", self._list)
        registry.unary("/etcdserverpb.Cluster/MemberRemove", self._remove)
        registry.unary("/etcdserverpb.Maintenance/Status", self._status)

    async def _status(self, call: UnaryCall) -> bytes:
        """Only the database's size, for which the new member needs disk space."""
        return etcdserverpb.StatusResponse(dbSizeInUse=self._size_in_use()).SerializeToString()

    async def _list(self, call: UnaryCall) -> bytes:
        if parse(etcdserverpb.MemberListRequest, call).linearizable:
            await self._reads.current()
        return etcdserverpb.MemberListResponse(
            header=etcdserverpb.ResponseHeader(cluster_id=self._membership.cluster_id),
            members=[member.to_message() for member in self._membership.all],
        ).SerializeToString()

    async def _remove(self, call: UnaryCall) -> bytes:
        await self._reads.current()
        member = self._membership.members.get(parse(etcdserverpb.MemberRemoveRequest, call).ID)
        if member is not None and member.is_started and not member.is_learner:
            raise PermissionDenied
        return await self._cluster.member_remove(call)
