"""Removal after compactions: each begins by itself, and none is forgotten."""

import pytest
import trio

from tests.seams import open_node
from trioetcd.server.config.node_settings import NodeSettings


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
