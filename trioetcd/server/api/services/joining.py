"""The calls of a join, on the peer port of members that have `founders`.

A process that joins such a cluster knows peer URLs only, and its members may have no client port.
The calls add only learners, and remove only what an unfinished join has left.  With authentication
enabled, they need a peer certificate or a user with the role root, unless the network is private.
The member list needs neither, because the peer port shows it anyway.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from trioetcd.actors.cluster.membership import Membership
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.request_parser import parse
from trioetcd.server.api.services.cluster.service import ClusterService
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.pb import etcdserverpb

type Handler = Callable[[UnaryCall], Awaitable[bytes]]


class JoiningService:
    def __init__(
        self,
        cluster: ClusterService,
        membership: Membership,
        reads: Reads,
        size_in_use: Callable[[], int],
        permissions: Permissions,
        authenticate: Handler,
        *,
        is_private: bool,
    ) -> None:
        self._cluster = cluster
        self._membership = membership
        self._reads = reads
        self._size_in_use = size_in_use
        self._permissions = permissions
        self._authenticate = authenticate
        self._is_private = is_private

    def register(self, registry: Registry) -> None:
        changes: dict[str, Handler] = {
            "/learnerpb.Learners/Add": partial(self._cluster.member_add, auto_promote=True),
            "/learnerpb.Learners/AddReplica": self._cluster.add_replica,
            "/etcdserverpb.Cluster/MemberRemove": self._remove,
        }
        for path, handler in changes.items():
            registry.unary(path, partial(self._if_permitted, handler))
        registry.unary("/etcdserverpb.Auth/Authenticate", self._authenticate)
        registry.unary("/etcdserverpb.Cluster/MemberList", self._list)
        registry.unary("/etcdserverpb.Maintenance/Status", self._status)

    async def _if_permitted(self, change: Handler, call: UnaryCall) -> bytes:
        if not (self._is_private or call.context.peer.certificates):
            await self._reads.current()  # a member that is behind may not know of `auth enable`
            await self._permissions.require_root(call.context)
        return await change(call)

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
