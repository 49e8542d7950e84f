"""What a member knows about the times of revisions after it was cut off."""

import pytest
import trio

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.mvcc.revision_times import RevisionTimes, UnknownTime
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import Role
from trioetcd.server.node.duties.timekeeper import Timekeeper
from trioetcd.wire.support.tasks import background_tasks

ELECTION_TIMEOUT = 5.0


async def test_a_deposed_leader_doubts_its_last_two_election_timeouts(autojump_clock):
    """A quick election can give it a successor at once, and it steps down only after that long."""
    status = RaftStatus(1, term=2, leader=1, role=Role.LEADER, leading_term=2)
    times = RevisionTimes(trio.current_time, trio.current_time, 1)
    wait = trio.lowlevel.checkpoint
    timekeeper = Timekeeper(
        times, status, Backend(MemoryEngine()), wait, wait, 0.1, ELECTION_TIMEOUT
    )
    async with background_tasks() as tasks:
        await tasks.start(timekeeper.run)
        times.note(1, 7)
        await trio.sleep(100)
        cut_off_at = trio.current_time()
        await trio.sleep(2 * ELECTION_TIMEOUT)
        status.role, status.leading_term, status.leader = Role.FOLLOWER, 0, 0
        healed = trio.Event()
        timekeeper.wait_leader = healed.wait
        await trio.sleep(20)
        times.note(2, 8)  # which the successor has committed at an unknown time
        healed.set()
        await trio.sleep(0.1)

        assert times.at(cut_off_at - 1).revision == 7
        with pytest.raises(UnknownTime):
            times.at(cut_off_at + 0.1)
        assert times.ago(0).revision == 8


async def test_a_leader_that_has_handed_over_doubts_nothing(autojump_clock):
    status = RaftStatus(1, term=2, leader=1, role=Role.LEADER, leading_term=2)
    times = RevisionTimes(trio.current_time, trio.current_time, 1)
    wait = trio.lowlevel.checkpoint
    timekeeper = Timekeeper(
        times, status, Backend(MemoryEngine()), wait, wait, 0.1, ELECTION_TIMEOUT
    )
    async with background_tasks() as tasks:
        await tasks.start(timekeeper.run)
        await trio.sleep(100)
        status.role, status.leading_term, status.leader = Role.FOLLOWER, 0, 2
        noted_at = {}
        for revision in range(1, 30):
            status.leader_heard_at = noted_at[revision] = trio.current_time()
            times.note(revision, revision)
            await trio.sleep(0.1)
        await trio.sleep(5)  # its successor falls silent

        assert [times.at(noted_at[one] + 0.05).revision for one in range(1, 25)] == [*range(1, 25)]
