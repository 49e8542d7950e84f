"""Removal after compactions: each begins by itself, and none is forgotten."""

import pytest
import trio

from tests.seams import open_node
from trioetcd import op
from trioetcd.actors.mvcc import compaction
from trioetcd.server.config.node_settings import CompactionSettings, NodeSettings


async def test_a_compaction_that_comes_while_another_is_cleaned_up_is_cleaned_up_too(
    autojump_clock, monkeypatch
):
    """No later event would start it."""
    monkeypatch.setattr("trioetcd.actors.apply.actor.COMPACTED_KEYS", 1)
    async with open_node(NodeSettings()) as node, node.client() as client:
        store = node.parts.store
        for number in range(20):
            await client.put("k", str(number))
        await client.compact(10)
        assert store.finished_compaction < 10
        await client.compact(20)
        assert store.finished_compaction < 10
        await trio.sleep(60)
        assert store.finished_compaction == 20


@pytest.mark.slow
async def test_a_compaction_that_a_reader_held_back_continues_when_the_reader_is_done(
    autojump_clock,
):
    async with open_node(NodeSettings()) as node, node.client() as client:
        store = node.parts.store
        for number in range(20):
            await client.put("k", str(number))
        with node.parts.mvcc.pins.pinned(5):
            await client.compact(10)
            await trio.sleep(60)
            assert store.finished_compaction < 10
        await trio.sleep(60)
        assert store.finished_compaction == 10


async def rewrite(client, times: int, *, deletes: bool = False) -> int:
    """Put 50 keys so many times, with no time passing.  Returns the revision."""
    for _ in range(times):
        written = await client.txn(then=[op.put(f"k/{number}", "") for number in range(50)])
        if deletes:
            await client.delete_prefix("k/")
    return written.revision


@pytest.mark.slow
@pytest.mark.parametrize("deletes", [False, True])
async def test_compaction_keeps_up_with_writes_that_leave_no_time_for_its_pauses(
    autojump_clock, monkeypatch, deletes: bool
):
    monkeypatch.setattr(compaction, "LEAD_PUTS", 50)
    settings = NodeSettings(compaction=CompactionSettings(batch_keys=20))
    async with open_node(settings) as node, node.client() as client:
        rows = []
        for _ in range(12):
            await client.compact(await rewrite(client, 5, deletes=deletes))
            await trio.sleep(0.015)  # for one or two steps, of the 15 or more that it needs
            rows.append(len(node.parts.rows.scan("key")))
        assert max(rows[6:]) <= 1.1 * max(rows[:6])


@pytest.mark.parametrize(("pause", "lead"), [(0.01, 50), (0, 1000)], ids=["explicit", "burst"])
async def test_a_pause_is_kept_if_it_is_explicit_or_the_writes_are_only_a_burst(
    autojump_clock, monkeypatch, pause: float, lead: int
):
    monkeypatch.setattr(compaction, "LEAD_PUTS", lead)
    settings = NodeSettings(compaction=CompactionSettings(batch_keys=20, pause=pause))
    async with open_node(settings) as node, node.client() as client:
        await client.compact(await rewrite(client, 5))
        await rewrite(client, 15)
        assert node.parts.mvcc.compactions.removed == 0
        await trio.sleep(1)
        assert node.parts.mvcc.compactions.removed == 200


async def test_writes_do_not_wait_for_a_compaction_that_a_reader_holds_back(
    autojump_clock, monkeypatch
):
    monkeypatch.setattr(compaction, "LEAD_PUTS", 0)
    async with open_node(NodeSettings()) as node, node.client() as client:
        revision = await rewrite(client, 2)
        with node.parts.mvcc.pins.pinned(revision - 1):
            await client.compact(revision)
            assert await rewrite(client, 20) == revision + 20
            assert node.parts.store.finished_compaction < revision
