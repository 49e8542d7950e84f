"""Waiting goes one way: with bounded inboxes, a cycle of waiting actors is a deadlock."""

from collections import defaultdict
from graphlib import TopologicalSorter

import pytest
import trio

from trioetcd import op, open_node
from trioetcd.actors.kernel import Inbox
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.node_settings import NodeSettings


@pytest.fixture
def waits(monkeypatch) -> dict[str, set[str]]:
    """For each actor, the inboxes on which its own task has waited."""
    found, actors = defaultdict(set), {}
    serve, send = Inbox.serve, Inbox.send

    def record_task(inbox, actor):
        actors[trio.lowlevel.current_task()] = inbox.name
        return serve(inbox, actor)

    def record_wait(inbox, message):
        if (name := actors.get(trio.lowlevel.current_task())) is not None:
            found[name].add(inbox.name)
        return send(inbox, message)

    monkeypatch.setattr(Inbox, "serve", record_task)
    monkeypatch.setattr(Inbox, "send", record_wait)
    return found


async def test_actors_wait_only_from_the_edge_to_storage(waits, autojump_clock, monkeypatch):
    monkeypatch.setattr("trioetcd.actors.apply.actor.SLICE_KEYS", 1)
    settings = NodeSettings(retention=Retention(snapshot_count=3), quota_bytes=100_000)
    async with open_node(settings) as node, node.client() as client:
        await client.txn(then=[op.put(key, "v") for key in ("ka", "kb", "kc")])
        await client.delete_prefix("k")  # a long entry
        await client.grant_lease(2)
        await trio.sleep(10)  # it expires
        with pytest.raises(Exception, match="space exceeded"):
            await client.put("large", bytes(200_000))
    TopologicalSorter(waits).prepare()  # raises CycleError
    assert waits == {"mvcc": {"backend"}, "monitor": {"raft"}, "snapshotter": {"backend", "wal"}}
