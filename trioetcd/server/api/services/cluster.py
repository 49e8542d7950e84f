"""The Cluster service: lists members, adds, removes, updates and promotes them.

A change is checked twice: here, by the member that is asked, which also looks at its connections;
and when it is applied, by the membership alone, with the same result on all members.
Source: etcd server/etcdserver/api/v3rpc/member.go; server/etcdserver/server.go (AddMember …).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

import trio

from trioetcd.actors.cluster.change_checks import (
    HEALTH_INTERVAL,
    addition,
    check_add,
    check_learner_ready,
    check_learners,
    check_promote,
    check_remove,
    check_replica_limit,
    check_replica_support,
    check_urls_for_etcd,
    new_member,
    new_replica,
    promotion,
    update,
)
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import Formats, is_below
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.actors.raft.core.ready import Status
from trioetcd.actors.raft.types import ConfChange, ConfChangeType, Message, MessageType, NodeID
from trioetcd.server.api.pipeline.dispatcher import Batch, ProposalsDispatcher
from trioetcd.server.api.pipeline.header import HeaderWriter
from trioetcd.server.api.pipeline.permissions import AUTHORIZATION, BEARER, Permissions
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.request_parser import parse, parse_flat
from trioetcd.server.api.services.maintenance import transfer_leadership
from trioetcd.server.healing.clone_check import CloneCheck
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import PROMOTE, TOKEN
from trioetcd.server.peer.voter_formats import voter_formats
from trioetcd.wire import errors
from trioetcd.wire.back_pressure.backlog import VALUE_BYTES
from trioetcd.wire.errors import (
    EtcdError,
    LearnerNotReady,
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    NotEnoughStartedMembers,
    NotLeader,
    Refused,
    RequestTimeout,
    Stopped,
    UnhealthyCluster,
)
from trioetcd.wire.grpc.client.errors import TimedOut, Unavailable
from trioetcd.wire.grpc.server.service import Context, Registry, UnaryCall
from trioetcd.wire.pb import etcdserverpb, learnerpb
from trioetcd.wire.support.log import Log

_SERVICE = "/etcdserverpb.Cluster"
RETRY_SECONDS = 0.1  # between attempts to have a leader promote a learner
_ASK_THE_LEADER = (
    "etcdserver: the leader runs etcd, which accepts a forwarded promotion only with a user's "
    "token and from release 3.6: ask the leader directly"
)
_CHANGES = {
    ConfChangeType.ADD_NODE: "ConfChangeAddNode",
    ConfChangeType.REMOVE_NODE: "ConfChangeRemoveNode",
    ConfChangeType.UPDATE_NODE: "ConfChangeUpdateNode",
    ConfChangeType.ADD_LEARNER: "ConfChangeAddLearnerNode",
}


class ClusterService:
    def __init__(
        self,
        dispatcher: ProposalsDispatcher,
        membership: Membership,
        raft: RaftActor,
        links: Links,
        reads: Reads,
        headers: HeaderWriter,
        raft_status: Callable[[], Status],
        permissions: Permissions,
        log: Log,
        *,
        next_id: Callable[[], int],
        unix_seconds: Callable[[], float],
        timeout: float,
        strict: bool,
        max_learners: int,
        not_appending: Callable[[], set[NodeID]],
        formats: Formats,
        require_fit: Callable[[Member], Awaitable[None]],
        clone_check: CloneCheck,
    ) -> None:
        """`strict`: refuse changes that would lose the quorum (`--strict-reconfig-check`).

        `not_appending` returns the members that count as down in that check.
        `require_fit` raises EtcdError for a replica that must not become a voter.
        """
        self._require_fit = require_fit
        self._clone_check = clone_check
        self._dispatcher = dispatcher
        self._membership = membership
        self._raft = raft
        self._links = links
        self._reads = reads
        self._headers = headers
        self._raft_status = raft_status
        self._permissions = permissions
        self._log = log
        self._next_id = next_id
        self._unix_seconds = unix_seconds
        self._timeout = timeout
        self._strict = strict
        self._max_learners = max_learners
        self._not_appending = not_appending
        self._formats = formats
        self._adding_replica = trio.Lock()
        self.promotions = 0
        self.promotion_failures: dict[str, int] = {}  # by etcd's name for the reason

    def register(self, registry: Registry) -> None:
        self._dispatcher.register(registry, f"{_SERVICE}/MemberList", self.member_list)
        registry.unary(f"{_SERVICE}/MemberAdd", self.member_add)
        registry.unary(f"{_SERVICE}/MemberRemove", self.member_remove)
        registry.unary(f"{_SERVICE}/MemberUpdate", self.member_update)
        registry.unary(f"{_SERVICE}/MemberPromote", self.member_promote)
        registry.unary("/learnerpb.Learners/Add", partial(self.member_add, auto_promote=True))
        registry.unary("/learnerpb.Learners/AddReplica", self.add_replica)

    def _members(self) -> list[etcdserverpb.Member]:
        return [member.for_clients() for member in self._membership.all]

    def member_list(self, call: UnaryCall, batch: Batch) -> None:
        """List the members as this one knows them, or linearizably if the client asks for that."""
        request = parse_flat(etcdserverpb.MemberListRequest, call)
        self._dispatcher.read(self._answer_member_list, not request.linearizable, call, batch)

    def _answer_member_list(self, call: UnaryCall, batch: Batch) -> None:
        batch.known_user(call)
        # It reserves nothing, so writes that wait for a quorum do not delay it.
        if not call.connection.backlog.short.is_full or self._dispatcher.admit(call, VALUE_BYTES):
            call.reply(batch.shared(self._member_list_response))

    def _member_list_response(self) -> bytes:
        response = etcdserverpb.MemberListResponse(members=self._members())
        return self._headers.write(0) + response.SerializeToString()

    async def member_add(self, call: UnaryCall, *, auto_promote: bool = False) -> bytes:
        request = parse(etcdserverpb.MemberAddRequest, call)
        check_urls_for_etcd(request.peerURLs, self._links.etcd_members.values())
        member = new_member(
            request.peerURLs,
            is_learner=request.isLearner or auto_promote,
            unix_seconds=int(self._unix_seconds()),
            auto_promote=auto_promote,
        )
        await self._clone_check.before_addition()
        if self._strict:
            with self._logging_refusal("add", "majority", requested_member_add=f"{member.id:x}"):
                check_add(self._membership, member, self._connected())
        if member.is_learner:
            await self._reads.current()  # a learner may just have been promoted
            # etcd members allow one learner.
            max_learners = 1 if self._links.etcd_members else self._max_learners
            check_learners(self._membership, member, max_learners)
        await self._change(addition(member))
        return self._added(member)

    async def add_replica(self, call: UnaryCall) -> bytes:
        """Add a replica.  It changes no quorum, so voters may be down."""
        request = parse(learnerpb.AddReplicaRequest, call)
        await self._clone_check.before_addition()
        async with self._adding_replica:
            while True:
                await self._reads.current()
                await self._check_replica_support()
                if request.checkOnly:
                    return self._headers.write(0)
                check_replica_limit(self._membership)
                member = new_replica(self._membership, request.name, request.peerURLs)
                with suppress(MemberExists, MemberNotFound):  # another member has taken the id
                    await self._change(addition(member))
                    return self._added(member)

    async def _check_replica_support(self) -> None:
        own = self._raft.status.node_id
        others = [voter.id for voter in self._membership.voters if voter.id != own]
        known = await voter_formats(self._links, self._formats, others)
        check_replica_support(self._membership, own, self._formats, known)

    def _added(self, member: Member) -> bytes:
        """Tools make --initial-cluster from the response, so it lists no other replica."""
        listed = [one for one in self._membership.all if not one.is_replica or one.id == member.id]
        response = etcdserverpb.MemberAddResponse(
            member=member.for_clients(), members=[one.for_clients() for one in listed]
        )
        return self._headers.write(0) + response.SerializeToString()

    async def member_remove(self, call: UnaryCall) -> bytes:
        await self.remove(parse(etcdserverpb.MemberRemoveRequest, call).ID)
        response = etcdserverpb.MemberRemoveResponse(members=self._members())
        return self._headers.write(0) + response.SerializeToString()

    async def remove(self, member: NodeID, needed: Iterable[NodeID] = ()) -> None:
        """Remove a member, provided that one of `needed`, if any, stays.  Raises EtcdError."""
        self.check_removal(member)
        await self._transfer_leadership_from(member)
        await self._change(ConfChange.removal(member, needed))

    def check_removal(self, member: NodeID) -> None:
        """Raise EtcdError if the others would have no quorum."""
        if self._strict:
            # The check subtracts the leaving member from the connected ones.
            connected = self._connected() | (self._not_appending() & {member})
            is_down = (
                self._raft.status.node_id != member and self._links.active_since(member) is None
            )
            with self._logging_refusal("remove", "all", requested_member_remove_id=f"{member:x}"):
                check_remove(self._membership, member, connected, is_down=is_down)

    async def _transfer_leadership_from(self, leaving: NodeID) -> None:
        """Transfer the leadership away from a member that is about to be removed.

        Members disconnect a removed leader at once.  They would miss its call for an election, and
        lose the proposals that they have sent to it.  The removal proceeds if the transfer fails.
        """
        status = self._raft.status
        if status.leader != leaving or (successor := self._successor(leaving)) is None:
            return
        with (
            suppress(EtcdError, ActorStopped),
            trio.move_on_after(2 * self._links.timeouts.election),
        ):
            if status.is_leader:
                await transfer_leadership(self._raft, successor, self._log)
                return
            request = Message(
                MessageType.TRANSFER_LEADER, leaving, status.node_id, context=successor
            )
            self._links.send([request])
            while status.leader in (leaving, 0):  # noqa: ASYNC110 - there is no event for it
                await trio.sleep(RETRY_SECONDS)

    def _successor(self, leader: NodeID) -> NodeID | None:
        """The connected voter that can take over soonest, as far as this member knows."""
        voters = [voter.id for voter in self._membership.voters if voter.id != leader]
        if self._raft.status.node_id in voters:
            return self._raft.status.node_id
        reached = [voter for voter in voters if self._links.active_since(voter) is not None]
        fitness = {
            peer: (one.has_room, one.match) for peer, one in self._raft_status().peers.items()
        }
        return max(reached, key=lambda voter: fitness.get(voter, (False, 0)), default=None)

    async def member_update(self, call: UnaryCall) -> bytes:
        request = parse(etcdserverpb.MemberUpdateRequest, call)
        check_urls_for_etcd(request.peerURLs, self._links.etcd_members.values())
        change = update(request.ID, request.peerURLs)
        await self._clone_check.before_update(request.ID, request.peerURLs)
        await self._change(change)
        response = etcdserverpb.MemberUpdateResponse(members=self._members())
        return self._headers.write(0) + response.SerializeToString()

    async def member_promote(self, call: UnaryCall) -> bytes:
        """Promote a learner.  Forwarded to the leader, which alone knows the learner's progress."""
        request = parse(etcdserverpb.MemberPromoteRequest, call)
        with trio.move_on_after(self._timeout) as waiting:
            while True:
                try:
                    await self._promote_at_leader(request.ID, call.context)
                    break
                except (NotLeader, Unavailable, TimedOut):
                    await trio.sleep(RETRY_SECONDS)
        if waiting.cancelled_caught:
            raise RequestTimeout
        response = etcdserverpb.MemberPromoteResponse(members=self._members())
        return self._headers.write(0) + response.SerializeToString()

    async def _promote_at_leader(self, member: NodeID, client: Context) -> None:
        if self._raft.status.is_leader:
            await self.promote(member)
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

    async def promote(self, member: NodeID) -> None:
        """Promote a learner, on the leader.  Raises EtcdError."""
        try:
            await self._promote(member)
        except EtcdError as error:
            known = isinstance(error, LearnerNotReady)
            why = "Learner not ready" if known else str(error).removeprefix("etcdserver: ")
            self.promotion_failures[why] = self.promotion_failures.get(why, 0) + 1
            raise
        self.promotions += 1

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
        await self.propose_promotion(member)

    async def propose_promotion(self, member: NodeID) -> None:
        """Promote a learner that is known to have caught up.  Raises EtcdError."""
        if self._strict:
            with self._logging_refusal("promote", "all", requested_member_remove_id=f"{member:x}"):
                check_promote(self._membership)
        await self._change(promotion(member))

    @contextmanager
    def _logging_refusal(self, kind: str, needed: str, **member: str) -> Iterator[None]:
        """Log the reason when a change is refused because it could lose the quorum."""
        why = "not enough healthy members"
        try:
            yield
        except (NotEnoughStartedMembers, UnhealthyCluster) as refusal:
            if isinstance(refusal, UnhealthyCluster):
                why = f"local member has not been connected to {needed} peers, "
                why += "reconfigure breaks active quorum"
            text = f"rejecting member {kind} request; {why}"
            self._log.warning(text, **member, error=str(refusal))
            raise

    def _connected(self) -> set[NodeID]:
        """This member and those with a stable connection to it, provided that they append."""
        since = {member: self._links.active_since(member) for member in self._membership.members}
        long_ago = trio.current_time() - HEALTH_INTERVAL
        reached = {member for member, at in since.items() if at is not None and at <= long_ago}
        return (reached | {self._raft.status.node_id}) - self._not_appending()

    async def _change(self, change: ConfChange) -> None:
        """Propose a change and wait until it is applied.  Raises EtcdError."""
        try:
            with trio.move_on_after(self._timeout) as waiting:
                [result] = await self._raft.propose_conf_change(replace(change, id=self._next_id()))
        except ActorStopped:
            raise Stopped from None
        if waiting.cancelled_caught:
            raise RequestTimeout
        if isinstance(result, EtcdError):
            raise result
        self._log.info(
            "applied a configuration change through raft",
            raft_conf_change=_CHANGES[change.type],
            raft_conf_change_node_id=f"{change.node_id:x}",
        )
