"""The members that have another history, and whether this member may serve next to them.

Inbox     none: `Origins` and the links report these members.
Waits on  those members, for their member lists.
Restarts  yes: the members are reported again whenever they are refused.

A member refuses clients, and keeps its data, while
- half of its own voters have another history, so that it has no quorum;
- another history is older, and this one lacks a majority of that cluster (`has_to_yield`); or
- it is a replica without a leader, and a voter lacks its writes.

Members that this cluster has removed never count.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.view import has_to_yield
from trioetcd.actors.raft.types import NodeID
from trioetcd.wire.errors import OtherHistory
from trioetcd.wire.support.fan_out import ask_all

if TYPE_CHECKING:
    from trioetcd.actors.cluster.member import Member
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.status import RaftStatus
    from trioetcd.server.api.pipeline.admission import CallFilter
    from trioetcd.server.peer.links import Links
    from trioetcd.wire.support.log import Log

CHECK_SECONDS = 1.0  # between requests for the member lists of other histories


@dataclass
class _Rival:
    urls: tuple[str, ...]
    refused_at: float = 0.0  # of the latest stream in either direction
    is_older: bool = False  # so that this member has to yield
    lacks_writes: bool = False  # of this replica, whatever its origin


_LACKS_WRITES = (
    "the cluster lacks writes of this replica, because the cluster was restored, rolled back, "
    "bootstrapped again or started with --force-new-cluster; save what you need, and start the "
    "replica without data"
)


class Rivals:
    def __init__(
        self, membership: Membership, status: RaftStatus, links: Links, gate: CallFilter, log: Log
    ) -> None:
        self._membership = membership
        self._status = status
        self._links = links
        self._gate = gate
        self._log = log
        self.members: dict[NodeID, _Rival] = {}
        self._is_any = trio.Event()

    def note(self, peer: NodeID, urls: tuple[str, ...], lacks_writes: bool = False) -> None:
        """Record that a stream from or to this member was refused because of its history."""
        if peer not in self.members:
            message = (
                "refused a member whose data have another history: it was bootstrapped or restored "
                "separately; keep the data of both, and run `trioetcd ctl doctor`"
            )
            message = _LACKS_WRITES if lacks_writes else message
            self._log.error(message, remote_peer_id=f"{peer:x}")
        rival = self.members.setdefault(peer, _Rival(urls))
        rival.refused_at = trio.current_time()
        rival.lacks_writes |= lacks_writes
        self._is_any.set()
        self._update_gate()

    def note_same_origin(self, peer: NodeID) -> None:
        if peer in self.members and not self.members[peer].lacks_writes:
            del self.members[peer]
            self._update_gate()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """A running member connects twice a second; the refusal of one that has stopped ends."""
        task_status.started()
        while True:
            if not self.members:
                self._is_any = trio.Event()
                await self._is_any.wait()
            await ask_all(list(self.members), self._compare)
            await trio.sleep(CHECK_SECONDS)
            lately = trio.current_time() - self._links.timeouts.request
            self.members = {
                peer: rival for peer, rival in self.members.items() if rival.refused_at > lately
            }
            self._update_gate()

    async def _compare(self, peer: NodeID) -> None:
        rival = self.members.get(peer)
        if rival is not None and (view := await self._links.ask_members(rival.urls, peer)):
            rival.is_older = has_to_yield(self._status.node_id, self._own_side(), view)
            self._update_gate()

    def _own_side(self) -> list[Member]:
        """This member, those that have run in its history, and those that accept its streams."""
        own, links = self._status.node_id, self._links
        return [
            member
            for member in self._membership.all
            if member.id == own or member.has_published or links.active_since(member.id) is not None
        ]

    def _update_gate(self) -> None:
        reason = self._why_to_refuse()
        if reason:
            self._gate.close_streams(OtherHistory)
        self._gate.set_damage(reason, OtherHistory)

    def _why_to_refuse(self) -> str:
        membership = self._membership
        rivals = {
            peer: one for peer, one in self.members.items() if not membership.is_removed(peer)
        }
        voters = {voter.id for voter in membership.voters}
        is_outvoted = 2 * len(voters & rivals.keys()) >= len(voters) > 0
        if any(rival.lacks_writes for rival in rivals.values()):
            # A cluster that was forced or restored may have kept only one of a replica's voters.
            silence = trio.current_time() - self._status.leader_heard_at
            is_alone = is_outvoted or silence > self._links.timeouts.request
            return _LACKS_WRITES if is_alone else ""
        if not (is_outvoted or any(rival.is_older for rival in rivals.values())):
            return ""
        shown = ", ".join(f"{peer:x}" for peer in sorted(rivals))
        return (
            f"its data have another history than those of {shown}, because they were bootstrapped "
            "or restored separately; this member keeps its data, but refuses clients; it may have "
            "the only copy, so run `trioetcd ctl doctor` and choose which history to keep"
        )
