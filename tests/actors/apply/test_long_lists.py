"""Long lists beside compactions: all of a revision, or a refusal."""

import pytest
import trio

from trioetcd import open_node
from trioetcd.actors.mvcc.ranges import RangeCursor
from trioetcd.client import Compacted
from trioetcd.client.txn import put
from trioetcd.server.config.node_settings import NodeSettings

KEYS = 100
SLICE = 10  # keys that are read, deleted or cleaned in one step
LEADS = 4 * tuple(range(-5, 5))  # steps of the event loop between a list and a compaction
NAMES = [f"k{number:03}" for number in range(KEYS)]


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(RangeCursor.step, "__defaults__", (SLICE,))
    monkeypatch.setattr("trioetcd.server.api.services.kv.SLICE_KEYS", SLICE)
    monkeypatch.setattr("trioetcd.actors.apply.actor.SLICE_KEYS", SLICE)
    monkeypatch.setattr("trioetcd.actors.mvcc.store.DELETED_KEYS", 1)


async def pass_steps(steps: int) -> None:
    for _ in range(steps):
        await trio.lowlevel.checkpoint()


@pytest.mark.slow
async def test_a_list_has_all_its_keys_or_is_refused_whenever_a_compaction_comes(autojump_clock):
    found: list[int | None] = []

    async with open_node(NodeSettings()) as node, node.client() as client, node.client() as other:
        before = (await client.txn(then=[put(name, "") for name in NAMES])).revision
        for lead in LEADS:
            after = (await client.txn(then=[put(name, "") for name in NAMES])).revision

            async def read(revision: int, steps: int) -> None:
                await pass_steps(steps)
                try:
                    found.append(len((await other.range("k", "l", revision=revision)).items))
                except Compacted:
                    found.append(None)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(read, before, -lead)
                await pass_steps(lead)
                await client.compact(after, physical=True)
            before = after
    assert set(found) == {None, KEYS}, found
