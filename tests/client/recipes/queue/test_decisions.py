"""A job decides its retry with `RetryLater` or `DoNotRetry`."""

import asyncio
import pickle
from datetime import timedelta
from math import inf, nan

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds
from trioetcd import DoNotRetry, RetryLater, aio, blocking


async def run_until_empty(queue, *errors):
    """Raise one error in each attempt at an item, and return the seconds at which they began."""

    async def work(job):
        times.append(round(trio.current_time() - start))
        if job.attempt <= len(errors):
            raise errors[job.attempt - 1]

    times, start = [], trio.current_time()
    await queue.put("a", id="a")
    worker = queue.run_worker(work)
    await queue.wait_until_empty(100)
    worker.stop()
    return times


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("serial", [False, True])
async def test_a_requested_delay_replaces_the_policy_once(local, autojump_clock, kind, serial):
    queue = getattr(local, kind)("jobs", max_retry_delay=3, serial=serial)
    errors = RetryLater(timedelta(seconds=5)), KeyError(), RetryLater(-1), RetryLater(1)
    assert await run_until_empty(queue, *errors) == [0, 5, 7, 7, 8]
    assert await queue.dead_count() == 0


@pytest.mark.slow
async def test_a_requested_retry_counts_but_is_logged_as_no_error(local, autojump_clock, caplog):
    queue = local.queue("jobs", max_attempts=2)
    assert await run_until_empty(queue, RetryLater(2), RetryLater(60, "busy")) == [0, 2]
    [letter] = await queue.dead_letters()
    assert letter.error.endswith("RetryLater: retry in 60 s: busy")
    assert "ERROR" not in caplog.text


@both_kinds
@pytest.mark.parametrize("options", [{}, {"max_attempts": 5, "serial": True}])
async def test_do_not_retry_makes_a_dead_letter_at_once(local, autojump_clock, kind, options):
    queue, error = getattr(local, kind)("jobs", **options), DoNotRetry()
    error.__cause__ = KeyError("user")
    assert await run_until_empty(queue, error) == [0]
    [letter] = await queue.dead_letters()
    assert (letter.attempts, letter.error) == (1, "trioetcd.errors.DoNotRetry: KeyError('user')")
    assert await queue.put("again", id="a")


async def test_the_longest_delay_of_a_group_wins(local, autojump_clock, caplog):
    later = ExceptionGroup("", [RetryLater(2), ExceptionGroup("", [RetryLater(4), KeyError()])])
    never = ExceptionGroup("", [RetryLater(2), DoNotRetry()])
    assert await run_until_empty(local.queue("jobs"), later, never) == [0, 4]
    assert "KeyError" in caplog.text


@pytest.mark.slow
async def test_a_refused_dead_letter_does_not_revive_the_item(local, autojump_clock):
    async def make_space():
        await trio.sleep(6)
        assert await queue.length() == 1
        await local.maintenance.set_quota("__jobs/dead/", max_bytes=10_000)

    queue = local.queue("jobs")
    await local.maintenance.set_quota("__jobs/dead/", max_bytes=1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(make_space)
        assert await run_until_empty(queue, DoNotRetry()) == [0]
    assert await queue.dead_count() == 1


@pytest.mark.parametrize("delay", ["5", None, True, nan, inf, 1e12])
def test_an_invalid_delay_is_refused(delay):
    with pytest.raises(ValueError, match="`delay` must"):
        RetryLater(delay)


def test_a_decision_can_come_from_a_process_pool():
    for error in RetryLater(delay=3, reason="busy"), DoNotRetry("gone"):
        assert str(pickle.loads(pickle.dumps(error))) == str(error)


def decide(job):
    raise RetryLater(0.01) if job.attempt < 3 else DoNotRetry()


async def decide_async(job):
    decide(job)


@pytest.mark.slow
async def test_all_clients_decide_and_wait(url, client):
    policy = {"retry_delay": 300}

    async def use(client, name):
        for function in decide, decide_async:
            queue = client.queue(name + function.__name__, **policy)
            await queue.put("a")
            with pytest.raises(RetryLater):
                async with queue.take() as job:
                    decide(job)
            with pytest.raises(TimeoutError):
                await queue.wait_until_empty(0.01)
            queue.run_worker(function)
            await queue.wait_until_empty(60)
            assert [letter.attempts for letter in await queue.dead_letters()] == [3]

    async def in_asyncio():
        async with aio.open_client(url) as client:
            await use(client, "asyncio")

    def without_async():
        with blocking.open_client(url) as client:
            queue = client.queue("blocking", **policy)
            queue.put("a")
            with pytest.raises(RetryLater), queue.take() as job:
                decide(job)
            with pytest.raises(TimeoutError):
                queue.wait_until_empty(0.01)
            queue.run_worker(decide)
            queue.wait_until_empty(60)
            assert [letter.attempts for letter in queue.dead_letters()] == [3]

    await use(client.namespace("app/"), "trio")
    await trio.to_thread.run_sync(asyncio.run, in_asyncio())
    await trio.to_thread.run_sync(without_async)
