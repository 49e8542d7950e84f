"""Items that kill their process, and outages that outlast a worker's lease."""

import pytest
import trio

from tests.client.conftest import cut_off
from tests.client.recipes.queue.conftest import crash, take_forever
from tests.client.transport.logins import client_with_password_function
from trioetcd.testing import simulate
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow
both_ways = pytest.mark.parametrize("way", ["take", "run_worker"])


def start(way, nursery, queue, work, concurrency):
    if way == "run_worker":
        queue.run_worker(work, concurrency, grace=0)
    for _ in range(concurrency if way == "take" else 0):
        nursery.start_soon(take_forever, queue, work)


@both_ways
@pytest.mark.parametrize("max_attempts", [None, 2, 3, 10])
@pytest.mark.parametrize("killer", "ad")
async def test_healthy_items_get_away_from_a_killer_however_long_they_take(
    local, autojump_clock, way, max_attempts, killer
):
    queue, running, done = local.queue("jobs", max_attempts=max_attempts, retry_delay=0), [], {}

    async def work(job):
        running.append(job)
        await trio.sleep(1)
        while job.text == killer and running:
            running.pop().lease._lose("killed")
        await trio.sleep(1)
        done[job.text] = job.attempt

    await queue.put_many(list("abcd"))
    async with background_tasks() as nursery:
        start(way, nursery, queue, work, 4)
        await trio.sleep(15)
    assert done.keys() == set("abcd") - {killer}
    assert max(done.values()) <= 3


async def test_items_run_together_again_after_a_single_crash(local, autojump_clock):
    queue = local.queue("jobs")
    await queue.put_many(list("abc"))
    for _ in range(3):
        await crash(queue)
    await trio.sleep(2)
    async with queue.take(wait=0) as a, queue.take(wait=0) as b, queue.take(wait=0) as c:
        assert [job.attempt for job in (a, b, c)] == [2, 2, 2]


@both_ways
@pytest.mark.parametrize("seconds", [28, 33, 100])
def test_jobs_that_succeed_as_an_outage_begins_are_acknowledged_after_it(way, seconds):
    done = []

    async def work(job):
        await trio.sleep(2)
        done.append(job.text)

    async def program(cluster):
        async with cluster.client() as client, background_tasks() as nursery:
            queue = client.queue("jobs", max_attempts=1)
            await queue.put_many(list("abcde"))
            start(way, nursery, queue, work, 3)
            await trio.sleep(1.9)
            cluster.kill(*cluster.names)
            await trio.sleep(seconds)
            cluster.start()
            await trio.sleep(20)
            return await queue.length(), await queue.dead_count()

    assert (simulate(program, seed=seconds), sorted(done)) == ((0, 0), list("abcde"))


async def test_a_job_is_acknowledged_if_no_worker_has_noticed_its_expired_claim(autojump_clock):
    async def work(job):
        await trio.sleep(2)

    async with cut_off() as (direct, client, served):
        await direct.queue("jobs").put("a")
        async with served():
            client.queue("jobs", max_attempts=1).run_worker(work, ttl=10)
            await trio.sleep(1)
        await trio.sleep(15)
        assert await direct.leases() == []
        async with served():
            await trio.sleep(10)
        assert await direct.count_prefix("jobs/") == await direct.count_prefix("__jobs/") == 0


async def test_a_worker_survives_errors_of_the_password_function(autojump_clock, caplog):
    async def work(job):
        fail_logins(2)

    async with client_with_password_function() as (client, fail_logins):
        await client.queue("jobs").put_many(list("abc"))
        fail_logins(1)
        client.queue("jobs", max_attempts=1).run_worker(work)
        await trio.sleep(20)
        assert await client.count_prefix("jobs/") == await client.count_prefix("__jobs/") == 0
    assert "on purpose" in caplog.text
