"""Finds this member's origin, and compares it with that of the members that call.

Inbox     none: `PeerFilter` calls `compare`.
Waits on  other members, for their member lists; a worker, to save the origin.
Restarts  yes: nothing in it is expected to fail.

A member that has nothing of a history yet accepts no stream of it before it knows that it is new to
that cluster.  It may have lost its disk, and could not ask at startup.  It asks so many members
that one of each quorum is among them; if one has seen it start, it abstains.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.origin import (
    FIRST_TERM,
    FORGOTTEN,
    Origin,
    Relation,
    digest,
    first_request,
    relation,
    witnesses_needed,
)
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.standing import Standing, ask_standings
from trioetcd.server.peer.join import already_bootstrapped
from trioetcd.server.peer.protocol import ForeignReplica
from trioetcd.wire.errors import OtherHistory

if TYPE_CHECKING:
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.api.pipeline.admission import CallFilter
    from trioetcd.server.healing.identity import IdentityFile
    from trioetcd.server.peer.links import Links
    from trioetcd.wire.support.log import Log

LOOK_SECONDS = 1.0  # between looks at the log, while the origin is not known
ASK_SECONDS = 0.1  # between inquiries of a new member, while a caller waits
WARN_SECONDS = 10.0  # between log lines that name the members that are waited for
_DISOWNED = Origin(is_settled=True)  # in `foreign`, until that voter's refusals end


class Origins:
    """The origin of this member's history, and the members that have another."""

    _tasks: trio.Nursery  # while `run` runs, which outlasts the peer port

    def __init__(
        self,
        file: IdentityFile,
        raft: RaftActor,
        core: Raft,
        membership: Membership,
        links: Links,
        gate: CallFilter,
        log: Log,
        first_in_log: Callable[[], int],
    ) -> None:
        self._file = file
        self._identity = file.identity
        self._raft = raft
        self._core = core
        self._membership = membership
        self._links = links
        self._gate = gate
        self._log = log
        self._first_in_log = first_in_log
        self._callers: dict[NodeID, Origin] = {}  # as of their last call
        self.foreign: dict[NodeID, Origin] = {}  # the callers of other histories
        self._refused_at: dict[NodeID, float] = {}  # when these last called
        self._has_refused = trio.lowlevel.ParkingLot()
        self._inquiry: trio.Event | None = None  # set when the latest one has ended
        self._warn_at = 0.0

    @property
    def own(self) -> Origin:
        """The origin as of now.  Once in a member's life, this may read from the disk."""
        identity, log = self._identity, self._core.log
        origin = identity.origin
        if origin.is_settled:
            return origin
        if (log.term(log.offset) or 0) > FIRST_TERM:
            first = self._first_in_log()
            # Without it the snapshot may be a leader's, whose history has another seed.
            origin = Origin(origin.seed if first else 0, first, is_settled=True)
        elif (entry := first_request(log.entries())) is not None:
            origin = Origin(origin.seed, digest(entry.data), entry.index <= log.committed)
        if origin.is_settled:
            identity.origin = origin
        return origin

    # -- Callers

    def compare(self, peer: NodeID, origin: Origin) -> Relation:
        """Record the origin of a caller, and return how it relates to this member's."""
        own = self.own
        found = relation(own, origin)
        self._callers[peer] = origin
        if found is Relation.FOREIGN:
            if self.foreign.get(peer) not in (origin, _DISOWNED):
                self._log.error(
                    "refused a member whose data have another history: it was founded or restored "
                    "apart from this one; keep the data of both, and run `trioetcd ctl doctor`",
                    remote_peer_id=f"{peer:x}",
                    remote_origin=str(origin),
                    local_origin=str(own),
                )
            self._note_foreign(peer, origin)
        elif self.foreign.get(peer) != _DISOWNED:
            self.foreign.pop(peer, None)
            self._update_gate()
        if found is Relation.SAME and own.is_settled and origin.is_settled:
            self.adopt(origin)
        return found

    def note_disowned(self, voter: NodeID) -> None:
        """Record that a voter lacks writes of this replica, whatever its origin."""
        if voter not in self.foreign:
            self._log.error(ForeignReplica.text, remote_peer_id=f"{voter:x}")
        self._note_foreign(voter, _DISOWNED)

    def _note_foreign(self, peer: NodeID, origin: Origin) -> None:
        self.foreign[peer], self._refused_at[peer] = origin, trio.current_time()
        self._has_refused.unpark_all()
        self._update_gate()

    def adopt(self, origin: Origin) -> None:
        """Fill in what this member does not know from a settled origin of its history."""
        own = self.own
        first = (own.is_settled and own.first) or origin.first
        self._identity.origin = Origin(own.seed or origin.seed, first, is_settled=True)

    def _update_gate(self) -> None:
        """Serve no clients while the voters of other histories leave this one no quorum.

        A sole member that is called by them has been founded again, next to its own cluster.
        """
        voters = {voter.id for voter in self._membership.voters}
        is_sole = len(self._membership.without_replicas) == 1
        others = sorted(self.foreign if is_sole else voters & self.foreign.keys())
        reason = ""
        # A cluster that was forced or restored may have kept only one of a replica's voters.
        silence = trio.current_time() - self._raft.status.leader_heard_at
        is_disowned = _DISOWNED in self.foreign.values()
        is_alone = is_disowned and silence > self._links.timeouts.request
        if is_alone or (others and 2 * len(others) >= len(voters)):
            reason = (
                f"its data have another history than those of {_show(others)}: they were founded "
                "or restored apart; this member keeps its data, and serves nothing"
            )
            if is_disowned:
                reason = ForeignReplica.text
            self._gate.close_streams(OtherHistory)
        self._gate.set_damage(reason, OtherHistory)

    # -- A member that has nothing of its cluster's history

    async def enter(self, origin: Origin, caller: Member) -> None:
        """Wait until this member has adopted the caller's settled origin, or abstains."""
        while self._is_outside(origin):
            if self._inquiry is None or self._inquiry.is_set():
                # Not in this task: on a slow link the caller gives up before the responses come.
                self._inquiry = trio.Event()
                self._tasks.start_soon(self._inquire, origin, caller, self._inquiry)
            await self._inquiry.wait()

    async def _inquire(self, origin: Origin, caller: Member, done: trio.Event) -> None:
        try:
            has_started, missing = await self._ask_witnesses(caller)
            if not self._is_outside(origin):
                return
            if has_started:
                self._raft.abstain(already_bootstrapped(self._core.id))
            elif missing:
                self._warn(missing)
            elif self._core.log.last_index and self.own.seed != origin.seed:
                self._raft.abstain("the cluster has begun with data that this member lacks")
            else:
                self.adopt(origin)
                self._links.retry()
                return
            await trio.sleep(ASK_SECONDS)
        finally:
            done.set()

    def _is_outside(self, origin: Origin) -> bool:
        return relation(self.own, origin) is Relation.UNPROVEN and not self._core.abstainer

    async def _ask_witnesses(self, caller: Member) -> tuple[bool, list[NodeID]]:
        """Return whether this member has started before, and else who has yet to deny that."""
        own = self._core.id
        members = await self._links.ask_members(caller.peer_urls, caller.id) or ()
        # A caller whose database is lost or outdated cannot say who the witnesses are.
        if own not in (one.id for one in members) or not any(one.has_published for one in members):
            return False, [caller.id]
        voters = [one for one in members if not one.is_learner and one.id != own]
        missing = [voter.id for voter in voters]
        may_be_missing = len(voters) - witnesses_needed(len(voters) + 1)
        has_started = _has_started(own, members)

        async def ask(voter: Member) -> None:
            nonlocal has_started
            theirs = await self._links.ask_members(voter.peer_urls, voter.id) or ()
            has_started |= _has_started(own, theirs)
            if _has_started(voter.id, theirs):  # else it has lost its data, too, or has none yet
                missing.remove(voter.id)
            if has_started or len(missing) <= may_be_missing:
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for voter in voters:
                nursery.start_soon(ask, voter)
        return has_started, missing if len(missing) > may_be_missing else []

    def _warn(self, missing: list[NodeID]) -> None:
        now = trio.current_time()
        if not self._warn_at:
            self._warn_at = now + self._links.timeouts.request  # they may just be starting
        elif now >= self._warn_at:
            self._warn_at = now + WARN_SECONDS
            self._log.warning(
                "this member has no data, and only other members know whether it has had any",
                waiting_for=_show(missing),
            )

    # -- In the background

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as self._tasks:
            self._tasks.start_soon(self._record_own)
            task_status.started()
            await self._forget_foreign()

    async def _forget_foreign(self) -> None:
        """A running member calls twice a second; the refusal of one that has stopped ends."""
        seconds = self._links.timeouts.request
        while True:
            if not self.foreign:
                await self._has_refused.park()
            await trio.sleep(seconds)
            for peer in list(self.foreign):
                if self._refused_at[peer] < trio.current_time() - seconds:
                    del self.foreign[peer]
            self._update_gate()

    async def _record_own(self) -> None:
        """Record the origin once it is settled."""
        while not (self.own.is_settled and self.own.first):
            await trio.sleep(LOOK_SECONDS)
            if self.own.is_settled and not self.own.first and await self._has_everyone_forgotten():
                self.adopt(Origin(first=FORGOTTEN, is_settled=True))
        await self._file.save()

    async def _has_everyone_forgotten(self) -> bool:
        """Whether no member knows the first request, as in a cluster of an earlier release.

        Such a history still differs from any that begins later.
        """
        others = self._membership.without_replicas.keys() - {self._core.id}
        if not (self._membership.members and self._callers.keys() >= others):
            return False
        responses = await ask_standings(self._links, others)
        origins = [one.origin for one in responses.values() if isinstance(one, Standing)]
        for origin in origins:
            if origin.is_settled and origin.first:
                self.adopt(origin)
        return sum(origin.is_settled for origin in origins) == len(others)


def _has_started(member: NodeID, members: Sequence[Member]) -> bool:
    return any(one.id == member and one.has_published for one in members)


def _show(members: Sequence[NodeID]) -> str:
    return ", ".join(f"{member:x}" for member in members)
