"""`aio.run_in_trio`: asyncio code on the thread of a Trio program's node."""

import asyncio
import sys
import threading

import pytest
import trio

from tests.seams import open_node
from trioetcd import LeaseLost, NodeStopped, aio
from trioetcd.aio import trio_asyncio


async def test_asyncio_code_gets_a_client_of_the_node_on_the_same_thread():
    async def main(client, value):
        assert isinstance(client, aio.Client)
        async with client.lock("work"), client.watch("a") as batches:
            await asyncio.gather(client.put("a", value), asyncio.sleep(0))
            return len((await anext(batches)).events), threading.current_thread()

    async with open_node() as node, node.client() as client:
        assert await aio.run_in_trio(node, main, "1") == (1, threading.current_thread())
        assert await client.text("a") == "1"


async def test_an_error_arrives_without_a_group():
    async def lose_lock(client):
        async with client.lock("work", ttl=2) as lock:
            await client.revoke_lease(lock.lease)
            await asyncio.Event().wait()

    async def end_program(client):
        sys.exit(3)

    async with open_node() as node:
        with pytest.raises(LeaseLost):
            await aio.run_in_trio(node, lose_lock)
        with pytest.raises(SystemExit):
            await aio.run_in_trio(node, end_program)


async def test_cancellation_reaches_the_asyncio_code_and_releases_its_lock():
    async def main(client):
        async with client.lock("work"):
            try:
                scope.cancel()
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.001)
                await client.put("cleaned", "up")

    async with open_node() as node, node.client() as client:
        with trio.CancelScope() as scope:
            await aio.run_in_trio(node, main)
        assert scope.cancelled_caught
        assert await client.text("cleaned") == "up"
        assert not await client.leases()


async def test_tasks_that_are_left_behind_release_their_locks():
    async def hold(client, held):
        async with client.lock("work"):
            held.set()
            await asyncio.Event().wait()

    async def main(client):
        held = asyncio.Event()
        task = asyncio.create_task(hold(client, held))
        await held.wait()
        return task

    async with open_node() as node, node.client() as client:
        assert (await aio.run_in_trio(node, main)).cancelled()
        assert not await client.leases()


async def test_the_asyncio_code_ends_with_the_member():
    async def main(client):
        node.end_block("it was removed")
        await asyncio.Event().wait()

    with pytest.raises(NodeStopped, match="it was removed"):
        async with open_node() as node:
            await aio.run_in_trio(node, main)


@pytest.mark.slow
async def test_an_enclosing_loop_is_used():
    async def main(client):
        return asyncio.get_running_loop()

    async with open_node() as node, trio_asyncio.open_loop() as loop:
        assert await aio.run_in_trio(node, main) is loop
