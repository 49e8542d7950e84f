"""A leader's duty with `--auto-reclaim`: keeps old revisions from filling the quota.

Each round asks all members for their sizes and takes one action, so a new leader continues where
the last one stopped.  Once a database is nearly full, the leader compacts as long as that helps,
and then defragments one member after the other.  It disarms NOSPACE when no database is full.
Nothing is done while a member runs etcd, or a CORRUPT alarm is active.
The rules are those of `ctl reclaim` (`actors/backend/reclaim.py`).
"""

import math
import struct
from collections import Counter
from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

import trio

from trioetcd.actors.apply.alarms import DISKS, NOSPACE, Alarms
from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.buckets import FINISHED_COMPACTION, META
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.reclaim import FULL_SHARE, NEARLY_FULL_SHARE, DatabaseSize
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.mvcc.revision_times import RevisionTimes, UnknownTime
from trioetcd.actors.mvcc.rows import parse_row_key
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.api.pipeline.admission import Gate, StorageQuota
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.server.node.duties.compactor import compact
from trioetcd.server.node.duties.monitor import change_no_space
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import DATABASE_SIZE, DEFRAGMENT
from trioetcd.server.storage.disk_space import DiskSpace
from trioetcd.server.storage.old_revisions import OldRevisionMeter, OldRevisions
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.support.log import Log

KEPT_SECONDS = 300.0  # the revisions of this time are never compacted
TARGET_SHARE = 0.70  # of the quota that is in use after a compaction
STEP_SHARE = 0.01  # of the quota: the least that a compaction frees
ROUND_SECONDS = 1.0
IDLE_ROUNDS = 30  # that are skipped while nothing is applied
LAGGING_ROUNDS = 10  # for which defragmentations wait until all members have compacted
REMEASURE_SECONDS = 60.0  # after which old revisions are measured again, even at the same size
RETRY_SECONDS = 60.0  # before a member is defragmented again after a failure
ALARMED_RETRY_SECONDS = 5.0  # the same while NOSPACE stops all writes
DEFRAGMENT_SECONDS = 3600.0  # limit for one member; a large database takes minutes
ACTIONS = ("compaction", "defragmentation", "disarm")
_STATE = struct.Struct("<5q3?")  # a later release may append fields


class MemberState(NamedTuple):
    """What a member reports to the leader."""

    size: int
    in_use: int
    quota: int
    compacted: int  # revision of the last compaction that `in_use` reflects
    old_revision: int  # that of KEPT_SECONDS ago; 0 if the member has not been running so long
    is_defragmenting: bool = False
    has_room_for_copy: bool = True
    is_current: bool = True  # it applies entries: it is neither damaged nor short of disk space

    @property
    def database(self) -> DatabaseSize:
        return DatabaseSize(self.size, self.in_use, self.quota)


def fullest(states: Mapping[NodeID, MemberState], compacted: int) -> DatabaseSize | None:
    """The database that needs a compaction most, if any does.

    A member that has not finished the last compaction does not count: it may need no other.
    """
    needy = [
        one.database
        for one in states.values()
        if one.is_current
        and one.compacted >= compacted
        and one.database.is_above(NEARLY_FULL_SHARE)
        and one.in_use > (TARGET_SHARE + STEP_SHARE) * one.quota
    ]
    return max(needy, key=lambda one: one.in_use / one.quota, default=None)


def compaction_target(database: DatabaseSize, old: OldRevisions, old_revision: int) -> int:
    """The revision to compact to, at most `old_revision`; 0 if no compaction would help."""
    if not database.is_filled_by_history(old.share):
        return 0
    excess = 1 - TARGET_SHARE * database.quota / database.in_use
    revision, freed = old.oldest(excess, old_revision)
    return revision if freed * database.in_use >= STEP_SHARE * database.quota else 0


def to_defragment(states: Mapping[NodeID, MemberState], leader: NodeID) -> list[NodeID]:
    """The members that a defragmentation would help, the leader last; none while one is at it."""
    if any(one.is_defragmenting for one in states.values()):
        return []
    helped = [
        member
        for member, one in states.items()
        if one.database.is_above(TARGET_SHARE) and one.has_room_for_copy
        if one.database.is_fragmented or _ends_fullness(one.database)
    ]
    return sorted(helped, key=lambda member: (member == leader, member))


def _ends_fullness(database: DatabaseSize) -> bool:
    """Whether a file that has reached its quota would have room without its free pages."""
    is_full = database.is_above(1 - STEP_SHARE)
    return is_full and database.in_use <= FULL_SHARE * database.quota


