"""Calls that wait for an entry are answered when a leader's snapshot replaces the state."""

import trio
import trio.testing

from tests.seams import open_node
from trioetcd.actors.backend.buckets import ALL, CONSISTENT_INDEX, META
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.raft.types import (
    ConfState,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode

TERM = 2


async def install(node: RunningNode, index: int) -> None:
    """The member's own state, as a leader would send it that had come to `index`."""
    parts = node.parts
    await parts.backend.flush()
    theirs, snapshot = MemoryEngine(), parts.rows.engine.snapshot()
    store_rows(theirs, {bucket: list(snapshot.rows(bucket)) for bucket in ALL})
    store_rows(theirs, {META: [(CONSISTENT_INDEX, index.to_bytes(8, "big"))]}, append_only=False)
    parts.rows.engine.keep(theirs, index)
    metadata = SnapshotMetadata(index, TERM, ConfState((parts.member_id,)))
    parts.mvcc.install(Snapshot(metadata))


async def test_a_wait_for_an_entry_ends_when_a_snapshot_contains_it(autojump_clock, monkeypatch):
    """As a read does that has asked the leader how far it must have come."""
    async with open_node(NodeSettings()) as node, trio.open_nursery() as nursery:
        monkeypatch.setattr(node.parts.raft, "applied", lambda *_: None)  # it knows no snapshot
        later = node.parts.rows.applied_index + 10
        nursery.start_soon(node.parts.mvcc.wait_applied, later - 1)
        await trio.testing.wait_all_tasks_blocked()
        with trio.fail_after(5):
            await install(node, later)
            while nursery.child_tasks:  # noqa: ASYNC110
                await trio.sleep(0.1)
