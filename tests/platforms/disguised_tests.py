"""The tests that look at the disguise, under which test_platforms.py runs them."""

import asyncio

import trioetcd
from tests.platforms.disguise import full_syncs
from trioetcd.testing import serve


def test_a_write_is_acknowledged_after_a_full_sync(tmp_path):
    settings = trioetcd.NodeSettings(data_dir=tmp_path)
    with serve(settings=settings) as server:
        full_syncs.clear()
        server.client.put("a", 1)
        assert full_syncs
        server.client.maintenance.defragment()
    with serve(settings=settings) as server:
        assert server.client.text("a") == "1"


def test_asyncio_may_cancel_a_client_whose_socket_has_just_become_ready(etcd):
    """Trio's kqueue loop crashes if its host cancels a wait whose event it has already fetched.

    The client is safe only because the tasks of its sockets are shielded.
    """

    async def use():
        async with trioetcd.aio.open_client(etcd.url) as client, client.lock("l", ttl=2):
            await asyncio.Event().wait()

    async def take_steps(count):
        for _ in range(count):
            await asyncio.sleep(0)
            etcd.client.get("a")  # meanwhile the server responds to the task

    async def main():
        async with trioetcd.aio.open_client(etcd.url) as bystander:
            for steps in range(40):
                task = asyncio.create_task(use())
                await take_steps(steps)
                while task.cancel():  # the second time, it does not wait for the lock's release
                    await take_steps(1 + steps % 7)
                assert task.cancelled()
                assert await bystander.count_prefix("a") == 0

    asyncio.run(main())
