"""Concurrent HashKV calls share a pass over the rows only where none can tell."""

from __future__ import annotations

from dataclasses import dataclass

import pytest
import trio
import trio.testing

from trioetcd.server.api.pipeline.clients import Clients
from trioetcd.server.api.services.shared_hashes import SharedHashes
from trioetcd.wire.net.network import Peer

SLICES = 10


@dataclass
class Run:
    """A `KVHash` whose result is its name."""

    result: str
    parameters: int
    steps: int = 0

    def step(self) -> bool:
        self.steps += 1
        return self.steps < SLICES


class Member:
    def __init__(self, nursery: trio.Nursery) -> None:
        self.clients = Clients(lambda _: "")
        self.results: dict[str, object] = {}
        self._hashes = SharedHashes()
        self._nursery = nursery

    async def call(self, run: Run, user: str = "root") -> trio.CancelScope:
        async def compute(task_status: trio.TaskStatus[trio.CancelScope]) -> None:
            with trio.CancelScope() as scope:
                task_status.started(scope)
                client = self.clients.named(user, Peer(), 0.0)
                self.results[run.result] = await self._hashes.compute(run, client)

        return await self._nursery.start(compute)

    def busy(self):
        return self.clients.turns.slot(self.clients.own)


@pytest.fixture
def member(nursery: trio.Nursery) -> Member:
    return Member(nursery)


async def test_only_equal_calls_of_one_client_share_a_pass(member: Member):
    async with member.busy():
        for run in Run("a", 1), Run("b", 1), Run("c", 2):
            await member.call(run)
        await member.call(Run("d", 1), "other")
    await trio.testing.wait_all_tasks_blocked()
    assert member.results == {"a": "a", "b": "a", "c": "c", "d": "d"}


async def test_a_call_does_not_join_a_pass_that_has_read_rows(member: Member):
    first = Run("a", 1)
    await member.call(first)
    while not first.steps:
        await trio.lowlevel.checkpoint()
    async with member.busy():
        assert 0 < first.steps < SLICES
        await member.call(Run("b", 1))
    await trio.testing.wait_all_tasks_blocked()
    assert member.results == {"a": "a", "b": "b"}


async def test_a_call_computes_the_hash_itself_if_the_first_is_cancelled(member: Member):
    async with member.busy():
        first = await member.call(Run("a", 1))
        await member.call(Run("b", 1))
        first.cancel()
    await trio.testing.wait_all_tasks_blocked()
    assert member.results == {"b": "b"}
