"""Plausible mistakes with recipes raise an error or are logged."""

from __future__ import annotations

import asyncio
import gc

import pytest
import trio
import trio.testing

from trioetcd import LeaseLost, aio, open_node
from trioetcd.client.recipes.blocks import ENTRY_SECONDS

LOOPS = {"terms": lambda client: client.terms("x"), "runs": lambda client: client.schedule("x", 1)}
BLOCKS = {
    "lock": lambda client: client.lock("x"),
    "presence": lambda client: client.presence("x"),
    "take": lambda client: client.queue("x").take(),
    "held": lambda client: client.barrier("x").held(),
    "inside": lambda client: client.double_barrier("x", 1).inside(),
}


@pytest.fixture
async def local():
    async with open_node() as node, node.client() as client:
        yield client


@pytest.mark.parametrize("loop", LOOPS)
async def test_a_loop_without_the_inner_with_is_logged_and_refused(
    local, autojump_clock, loop, caplog
):
    items = LOOPS[loop](local)
    await anext(items)
    await trio.sleep(ENTRY_SECONDS + 1)
    assert "body is running without it" in caplog.text
    with pytest.raises(RuntimeError, match="use `with`"):
        await anext(items)


async def test_a_follower_that_waits_for_its_term_is_not_reported(local, autojump_clock, caplog):
    async with local.leadership("x"):
        with trio.move_on_after(ENTRY_SECONDS + 1):
            async with await anext(local.terms("x")):
                pytest.fail("two leaders")
    assert "`with`" not in caplog.text


@pytest.mark.parametrize("block", BLOCKS)
async def test_a_block_that_is_never_entered_is_logged(local, autojump_clock, block, caplog):
    BLOCKS[block](local)
    gc.collect(0)
    assert "'x' was never entered" in caplog.text


async def test_a_lock_decorates_a_function(local, autojump_clock):
    leader = local.lock("x")(local.leader)
    assert (await leader("x")).create_revision < (await leader("x")).create_revision


def test_entering_a_block_twice_leaves_the_first_holder_alone(etcd):
    async def main():
        async with aio.open_client(etcd.url) as client:
            lock = client.lock("x")
            async with lock as hold:
                with pytest.raises(RuntimeError, match="entered before"):
                    await lock.__aenter__()
                assert await client.get(hold.key)

    asyncio.run(main())
    presence = etcd.client.presence("y")
    with presence:
        with pytest.raises(RuntimeError, match="entered before"):
            presence.__enter__()
        assert etcd.client.get("y")


@pytest.mark.parametrize("before", [0, 1, 3.34, 12])
@pytest.mark.parametrize("waits_afterwards", [False, True])
async def test_a_lost_lease_names_the_blocked_loop(local, autojump_clock, before, waits_afterwards):
    async def work():
        async with local.lease(10):
            if before:
                await trio.sleep(before)
            autojump_clock.jump(9.1)
            if waits_afterwards:
                await trio.sleep(5)

    with pytest.raises(LeaseLost, match="event loop was blocked"):
        await work()


async def test_a_revoked_lock_does_not_blame_an_earlier_block(local, autojump_clock):
    async def work():
        async with local.lock("x", ttl=10) as lock:
            autojump_clock.jump(6)
            await local.delete(lock.key)
            await trio.sleep(5)

    with pytest.raises(LeaseLost, match="its key was deleted"):
        await work()


async def test_arguments_that_cannot_mean_what_they_say_are_reported(local, autojump_clock, caplog):
    async with local.cache("config/") as cache, local.lock("x", wait=True):
        assert [cache.get("config/size"), cache.get("size"), cache.get("size")] == [None] * 3
    assert caplog.text.count("can never have the key 'size'") == 1
    assert "waits for one second" in caplog.text
    with pytest.raises(ValueError, match="whole number"):
        await local.priority_queue("jobs").put("a", 0.5)


async def test_a_queue_that_takes_from_a_nested_queue_says_so(local, autojump_clock, caplog):
    for name, warnings in (("jobs", 0), ("jobs/mail", 1)):
        await local.queue(name).put("a")
        await local.queue("jobs").get()
        assert caplog.text.count("has taken an item of the queue") == warnings


async def test_a_write_after_the_end_of_an_stm_is_refused(local, autojump_clock):
    async def leak(stm):
        return stm

    stm = await local.stm(leak)
    with pytest.raises(RuntimeError, match="would be lost"):
        stm.put("a", 1)
    with pytest.raises(RuntimeError, match="would be lost"):
        stm.delete("a")
