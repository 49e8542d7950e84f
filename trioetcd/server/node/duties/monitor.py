"""The monitor: raises the NOSPACE alarm of this member.

Inbox     65,536 calls (a request did not fit the quota); more are answered at once.
Waits on  raft, to propose the alarm.
Restarts  yes: the next request that does not fit raises the alarm.

Source: etcd server/etcdserver/api/v3rpc/quota.go (raising NOSPACE).
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.apply.alarms import Alarms
from trioetcd.actors.kernel import Call, Continuation, Inbox, Reply
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log

INBOX_CALLS = 65_536  # refused requests whose clients wait for the alarm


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
    log: Log,
    *,
    task_status: trio.TaskStatus[Monitor] = trio.TASK_STATUS_IGNORED,
) -> None:
    with monitor.inbox:
        task_status.started(monitor)
        await monitor.inbox.serve(_Monitor(monitor.member_id, alarms, proposals, log))


@dataclass(frozen=True)
class _Monitor:
    """The running actor."""

    member_id: int
    alarms: Alarms
    proposals: Proposals
    log: Log
    deadline: float = math.inf

    def step(self, messages: list[SpaceExceeded]) -> Continuation | None:
        return partial(self._raise_alarm, messages) if messages else None

    async def _raise_alarm(self, calls: list[SpaceExceeded]) -> None:
        if not self.alarms.is_raised(self.member_id, etcdserverpb.NOSPACE):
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
