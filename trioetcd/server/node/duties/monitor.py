"""The monitor: carries out the disk policy, and raises NOSPACE for the quota.

The disk policy (`storage/disk_policy.py`) returns a `Decision`, from this member's free space and
the reports of the others.  The monitor makes the member step aside or resume, raises or clears the
alarm for the cluster's disks, and exchanges reports with the peers, as that decision says.

At each check it also reads the wall clock, and saves the identity file if that is outdated.

Inbox     65,536 calls (a request did not fit the quota), more are answered at once; one notice
          (the disk policy has decided something else).
Waits on  raft, to propose alarms; other members, for their reports; the file executor.  For the
          disk policy it waits in further tasks, so that nothing delays stepping aside.
Restarts  yes: the next check, or the next request that does not fit, raises the alarm.

Source: etcd server/etcdserver/api/v3rpc/quota.go (raising NOSPACE).
"""

import math
import struct
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.apply.alarms import DISKS, NOSPACE, Alarms
from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import Formats
from trioetcd.actors.kernel import ActorStopped, Call, Continuation, Executor, Inbox, Notice, Reply
from trioetcd.actors.mvcc.revision_times import RevisionTimes
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.actors.raft.types import NodeID
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.server.api.pipeline.admission import Gate, StorageQuota
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.server.healing.identity import IdentityFile
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import DISK_SPACE
from trioetcd.server.storage.disk_policy import UNLIMITED, Decision, Report, SpaceLevel
from trioetcd.server.storage.disk_space import DiskSpace
from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.support.log import Log

INBOX_CALLS = 65_536  # refused requests whose clients wait for the alarm
CHECK_SECONDS = 1.0  # other programs fill disks and set clocks, too
UNLIMITED_SECONDS = 60.0  # for a member in memory, under whose mock clock days may pass
_REPORT = struct.Struct("<QBq")  # sender, level, room; a later release may append fields


@dataclass(frozen=True, slots=True)
class SpaceExceeded(Call[None]):
    """A request that would exceed the quota was refused.

    Answered once the alarm is raised, or could not be.
    """


@dataclass(frozen=True, slots=True)
class DecisionChanged(Notice):
    """The disk policy has decided something else."""


class Monitor:
    """The handle through which the quota and the disk's measurements reach the monitor."""

    def __init__(self) -> None:
        self.inbox = Inbox("monitor", calls=INBOX_CALLS)
        self.steps_aside = 0  # how often this member has stepped aside

    def raise_no_space(self, reply: Reply[None]) -> None:
        """Returns at once; the reply comes when the alarm is raised, or could not be."""
        if not self.inbox.try_send(SpaceExceeded(reply=reply)):
            reply.answer(None)

    def decision_changed(self) -> None:
        self.inbox.notify(DecisionChanged())


@dataclass(frozen=True, kw_only=True)
class MonitorParts:
    """All that the monitor may touch; each restart of the actor gets the same parts."""

    member_id: NodeID
    monitor: Monitor
    disk_space: DiskSpace
    alarms: Alarms
    proposals: Proposals
    raft: RaftActor
    gate: Gate
    give_up_proposals: Callable[[], None]
    quota: StorageQuota
    links: Links
    membership: Membership
    formats: Formats
    identity_file: IdentityFile
    log_writer: LogWriter
    file_executor: Executor
    backend: BackendActor
    snapshotter: Snapshotter
    revision_times: RevisionTimes
    log: Log


async def run_monitor(
    parts: MonitorParts, *, task_status: trio.TaskStatus[Monitor] = trio.TASK_STATUS_IGNORED
) -> None:
    with parts.monitor.inbox:
        async with trio.open_nursery() as nursery:
            task_status.started(parts.monitor)
            await parts.monitor.inbox.serve(_Monitor(parts, nursery))


async def answer_report(member_id: NodeID, space: DiskSpace, request: bytes) -> bytes:
    """The RPC: record another member's report, and respond with this member's."""
    space.heard(*_decode(request))
    space.check()
    await trio.lowlevel.checkpoint()
    return _encode(member_id, space.policy.report)


async def change_no_space(proposals: Proposals, member: int, is_raised: bool, log: Log) -> bool:
    """Raise or clear the NOSPACE alarm of a member; returns False if that has failed."""
    actions = etcdserverpb.AlarmRequest
    action = actions.ACTIVATE if is_raised else actions.DEACTIVATE
    request = etcdserverpb.AlarmRequest(action=action, memberID=member, alarm=NOSPACE)
    try:
        await proposals.propose("alarm", request.SerializeToString())
    except (EtcdError, ActorStopped) as refusal:
        log.warning(f"failed to {'raise' if is_raised else 'disarm'} alarm", error=str(refusal))
        return False
    return True


