"""RPCs between members that are not part of raft: members, versions, hashes, leases.

A member that is about to join does not know the cluster's id yet, so some RPCs do not require it.
Source: etcd server/etcdserver/api/etcdhttp/peer.go; v3_server.go; corrupt.go.
"""

from collections.abc import Iterable, Mapping

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.api.pipeline.leases_router import LeasesRouter
from trioetcd.server.api.services.cluster.promotion import Promotions
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import (
    CONNECTED,
    HASH_KV,
    LEASE_QUERIES,
    LEASE_RENEW,
    LEASE_TIME_TO_LIVE,
    MEMBERS,
    PROMOTE,
    SEND_DATABASE,
    VERIFIED_HASH_KV,
    VERSION,
)
from trioetcd.server.peer.server import RPCHandler
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.pb import etcdserverpb


class PeerRPCs:
    def __init__(
        self,
        own: NodeID,
        cluster_id: int,
        membership: Membership,
        store: Store,
        links: Links,
        promotions: Promotions,
        leases_router: LeasesRouter,
        hash_kv: RPCHandler,
        verified_hash_kv: RPCHandler,
        send_database: RPCHandler,
    ) -> None:
        self._own = own
        self._cluster_id = cluster_id
        self._membership = membership
        self._store = store
        self._links = links
        self._promotions = promotions
        self.answers: Mapping[str, RPCHandler] = {
            LEASE_QUERIES: leases_router.serve_batch,
            LEASE_RENEW: leases_router.serve_renew,
            LEASE_TIME_TO_LIVE: leases_router.serve_time_to_live,
            HASH_KV: hash_kv,
            VERIFIED_HASH_KV: verified_hash_kv,
            SEND_DATABASE: send_database,
            PROMOTE: self._promote,
        }

    def register_open(self, registry: Registry) -> None:
        """Register the RPCs that do not require the cluster's id."""
        registry.unary(MEMBERS, self.members)
        registry.unary(CONNECTED, self.connected)
        registry.unary(VERSION, self.version)

    async def members(self, call: UnaryCall) -> bytes:
        return self._list(self._membership.all)

    async def connected(self, call: UnaryCall) -> bytes:
        """This member, and those to which it has a connection."""
        return self._list(
            member
            for member in self._membership.all
            if member.id == self._own or self._links.active_since(member.id) is not None
        )

    def _list(self, members: Iterable[Member]) -> bytes:
        header = etcdserverpb.ResponseHeader(
            cluster_id=self._cluster_id, member_id=self._own, revision=self._store.revision
        )
        response = etcdserverpb.MemberListResponse(
            header=header, members=[member.to_message() for member in members]
        )
        return response.SerializeToString()

    async def version(self, call: UnaryCall) -> bytes:
        return self._membership.own_release.encode()

    async def _promote(self, payload: bytes) -> bytes:
        try:
            member = int(payload, 16)
        except ValueError:
            raise Refused(Status.INVALID_ARGUMENT, "not a member's id") from None
        await self._promotions.promote(member)
        return b""
