"""Heals a member that abstains: a leader replaces its log and its database by a snapshot.

Inbox     none: raft's role wakes it.
Waits on  raft; wal, to record that the log is incomplete; other members.
Restarts  no: it fails only when the member cannot be healed, and has to stop.

1. The member refuses clients.  Unless its files show that its log is incomplete, it records that.
2. It asks all members who leads, and then the leader to heal it.  If it may have writes that the
   leader lacks, it first saves its database as a snapshot file.
3. The leader checks that the member's peer URL leads to this process, and shuts out earlier ones.
4. The leader commits an entry, and so is confirmed by a quorum without the member.
5. It sends a snapshot that includes this entry.  Raft begins a new log with it, as a follower.

The other one of only two voters can never lead without the member, so it heals without a quorum.
docs/internals/recovery.md says why this loses nothing.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.origin import Relation
from trioetcd.actors.raft.actor import Propose
from trioetcd.actors.raft.types import (
    HEALING,
    ConfChangeType,
    Entry,
    Message,
    MessageType,
    NodeID,
    conf_change_of,
)
from trioetcd.server.healing.decision.remedies import FORCE_LATEST, IF_MAJORITY_IS_LOST
from trioetcd.server.healing.decision.voters import is_later_state, is_only_source, is_other_of_two
from trioetcd.server.healing.standing import Standing, ask_standing, ask_standings
from trioetcd.server.peer.direct_calls import lacks_method
from trioetcd.server.peer.link import PeerLink
from trioetcd.server.peer.protocol import HEAL, ForeignHistory
from trioetcd.wire.errors import EtcdError, NotLeader, Refused, Status

if TYPE_CHECKING:
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.abstainer import Abstainer
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.actors.wal.actor import WalActor
    from trioetcd.server.api.pipeline.proposals import Proposals
    from trioetcd.server.api.pipeline.reads import Reads
    from trioetcd.server.healing.arbiter import Arbiter
    from trioetcd.server.healing.client_refusal import ClientRefusal
    from trioetcd.server.healing.given_up import GivenUpData
    from trioetcd.server.healing.origins import Origins
    from trioetcd.server.healing.self_report import SelfReport
    from trioetcd.server.peer.links import Links
    from trioetcd.wire.support.log import Log

FIRST_PAUSE, MAX_PAUSE = 0.1, 2.0  # seconds between attempts
WARN_SECONDS = 30.0  # between log lines with the same reason for waiting
PADDING_ENTRIES = 1000  # in one proposal; see `_pad_log`
_DIVERGED = b" diverged"  # ends the request of a member that gives up what it has committed
LAST_RESORT = (
    "restore a backup, or save the readable data with `trioetcd util salvage`, either of which can "
    "lose the latest writes"
)
_REPLACE = "move its data directory away, and start it with --join URL --replace"
_FORCE_OTHER = (
    "restart the other voter with --force-new-cluster, and let this one join it with an empty data "
    "directory"
)


class CannotHeal(Exception):
    """The member has to stop; the message names the way out."""


class StartAgain(CannotHeal):
    """The reason for which a copy has left its recovery to a leader is gone.

    Only a startup compares the logs of copies, so `serve` and `open_node` begin another one.
    """


def without_healing(reason: str) -> str:
    """The message with which a member exits if repairs are turned off."""
    return f"{reason}; --auto-repair is off: restart with --auto-repair, or {_REPLACE}"


class Healer:
    """Has this member healed when it abstains, and heals others while it leads."""

    def __init__(
        self,
        raft: RaftActor,
        core: Raft,
        wal: WalActor,
        links: Links,
        origins: Origins,
        report: SelfReport,
        arbiter: Arbiter,
        clients: ClientRefusal,
        given_up: GivenUpData,
        reads: Reads,
        proposals: Proposals,
        applied: Callable[[int], Awaitable[None]],
        log: Log,
        *,
        is_enabled: bool,
        may_be_alone: bool,
        is_copy: bool,
    ) -> None:
        """`applied(index)` waits until that log index has been applied.

        With `may_be_alone`, the settings name no other member.  For `is_copy`, see `Storage`.
        """
        self.has_unused_copy = is_copy and core.abstainer is not None
        self._leader_seen_at = trio.current_time()
        self._may_be_alone = may_be_alone
        self._raft = raft
        self._core = core
        self._wal = wal
        self._links = links
        self._origins = origins
        self._report = report
        self._arbiter = arbiter
        self._clients = clients
        self.given_up = given_up
        self._reads = reads
        self._proposals = proposals
        self._applied = applied
        self._log = log
        self._is_enabled = is_enabled
        self._confirmed: dict[NodeID, int] = {}  # the tokens for which step 4 is done
        self.reason = ""  # from when the member abstains until clients are served again
        self.healings = 0  # finished ones
        if core.abstainer is not None:
            self._refuse_clients(core.abstainer.reason)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Raises CannotHeal."""
        task_status.started()
        core = self._core
        while True:
            await self._raft.wait_abstaining()
            began = trio.current_time()
            while core.abstainer is not None:
                await self._get_healed(core.abstainer)
                await self._applied(core.log.offset)
            await self._arbiter.note_new_log()
            self._refuse_clients("")
            self.healings += 1
            self.has_unused_copy = False
            self._log.warning("healed the log", took=f"{trio.current_time() - began:.3f}s")

    def _refuse_clients(self, reason: str, waiting: str = "a leader") -> None:
        self.reason = reason
        text = reason and f"{reason}; this member abstains, and waits for {waiting}"
        self._clients.note_log(text)

    async def _get_healed(self, abstainer: Abstainer) -> None:
        """Returns when raft has accepted a leader's snapshot."""
        reason = abstainer.reason
        self._refuse_clients(reason)
        await self._wal.abandon_log()
        if not self._is_enabled:
            raise CannotHeal(without_healing(reason))
        self._log.error("the log is incomplete: abstaining until it is healed", error=reason)
        for peer in filter(self._links.channel, self._links.peers):
            self._links.reconnect(peer)  # the streams are refused from now on
        pause, warned, warned_at = FIRST_PAUSE, "", -math.inf
        while self._core.abstainer is abstainer:
            waiting = await self._ask_leader(abstainer, may_give_up=pause == MAX_PAUSE)
            if waiting and self._core.abstainer is abstainer:
                self._refuse_clients(reason, waiting)
                is_due = waiting != warned or trio.current_time() > warned_at + WARN_SECONDS
                if pause == MAX_PAUSE and is_due:
                    self._log.warning("the log is not healed yet", waiting_for=waiting)
                    warned, warned_at = waiting, trio.current_time()
            await trio.sleep(pause if waiting else FIRST_PAUSE)
            pause = min(2 * pause, MAX_PAUSE)

    async def _ask_leader(self, abstainer: Abstainer, *, may_give_up: bool) -> str:
        """Ask for a snapshot.  Returns what the member waits for, or nothing if it has arrived."""
        responses = await ask_standings(self._links, self._links.peers_without_replicas)
        older = {peer for peer, response in responses.items() if _is_older(response)}
        own = self._report.facts()
        standings = {
            peer: response
            for peer, response in responses.items()
            if isinstance(response, Standing)
            and own.relation_to(response.origin) is not Relation.FOREIGN
        }
        for leader in [peer for peer, standing in standings.items() if standing.leader == peer]:
            self._leader_seen_at = trio.current_time()
            return await self._request_healing(abstainer, leader, standings[leader])
        for peer, standing in standings.items():
            # Only after some attempts have all running members connected, and been asked.
            can_heal = may_give_up and is_other_of_two(own, peer, standings)
            if can_heal or is_only_source(own, peer, standing):
                return await self._request_healing(abstainer, peer, standing)
        for peer in list(standings)[:1]:
            await self._links.add_members_of(peer)  # to name those that do not call
        may_be_alone = self._may_be_alone and not own.evidence.peers_with_data
        if may_give_up and not responses and may_be_alone:
            raise CannotHeal(
                f"{abstainer.reason}; no peer has connected to send a new log: if this member has "
                f"peers, start them and then restart it; otherwise {LAST_RESORT}"
            )
        named = older.intersection(standing.leader for standing in standings.values())
        if may_give_up and (named or (older and not standings)):
            raise CannotHeal(
                f"{abstainer.reason}; the cluster's leader runs etcd or an earlier release, which "
                f"cannot heal this member: make a member of this release the leader, or {_REPLACE}"
            )
        is_overdue = trio.current_time() > self._leader_seen_at + self._links.timeouts.join_progress
        if self.has_unused_copy and is_overdue:
            raise StartAgain("no leader has sent a new log; starting again to compare the copies")
        return _awaited(own.id, responses, standings)

    async def _request_healing(self, abstainer: Abstainer, leader: NodeID, theirs: Standing) -> str:
        """Returns like `_ask_leader`."""
        request = b"%x %x" % (self._core.id, abstainer.token)
        # After a restart, only the voters show that this member may have served as a copy.
        if self._arbiter.is_outgrown or is_later_state(self._report.facts(), theirs):
            try:
                await self.given_up.save()
            except (EtcdError, OSError) as error:
                return (
                    f"a snapshot of its own data to be saved ({error}); to recover without one, "
                    "and give up this member's writes, start it with an empty data directory"
                )
            request += _DIVERGED
        try:
            await self._links.call(leader, HEAL, request)
        except EtcdError as error:
            if not theirs.leader:
                return f"the other voter {leader:x} ({error}); if that lasts, {_FORCE_OTHER}"
            return f"the leader {leader:x} ({error})"
        if theirs.origin.is_settled:
            self._origins.adopt(theirs.origin)
        return ""

    # -- The other side

    async def heal(self, request: bytes) -> bytes:
        """The RPC `HEAL`; returns when the member has the snapshot.  Raises EtcdError."""
        try:
            peer, token = (int(word, 16) for word in request.removesuffix(_DIVERGED).split())
        except ValueError:
            raise Refused(Status.INVALID_ARGUMENT, "not a member's id and a token") from None
        core, term = self._core, self._core.leading_term
        if not term:
            await self._check_without_leader(peer, token)
            term = core.term
        elif self._confirmed.get(peer) != token:
            await self._reads.current()  # a new leader's commit index may still be too low
            standing = await ask_standing(self._links, peer, may_tunnel=False)
            self._check(peer, token, standing, has_diverged=request.endswith(_DIVERGED))
            await self._pad_log(standing.commit, term)
            if core.leading_term != term:
                raise NotLeader
            self._log.warning("healing a member whose log is incomplete", peer_id=f"{peer:x}")
            # That reopens the streams to all members, and nothing counts on a replica's word.
            if not core.configuration.is_replica(peer):
                await self._arbiter.note_healed({peer: core.log.committed + 1})
            await self._proposals.propose_as_leader("alarm", b"", term)  # lists the alarms
            self._confirmed[peer] = token
        link = self._links.link(peer)
        message = Message(MessageType.SNAPSHOT, peer, core.id, term, index=token, context=HEALING)
        if not (isinstance(link, PeerLink) and await link.transfer(message)):
            raise Refused(Status.UNAVAILABLE, "the transfer failed; see the logs of both members")
        return b""

    async def _check_without_leader(self, peer: NodeID, token: int) -> None:
        """Check that this member can do without steps 3 and 4; see `is_only_source`.

        Raises:
            EtcdError: it cannot.
        """
        if not self._is_in_every_quorum(peer):
            raise NotLeader
        standing = await ask_standing(self._links, peer, may_tunnel=False)
        self._check(peer, token, standing, has_diverged=True)
        if standing.commit >= self._core.log.applied or not self._is_in_every_quorum(peer):
            raise NotLeader
        self._log.warning("healing a member whose log is incomplete", peer_id=f"{peer:x}")

    def _is_in_every_quorum(self, peer: NodeID) -> bool:
        """Whether this intact member and the peer are the only voters, whatever is committed."""
        core = self._core
        pending = (one for one in core.log.entries() if one.type and one.index > core.log.applied)
        may_change = any(_may_bypass(entry, core.id) for entry in pending)
        is_intact = core.has_state and core.abstainer is None
        return is_intact and core.configuration.voters == {core.id, peer} and not may_change

    async def _pad_log(self, index: int, term: int) -> None:
        """Commit empty entries up to `index`.  Raises EtcdError.

        A copy that has served alone may have a longer log than its cluster.  Its files, and the
        record that shuts out its earlier process, rely on the snapshot having a higher index.
        """
        while (missing := index - self._core.log.committed) > 0:
            entries = [b""] * min(missing, PADDING_ENTRIES)
            await self._raft.inbox.call(Propose(entries, term=term))

    def _check(self, peer: NodeID, token: int, standing: Standing, *, has_diverged: bool) -> None:
        """Check the process at the member's peer URL.  Raises Refused."""
        why = ""
        if not token or standing.token != token:
            why = "another process runs under this member's name, and has its peer URL"
        elif peer not in self._core.configuration.members:
            why = "it does not know this member"
        elif self._report.facts().relation_to(standing.origin) is Relation.FOREIGN:
            why = ForeignHistory.text
        elif standing.commit > self._core.log.committed and not has_diverged:
            why = f"it lacks entry {standing.commit}, which this member has applied"
        if why:
            raise Refused(Status.FAILED_PRECONDITION, why)