class _Measurement(NamedTuple):
    """The old revisions, and the state of the database in which they were measured."""

    at: float
    compacted: int
    in_use: int
    old: OldRevisions


class _Step(Enum):
    """The outcome of trying one way to free space."""

    DONE = auto()  # also after a failed defragmentation, so that the next member gets its turn
    WAITING = auto()  # for other work, which may make the step unnecessary
    NO_HELP = auto()  # also after a failed compaction


class Reclaimer:
    """Every member answers the leader's RPCs; `run` is the duty."""

    def __init__(
        self,
        member_id: NodeID,
        store: Store,
        backend: BackendActor,
        quota: StorageQuota,
        gate: Gate,
        disk_space: DiskSpace,
        old_revisions: OldRevisionMeter,
        revision_times: RevisionTimes,
        membership: Membership,
        alarms: Alarms,
        proposals: Proposals,
        links: Links,
        log: Log,
    ) -> None:
        self._member_id = member_id
        self._store = store
        self._backend = backend
        self._quota = quota
        self._gate = gate
        self._disk_space = disk_space
        self._old_revisions = old_revisions
        self._revision_times = revision_times
        self._membership = membership
        self._alarms = alarms
        self._proposals = proposals
        self._links = links
        self._log = log
        self._failed_at: dict[NodeID, float] = {}  # of defragmentations
        self._measured: _Measurement | None = None  # the last one
        self._is_reclaiming = False  # from a nearly full database until nothing more helps
        self._lagging_rounds = 0
        self._obstacle = ""  # that was logged last
        self.actions = Counter(dict.fromkeys(ACTIONS, 0))

    async def run(self, term: int) -> None:
        rows, skipped = self._backend.backend, 0
        idle_at: int | None = None  # the applied index of the last round, if that left no work
        while True:
            await trio.sleep(ROUND_SECONDS)
            if rows.applied_index == idle_at and skipped < IDLE_ROUNDS:
                skipped += 1
                continue
            applied, skipped = rows.applied_index, 0
            try:
                await self._round()
            except (EtcdError, ActorStopped) as error:  # this member is damaged, or exiting
                self._cannot(str(error))
            idle_at = None if self._is_reclaiming else applied

    async def _round(self) -> None:
        """Take the next action.  Raises EtcdError."""
        if self._links.etcd_members or self._alarms.corrupt:
            self._cannot(
                "a member runs etcd" if self._links.etcd_members else "a CORRUPT alarm is active"
            )
            return
        states = await self._ask_members()
        is_tight = any(one.database.is_above(NEARLY_FULL_SHARE) for one in states.values())
        if not any(one.database.is_above(FULL_SHARE) for one in states.values() if one.is_current):
            await self._disarm(states)
        self._is_reclaiming |= is_tight
        is_compacting = states[self._member_id].compacted < self._store.compact_revision
        if self._is_reclaiming and not is_compacting:
            step = await self._compact(states)
            if step is _Step.NO_HELP:
                step = await self._defragment(states)
            if step is _Step.NO_HELP and not is_tight:
                self._is_reclaiming, self._obstacle = False, ""

    def _cannot(self, reason: str) -> None:
        if reason != self._obstacle:
            self._obstacle = reason
            self._log.warning("auto reclaim cannot free any space", reason=reason)

    # -- Actions

    async def _compact(self, states: Mapping[NodeID, MemberState]) -> _Step:
        """Compact if that helps."""
        compacted = self._store.compact_revision
        database = fullest(states, compacted)
        if database is None:
            return _Step.NO_HELP
        old = await self._measure(database)
        if self._store.compact_revision != compacted:
            return _Step.WAITING  # a client has compacted meanwhile, which may be enough
        if not database.is_filled_by_history(old.share):
            self._cannot("live keys fill the database; `trioetcd ctl doctor` names the largest")
            return _Step.NO_HELP
        old_revision = max(one.old_revision for one in states.values())
        revision = compaction_target(database, old, old_revision)
        if revision <= max(compacted, 0):
            self._cannot("the revisions of the last five minutes fill the database")
            return _Step.NO_HELP
        fields = {"size_in_use_bytes": database.in_use, "quota_bytes": database.quota}
        if not await compact(
            revision, "reclaim", fields, self._proposals, self._log, retry_seconds=ROUND_SECONDS
        ):
            return _Step.NO_HELP
        self.actions["compaction"] += 1
        return _Step.DONE

    async def _measure(self, database: DatabaseSize) -> OldRevisions:
        """Measuring reads every row, so a result serves until the database has changed enough."""
        now, compacted = trio.current_time(), self._store.compact_revision
        if (last := self._measured) is not None:
            is_alike = abs(database.in_use - last.in_use) < STEP_SHARE * database.quota
            if is_alike and compacted == last.compacted and now - last.at < REMEASURE_SECONDS:
                return last.old
        old = await self._old_revisions.measure()
        self._measured = _Measurement(trio.current_time(), compacted, database.in_use, old)
        return old

    async def _defragment(self, states: Mapping[NodeID, MemberState]) -> _Step:
        """Defragment the next member that it helps."""
        now, own = trio.current_time(), self._member_id
        if any(one.is_current and one.compacted < states[own].compacted for one in states.values()):
            self._lagging_rounds += 1
            if self._lagging_rounds <= LAGGING_ROUNDS:
                return _Step.WAITING  # so that the leader is last, and none is defragmented twice
        self._lagging_rounds = 0
        pause = ALARMED_RETRY_SECONDS if self._alarms.no_space else RETRY_SECONDS
        for member in to_defragment(states, own):
            if now - self._failed_at.get(member, -math.inf) >= pause:
                await self._defragment_member(member, states[member])
                return _Step.DONE
        is_running = any(one.is_defragmenting for one in states.values())
        return _Step.WAITING if is_running else _Step.NO_HELP

    async def _defragment_member(self, member: NodeID, state: MemberState) -> None:
        log = self._log.bind(member_id=f"{member:x}")
        log.info(
            "starting auto reclaim defragmentation",
            size_bytes=state.size,
            size_in_use_bytes=state.in_use,
        )
        try:
            if member == self._member_id:
                await self.defragment(b"")
            else:
                await self._links.call_connected(member, DEFRAGMENT, b"", DEFRAGMENT_SECONDS)
        except EtcdError as error:
            self._failed_at[member] = trio.current_time()
            log.warning("failed auto reclaim defragmentation", error=str(error))
        else:
            self.actions["defragmentation"] += 1
            log.info("completed auto reclaim defragmentation")

    async def _disarm(self, states: Mapping[NodeID, MemberState]) -> None:
        """Disarm the quota's alarms.  A member that is down raises its own again if it has to."""
        for member in self._alarms.members(NOSPACE):
            is_silent = member not in states and self._links.channel(member) is not None
            if member == DISKS or is_silent:
                continue
            if await change_no_space(self._proposals, member, False, self._log):
                self.actions["disarm"] += 1
                self._log.info("auto reclaim has disarmed NOSPACE", member_id=f"{member:x}")

    # -- Between members

    async def _ask_members(self) -> dict[NodeID, MemberState]:
        """The states of this member and of those that respond."""
        others = self._membership.peers_of(self._member_id)
        states = await ask_all(others, self._state_of, ignoring=(EtcdError, struct.error))
        return {**states, self._member_id: await self._own_state()}

    async def _state_of(self, member: NodeID) -> MemberState:
        """Raises EtcdError or struct.error if the member is down, or runs etcd."""
        links = self._links
        response = await links.call_connected(member, DATABASE_SIZE, b"", links.timeouts.request)
        return MemberState(*_STATE.unpack_from(response))

    async def report(self, request: bytes) -> bytes:
        """The RPC DATABASE_SIZE."""
        return _STATE.pack(*await self._own_state())

    async def defragment(self, request: bytes) -> bytes:
        """The RPC DEFRAGMENT."""
        await self._backend.defragment()
        return b""

    async def _own_state(self) -> MemberState:
        """Raises MemberDamaged."""
        await trio.lowlevel.checkpoint()
        backend = self._backend
        engine, in_use = backend.backend.engine, backend.backend.engine.size_in_use()
        try:
            old_revision = self._revision_times.ago(KEPT_SECONDS).revision
        except UnknownTime:
            old_revision = 0
        try:  # from the file, like the sizes
            compaction = engine.get(META, FINISHED_COMPACTION)
        except DatabaseDamaged as error:
            raise self._gate.unreadable_row() from error
        return MemberState(
            engine.size(),
            in_use,
            max(self._quota.limit_bytes, 0),
            parse_row_key(compaction)[0] if compaction else 0,
            old_revision,
            backend.is_defragmenting,
            not self._disk_space.lack_of_room("a defragmentation", in_use),
            not (backend.damage or self._disk_space.decision.is_aside),
        )
