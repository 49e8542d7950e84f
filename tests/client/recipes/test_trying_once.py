"""`wait=0` refuses only because of holders and real waiters, on trioetcd and on Go's etcd."""

from contextlib import AsyncExitStack, suppress
from itertools import count

import pytest
import trio

from tests.client.interception import intercept
from tests.polling import until
from trioetcd import NotAcquired, SizeMismatch, open_node
from trioetcd.client.recipes import contender
from trioetcd.wire.grpc.client.errors import Unavailable
from trioetcd.wire.support.tasks import background_tasks


@pytest.mark.slow
@pytest.mark.parametrize(
    ("methods", "size"), [(["lock"], 1), (["read_lock", "write_lock"], 1), (["semaphore"], 3)]
)
async def test_no_slot_ever_belongs_to_a_caller_that_is_refused(client, monkeypatch, methods, size):
    async def call(method):
        arguments = [size] if method == "semaphore" else []
        for _ in range(6):
            with suppress(NotAcquired):
                async with getattr(client, method)("l", *arguments, wait=0) as hold:
                    holders.add(hold.key)
                    await client.put("entered", hold.key)

    monkeypatch.setattr(contender, "LEAVE_SECONDS", 60)
    holders, line = set(), {}
    async with client.watch(prefix="") as batches:
        async with trio.open_nursery() as nursery:
            for method in methods * 12:
                nursery.start_soon(call, method)
        await client.put("end", "")
        events = []
        while not events or events[-1].key != b"end":
            events += await anext(batches)
    for kv in (event.kv for event in events[:-1]):
        if kv.key == b"entered":
            assert kv.value in [*line][:size] or all(b"read" in key for key in line)
        elif kv.version:
            line[kv.key] = kv
        else:
            del line[kv.key]
        assert {*[*line][:size]} <= holders
    assert holders
    assert not line


async def test_a_reader_does_not_overtake_a_waiting_writer(client):
    async def write():
        async with client.write_lock("l"):
            pass

    async def is_queued():
        return await client.count_prefix("l/") == 2

    async with client.read_lock("l", wait=0), background_tasks(write):
        await until(is_queued)
        with pytest.raises(NotAcquired, match="l/write-"):
            async with client.read_lock("l", wait=0):
                pass


@pytest.mark.parametrize("size", [1, 3])
async def test_another_size_is_reported_whether_or_not_it_would_leave_a_slot(client, size):
    async with client.semaphore("l", 2, wait=0):
        with pytest.raises(SizeMismatch, match="in use with size 2"):
            async with client.semaphore("l", size, wait=0):
                pass


async def admitted(client, size, callers):
    """The number of callers that get a slot if all of them try at once, and none leaves."""

    async def call():
        async with AsyncExitStack() as stack:
            try:
                results.append(await stack.enter_async_context(client.semaphore("l", size, wait=0)))
            except NotAcquired:
                results.append(None)
            await trio.sleep_forever()

    results = []
    async with background_tasks(*[call] * callers):
        await until(lambda: len(results) == callers)
        keys = {hold.key for hold in results if hold}
        assert {kv.key for kv in await client.get_prefix("l/")} == keys
    return len(keys)


@pytest.mark.slow
async def test_a_crowd_fills_more_slots_than_a_transaction_can_compare(autojump_clock):
    async with open_node() as node, node.client() as client:
        assert await admitted(client, 130, callers=140) == 130


@pytest.mark.parametrize("lost", range(6))
async def test_a_lost_response_neither_wastes_a_slot_nor_adds_one(autojump_clock, lost):
    async def lose(connection, path, *arguments):
        response = await connection.call(path, *arguments)
        if path.endswith("/Txn") and next(transactions) == lost:
            raise Unavailable("lost", maybe_sent=True)
        return response

    transactions = count()
    async with open_node() as node, node.client() as client:
        intercept(client, lose)
        assert await admitted(client, 2, callers=3) == 2
