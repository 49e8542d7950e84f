"""Nothing is committed, and nothing is acknowledged, that only a write under way contains."""

from __future__ import annotations

import random

import pytest

from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.actor import Propose
from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Write
from trioetcd.actors.raft.driver import Driver
from trioetcd.actors.raft.proposed_batches import ProposedBatch
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    ConfState,
    Entry,
    EntryType,
    Message,
    MessageType,
    SnapshotMetadata,
)

LEADER = 2
STEPS = 200


class SlowDisk:
    """Member 1, whose writes are durable when the test says so."""

    latest = 0.0, 0.0

    def __init__(self, *voters: int) -> None:
        core = Raft.restore(
            Config(node_id=1, pre_vote=False),
            random.Random(1),
            0.0,
            snapshot=SnapshotMetadata(0, 0, ConfState(voters)),
        )
        self.driver = Driver(core, RaftStatus(1), self, self, self, lambda: 0.0)
        self.under_way: list[Write] = []
        self.is_fast = False  # it makes the next write durable at once, if no other is under way
        self.durable = 0  # the last entry that is
        self.begun = 0  # the last one that `end_write` makes durable
        self.is_ended = True
        self.committed_index = 0
        self.written_commit = 0

    def write(self, write: Write) -> bool:
        if write.hard_state is not None:
            assert write.hard_state.commit >= self.written_commit
            self.written_commit = write.hard_state.commit
        if self.is_fast and not self.under_way:
            self.durable = write.entries[-1].index if write.entries else self.durable
            return True
        self.under_way.append(write)
        return False

    def begin_write(self, write: Write) -> bool:
        assert self.is_ended
        before = self.durable
        begun = self.write(write)
        if begun:
            self.begun, self.durable, self.is_ended = self.durable, before, False
        return begun

    def end_write(self, receipt: int = 0) -> bool:
        self.durable, self.is_ended = max(self.durable, self.begun), True
        return True

    def committed(self, entries: list[Entry], batches: list[ProposedBatch]) -> None:
        self.committed_index = entries[-1].index
        self.end_write()
        assert self.committed_index <= self.durable
        self.driver.applied(self.committed_index, (), 0.0)

    def send(self, messages: list[Message]) -> None:
        for message in messages:
            if message.type is MessageType.APPEND_REPLY and not message.reject:
                assert message.index <= self.durable

    def persist(self, count: int) -> None:
        """The oldest writes become durable; the last one is reported to raft."""
        done, self.under_way = self.under_way[:count], self.under_way[count:]
        for write in done:
            if write.entries:
                self.durable = write.entries[-1].index
        if done:
            self.driver.persisted(done[-1].receipt, 0.0)
        self.driver.process_ready(0.0)


@pytest.mark.parametrize("seed", range(5))
def test_a_lone_leader_commits_what_is_durable(seed: int):
    rng = random.Random(seed)
    member = SlowDisk(1)
    member.driver.core.wake(0.0)
    member.driver.process_ready(0.0)
    proposed = 1  # the leader's own
    for _ in range(STEPS):
        if rng.random() < 0.6:
            size = rng.choice((1, 1, 3))
            member.driver.proposer.propose(Propose([b"x"] * size, reply=Reply()), 0.0)
            proposed += size
            member.driver.process_ready(0.0)
        else:
            member.persist(rng.randrange(3))
    while member.under_way:
        member.persist(1)
    assert member.committed_index == proposed


@pytest.mark.parametrize("seed", range(5))
def test_proposals_of_a_sole_member_take_any_way(seed: int):
    """The short way and the usual one leave the same log, whichever takes the next proposal."""
    rng = random.Random(seed)
    member = SlowDisk(1)
    driver, log = member.driver, member.driver.core.log
    driver.core.wake(0.0)
    driver.process_ready(0.0)
    while member.under_way:
        member.persist(1)
    proposed = short = 0
    for _ in range(STEPS):
        member.is_fast = rng.random() < 0.6
        if rng.random() < 0.4:
            member.persist(rng.choice((0, 1, 9)))
            continue
        size = rng.choice((1, 1, 3))
        proposal = Propose([b"x"] * size, reply=Reply())
        proposed += size
        if rng.random() < 0.7 and driver.sole_member.propose(proposal):
            short += 1
        else:
            driver.proposer.propose(proposal, 0.0)
            driver.process_ready(0.0)
    while member.under_way:
        member.persist(1)
    assert short > STEPS / 10
    assert member.is_ended
    assert member.committed_index == driver.status.commit_index == log.last_index == 1 + proposed
    assert log.is_settled(0)
    core = driver.core
    assert core.writes.begin(log, log.last_index, core.term, core.vote, None) == (None, [])


def test_only_a_sole_member_takes_the_short_way():
    member = SlowDisk(1, 2)
    member.driver.core.wake(0.0)
    member.driver.process_ready(0.0)
    assert not member.driver.sole_member.propose(Propose([b"x"], reply=Reply()))


@pytest.mark.parametrize("seed", range(5))
def test_a_follower_acknowledges_what_is_durable(seed: int):
    rng = random.Random(seed)
    member = SlowDisk(1, LEADER)
    last = 0
    for _ in range(STEPS):
        if rng.random() < 0.6:
            size = rng.choice((1, 1, 3))
            entries = tuple(
                Entry(EntryType.NORMAL, 2, index, b"x")
                for index in range(last + 1, last + 1 + size)
            )
            message = Message(
                MessageType.APPEND,
                1,
                LEADER,
                term=2,
                index=last,
                log_term=2 if last else 0,
                entries=entries,
                commit=rng.randrange(last + 1),
            )
            member.driver.core.step(message, 0.0)
            last += size
            member.driver.process_ready(0.0)
        else:
            member.persist(rng.randrange(3))
    while member.under_way:
        member.persist(1)
    assert member.durable == last
