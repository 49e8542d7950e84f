"""The monitor: raises the NOSPACE alarm of this member.

Inbox     65,536 calls (a request did not fit the quota); more are answered at once.
Waits on  raft, to propose the alarm.
Restarts  yes: the next request that does not fit raises the alarm.

Source: etcd server/etcdserver/api/v3rpc/quota.go (raising NOSPACE).
"""

from __future__ import annotations

from dataclasses import dataclass

import trio

from trioetcd.actors.apply.alarms import Alarms
from trioetcd.actors.kernel import Call, Inbox, Reply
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
    """The handle."""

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
    activate = etcdserverpb.AlarmRequest(
        action=etcdserverpb.AlarmRequest.ACTIVATE,
        memberID=monitor.member_id,
        alarm=etcdserverpb.NOSPACE,
    ).SerializeToString()
    with monitor.inbox:
        task_status.started(monitor)
        while True:
            calls: list[SpaceExceeded] = await monitor.inbox.batch()
            if calls and not alarms.is_raised(monitor.member_id, etcdserverpb.NOSPACE):
                try:
                    await proposals.propose("alarm", activate)
                except EtcdError as refusal:
                    log.warning("failed to raise alarm", error=str(refusal))
            for call in calls:
                call.reply.answer(None)
