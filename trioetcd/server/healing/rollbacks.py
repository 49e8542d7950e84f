"""Notices that this member runs on a copy from before its cluster grew, and makes it abstain.

Inbox     none: `PeerFilter` reports the callers.
Waits on  raft, for a linearizable read; other members.
Restarts  yes: a caller that is refused connects again.

The voters of such a copy can have a quorum that shares no member with the cluster's quorum, so Raft
alone would let both serve.  A voter stays known to its cluster for good, as a voter or as a removed
member.  A caller may know more voters because this member is behind.  But if it still does after a
linearizable read here, this member's quorum lacks a committed change.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.view import has_outgrown
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.standing import Standing, ask_standing
from trioetcd.server.peer.dialing.link_settings import LISTEN_SECONDS, MAX_PAUSE
from trioetcd.wire.errors import EtcdError, LogIncomplete, Refused, Status

if TYPE_CHECKING:
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.api.pipeline.admission import CallFilter
    from trioetcd.server.peer.links import Links

_OTHER_VOTERS = (
    "the two members have different voters and different leaders; if this lasts, one of them runs "
    "on an earlier copy of its data"
)


class Rollbacks:
    """Keeps members with different voters apart, and decides which side gives way."""

    def __init__(
        self,
        raft: RaftActor,
        core: Raft,
        membership: Membership,
        links: Links,
        gate: CallFilter,
        catch_up: Callable[[], Awaitable[object]],
    ) -> None:
        """`catch_up` waits as a linearizable read does, or raises EtcdError."""
        self._raft = raft
        self._core = core
        self._membership = membership
        self._links = links
        self._gate = gate
        self._catch_up = catch_up
        self._ahead: dict[NodeID, Standing] = {}  # callers that know more voters
        self._diverged: dict[NodeID, Standing] = {}  # those that still did after a read
        self._has_caller = trio.Event()

    # -- Streams.  Like a candidate, a caller cannot disturb an active leader; Raft thesis §4.2.3.

    def check_new_stream(self, caller: NodeID, theirs: Standing) -> None:
        """Refuse a caller that follows another leader with other voters.  Raises Refused."""
        leader = caller if theirs.voters == {caller} else theirs.leader
        differs = caller in theirs.voters and theirs.voters != self._core.configuration.voters
        if differs and leader and self._has_other_leader(leader):
            self._note(caller, theirs)
            raise Refused(Status.UNAVAILABLE, _OTHER_VOTERS)

    def check_messages(self, caller: NodeID, theirs: Standing) -> None:
        """Refuse a caller with more voters, unless this member may just be behind.

        Raises:
            Refused: its messages could mix two logs that differ in committed entries.
        """
        is_ahead = self._note(caller, theirs)
        if is_ahead and (caller in self._diverged or self._has_other_leader(caller)):
            raise Refused(Status.UNAVAILABLE, _OTHER_VOTERS)

    def _has_other_leader(self, leader: NodeID) -> bool:
        core = self._core
        is_led = core.leader != leader and core.role_state.in_lease(trio.current_time())
        return self._is_voter and (is_led or core.configuration.is_alone(core.id))

    def _note(self, caller: NodeID, theirs: Standing) -> bool:
        """Return whether the caller knows more voters, and have `run` find out why."""
        if not (self._knows_more_voters(theirs) and self._is_voter):
            return False
        self._ahead[caller] = theirs
        self._has_caller.set()
        return True

    def _knows_more_voters(self, theirs: Standing) -> bool:
        others = theirs.voters - self._core.configuration.voters
        return not all(map(self._membership.is_removed, others))

    @property
    def _is_voter(self) -> bool:
        """Whether this member votes, and has a database that can say who else does."""
        core = self._core
        return core.configuration.is_voter(core.id) and core.has_state and not core.abstainer

    # -- The decision

    def is_later_state(self, theirs: Standing) -> bool:
        """Whether another member's voters have grown out of this member's.

        They have not if this side has since added or removed a voter, or was forced.
        """
        membership = self._membership
        return (
            self._core.id in theirs.voters
            and self._core.configuration.voters - theirs.removed < theirs.voters
            and not any(map(membership.is_removed, theirs.voters))
            and theirs.era >= membership.era
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        task_status.started()
        while True:
            await self._has_caller.wait()
            callers = dict(self._ahead)  # a read proves nothing about later callers
            self._has_caller = trio.Event()
            if await self._is_current():
                await self._decide(callers)
            else:
                await trio.sleep(MAX_PAUSE)
                self._has_caller.set()

    async def _is_current(self) -> bool:
        """Return whether a quorum confirms that this member has applied all changes of voters."""
        await self._raft.wait_leader()
        try:
            await self._catch_up()
        except EtcdError:
            return False
        log = self._core.log
        return self._core.has_state and max(log.committed_change, log.offset) <= log.applied

    async def _decide(self, callers: Mapping[NodeID, Standing]) -> None:
        self._ahead = {one: at for one, at in self._ahead.items() if self._knows_more_voters(at)}
        self._diverged = {one: at for one, at in callers.items() if self._knows_more_voters(at)}
        own_side = self._core.configuration.voters - self._diverged.keys()
        for caller, theirs in self._diverged.items():
            is_outgrown = has_outgrown(theirs.voters, own_side & theirs.voters)
            if is_outgrown and self.is_later_state(await self._with_removed(caller, theirs)):
                await self._give_way(caller, is_alone=len(own_side) == 1)
                return

    async def _with_removed(self, caller: NodeID, theirs: Standing) -> Standing:
        """Ask a caller that lacks one of this member's voters which members it has removed."""
        if not self._core.configuration.voters <= theirs.voters:
            with suppress(EtcdError):  # it is asked again when it next connects
                return theirs._replace(removed=(await ask_standing(self._links, caller)).removed)
        return theirs

    async def _give_way(self, caller: NodeID, *, is_alone: bool) -> None:
        reason = (
            "its data are an earlier copy, from before its cluster grew "
            f"(member {caller:x} knows more voters); "
            "recovery discards the writes that it has accepted since it started from that copy"
        )
        self._gate.set_damage(reason, LogIncomplete)
        self._gate.close_streams(LogIncomplete)
        if not is_alone:  # the other copies need this member's vote for their own read
            await trio.sleep(2 * LISTEN_SECONDS)
        self._raft.abstain(reason)
        await self._raft.wait_abstaining()
        self._ahead, self._diverged = {}, {}
