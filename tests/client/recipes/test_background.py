"""`run_on_schedule` in the three clients."""

import asyncio
import gc
import threading
from functools import partial, wraps
from queue import SimpleQueue

import pytest
import trio

from tests.client.conftest import cut_off
from trioetcd import aio, blocking, open_node
from trioetcd.client.background.caller import with_run_argument

SECONDS = 30


@pytest.mark.slow
async def test_a_job_outlasts_outages_and_its_own_errors(autojump_clock, caplog):
    dues = []

    async def job(run):
        dues.append(run.due)
        raise KeyError("in the job")

    async with cut_off() as (_, client, served):
        client.run_on_schedule("job", job, every=20)
        for back_at in (45, 105):
            await trio.sleep_until(back_at)
            async with served():
                await trio.sleep(20)
    assert dues == [40, 60, 100, 120]
    assert caplog.text.count("cannot run yet") == 1
    assert caplog.text.count("KeyError: 'in the job'") == 4


@pytest.mark.slow
async def test_a_job_continues_after_a_refusal_and_finishes_its_run_when_stopped(autojump_clock):
    dues = []

    async def work(run):
        await trio.sleep(4)
        dues.append(run.due)

    async with open_node() as node, node.client() as client:
        await client.put("job/last", "no record")
        job = client.run_on_schedule("job", work, every=10)
        idle = client.run_on_schedule("idle", work, cron="30 * * * * *")
        await trio.sleep(11)
        await client.delete("job/last")
        await trio.sleep_until(22)
        assert job.is_running
        job.stop()
        idle.stop()
        await trio.sleep(30)
        assert (dues, job.is_running) == ([10, 20], False)


async def test_closing_the_client_cancels_the_run_and_releases_it(autojump_clock):
    async with open_node() as node, node.client() as observer:
        async with node.client() as client:
            job = client.namespace("a/").run_on_schedule("job", trio.sleep_forever, every=10)
            await trio.sleep(1)
            assert await observer.get("a/job/running")
        assert (await observer.leases(), job.is_running) == ([], False)
        with pytest.raises(RuntimeError, match="closed"):
            client.run_on_schedule("job", print, every=1)


@pytest.mark.slow
async def test_a_plain_function_runs_on_a_thread_and_its_result_is_awaited(client):
    async with client.watch("thread") as watch:
        client.run_on_schedule("job", lambda: client.put("thread", threading.get_ident()), every=9)
        [event] = await anext(watch)
    assert int(event.text) != threading.get_ident()


@pytest.mark.slow
def test_a_blocking_job_survives_any_exception_and_ends_with_its_client(etcd, caplog):
    errors, threads = [KeyError(), SystemExit(2), asyncio.CancelledError()], SimpleQueue()

    def job(run):
        if errors:
            raise errors.pop()
        client.put("token", run.token)
        threads.put(threading.current_thread())

    with blocking.open_client(etcd.url) as client:
        with pytest.raises(TypeError, match="cannot run an async function"):
            client.run_on_schedule("job", trio.sleep_forever, every=1)
        client.run_on_schedule("job", job, every=0.01)
        thread = threads.get(timeout=SECONDS)
        assert caplog.text.count("the scheduled job 'job' has failed") == 3
    thread.join(SECONDS)
    assert not thread.is_alive()


@pytest.mark.slow
def test_a_blocking_job_keeps_its_client_alive_until_it_is_stopped(etcd):
    collected, threads = threading.Event(), SimpleQueue()

    def work():
        collected.wait(SECONDS)
        threads.put(threading.current_thread())

    job = blocking.open_client(etcd.url).run_on_schedule("job", work, every=0.01)
    gc.collect()
    collected.set()
    [thread] = {threads.get(timeout=SECONDS) for _ in range(2)}
    job.stop()
    thread.join(SECONDS)
    assert not thread.is_alive()


@pytest.mark.slow
def test_asyncio_jobs_survive_any_exception_and_end_before_their_client(etcd, caplog):
    errors = [KeyError(), SystemExit(2), asyncio.CancelledError()]

    async def main():
        threads = asyncio.Queue()

        async def job():
            if errors:
                raise errors.pop()
            try:
                await threads.put(threading.get_ident())
                await asyncio.Future()
            finally:
                await client.put("cleaned", "yes")

        async with aio.open_client(etcd.url) as client, asyncio.timeout(SECONDS):
            client.run_on_schedule("job", job, every=0.01)
            assert await threads.get() == threading.get_ident()
            client.run_on_schedule("plain", lambda: threads.put(threading.get_ident()), every=1e9)
            assert await threads.get() != threading.get_ident()

    asyncio.run(main())
    assert caplog.text.count("the scheduled job 'job' has failed") == 3
    assert (etcd.client.text("cleaned"), etcd.client.leases()) == ("yes", [])


def passes_arguments(function):
    return wraps(function)(lambda *arguments: function(*arguments))


def supplies_argument(function):
    return wraps(function)(lambda: function("supplied"))


@pytest.mark.parametrize(
    ("function", "result"),
    [
        (lambda run: run, "run"),
        (lambda dry_run=False: dry_run, False),
        (lambda *arguments: arguments, ()),  # as `delay` of a Celery task
        (partial(lambda first, run: first + run, "a "), "a run"),
        (passes_arguments(lambda run: run), "run"),
        (passes_arguments(lambda: 1), 1),
        (supplies_argument(lambda session: session), "supplied"),
    ],
)
def test_a_function_gets_the_run_only_if_it_requires_an_argument(function, result):
    assert with_run_argument(function)("run") == result


@pytest.mark.parametrize("function", [None, lambda a, b: None, lambda: (yield)])
def test_a_function_that_cannot_be_a_job_is_refused(function):
    with pytest.raises(TypeError, match="job's function"):
        with_run_argument(function)
