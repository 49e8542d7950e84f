"""The Lease service.

Grants and revocations go through the log.  Renewals and TimeToLive are served by the primary
lessor, which runs on the leader; other members forward them.

The leader responds only after a read index.  Its own state alone proves nothing: a follower may
have applied and acknowledged a revoke that the leader has yet to apply, and a leader that is cut
off or was suspended does not know that its successor has revoked the lease.
Source: etcd server/etcdserver/api/v3rpc/lease.go; server/etcdserver/v3_server.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol, TypeVar

import trio

from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.lease.actor import Lessor, TimeLeft
from trioetcd.actors.lease.ids import IDGenerator
from trioetcd.actors.lease.table import NO_LEASE, LeaseID
from trioetcd.actors.mvcc.checks import LEASE_BYTES
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.server.api.pipeline.admission import Quota
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.request_parser import parse, parse_streamed
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import LEASE_RENEW, LEASE_TIME_TO_LIVE
from trioetcd.wire.errors import (
    EtcdError,
    LeaseNotFound,
    NotPrimaryLessor,
    RequestTimeout,
    Status,
    Stopped,
)
from trioetcd.wire.grpc.client.errors import ChannelClosed, TimedOut, Unavailable
from trioetcd.wire.grpc.server.service import Context, Registry, ServerStream, UnaryCall
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import encode, encode_signed

_SERVICE = "/etcdserverpb.Lease"
CONCURRENT_RENEWALS = 128  # of one stream
RETRY_SECONDS = 0.05  # between attempts without a reachable leader; etcd's

T = TypeVar("T")


class Lessors(Protocol):
    """The primary lessor, on this member or another.  Calls may raise ActorStopped."""

    async def renew(self, lease_id: LeaseID) -> int: ...

    async def time_to_live(self, lease_id: LeaseID, *, keys: bool = False) -> TimeLeft: ...

    async def leases(self) -> list[LeaseID]:
        """Ids of the leases that this member knows."""
        ...


class Proposer(Protocol):
    async def propose(
        self, name: str, payload: bytes, caller: Context | None = None
    ) -> tuple[int, bytes]: ...


class LeaseService:
    def __init__(
        self,
        lessors: Lessors,
        proposals: Proposer,
        quota: Quota,
        ids: IDGenerator,
        header: Callable[[int], bytes],
        revision: Callable[[], int],
        permissions: Permissions,
    ) -> None:
        """`header` makes field 1 of a response for a revision; `revision` is the store's."""
        self._lessors = lessors
        self._proposals = proposals
        self._quota = quota
        self._ids = ids
        self._header = header
        self._revision = revision
        self._permissions = permissions

    def register(self, registry: Registry) -> None:
        registry.unary(f"{_SERVICE}/LeaseGrant", self.grant)
        registry.unary(f"{_SERVICE}/LeaseRevoke", self.revoke)
        registry.unary(f"{_SERVICE}/LeaseTimeToLive", self.time_to_live)
        registry.unary(f"{_SERVICE}/LeaseLeases", self.leases)
        path = f"{_SERVICE}/LeaseKeepAlive"
        registry.stream(
            path, self.keep_alive, "bidi_stream", long_lived=True, answers_each_message=True
        )

    async def grant(self, call: UnaryCall) -> bytes:
        request = parse(etcdserverpb.LeaseGrantRequest, call)
        if request.ID == NO_LEASE:
            request.ID = self._ids.next_lease()
        await self._quota.reserve_or_alarm(LEASE_BYTES)
        return await self._propose("lease_grant", request.SerializeToString(), call)

    async def revoke(self, call: UnaryCall) -> bytes:
        parse(etcdserverpb.LeaseRevokeRequest, call)
        return await self._propose("lease_revoke", call.payload, call)

    async def _propose(self, name: str, payload: bytes, call: UnaryCall) -> bytes:
        revision, body = await self._proposals.propose(name, payload, call.context)
        return self._header(revision) + body

    async def time_to_live(self, call: UnaryCall) -> bytes:
        """Remaining time of a lease; -1, not an error, if there is no such lease."""
        request = parse(etcdserverpb.LeaseTimeToLiveRequest, call)
        response = etcdserverpb.LeaseTimeToLiveResponse(ID=request.ID)
        who = await self._permissions.who(call.context)
        if request.keys:
            self._permissions.checks.lease_read(who, [request.ID])
        checked_at = self._permissions.auth.revision
        try:
            left = await _unless_stopped(self._lessors.time_to_live(request.ID, keys=request.keys))
        except LeaseNotFound:
            response.TTL = -1
        else:
            response.TTL, response.grantedTTL = left.remaining, left.granted_ttl
            response.keys.extend(left.keys)
        if request.keys:
            self._permissions.unchanged_since(checked_at)
            # The leader may know keys of the lease that this member has not applied yet.
            self._permissions.auth.require_all(who, response.keys, write=False)
        return self._header(self._revision()) + response.SerializeToString()

    async def leases(self, call: UnaryCall) -> bytes:
        parse(etcdserverpb.LeaseLeasesRequest, call)
        leases = await _unless_stopped(self._lessors.leases())
        who = await self._permissions.require_known(call.context)
        self._permissions.checks.lease_read(who, leases)
        ids = [b"\x08" + encode_signed(lease) for lease in leases]
        statuses = [b"\x12%b%b" % (encode(len(status)), status) for status in ids]
        return self._header(self._revision()) + b"".join(statuses)

    async def keep_alive(self, stream: ServerStream) -> None:
        """Renew leases: one response for each request, in order, with TTL 0 for a missing lease.

        A renewal takes a round trip between members.  Requests that wait together are served
        concurrently, so that a client with many leases is not limited to one per round trip.
        """
        while (first := await stream.receive()) is not None:
            requests = [first]
            for _ in range(min(stream.unread, CONCURRENT_RENEWALS - 1)):
                requests.append(await stream.receive() or b"")
            for response in await self._renew_all(requests, stream.context):
                if isinstance(response, EtcdError):
                    raise response
                await stream.send(response)

    async def _renew_all(self, requests: list[bytes], context: Context) -> list[bytes | EtcdError]:
        responses: list[bytes | EtcdError] = [b""] * len(requests)

        async def renew(position: int) -> None:
            try:
                responses[position] = await self._renew(requests[position], context)
            except EtcdError as error:
                responses[position] = error

        if len(requests) == 1:  # the usual case, in which a nursery would double the cost
            await renew(0)
            return responses
        async with trio.open_nursery() as nursery:
            for position in range(len(requests)):
                nursery.start_soon(renew, position)
        return responses

    async def _renew(self, request: bytes, context: Context) -> bytes:
        lease_id = parse_streamed(etcdserverpb.LeaseKeepAliveRequest, request).ID
        # The header is made first: the lease may be revoked at a later revision, and a response
        # with that revision must not carry a TTL.
        header = self._header(self._revision())
        await self._require_renewable(lease_id, context)
        try:
            ttl = await _unless_stopped(self._lessors.renew(lease_id))
        except LeaseNotFound:
            ttl = 0
        await self._require_renewable(lease_id, context)  # this member may have caught up since
        return (
            header + etcdserverpb.LeaseKeepAliveResponse(ID=lease_id, TTL=ttl).SerializeToString()
        )

    async def _require_renewable(self, lease_id: LeaseID, context: Context) -> None:
        if self._permissions.auth.enabled:
            who = await self._permissions.require_known(context)
            self._permissions.checks.lease_write(who, lease_id)


