"""Forwards renewals of leases, and questions about their remaining time, to the leader's lessor.

The leader responds only after a read index.  Its own state alone proves nothing: a follower may
have applied and acknowledged a revoke that the leader has yet to apply, and a leader that is cut
off or was suspended does not know that its successor has revoked the lease.
Source: etcd server/etcdserver/v3_server.go (LeaseRenew, LeaseTimeToLive).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

import trio

from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.lease.actor import Lessor, TimeLeft
from trioetcd.actors.lease.table import LeaseID
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.server.api.reads import Reads
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import LEASE_RENEW, LEASE_TIME_TO_LIVE
from trioetcd.wire.errors import EtcdError, LeaseNotFound, NotPrimaryLessor, RequestTimeout, Status
from trioetcd.wire.grpc.client.errors import ChannelClosed, TimedOut, Unavailable
from trioetcd.wire.pb import etcdserverpb

RETRY_SECONDS = 0.05  # between attempts without a reachable leader; etcd's

T = TypeVar("T")


class PrimaryLessor:
    """Calls to the leader's lessor, which end within `timeout` seconds."""

    def __init__(
        self, local: Lessor, raft: RaftActor, reads: Reads, links: Links, timeout: float
    ) -> None:
        self.local = local
        self.renewed_total = 0
        self._raft = raft
        self._reads = reads
        self._links = links
        self._timeout = timeout

    async def renew(self, lease_id: LeaseID) -> int:
        """Renew a lease; return its TTL in seconds.  Raises LeaseNotFound, RequestTimeout."""
        request = etcdserverpb.LeaseKeepAliveRequest(ID=lease_id).SerializeToString()

        async def ask_leader() -> int:
            answer = await self._ask(LEASE_RENEW, request)
            ttl = etcdserverpb.LeaseKeepAliveResponse.FromString(answer).TTL
            if ttl <= 0:
                raise LeaseNotFound
            return ttl

        return await self._at_leader(lambda: self.renew_here(lease_id), ask_leader)

    async def renew_here(self, lease_id: LeaseID) -> int:
        """`renew`, if this member leads.  Raises NotPrimaryLessor.

        The lease is renewed on arrival, so that it cannot expire during the wait for the read
        index, and again afterwards, which shows that it still exists.
        """
        if not self._raft.status.reads_open:
            with suppress(LeaseNotFound):  # its grant may not be applied yet
                await self.local.renew(lease_id)
        await self._confirm_leadership()
        ttl = await self.local.renew(lease_id)
        self.renewed_total += 1
        return ttl

    async def time_to_live_here(self, lease_id: LeaseID, *, keys: bool) -> TimeLeft:
        """`time_to_live`, if this member leads.  Raises NotPrimaryLessor."""
        await self._confirm_leadership()
        return await self.local.time_to_live(lease_id, keys=keys)

    async def _confirm_leadership(self) -> None:
        """Wait until a quorum has confirmed this leader, and it has applied all that is committed.

        Raises:
            NotPrimaryLessor: this member does not lead, or cannot prove it.
        """
        if not self._raft.status.is_leader:
            raise NotPrimaryLessor
        try:
            await self._reads.current()
        except EtcdError as error:
            raise NotPrimaryLessor from error
        if not self._raft.status.is_leader:
            raise NotPrimaryLessor

    async def time_to_live(self, lease_id: LeaseID, *, keys: bool = False) -> TimeLeft:
        request = etcdserverpb.LeaseTimeToLiveRequest(ID=lease_id, keys=keys).SerializeToString()

        async def ask_leader() -> TimeLeft:
            answer = await self._ask(LEASE_TIME_TO_LIVE, request)
            left = etcdserverpb.LeaseTimeToLiveResponse.FromString(answer)
            if left.TTL < 0 and not left.grantedTTL:
                raise LeaseNotFound
            return TimeLeft(left.TTL, left.grantedTTL, list(left.keys))

        return await self._at_leader(
            lambda: self.time_to_live_here(lease_id, keys=keys), ask_leader
        )

    async def leases(self) -> list[LeaseID]:
        """All leases: current ones at a leader, and as in etcd the locally known ones elsewhere."""
        if self._raft.status.is_leader:
            await self._reads.current()
        return await self.local.leases()

    async def _at_leader(
        self, here: Callable[[], Awaitable[T]], there: Callable[[], Awaitable[T]]
    ) -> T:
        with trio.move_on_after(self._timeout):
            while True:
                try:
                    return await (here() if self._raft.status.is_leader else there())
                except (NotPrimaryLessor, TimedOut, ChannelClosed):
                    pass
                except EtcdError as error:
                    if error.status is not Status.UNAVAILABLE:
                        raise
                await trio.sleep(RETRY_SECONDS)
        raise RequestTimeout

    async def _ask(self, path: str, request: bytes) -> bytes:
        """Ask the leader.  Raises EtcdError: its refusal, or Unavailable if it is not reached."""
        leader = self._raft.status.leader
        channel = self._links.channel(leader)
        if channel is None:
            raise Unavailable("the leader is not reached", maybe_sent=False)
        return await channel.unary(path, request, metadata=self._links.introduction(leader))


class LeaseRPCs:
    """Answers other members' questions about leases, if this member leads."""

    def __init__(self, lessors: PrimaryLessor) -> None:
        self._lessors = lessors

    async def renew(self, payload: bytes) -> bytes:
        lease_id = etcdserverpb.LeaseKeepAliveRequest.FromString(payload).ID
        try:
            ttl = await self._lessors.renew_here(lease_id)
        except ActorStopped:
            raise NotPrimaryLessor from None  # the next leader has its own lessor
        return etcdserverpb.LeaseKeepAliveResponse(ID=lease_id, TTL=ttl).SerializeToString()

    async def time_to_live(self, payload: bytes) -> bytes:
        request = etcdserverpb.LeaseTimeToLiveRequest.FromString(payload)
        left = await self._lessors.time_to_live_here(request.ID, keys=request.keys)
        return etcdserverpb.LeaseTimeToLiveResponse(
            ID=request.ID, TTL=left.remaining, grantedTTL=left.granted_ttl, keys=left.keys
        ).SerializeToString()
