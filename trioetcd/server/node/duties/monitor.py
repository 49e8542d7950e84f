"""The monitor: checks the disk space and the wall clock, and raises this member's NOSPACE alarm.

Inbox     65,536 calls (a request did not fit the quota or the disk); more are answered at once.
Waits on  raft, to propose the alarm.
Restarts  yes: the next check, or the next request that does not fit, raises the alarm.

Source: etcd server/etcdserver/api/v3rpc/quota.go (raising NOSPACE).
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.apply.alarms import Alarms
from trioetcd.actors.kernel import Call, Continuation, Inbox, Reply
from trioetcd.actors.mvcc.revision_times import RevisionTimes
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.server.node.storage.disk_space import UNLIMITED, DiskSpace
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log

INBOX_CALLS = 65_536  # refused requests whose clients wait for the alarm
CHECK_SECONDS = 1.0  # other programs fill disks and set clocks, too
UNLIMITED_SECONDS = 60.0  # for a member in memory, under whose mock clock days may pass
LARGE_REQUEST_BYTES = 10 << 20  # with less room, a refusal is blamed on the disk


@dataclass(frozen=True, slots=True)
class SpaceExceeded(Call[None]):
    """A request that would exceed the quota was refused.

    Answered once the alarm is raised, or could not be.
    """


class Monitor:
    """The handle through which the quota reaches the monitor."""

    def __init__(self, member_id: int) -> None:
        self.inbox = Inbox("monitor", calls=INBOX_CALLS)
        self.member_id = member_id

    def raise_no_space(self, reply: Reply[None]) -> None:
        """Returns at once; the reply comes when the alarm is raised, or could not be."""
        if not self.inbox.try_send(SpaceExceeded(reply=reply)):
            reply.answer(None)


async def run_monitor(
    monitor: Monitor,
    alarms: Alarms,
    proposals: Proposals,
    space: DiskSpace,
    times: RevisionTimes,
    log: Log,
    *,
    task_status: trio.TaskStatus[Monitor] = trio.TASK_STATUS_IGNORED,
) -> None:
    with monitor.inbox:
        task_status.started(monitor)
        actor = _Monitor(monitor.member_id, alarms, proposals, space, times, log)
        await monitor.inbox.serve(actor)


@dataclass
class _Monitor:
    """The running actor."""

    member_id: int
    alarms: Alarms
    proposals: Proposals
    space: DiskSpace
    times: RevisionTimes
    log: Log
    deadline: float = -math.inf

    def step(self, messages: list[SpaceExceeded]) -> Continuation | None:
        is_full = False
        if (now := trio.current_time()) >= self.deadline:
            room = self.space.room()
            self.deadline = now + (UNLIMITED_SECONDS if room == UNLIMITED else CHECK_SECONDS)
            self.times.read_clock()
            is_full = room <= 0
        return partial(self._raise_alarm, messages) if messages or is_full else None

    async def _raise_alarm(self, calls: list[SpaceExceeded]) -> None:
        if not self.alarms.is_raised(self.member_id, etcdserverpb.NOSPACE):
            self._log_disks()
            request = etcdserverpb.AlarmRequest(
                action=etcdserverpb.AlarmRequest.ACTIVATE,
                memberID=self.member_id,
                alarm=etcdserverpb.NOSPACE,
            )
            try:
                await self.proposals.propose("alarm", request.SerializeToString())
            except EtcdError as refusal:
                self.log.warning("failed to raise alarm", error=str(refusal))
        for call in calls:
            call.reply.answer(None)

    def _log_disks(self) -> None:
        """Name the disk as the cause, if it is: the clients' error speaks of the database."""
        usage = self.space.usage()
        if usage is not None and self.space.room() < LARGE_REQUEST_BYTES:
            self.log.warning(
                "the disk is nearly full; raising NOSPACE",
                data_dir_free_bytes=usage.data.free,
                wal_dir_free_bytes=usage.wal.free,
                defragmentation_bytes=usage.copy,
            )
