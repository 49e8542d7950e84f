"""Promotes a learner to a voter.  The leader decides, since it alone knows the learner's progress.

Source: etcd server/etcdserver/server.go (PromoteMember).
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from trioetcd.actors.cluster.change_checks import (
    check_learner_ready,
    promotion,
)
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.actors.raft.core.ready import Status
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.api.pipeline.permissions import AUTHORIZATION, BEARER, Permissions
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.services.cluster.changes import MemberChanges
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import PROMOTE, TOKEN
from trioetcd.wire import errors
from trioetcd.wire.errors import (
    EtcdError,
    LearnerNotReady,
    MemberNotFound,
    MemberNotLearner,
    NotLeader,
    Refused,
    RequestTimeout,
)
from trioetcd.wire.grpc.client.errors import TimedOut, Unavailable
from trioetcd.wire.grpc.server.service import Context

RETRY_SECONDS = 0.1  # between attempts to have a leader promote a learner
_ASK_THE_LEADER = (
    "etcdserver: the leader runs etcd, which accepts a forwarded promotion only with a user's "
    "token and from release 3.6: ask the leader directly"
)


class Promotions:
    """Checks and proposes promotions, and counts them for the metrics."""

    def __init__(
        self,
        changes: MemberChanges,
        membership: Membership,
        raft: RaftActor,
        raft_status: Callable[[], Status],
        *,
        require_fit: Callable[[Member], Awaitable[None]],
    ) -> None:
        """`require_fit` raises EtcdError for a replica that must not become a voter."""
        self._changes = changes
        self._membership = membership
        self._raft = raft
        self._raft_status = raft_status
        self._require_fit = require_fit
        self.successes = 0
        self.failures: dict[str, int] = {}  # by etcd's name for the reason

    async def promote(self, member: NodeID) -> None:
        """Promote a learner, on the leader.  Raises EtcdError."""
        try:
            await self._promote(member)
        except EtcdError as error:
            known = isinstance(error, LearnerNotReady)
            why = "Learner not ready" if known else str(error).removeprefix("etcdserver: ")
            self.failures[why] = self.failures.get(why, 0) + 1
            raise
        self.successes += 1

    async def _promote(self, member: NodeID) -> None:
        if not self._raft.status.is_leader:
            raise NotLeader
        known = self._membership.members.get(member)
        if known is None:
            raise MemberNotFound
        if not known.is_learner:
            raise MemberNotLearner
        peers = self._raft_status().peers
        own, learner = peers.get(self._raft.status.node_id), peers.get(member)
        if own is None or (learner is not None and not learner.has_room):
            raise LearnerNotReady
        check_learner_ready(None if learner is None else learner.match, own.match)
        if known.is_replica:
            await self._require_fit(known)
        await self.propose(member)

    async def propose(self, member: NodeID) -> None:
        """Promote a learner that is known to have caught up.  Raises EtcdError."""
        self._changes.check_promotion(member)
        await self._changes.propose(promotion(member))


class PromotionForwarder:
    """Takes a client's request for a promotion to the leader, which may be this member."""

    def __init__(
        self,
        promotions: Promotions,
        raft: RaftActor,
        links: Links,
        reads: Reads,
        permissions: Permissions,
        *,
        timeout: float,
    ) -> None:
        self._promotions = promotions
        self._raft = raft
        self._links = links
        self._reads = reads
        self._permissions = permissions
        self._timeout = timeout

    async def promote(self, member: NodeID, client: Context) -> None:
        """Try until a leader responds, or the timeout has passed.  Raises EtcdError."""
        with trio.move_on_after(self._timeout) as waiting:
            while True:
                try:
                    await self._promote_at_leader(member, client)
                    break
                except NotLeader, Unavailable, TimedOut:
                    await trio.sleep(RETRY_SECONDS)
        if waiting.cancelled_caught:
            raise RequestTimeout

    async def _promote_at_leader(self, member: NodeID, client: Context) -> None:
        if self._raft.status.is_leader:
            await self._promotions.promote(member)
            return
        leader = self._raft.status.leader
        channel = self._links.channel(leader)
        if channel is None:
            raise Unavailable("the leader is not connected", maybe_sent=False)
        token = self._token_of(client)  # an etcd leader checks the permission again
        metadata = (*self._links.introduction(leader), *(((TOKEN, token),) if token else ()))
        try:
            await channel.unary(PROMOTE, b"%x" % member, metadata=metadata)
        except NotLeader:
            if leader == self._raft.status.leader and not self._can_identify(leader, token):
                raise Refused(errors.Status.FAILED_PRECONDITION, _ASK_THE_LEADER) from None
            raise
        with suppress(EtcdError):  # the promotion has succeeded in any case
            await self._reads.current()  # so that the response lists the member as a voter

    def _token_of(self, client: Context) -> bytes:
        given = client.metadata.get(TOKEN.decode()) or client.metadata.get(AUTHORIZATION)
        if not given or not self._permissions.auth.enabled:
            return b""
        return given[0].removeprefix(BEARER.encode())

    def _can_identify(self, leader: NodeID, token: bytes) -> bool:
        """Whether the leader can tell that the user of a forwarded promotion is permitted."""
        release = self._links.etcd_members.get(leader)
        if release is None or not self._permissions.auth.enabled:
            return True
        return bool(token) and not is_below(release, "3.6.0")
