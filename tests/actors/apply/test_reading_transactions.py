"""Transactions that read, beside an entry that takes many steps: one state, whole."""

import pytest
import trio

from trioetcd import open_node
from trioetcd.actors.mvcc.ranges import RangeCursor
from trioetcd.client.txn import get, put
from trioetcd.server.config.node_settings import NodeSettings

KEYS = 300
SLICE = 10  # keys that are read, deleted or cleaned in one step
NAMES = [f"k{number:03}" for number in range(KEYS)]


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(RangeCursor.step, "__defaults__", (SLICE,))
    monkeypatch.setattr("trioetcd.server.api.services.kv.SLICE_KEYS", SLICE)
    monkeypatch.setattr("trioetcd.actors.apply.actor.SLICE_KEYS", SLICE)
    monkeypatch.setattr("trioetcd.actors.mvcc.store.DELETED_KEYS", 1)


async def test_a_transaction_that_reads_sees_nothing_of_a_long_deletion(autojump_clock):
    found = []

    async with (
        open_node(NodeSettings(max_txn_ops=KEYS)) as node,
        node.client() as client,
        node.client() as other,
    ):
        await client.txn(then=[put(name, "") for name in NAMES])

        async def read() -> None:
            while True:
                done = await other.txn(then=[get(NAMES[0]), get(NAMES[-1])])
                found.append([len(answer.items) for answer in done.results])

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            await client.delete_prefix("k")
            nursery.cancel_scope.cancel()
    assert len(found) > 10
    assert all(pair in ([1, 1], [0, 0]) for pair in found), found