def _may_bypass(entry: Entry, voter: NodeID) -> bool:
    """Whether a change of the members could make a quorum possible that lacks this voter."""
    return any(
        change.type is ConfChangeType.ADD_NODE
        or (change.node_id == voter and change.type is not ConfChangeType.UPDATE_NODE)
        for change in conf_change_of(entry).as_v2().changes
    )


def _is_older(response: Standing | EtcdError) -> bool:
    return isinstance(response, EtcdError) and lacks_method(response)


def _awaited(
    own_id: NodeID,
    responses: Mapping[NodeID, Standing | EtcdError],
    standings: Mapping[NodeID, Standing],
) -> str:
    """Name the members that cannot take part in an election, and why."""
    if leaders := {one.leader for one in standings.values() if not one.token} - {0, own_id}:
        return f"the leader {max(leaders):x}, which others follow: check the network between them"
    # Without its data this member does not know which of its callers are replicas.
    replicas = [peer for peer, standing in standings.items() if standing.is_replica]
    responses = {peer: response for peer, response in responses.items() if peer not in replicas}
    absent = []
    for peer, response in sorted(responses.items()):
        if isinstance(response, EtcdError):
            absent += [] if _is_older(response) else [f"{peer:x} ({response})"]
        elif peer not in standings:
            absent.append(f"{peer:x} (it has another history)")
        elif response.token or response.is_copy:
            absent.append(f"{peer:x} (it abstains, too)")
    if absent:
        # A silent member may lead a majority on the other side of a partition.
        have_all_responded = responses.keys() <= standings.keys()
        voters = {own_id}.union(*(standing.voters for standing in standings.values()))
        unusable = {own_id, *(peer for peer, one in standings.items() if one.token or one.is_copy)}
        advice = f"start the other members, or check the network; {IF_MAJORITY_IS_LOST}"
        if have_all_responded and 0 < 2 * len(voters - unusable) <= len(voters):
            advice = f"if no majority has its data, {FORCE_LATEST}"
        return f"a leader, which may need {', '.join(absent)}; {advice}"
    if replicas and not responses:
        return (
            f"a leader, but only replicas respond ({', '.join(f'{one:x}' for one in replicas)}); "
            "if it was the only voter, stop it, and start one of them with --force-new-cluster, "
            "which gives up the writes that it lacks"
        )
    if len(responses) == 1:
        return (
            "a leader; with only two voters, move this member's data directory away and start it "
            f"again, or {_FORCE_OTHER}"
        )
    return "a leader" if responses else "another member to connect"
