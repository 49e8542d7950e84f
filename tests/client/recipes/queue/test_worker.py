"""`Queue.run_worker`: concurrency, failures, time limits, shutdowns and lost leases."""

import asyncio
import threading

import pytest
import trio

from tests.client.conftest import cut_off
from tests.client.recipes.queue.conftest import both_kinds, drain, fail, finish, go_key
from tests.seams import open_node
from trioetcd import aio, blocking


@pytest.fixture
async def node():
    async with open_node() as opened:
        yield opened


async def fill(queue, values):
    for value in values:
        await queue.put(value)


@pytest.mark.slow
async def test_workers_finish_each_item_once_whatever_its_size_and_origin(client):
    queue, done, all_done = client.queue("jobs", retry_delay=0), [], trio.Event()
    values = [b"%d" % number * (800_000 if number < 4 else 1) for number in range(150)]
    for number, value in enumerate(values):
        await (queue.put(value) if number % 3 else client.put(go_key(-number), value))

    async def work(job):
        if job.attempt == 1 and job.value in values[:30]:
            raise KeyError
        done.append(job.value)
        if len(done) == len(values):
            all_done.set()

    workers = [queue.run_worker(work, concurrency) for concurrency in (3, 200)]
    await all_done.wait()
    for worker in workers:
        worker.stop()
        await worker.wait()
    assert sorted(done) == sorted(values)
    assert await client.count_prefix("") == 0


@pytest.mark.slow
@both_kinds
async def test_a_worker_claims_only_what_it_can_start(local, autojump_clock, kind):
    queue, started = getattr(local, kind)("jobs"), []

    async def work(job):
        started.append(job.text)
        await trio.sleep(1 if job.text == "a" else 2)

    worker = queue.run_worker(work, concurrency=3)
    await fill(queue, "abcdef")
    await trio.sleep(1.5)
    assert (sorted(started), (await queue.status()).running) == (list("abcd"), 3)
    worker.stop()
    await trio.sleep(2)
    assert not worker.is_running
    assert await drain(queue) == ["e", "f"]


@pytest.mark.slow
@pytest.mark.parametrize("ordered", [False, True])
@pytest.mark.parametrize("killer", "abd")
async def test_an_item_that_kills_its_worker_dies_alone(local, autojump_clock, ordered, killer):
    queue = local.queue("jobs", max_attempts=3, ordered=ordered)

    async def work(job):
        await trio.sleep(0.1)
        if job.text == killer:
            job.lease._lose("killed")
        await trio.sleep(0.5)

    await fill(queue, "abcd")
    queue.run_worker(work, concurrency=4)
    await trio.sleep(20)
    assert [letter.text for letter in await queue.dead_letters()] == [killer]
    assert await queue.length() == 0


async def test_the_items_of_an_ordered_queue_are_claimed_one_by_one(local, autojump_clock):
    queue, started = local.queue("jobs", ordered=True), {}

    async def work(job):
        started[job.token] = job.text
        await trio.sleep(1)

    await fill(queue, "abcd")
    queue.run_worker(work, concurrency=4)
    await trio.sleep(0.5)
    assert list(started.values()) == list("abcd")


@pytest.mark.slow
async def test_more_jobs_than_fit_into_a_transaction_can_end_together(local, autojump_clock):
    queue, release = local.queue("jobs"), trio.Event()
    await fill(queue, range(300))
    queue.run_worker(ignoring_job(release.wait), concurrency=300)
    await trio.sleep(1)
    assert (await queue.status()).running == 300
    release.set()
    await trio.sleep(1)
    assert await queue.length() == 0


@pytest.mark.slow
async def test_short_jobs_cost_one_transaction_for_each_batch(local, autojump_clock):
    queue = local.queue("jobs")
    await fill(queue, range(160))
    before = (await local.get_prefix("jobs/")).revision
    for _ in range(2):
        queue.run_worker(ignoring_job(trio.lowlevel.checkpoint), concurrency=4)
    await trio.sleep(0.5)
    left = await local.get_prefix("jobs/")
    assert not left
    assert left.revision - before < 1.4 * 160 / 4


