"""Tells a member's revision times when the member has not kept up with its cluster.

A member that was cut off, paused or far behind applies entries long after their commit.  Their
marks would lead `get --at` and `undo` to an earlier revision, so they become a gap.  While the
member keeps up, this costs no message.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import trio

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.mvcc.revision_times import RevisionTimes
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.wire.errors import EtcdError

# A member has not kept up if it is so many seconds and so many heartbeats behind.
LATE_SECONDS, LATE_HEARTBEATS = 1.0, 4
LOOKS = 4  # within that time
ALONE_SECONDS = 20.0  # between the looks of the only voter


@dataclass
class Timekeeper:
    times: RevisionTimes
    status: RaftStatus
    rows: Backend
    wait_leader: Callable[[], Awaitable[None]]
    wait_current: Callable[[], Awaitable[None]]  # raises EtcdError
    heartbeat_interval: float
    election_timeout: float
    _has_begun: bool = False  # whether the member has caught up since its startup
    _led_term: int = 0  # in which this member led when `times` was last confirmed, else 0

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        times, status = self.times, self.status
        patience = max(LATE_SECONDS, LATE_HEARTBEATS * self.heartbeat_interval)
        task_status.started()
        # A steady time, the commit index by then, and the term in which this member led then.
        seen_at, commit, led_term = times.confirmed, 0, 0
        while True:
            times.patience = patience
            if times.is_late or not self._has_begun:
                with suppress(EtcdError, ActorStopped):
                    await self.wait_leader()  # else every read would log its timeout
                    await self.confirm()
            elif self.rows.applied_index >= commit:
                if seen_at > times.confirmed:  # a deposed leader has not heard of another yet
                    times.confirm(seen_at)
                    self._led_term = led_term
                silence = 0 if status.is_leader else trio.current_time() - status.leader_heard_at
                seen_at, commit = times.read_clock() - silence, status.commit_index
                led_term = status.leading_term
            # The only voter misses no commit, so it may rest.
            times.patience = math.inf if status.reads_open else patience
            await trio.sleep(ALONE_SECONDS if status.reads_open else patience / LOOKS)

    async def confirm(self) -> float:
        """Wait until all is applied that was committed by the steady time that is returned.

        Raises:
            EtcdError: there is no quorum.
        """
        times, began = self.times, self.times.read_clock()
        await self.wait_current()
        is_same_leader = self._led_term and self._led_term == self.status.leading_term
        if (times.is_late or not self._has_begun) and not is_same_leader:
            # A leader that is cut off steps down within two election timeouts, and a quick
            # election may give it a successor at once.
            times.doubt(times.confirmed - (2 * self.election_timeout if self._led_term else 0))
        times.confirm(times.read_clock())
        self._led_term, self._has_begun = self.status.leading_term, True
        return began

    async def settle(self) -> None:
        """Catch up before a time is looked up, if that is necessary and takes little time."""
        if self.times.is_late:
            with trio.move_on_after(self.times.patience), suppress(EtcdError):
                await self.confirm()
