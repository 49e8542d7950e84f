"""Proposes changes of the membership, and refuses those that could lose the quorum.

Source: etcd server/etcdserver/server.go (configure, mayAddMember, mayRemoveMember).
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

import trio

from trioetcd.actors.cluster.change_checks import (
    HEALTH_INTERVAL,
    check_add,
    check_promote,
    check_remove,
)
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.actors.raft.types import ConfChange, ConfChangeType, NodeID
from trioetcd.server.peer.links import Links
from trioetcd.wire.errors import (
    EtcdError,
    NotEnoughStartedMembers,
    RequestTimeout,
    Stopped,
    UnhealthyCluster,
)
from trioetcd.wire.support.log import Log

_CHANGES = {
    ConfChangeType.ADD_NODE: "ConfChangeAddNode",
    ConfChangeType.REMOVE_NODE: "ConfChangeRemoveNode",
    ConfChangeType.UPDATE_NODE: "ConfChangeUpdateNode",
    ConfChangeType.ADD_LEARNER: "ConfChangeAddLearnerNode",
}


class MemberChanges:
    """The steps that all kinds of change share.  Each method raises EtcdError for a refusal."""

    def __init__(
        self,
        membership: Membership,
        raft: RaftActor,
        links: Links,
        log: Log,
        *,
        next_id: Callable[[], int],
        timeout: float,
        strict: bool,
        not_appending: Callable[[], set[NodeID]],
    ) -> None:
        """`strict` turns the checks of the quorum on (`--strict-reconfig-check`).

        `not_appending` returns the members that count as down in those checks.
        """
        self._membership = membership
        self._raft = raft
        self._links = links
        self._log = log
        self._next_id = next_id
        self._timeout = timeout
        self._strict = strict
        self._not_appending = not_appending

    async def propose(self, change: ConfChange) -> None:
        """Propose a change and wait until it is applied."""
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

    def check_addition(self, member: Member) -> None:
        if self._strict:
            with self._logging_refusal("add", "majority", requested_member_add=f"{member.id:x}"):
                check_add(self._membership, member, self._connected())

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

    def check_promotion(self, member: NodeID) -> None:
        if self._strict:
            with self._logging_refusal("promote", "all", requested_member_remove_id=f"{member:x}"):
                check_promote(self._membership)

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
