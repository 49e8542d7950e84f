"""One attempt of an abstaining member to be healed: it finds a source, and asks for a snapshot.

The source is the leader, or else the other one of only two voters.  Without a source, the attempt
ends with what the member waits for, or stops the member if waiting cannot help.
"""

from enum import Enum, auto
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.origin import Relation
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.decision.voters import is_later_state, is_only_source, is_other_of_two
from trioetcd.server.healing.obstacles import (
    FORCE_OTHER,
    CannotHeal,
    StartAgain,
    lasting_obstacle,
    missing_for_election,
)
from trioetcd.server.healing.source import HealingRequest
from trioetcd.server.healing.standing import Standing, ask_standings
from trioetcd.server.peer.protocol import HEAL
from trioetcd.wire.errors import EtcdError

if TYPE_CHECKING:
    from trioetcd.actors.raft.core.abstainer import Abstainer
    from trioetcd.server.healing.arbiter import Arbiter
    from trioetcd.server.healing.given_up import GivenUpData
    from trioetcd.server.healing.origins import Origins
    from trioetcd.server.healing.self_report import SelfReport
    from trioetcd.server.peer.links import Links


class HealingPhase(Enum):
    """Whether an attempt may draw conclusions from the absence of other members.

    A member without data knows only the peers that have connected to it.  The first of them may be
    a forgotten machine from a time when the cluster had two voters, whose snapshot lacks writes.
    """

    CONNECTING = auto()  # running members may not have connected yet
    CONNECTED = auto()  # all running members have had the time to connect


class HealingRequester:
    """Asks other members to heal this one."""

    def __init__(
        self,
        own_id: NodeID,
        links: Links,
        origins: Origins,
        report: SelfReport,
        arbiter: Arbiter,
        given_up: GivenUpData,
        *,
        may_be_alone: bool,
        has_unused_copy: bool,
    ) -> None:
        """With `may_be_alone`, the settings name no other member.

        With `has_unused_copy`, the member has started on an earlier copy of its files, and has left
        its recovery to a leader.  If no leader appears for long, it starts again, because only a
        startup compares the copy with those of the other members.
        """
        self._given_up = given_up
        self.has_unused_copy = has_unused_copy
        self._own_id = own_id
        self._links = links
        self._origins = origins
        self._report = report
        self._arbiter = arbiter
        self._may_be_alone = may_be_alone
        self._leader_seen_at = trio.current_time()

    async def attempt(self, abstainer: Abstainer, phase: HealingPhase) -> str:
        """Ask for a snapshot.  Returns what the member waits for, or nothing if it has arrived.

        Raises:
            CannotHeal: waiting cannot help.
        """
        responses = await ask_standings(self._links, self._links.peers_without_replicas)
        own = self._report.facts()
        standings = {
            peer: response
            for peer, response in responses.items()
            if isinstance(response, Standing)
            and own.relation_to(response.origin) is not Relation.FOREIGN
        }
        for peer, standing in standings.items():
            if standing.leader == peer:
                self._leader_seen_at = trio.current_time()
                return await self._request_healing(abstainer, peer, standing)
        for peer, standing in standings.items():  # no member leads, but one of two voters may heal
            can_heal = phase is HealingPhase.CONNECTED and is_other_of_two(own, peer, standings)
            if can_heal or is_only_source(own, peer, standing):
                return await self._request_healing(abstainer, peer, standing)
        for peer in list(standings)[:1]:
            await self._links.add_members_of(peer)  # to name those that do not call
        if phase is HealingPhase.CONNECTED:
            may_be_alone = self._may_be_alone and not own.evidence.peers_with_data
            if obstacle := lasting_obstacle(responses, standings, may_be_alone=may_be_alone):
                raise CannotHeal(f"{abstainer.reason}; {obstacle}")
        is_overdue = trio.current_time() > self._leader_seen_at + self._links.timeouts.join_progress
        if self.has_unused_copy and is_overdue:
            raise StartAgain("no leader has sent a new log; starting again to compare the copies")
        return missing_for_election(own.id, responses, standings)

    def note_healed(self) -> None:
        """The snapshot has replaced the data with which the member has started."""
        self.has_unused_copy = False

    async def _request_healing(self, abstainer: Abstainer, source: NodeID, theirs: Standing) -> str:
        """Returns like `attempt`."""
        # After a restart, only the voters show that this member may have served as a copy.
        has_diverged = self._arbiter.is_outgrown or is_later_state(self._report.facts(), theirs)
        if has_diverged:
            try:
                await self._given_up.save()
            except (EtcdError, OSError) as error:
                return (
                    f"a snapshot of its own data to be saved ({error}); to recover without one, "
                    "and give up this member's writes, start it with an empty data directory"
                )
        request = HealingRequest(self._own_id, abstainer.token, has_diverged)
        try:
            await self._links.call(source, HEAL, request.encode())
        except EtcdError as error:
            if not theirs.leader:
                return f"the other voter {source:x} ({error}); if that lasts, {FORCE_OTHER}"
            return f"the leader {source:x} ({error})"
        if theirs.origin.is_settled:
            self._origins.adopt(theirs.origin)
        return ""