class _Monitor:
    """The running actor."""

    def __init__(self, parts: MonitorParts, nursery: trio.Nursery) -> None:
        self._parts = parts
        self._space = parts.disk_space
        self._log = parts.log
        self._nursery = nursery
        self._running: set[Callable[[], Awaitable[None]]] = set()
        # The level that the other members have been sent since the last check; None: send it again.
        self._reported_level: SpaceLevel | None = None
        self.deadline = -math.inf

    def step(self, messages: list[SpaceExceeded | DecisionChanged]) -> Continuation | None:
        parts, space = self._parts, self._space
        parts.quota.refresh()  # measures the disks, too
        decision = space.decision
        if (now := trio.current_time()) >= self.deadline:
            is_idle = space.policy.report.room == UNLIMITED and not decision.asks_peers
            self.deadline = now + (UNLIMITED_SECONDS if is_idle else CHECK_SECONDS)
            self._reported_level = None
            parts.revision_times.read_clock()
            parts.backend.check_size()
            self._save_identity()
        self._update_aside(decision)
        # The decision is to raise the alarm (True), to clear it (False), or to leave it (None).
        if decision.alarm is not None and not parts.membership.is_replica(parts.member_id):
            self._start(self._update_disk_alarm)
        if decision.asks_peers:
            self.deadline = min(self.deadline, now + CHECK_SECONDS)
            if self._reported_level != space.policy.report.level:
                self._start(self._exchange_reports)
        if parts.snapshotter.can_free_log and not parts.log_writer.is_abandoned:
            self._start(self._free_log)
        refused = [one for one in messages if isinstance(one, SpaceExceeded)]
        return partial(self._raise_quota_alarm, refused) if refused else None

    def _save_identity(self) -> None:
        """The formats of replicas are left out, because replicas come and go."""
        file, members = self._parts.identity_file, self._parts.membership.without_replicas
        file.identity.formats = self._parts.formats.last_known(members) or file.identity.formats
        if not file.is_saved:
            self._start(file.save)

    async def _raise_quota_alarm(self, calls: list[SpaceExceeded]) -> None:
        parts = self._parts
        if not parts.alarms.is_raised(parts.member_id, NOSPACE) and not parts.gate.is_aside:
            await change_no_space(parts.proposals, parts.member_id, True, self._log)
        for call in calls:
            call.reply.answer(None)

    def _start(self, task: Callable[[], Awaitable[None]]) -> None:
        """Start a task unless it is running."""

        async def run() -> None:
            await task()
            self._running.remove(task)

        if task not in self._running:
            self._running.add(task)
            self._nursery.start_soon(run)

    def _update_aside(self, decision: Decision) -> None:
        """Step aside or resume, if that is due."""
        parts, is_aside = self._parts, decision.is_aside
        if is_aside or parts.gate.is_aside:
            parts.raft.set_room(not is_aside, decision.snapshot_room)
        if is_aside == parts.gate.is_aside:
            return
        parts.gate.update_aside(is_aside)
        if is_aside:
            parts.monitor.steps_aside += 1
            parts.give_up_proposals()
            text = (
                "the disk is nearly full; this member stops writing and refuses clients until "
                "disk space is freed"
            )
            self._log.warning(text, **self._disk_fields())
        else:
            self._log.info("this member writes and serves clients again", **self._disk_fields())

    def _disk_fields(self) -> dict[str, int]:
        usage = self._space.meter.usage()
        if usage is None:
            return {}
        return {
            "data_dir_free_bytes": usage.data.free,
            "wal_dir_free_bytes": usage.wal.free,
            "defragmentation_bytes": usage.copy,
        }

    # -- Tasks

    async def _update_disk_alarm(self) -> None:
        while (is_raised := self._space.check().alarm) is not None:
            if is_raised:  # name the cause: the clients' error speaks of the database
                text = "too few members have enough disk space to form a quorum; raising NOSPACE"
                self._log.warning(text, **self._disk_fields())
            if not await change_no_space(self._parts.proposals, DISKS, is_raised, self._log):
                await trio.sleep(CHECK_SECONDS)

    async def _exchange_reports(self) -> None:
        policy, links = self._space.policy, self._parts.links
        while self._reported_level != policy.report.level:
            self._reported_level = policy.report.level
            request = _encode(self._parts.member_id, policy.report)
            with trio.move_on_after(CHECK_SECONDS):
                await ask_all(links.peers_without_replicas, partial(self._exchange_with, request))
            policy.asked(self._reported_level)
            self._space.check()

    async def _exchange_with(self, request: bytes, peer: NodeID) -> None:
        links = self._parts.links
        if peer in links.etcd_members:
            return
        try:
            response = await links.call_connected(peer, DISK_SPACE, request)
            self._space.heard(peer, _decode(response)[1])
        except EtcdError as error:  # its last report counts for as long as it is connected
            self._log.debug(
                "failed to get a member's free disk space", peer_id=f"{peer:x}", error=str(error)
            )

    async def _free_log(self) -> None:
        """Remove obsolete segments now: a full disk may allow no snapshot, which would do so."""
        parts = self._parts
        release = parts.log_writer.release
        for name in await parts.file_executor.run(release, parts.snapshotter.last_index, 1):
            self._log.info("purged", file=name)
        self._space.check()


def _encode(sender: NodeID, report: Report) -> bytes:
    return _REPORT.pack(sender, *report)


def _decode(data: bytes) -> tuple[NodeID, Report]:
    """Raises Refused."""
    try:
        sender, level, room = _REPORT.unpack_from(data)
        return sender, Report(SpaceLevel(level), room)
    except struct.error, ValueError:
        raise Refused(Status.INVALID_ARGUMENT, "malformed disk space report") from None
