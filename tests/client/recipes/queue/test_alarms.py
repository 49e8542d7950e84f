"""A job's `RetryLater` or `DoNotRetry` during a NOSPACE alarm."""

from contextlib import asynccontextmanager

import pytest
import trio

from tests.client.recipes.queue.conftest import finish
from trioetcd import DoNotRetry, NodeSettings, RetryLater, open_node
from trioetcd.errors import NoSpace

pytestmark = pytest.mark.slow


@asynccontextmanager
async def jobs_under_alarm(errors, **options):
    """The first job for each item raises its entry of `errors`, if any, once the alarm is on."""
    is_full, runs = trio.Event(), []

    async def work(job):
        runs.append((job.text, job.attempt))
        if not is_full.is_set():
            await is_full.wait()
            if error := errors[int(job.text)]:
                raise error
            await trio.sleep(3)

    async with open_node(NodeSettings(quota_bytes=500_000)) as node, node.client() as client:
        queue = client.queue("jobs", **options)
        await queue.put_many(range(len(errors)))
        worker = queue.run_worker(work, len(errors))
        await trio.sleep(1)
        with pytest.raises(NoSpace):
            await client.put("filler", bytes(600_000))
        is_full.set()
        yield client, queue, worker, runs


async def disarm(client):
    for alarm in await client.maintenance.alarms():
        await client.maintenance.disarm(alarm)
    await trio.sleep(5)


@pytest.mark.parametrize("serial", [False, True])
async def test_do_not_retry_makes_a_dead_letter_after_the_alarm(autojump_clock, serial):
    async with jobs_under_alarm([DoNotRetry("gone")], serial=serial) as (client, queue, _, runs):
        await trio.sleep(100)
        await disarm(client)
        assert runs == [("0", 1)]
        [letter] = await queue.dead_letters()
        assert letter.error.endswith("DoNotRetry: gone")


@pytest.mark.parametrize(("counts", "attempt"), [(True, 2), (False, 1)])
async def test_retry_later_keeps_its_delay_and_its_count(autojump_clock, counts, attempt):
    async with jobs_under_alarm([RetryLater(200, count_attempt=counts)]) as (client, _, _, runs):
        await trio.sleep(100)
        await disarm(client)
        assert runs == [("0", 1)]
        await trio.sleep(100)
        assert runs == [("0", 1), ("0", attempt)]


async def test_waiting_requests_hold_up_no_other_outcome(autojump_clock):
    errors = [*[DoNotRetry()] * 20, KeyError(), None]
    async with jobs_under_alarm(errors) as (client, queue, _, _):
        await trio.sleep(6)
        assert await queue.length() == 21
        assert await queue.get(wait=0) == b"20"  # which frees space
        await disarm(client)
        assert (await queue.length(), await queue.dead_count()) == (0, 20)


@pytest.mark.parametrize("end", ["shutdown", "lost lease"])
async def test_a_waiting_request_ends_with_its_worker_or_its_lease(autojump_clock, end):
    async with jobs_under_alarm([DoNotRetry()]) as (client, queue, worker, runs):
        await trio.sleep(10)
        if end == "shutdown":
            worker._work.shut_down()
            with trio.fail_after(2):
                await worker._work.ended.wait()
            assert (await queue.status()).running == 0
            await disarm(client)
            assert (await finish(queue, wait=5)).attempt == 2
        else:
            for kv in await client.get_prefix("__claims/"):
                if kv.lease_id:
                    await client.revoke_lease(kv.lease_id)
            await trio.sleep(60)
            await disarm(client)
            assert runs == [("0", 1), ("0", 2)]
