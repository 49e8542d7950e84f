"""Calls that wait for an entry are answered when a leader's snapshot replaces the state."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.backend.buckets import ALL, CONSISTENT_INDEX, META
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.proposed_batches import ProposedBatch
from trioetcd.actors.raft.types import (
    ConfState,
    Entry,
    EntryType,
    Results,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.node import Node, open_node
from trioetcd.wire.errors import RequestTimeout
from trioetcd.wire.pb import etcdserverpb

TERM = 2


def put(index: int) -> Entry:
    request = etcdserverpb.PutRequest(key=b"key", value=b"%d" % index).SerializeToString()
    return Entry(EntryType.NORMAL, TERM, index, wrap(tag_of("put"), request, header_field(index)))


async def install(node: Node, index: int) -> None:
    """The member's own state, as a leader would send it that had come to `index`."""
    parts = node.parts
    await parts.backend.flush()
    theirs, snapshot = MemoryEngine(), parts.rows.engine.snapshot()
    store_rows(theirs, {bucket: list(snapshot.rows(bucket)) for bucket in ALL})
    store_rows(theirs, {META: [(CONSISTENT_INDEX, index.to_bytes(8, "big"))]}, behind_all=False)
    parts.rows.engine.keep(theirs, index)
    metadata = SnapshotMetadata(index, TERM, ConfState((parts.member_id,)))
    parts.apply_actor.install(Snapshot(metadata))


async def test_a_batch_that_was_applied_in_part_is_given_up_and_the_next_has_its_own_results(
    autojump_clock,
):
    async with open_node(NodeSettings()) as node:
        machine, applied = node.parts.apply_actor, node.parts.rows.applied_index
        half: Reply[Results] = Reply()
        machine.committed([put(applied + 1)], [ProposedBatch(applied + 1, applied + 3, TERM, half)])
        revision = node.parts.store.revision
        later = applied + 10
        await install(node, later)
        await machine.wait_applied(later)
        with trio.fail_after(5), pytest.raises(RequestTimeout):
            await half.wait()

        whole: Reply[Results] = Reply()
        entries = [put(later + 1), put(later + 2)]
        machine.committed(entries, [ProposedBatch(later + 1, later + 2, TERM, whole)])
        with trio.fail_after(5):
            results = await whole.wait()
        assert results == [(revision + 1, b""), (revision + 2, b"")]


async def test_a_wait_for_an_entry_ends_when_a_snapshot_contains_it(autojump_clock):
    """As a read does that has asked the leader how far it must have come."""
    async with open_node(NodeSettings()) as node, trio.open_nursery() as nursery:
        later = node.parts.rows.applied_index + 10
        nursery.start_soon(node.parts.apply_actor.wait_applied, later - 1)
        await trio.testing.wait_all_tasks_blocked()
        with trio.fail_after(5):
            await install(node, later)
            while nursery.child_tasks:  # noqa: ASYNC110
                await trio.sleep(0.1)
