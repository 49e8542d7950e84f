"""Finds this member's origin, and compares it with that of the members that call.

Inbox     none: `PeerFilter` calls `compare`.
Waits on  other members, for their member lists; a worker, to save the origin.
Restarts  yes: nothing in it is expected to fail.

A member that has nothing of a history yet accepts no stream of it before it knows that it is new to
that cluster.  It may have lost its disk, and found nobody to ask at startup.  So it asks the voters
now (`witnesses_needed`), and abstains if one of them has seen it run.  A restored member does not
abstain, because a healing would undo its restore: it treats that history as a foreign one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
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
)
from trioetcd.actors.cluster.view import ClusterView, witnesses_needed
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.standing import Standing, ask_standings
from trioetcd.wire.support.fan_out import ask_all

if TYPE_CHECKING:
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.healing.identity import IdentityFile
    from trioetcd.server.healing.rivals import Rivals
    from trioetcd.server.peer.links import Links
    from trioetcd.wire.support.log import Log

LOOK_SECONDS = 1.0  # between looks at the log, while the origin is not known
ASK_SECONDS = 0.1  # between inquiries of a new member, while a caller waits
WARN_SECONDS = 10.0  # between log lines that name the members that are waited for


def already_bootstrapped(member_id: int) -> str:
    """Why a member without data abstains; it begins with etcd's words."""
    return f"member {member_id:x} has already been bootstrapped, but its data directory is empty"


class Origins:
    """The origin of this member's history."""

    _tasks: trio.Nursery  # while `run` runs, which outlasts the peer port

    def __init__(
        self,
        file: IdentityFile,
        raft: RaftActor,
        core: Raft,
        membership: Membership,
        links: Links,
        rivals: Rivals,
        log: Log,
        first_in_log: Callable[[], int],
    ) -> None:
        self._file = file
        self._identity = file.identity
        self._raft = raft
        self._core = core
        self._membership = membership
        self._links = links
        self._rivals = rivals
        self._log = log
        self._first_in_log = first_in_log
        self._callers: set[NodeID] = set()
        self._before_restore: set[int] = set()  # first requests of histories that this member left
        self._inquiry: trio.Event | None = None  # set when the latest one has ended
        self._asking_since = self._warn_at = math.inf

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

    def relation_to(self, origin: Origin) -> Relation:
        found = relation(self.own, origin)
        is_left = found is Relation.UNPROVEN and origin.first in self._before_restore
        return Relation.FOREIGN if is_left else found

    def compare(self, caller: Member, origin: Origin) -> Relation:
        """Record the origin of a caller, and return how it relates to this member's."""
        found = self.relation_to(origin)
        self._callers.add(caller.id)
        if found is Relation.FOREIGN:
            self._rivals.note(caller.id, caller.peer_urls)
        elif found is Relation.SAME:
            self._rivals.note_same_origin(caller.id)
            if self.own.is_settled and origin.is_settled:
                self.adopt(origin)
        return found

    def adopt(self, origin: Origin) -> None:
        """Fill in what this member does not know from a settled origin of its history."""
        own = self.own
        first = (own.is_settled and own.first) or origin.first
        self._identity.origin = Origin(own.seed or origin.seed, first, is_settled=True)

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
        if self._asking_since == math.inf:
            self._asking_since = trio.current_time()
            self._warn_at = self._asking_since + WARN_SECONDS  # the others may just be starting
        try:
            listed = await self._links.ask_members(caller.peer_urls, caller.id)
            # A caller whose database is lost or outdated cannot say who the witnesses are.
            if listed is None or not (listed.has_history and listed.member(self._core.id)):
                self._warn([caller.id])
            else:
                self._conclude(origin, listed, await self._ask_witnesses(listed))
            if self._is_outside(origin):
                await trio.sleep(ASK_SECONDS)
        finally:
            done.set()

    def _is_outside(self, origin: Origin) -> bool:
        return self.relation_to(origin) is Relation.UNPROVEN and not self._core.abstainer

    async def _ask_witnesses(self, listed: ClusterView) -> Mapping[NodeID, ClusterView | None]:
        """Ask the other voters for their member lists, until their responses suffice."""
        own = self._core.id
        urls = {voter.id: voter.peer_urls for voter in listed.voters if voter.id != own}
        needed = witnesses_needed(len(urls) + 1, has_waited=False)

        def is_decided(views: Mapping[NodeID, ClusterView | None]) -> bool:
            has_run = self._has_run([listed, *views.values()]) and not self._is_restored
            return has_run or len(self._denying(views)) >= needed

        ask = self._links.ask_members
        views = await ask_all(urls, lambda voter: ask(urls[voter], voter), until=is_decided)
        return dict.fromkeys(urls) | views

    def _conclude(
        self, origin: Origin, listed: ClusterView, views: Mapping[NodeID, ClusterView | None]
    ) -> None:
        if not self._is_outside(origin):
            return
        own, denying = self._core.id, self._denying(views)
        has_run = self._has_run([listed, *views.values()])
        has_waited = trio.current_time() - self._asking_since >= self._links.timeouts.connect
        needed = witnesses_needed(len(views) + 1, has_waited=has_waited and not has_run)
        if has_run and not self._is_restored:
            self._raft.abstain(already_bootstrapped(own))
        elif listed.has_seen_run(own):  # other witnesses may still have the history of before
            self._before_restore.add(origin.first)
        elif len(denying) < min(needed, len(views)):
            self._warn([voter for voter in views if voter not in denying])
        elif self._core.log.last_index and self.own.seed != origin.seed:
            self._raft.abstain("the cluster's initial data differ from this member's")
        else:
            self.adopt(origin)
            self._links.retry()

    @property
    def _is_restored(self) -> bool:
        """Before its first request, only the log of a restored member begins with a snapshot."""
        return self._core.log.offset > 0

    def _has_run(self, views: Sequence[ClusterView | None]) -> bool:
        return any(view is not None and view.has_seen_run(self._core.id) for view in views)

    def _denying(self, views: Mapping[NodeID, ClusterView | None]) -> list[NodeID]:
        """The voters that have not seen this member run, and have not lost their own data."""
        return [
            voter
            for voter, view in views.items()
            if view and view.has_seen_run(voter) and not view.has_seen_run(self._core.id)
        ]

    def _warn(self, missing: list[NodeID]) -> None:
        if trio.current_time() >= self._warn_at:
            self._warn_at = trio.current_time() + WARN_SECONDS
            self._log.warning(
                "this member has no data, and waits for other voters to confirm that it is new",
                waiting_for=", ".join(f"{member:x}" for member in missing),
            )

    # -- In the background

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as self._tasks:
            task_status.started()
            await self._record_own()
            await trio.sleep_forever()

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
        others = self._membership.peers_of(self._core.id)
        if not (self._membership.members and self._callers.issuperset(others)):
            return False
        responses = await ask_standings(self._links, others)
        origins = [one.origin for one in responses.values() if isinstance(one, Standing)]
        for origin in origins:
            if origin.is_settled and origin.first:
                self.adopt(origin)
        return sum(origin.is_settled for origin in origins) == len(others)