@pytest.mark.slow
async def test_looking_ahead_hides_no_urgent_item_and_holds_none_back(local, autojump_clock):
    queue, started = local.priority_queue("jobs"), []

    async def work(job):
        started.append(job.text)
        if job.text == "c":
            await queue.put("urgent", 1)
        await trio.sleep(3 if job.text == "slow" else 0)

    queue.run_worker(work)
    await trio.sleep(0.1)
    await local.txn(then=[await queue.prepare_put(value, 5) for value in "abcd"])
    await trio.sleep(0.1)
    assert started == ["a", "b", "c", "urgent", "d"]
    queue.run_worker(work)
    await local.txn(then=[await queue.prepare_put(value, 5) for value in [*"efgh", "slow", *"ijk"]])
    await trio.sleep(0.1)
    assert await queue.length() == 1


async def test_failures_are_logged_and_recorded_with_their_causes(local, autojump_clock, caplog):
    queue = local.queue("jobs", max_attempts=1)

    async def work(job):
        if job.text == "slow":
            await trio.sleep_forever()
        async with trio.open_nursery():
            raise KeyError(job.text)

    await fill(queue, ["slow", "a", "b"])
    queue.run_worker(work, concurrency=3, time_limit=1)
    await trio.sleep(2)
    assert {letter.text: letter.error for letter in await queue.dead_letters()} == {
        "a": "KeyError: 'a'",
        "b": "KeyError: 'b'",
        "slow": "TimeoutError: the job has exceeded its time limit of 1 s",
    }
    assert sum(bool(record.exc_info) for record in caplog.records) == 3


@pytest.mark.slow
@pytest.mark.parametrize("failures", [0, 1])
async def test_deployments_finish_short_jobs_and_cost_long_ones_no_attempt(
    node, autojump_clock, failures
):
    async def work(job):
        await trio.sleep(int(job.text))

    async with node.client() as client:
        queue = client.queue("jobs", retry_delay=0)
        await queue.put(100)
        for _ in range(failures):
            await fail(queue)
        for _ in range(3):
            await queue.put(2)
            async with node.client() as deployed:
                deployed.queue("jobs", max_attempts=2).run_worker(work, concurrency=2, grace=3)
                await trio.sleep(1)
            assert await queue.length() == 1
        await queue.put("later")
        job = await finish(queue, wait=0)
        assert (job.text, job.attempt) == ("100", failures + 1)


@pytest.mark.slow
async def test_a_shutdown_at_any_moment_costs_no_attempt(node, autojump_clock):
    attempts = set()

    async def work(job):
        attempts.add(job.attempt)
        await trio.sleep_forever()

    async with node.client() as client:
        await client.queue("jobs").put("a")
        for steps in range(60):
            async with node.client() as deployed:
                deployed.queue("jobs").run_worker(work, grace=0)
                for _ in range(steps):
                    await trio.lowlevel.checkpoint()
        assert attempts == {(await finish(client.queue("jobs"), wait=0)).attempt} == {1}


@pytest.mark.slow
async def test_a_lost_lease_cancels_the_jobs_and_the_worker_continues(local, autojump_clock):
    queue, attempts = local.queue("jobs"), []

    async def work(job):
        attempts.append(job.attempt)
        if job.attempt == 1:
            await local.revoke_lease(job.lease)
            await trio.sleep_forever()

    await queue.put("a")
    queue.run_worker(work)
    await trio.sleep(2)
    assert (attempts, await queue.length()) == ([1, 2], 0)


@pytest.mark.slow
async def test_a_job_that_ends_during_an_outage_is_acknowledged_after_it(autojump_clock):
    runs = []

    async def work(job):
        await trio.sleep(10)
        runs.append(job.attempt)

    async with cut_off() as (direct, client, served):
        await direct.queue("jobs").put("a")
        client.queue("jobs").run_worker(work)
        await trio.sleep(60)
        async with served():
            await trio.sleep(5)
        await trio.sleep(12)
        async with served():
            await trio.sleep(40)
        assert (runs, await direct.queue("jobs").length()) == ([1], 0)


