"""Transactions of thousands of operations: others are served while they are checked and applied."""

import pytest
import trio

from tests.actors.mvcc.transactions import Delete, Put, Range, Txn, txn, wide
from trioetcd import open_node
from trioetcd.client import Client
from trioetcd.wire.errors import DuplicateKey, EtcdError
from trioetcd.wire.pb import etcdserverpb

COUNT = 3000
PUTS = [Put(key=b"%05d" % number, value=b"v") for number in range(COUNT)]
SLICES = COUNT // 250


async def turns_of_others(client: Client, request: Txn) -> tuple[int, etcdserverpb.TxnResponse]:
    """How often another task has had its turn before the answer, and the answer."""
    turns = 0

    async def take_turns() -> None:
        nonlocal turns
        while True:
            await trio.lowlevel.checkpoint()
            turns += 1

    async with trio.open_nursery() as nursery:
        nursery.start_soon(take_turns)
        answer = await client.call(
            "/etcdserverpb.KV/Txn", request, etcdserverpb.TxnResponse, is_write=True
        )
        nursery.cancel_scope.cancel()
    return turns, answer


@pytest.mark.slow
async def test_a_large_transaction_is_checked_and_applied_in_slices():
    async with open_node() as node, node.client() as client:
        before = await client.put("a", "")
        turns, answer = await turns_of_others(client, wide(PUTS, 60))
        assert turns > 3 * SLICES  # it is checked, then its path is found, then done
        assert answer.succeeded
        assert answer.header.revision == before.revision + 1
        found = await client.get_prefix("0")
        assert [one.key for one in found] == [put.key for put in PUTS]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("last", "error"), [(PUTS[0], DuplicateKey), (Put(key=b"a", ignore_value=True), EtcdError)]
)
async def test_a_large_transaction_may_be_rejected_for_its_last_operation(
    last: Put, error: type[EtcdError]
):
    async with open_node() as node, node.client() as client:
        with pytest.RaisesGroup(error):
            await turns_of_others(client, txn([wide(PUTS, 60), txn([last])]))
        assert not await client.get_prefix("")


@pytest.mark.slow
async def test_calls_that_arrive_with_a_large_transaction_are_served():
    """Calls of one chunk: small ones and large ones, some of them refused."""
    async with open_node() as node, node.client() as client:
        large = wide([Delete(key=b"x%d" % number) for number in range(COUNT)], 60)
        async with trio.open_nursery() as nursery:
            for number in range(3):
                nursery.start_soon(turns_of_others, client, large)
                nursery.start_soon(turns_of_others, client, txn([Range(key=b"a")]))
                nursery.start_soon(client.put, b"%d" % number, "")
        assert [one.key for one in await client.get_prefix("")] == [b"0", b"1", b"2"]
