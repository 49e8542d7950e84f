"""Blocks whose entering task ends first, and blocks that are interrupted before they begin."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import make_dataclass

import pytest

from trioetcd import aio
from trioetcd.client.bridge.block_state import BlockState

pytestmark = pytest.mark.slow


async def first(blocks):
    return await anext(aiter(blocks))


async def leased_blocks(client):
    """By the name that a warning has to give."""
    await client.queue("jobs").put("item")
    return {
        "the lock 'report'": client.lock("report"),
        "'chief'": client.leadership("chief"),
        "'term'": await first(client.terms("term")),
        "the lease ": client.lease(60),
        "the queue 'jobs'": client.queue("jobs").take(),
        "'nightly'": await first(client.schedule("nightly", every=1e9)),
        "the barrier 'gate'": client.barrier("gate").held(),
        "the barrier 'round'": client.double_barrier("round", 1).inside(),
    }


def run(etcd, function):
    async def main():
        async with aio.open_client(etcd.url) as client, AsyncExitStack() as stack:
            await function(client, stack.enter_async_context)

    asyncio.run(main())


def test_each_leased_block_is_reported_once_when_its_entering_task_ends(etcd, caplog):
    async def main(client, enter):
        for name, block in (await leased_blocks(client)).items():
            await asyncio.gather(enter(block))
            [warning] = caplog.messages
            assert name in warning
            assert "into the task that does the work" in warning
            caplog.clear()

    run(etcd, main)
    assert caplog.messages == []


def test_blocks_that_end_in_their_task_are_not_reported(etcd, caplog):
    async def use(block):
        async with block:
            pass

    async def main(client, _):
        await asyncio.gather(*map(use, (await leased_blocks(client)).values()))

    run(etcd, main)
    assert caplog.messages == []


def test_a_fixture_may_open_blocks_that_protect_no_work(etcd, caplog):
    async def main(client, enter):
        blocks = aio.open_client(etcd.url), client.cache("a"), client.watch("a")
        blocks += client.settings("a/", make_dataclass("Config", [])), client.presence("here")
        await asyncio.gather(*map(enter, blocks))

    run(etcd, main)
    assert caplog.messages == []


def on_entry(monkeypatch, function):
    """Call the function when Trio has entered the next block, whose host does not know it yet."""
    enter = BlockState.enter

    def entered(state, lease_id):
        monkeypatch.undo()
        enter(state, lease_id)
        function()

    monkeypatch.setattr(BlockState, "enter", entered)


async def cancel_on_entry(monkeypatch, block, is_delayed):
    async def use():
        async with block:
            pytest.fail("the body has begun")

    task, loop = asyncio.create_task(use()), asyncio.get_running_loop()
    on_entry(monkeypatch, lambda: loop.call_soon(task.cancel) if is_delayed else task.cancel())
    with pytest.raises(asyncio.CancelledError):
        await task


@pytest.mark.parametrize("is_delayed", [False, True])
def test_asyncio_hands_back_what_a_cancelled_block_has_not_begun(etcd, monkeypatch, is_delayed):
    async def main(client, enter):
        queue = client.queue("jobs", max_attempts=1)
        await queue.put("item")
        await cancel_on_entry(monkeypatch, queue.take(), is_delayed)
        assert (await enter(queue.take(wait=5))).attempt == 1

        period = await first(client.schedule("nightly", every=1e9))
        await cancel_on_entry(monkeypatch, period, is_delayed)
        async with asyncio.timeout(5):
            assert (await enter(await first(client.schedule("nightly", every=1e9)))).missed == 0

    run(etcd, main)


def test_a_blocking_take_that_is_interrupted_at_its_entry_counts_no_attempt(etcd, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    queue = etcd.client.queue("jobs", max_attempts=1)
    queue.put("item")
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patch.setattr("trioetcd.client.bridge.limits.enter", interrupt)
        with queue.take():
            pytest.fail("the body has begun")
    with queue.take(wait=5) as job:
        assert job.attempt == 1


def test_a_take_that_is_cancelled_in_its_body_counts_the_attempt(etcd):
    async def main(client, _):
        queue = client.queue("jobs", max_attempts=1)
        await queue.put("item")
        with pytest.raises(TimeoutError):  # noqa: PT012
            async with asyncio.timeout(None) as limit, queue.take():
                limit.reschedule(0)
                await asyncio.Event().wait()
        assert await queue.dead_count() == 1

    run(etcd, main)
