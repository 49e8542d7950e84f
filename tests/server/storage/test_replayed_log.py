"""The entries that a member reads at startup do not stay in its memory."""

import tracemalloc
from pathlib import Path

import pytest

from trioetcd import NodeSettings, open_node
from trioetcd.actors.wal import reader

VALUE_BYTES, PUTS = 100_000, 150


@pytest.mark.slow
async def test_applied_entries_are_not_loaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The log is as earlier releases leave it: much data, and no snapshot."""
    settings = NodeSettings(data_dir=tmp_path, fsync=False)
    async with open_node(settings) as node, node.client() as client:
        for _ in range(PUTS):
            revision = (await client.put("key", bytes(VALUE_BYTES))).revision
        await client.compact(revision, physical=True)
    monkeypatch.setattr(reader, "RECENT_BYTES", 5 * VALUE_BYTES)
    tracemalloc.start()
    try:
        async with open_node(settings) as node, node.client() as client:
            peak = tracemalloc.get_traced_memory()[1]
            assert (await client.put("key", "value")).revision == revision + 1
    finally:
        tracemalloc.stop()
    assert peak < PUTS * VALUE_BYTES / 2


@pytest.mark.slow
async def test_entries_are_freed_when_raft_drops_them(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path, fsync=False)
    async with open_node(settings) as node, node.client() as client:
        for _ in range(PUTS):
            await client.put("key", bytes(VALUE_BYTES))
    tracemalloc.start()
    try:
        async with open_node(settings) as node, node.client() as client:
            await client.put("key", "value")
            kept, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept < PUTS * VALUE_BYTES / 2 < peak