async def test_wrong_arguments_are_refused_at_once(local, autojump_clock):
    for name, value in (("concurrency", 0), ("time_limit", 0), ("grace", -1), ("ttl", 0)):
        with pytest.raises(ValueError, match=f"(?i){name}"):
            local.queue("jobs").run_worker(lambda job: None, **{name: value})


@pytest.mark.slow
def test_a_thread_keeps_its_item_beyond_the_grace_and_costs_no_attempt(etcd):
    queue, started, release = etcd.client.queue("jobs"), threading.Event(), threading.Event()
    queue.put("a")
    with blocking.open_client(etcd.url) as client:
        client.queue("jobs").run_worker(lambda job: (started.set(), release.wait(60)), grace=0)
        assert started.wait(60)
    assert queue.status().running == 1
    for lease in etcd.client.leases():  # as if the process had exited
        etcd.client.revoke_lease(lease)
    with queue.take(wait=0) as job:
        assert job.attempt == 1
    release.set()


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_the_asyncio_client_runs_both_kinds_of_function(etcd, is_async):
    async def main():
        loop, texts = asyncio.get_running_loop(), asyncio.Queue()

        def plain(job):
            loop.call_soon_threadsafe(texts.put_nowait, job.text)

        async def in_loop(job):
            await texts.put(job.text)

        async with aio.open_client(etcd.url) as client:
            queue = client.queue("jobs")
            queue.run_worker(in_loop if is_async else plain)
            await client.txn(then=[await queue.prepare_put(value) for value in "ab"])
            return [await texts.get(), await texts.get()]

    assert asyncio.run(main()) == ["a", "b"]
    assert etcd.client.queue("jobs").status().waiting == etcd.client.count_prefix("jobs/") == 0


def ignoring_job(function):
    async def work(job):
        await function()

    return work


async def test_a_workers_function_always_gets_the_job(local):
    async def work(job=None):
        await sent.send(job)

    sent, received = trio.open_memory_channel(1)
    queue = local.queue("jobs")
    with pytest.raises(TypeError, match="must take the job"):
        queue.run_worker(lambda: None)
    await queue.put("item")
    queue.run_worker(work)
    assert (await received.receive()).text == "item"


@pytest.mark.slow
async def test_large_delayed_items_are_read_about_once_and_never_refused(
    local, autojump_clock, monkeypatch
):
    queue, send, requests, reads = local.queue("jobs"), local.txn, [], []

    async def txn(*request):
        requests.append(request)
        done = await send(*request)
        reads.append(sum(len(kv.value) == 500_000 for found in done.listings for kv in found))
        return done

    await queue.put_many([bytes(500_000)] * 20, delay=1)
    monkeypatch.setattr(local, "txn", txn)
    queue.run_worker(ignoring_job(trio.lowlevel.checkpoint), concurrency=8)
    await trio.sleep(2)
    assert (await queue.length(), len(requests)) == (0, len(reads))
    assert sum(reads) < 20 + 8


@pytest.mark.slow
async def test_a_worker_that_is_stopped_at_any_moment_after_its_last_job_cleans_up(
    local, autojump_clock, monkeypatch
):
    queue, send = local.queue("jobs"), local.txn

    async def slow(*request):
        await trio.sleep(0.1)
        return await send(*request)

    async def work(job):
        started.set()
        raise KeyError

    monkeypatch.setattr(local, "txn", slow)
    for tenths in range(6):
        await queue.put("a")
        started, worker = trio.Event(), local.queue("jobs", max_attempts=1).run_worker(work)
        await started.wait()
        await trio.sleep(0.05 + tenths / 10)
        worker.stop()
        await worker.wait()
        assert await local.count_prefix("__claims/") == 0
