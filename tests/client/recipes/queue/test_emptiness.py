"""`wait_until_empty`: what counts as work, the cost of the wait, and outages."""

from unittest.mock import patch

import pytest
import trio

from tests.client.conftest import cut_off
from tests.client.recipes.queue.conftest import both_kinds, fail, finish
from trioetcd import NoAnswer

pytestmark = pytest.mark.slow


@both_kinds
@pytest.mark.parametrize("seconds", [0, 2])
async def test_waiting_running_and_delayed_items_count(local, autojump_clock, kind, seconds):
    async def times_out():
        start = trio.current_time()
        with pytest.raises(TimeoutError, match="'jobs' was not found empty"):
            await queue.wait_until_empty(seconds)
        assert trio.current_time() - start == pytest.approx(seconds)

    queue = getattr(local, kind)("jobs", max_attempts=1)
    await queue.put("a")
    await times_out()
    async with queue.take():
        await times_out()
    await queue.put("b", delay=3)
    await times_out()
    await fail(queue)
    await queue.wait_until_empty(seconds)


async def test_the_wait_outlasts_the_last_item_and_includes_new_ones(local, autojump_clock):
    async def work(job):
        await trio.sleep(int(job.text))
        if job.text == "3":
            await queue.put(2)

    queue, start = local.queue("jobs"), trio.current_time()
    await queue.put_many([3, 1])
    queue.run_worker(work, concurrency=2)
    await queue.wait_until_empty()
    assert round(trio.current_time() - start) == 5


async def test_a_backlog_takes_two_reads(local, autojump_clock):
    await local.queue("jobs").put_many(range(20))
    with patch.object(local, "get_prefix", wraps=local.get_prefix) as read:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(local.queue("jobs").wait_until_empty)
            for _ in range(20):
                await trio.sleep(5)
                await local.queue("jobs").get()
    assert read.call_count == 2


async def test_the_wait_survives_an_outage_with_a_compaction(autojump_clock):
    async with cut_off() as (direct, client, served), trio.open_nursery() as nursery:
        with pytest.raises(NoAnswer):  # the address may be wrong
            await client.queue("jobs").wait_until_empty()
        await direct.queue("jobs").put("a")
        async with served():
            await trio.sleep(10)
            nursery.start_soon(client.queue("jobs").wait_until_empty)
            await trio.sleep(5)
        await finish(direct.queue("jobs"))
        await direct.compact((await direct.put("other", "")).revision)
        with pytest.raises(TimeoutError):
            await client.queue("jobs").wait_until_empty(30)
        assert nursery.child_tasks
        async with served():
            await trio.sleep(20)
            assert not nursery.child_tasks