async def _unless_stopped(call: Awaitable[T]) -> T:
    try:
        return await call
    except ActorStopped:
        raise Stopped from None


class PrimaryLessor:
    """Calls the leader's lessor, here or on another member, for at most `timeout` seconds."""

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

        async def forward() -> int:
            response = await self._forward(LEASE_RENEW, request)
            ttl = etcdserverpb.LeaseKeepAliveResponse.FromString(response).TTL
            if ttl <= 0:
                raise LeaseNotFound
            return ttl

        return await self._at_leader(lambda: self.renew_here(lease_id), forward)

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

        async def forward() -> TimeLeft:
            response = await self._forward(LEASE_TIME_TO_LIVE, request)
            left = etcdserverpb.LeaseTimeToLiveResponse.FromString(response)
            if left.TTL < 0 and not left.grantedTTL:
                raise LeaseNotFound
            return TimeLeft(left.TTL, left.grantedTTL, list(left.keys))

        return await self._at_leader(lambda: self.time_to_live_here(lease_id, keys=keys), forward)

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

    async def _forward(self, path: str, request: bytes) -> bytes:
        """Call the leader.  Raises EtcdError: its error, or Unavailable if it is unreachable."""
        leader = self._raft.status.leader
        channel = self._links.channel(leader)
        if channel is None:
            raise Unavailable("the leader is not reached", maybe_sent=False)
        return await channel.unary(path, request, metadata=self._links.introduction(leader))


class LeaseRPCs:
    """Serves the lease requests that other members forward, if this member leads."""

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
