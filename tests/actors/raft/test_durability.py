"""Nothing is committed, and nothing is acknowledged, that only a write under way contains."""

import random

import pytest

from tests.actors.raft.cluster import as_long_as
from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.actor import Propose
from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Write
from trioetcd.actors.raft.driver import Driver
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import (
    ConfState,
    Entry,
    EntryType,
    Message,
    MessageType,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.wire.errors import RequestTimeout

LEADER = 2
STEPS = 200


class SlowDisk:
    """Member 1, whose writes are durable when the test says so."""

    def __init__(self, *voters: int) -> None:
        core = Raft.restore(
            Config(node_id=1, pre_vote=False),
            random.Random(1),
            0.0,
            snapshot=SnapshotMetadata(0, 0, ConfState(voters)),
        )
        self.driver = Driver(core, RaftStatus(1), self, self, self, len)
        self.under_way: list[Write] = []
        self.durable = 0  # the last entry on disk
        self.committed_index = 0
        self.written_commit = 0

    def write(self, write: Write) -> None:
        if write.hard_state is not None:
            assert write.hard_state.commit >= self.written_commit
            self.written_commit = write.hard_state.commit
        self.under_way.append(write)

    def apply(self, entries: list[Entry]) -> None:
        self.committed_index = entries[-1].index
        assert self.committed_index <= self.durable
        self.driver.applied(self.committed_index, (), [], [], 0.0)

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
    for _ in as_long_as(lambda: member.under_way):
        member.persist(1)
    assert member.committed_index == proposed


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
    for _ in as_long_as(lambda: member.under_way):
        member.persist(1)
    assert member.durable == last


async def test_a_snapshot_is_installed_once_it_is_durable_and_proposals_get_an_unknown_outcome():
    member, installed = SlowDisk(1, LEADER), []
    member.install, member.send = installed.append, lambda messages: None
    driver, proposal = member.driver, Propose([b"x"])
    driver.receive(Message(MessageType.HEARTBEAT, 1, LEADER, term=2), 0.0)
    driver.proposer.propose(proposal, 0.0)
    snapshot = Snapshot(SnapshotMetadata(9, 2, ConfState((1, LEADER))))
    driver.receive(Message(MessageType.SNAPSHOT, 1, LEADER, term=2, snapshot=snapshot), 0.0)
    driver.process_ready(0.0)
    assert (installed, proposal.reply.done) == ([], False)
    member.persist(1)
    assert installed == [snapshot]
    with pytest.raises(RequestTimeout):
        await proposal.reply.wait()
