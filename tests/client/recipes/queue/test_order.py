"""Serial queues, and the sole worker of an ordered queue."""

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds, drain, finish, take_forever
from trioetcd.testing import simulate
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow


@both_kinds
@pytest.mark.parametrize("seconds", [0, 0.1])
async def test_a_serial_queue_runs_one_item_at_a_time(local, autojump_clock, kind, seconds):
    queue, events = getattr(local, kind)("jobs", serial=True, retry_delay=0.1), []

    async def work(job):
        events.append(job.text)
        await trio.sleep(seconds)
        events.append(job.text)
        if job.text == "c" and job.attempt < 3:
            job.lease._lose("killed")
        if job.text == "e" and job.attempt == 1:
            raise KeyError

    await queue.put_many(list("abcdefg"))
    for concurrency in 1, 4:
        queue.run_worker(work, concurrency)
    async with background_tasks(lambda: take_forever(queue, work)):
        await trio.sleep(5)
    assert "".join(events[::2]) == "".join(events[1::2]) == "abcccdeefg"


async def test_an_ordered_queue_waits_for_a_job_that_a_deploy_has_left(local, autojump_clock):
    queue, exits = local.queue("jobs", ordered=True), trio.Event()

    async def like_a_thread(job):
        with trio.CancelScope(shield=True):
            await exits.wait()
        job.lease._lose("the process has exited")

    await queue.put_many(list("abc"))
    worker = queue.run_worker(like_a_thread, grace=0)
    await trio.sleep(1)
    beside_a_live_job = await finish(queue, wait=0)
    worker._work.shut_down()
    await trio.sleep(1)
    overtakers = await drain(queue)
    exits.set()
    assert (beside_a_live_job.text, overtakers) == ("b", [])
    assert await drain(queue, wait=1) == ["a", "c"]


@pytest.mark.parametrize("way", ["take", "run_worker"])
@pytest.mark.parametrize("seed", range(3))
def test_a_sole_worker_keeps_the_order_through_an_outage(way, seed):
    done = []

    async def work(job):
        await trio.sleep(60 if (job.text, job.attempt) == ("b", 1) else 0.1)
        done.append(job.text)

    async def program(cluster):
        async with cluster.client() as client, background_tasks() as nursery:
            queue = client.queue("jobs", ordered=True)
            await queue.put_many(list("abcd"))
            if way == "take":
                nursery.start_soon(take_forever, queue, work)
            else:
                queue.run_worker(work)
            await trio.sleep(1)
            cluster.kill(*cluster.names)
            await trio.sleep(35 + 1.3 * seed)
            cluster.start()
            await trio.sleep(20)

    simulate(program, seed=seed)
    assert done == list("abcd")


@pytest.mark.parametrize("between", [1, 30])
async def test_a_late_put_lets_no_item_of_go_overtake_the_items_behind_it(client, between):
    queue = client.queue("jobs")
    await client.put(f"jobs/{2 * 10**18}", "first")
    late = await queue.prepare_put("late")
    await queue.put_many(["ours"] * between)
    await client.put(f"jobs/{10**18}", "last")
    await client.txn(then=[late])
    taken = [await queue.get() for _ in range(between + 3)]
    assert taken == [b"first", b"late", *[b"ours"] * between, b"last"]


async def test_imported_items_precede_later_ones_although_their_keys_are_ahead(client):
    await client.put(f"jobs/~seq-{10**9:016x}-{0:016}-{0:08}", "imported")
    await client.put(f"jobs/{10**18}", "later")
    assert [await client.queue("jobs").get() for _ in range(2)] == [b"imported", b"later"]
