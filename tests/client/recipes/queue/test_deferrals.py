"""`RetryLater` without spending an attempt, and its subclasses."""

import pickle
from datetime import timedelta
from math import nan

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds, finish
from trioetcd import RetryLater

pytestmark = pytest.mark.slow
THROTTLED = RetryLater(5, count_attempt=False)


def subclass(**attributes):
    return type("Limited", (RetryLater,), {"__init__": lambda _: None, **attributes})()


@both_kinds
@pytest.mark.parametrize("options", [{}, {"ordered": True}, {"serial": True}])
async def test_a_deferral_spends_no_attempt_and_keeps_the_backoff(
    local, autojump_clock, kind, options
):
    async def work(job):
        runs.append((job.attempt, round(trio.current_time() - began)))
        raise errors.pop(0)

    errors = [THROTTLED, THROTTLED, KeyError(), THROTTLED, KeyError(), THROTTLED, KeyError()]
    queue, runs = getattr(local, kind)("jobs", max_attempts=3, **options), []
    await queue.put("item", id=1)
    began = trio.current_time()
    queue.run_worker(work)
    await trio.sleep(1)
    assert (await queue.status()).delayed == 1
    assert not await queue.put("item", id=1)
    await queue.wait_until_empty(60)
    assert runs == [(1, 0), (1, 5), (1, 10), (2, 11), (2, 16), (3, 18), (3, 23)]
    assert [letter.attempts for letter in await queue.dead_letters()] == [3]


@pytest.mark.parametrize(
    ("error", "attempt", "seconds"),
    [
        (RetryLater(5), 2, 5),
        (RetryLater(0, count_attempt=False), 1, 0),
        (pickle.loads(pickle.dumps(THROTTLED)), 1, 5),
        (ExceptionGroup("", [THROTTLED, RetryLater(7, count_attempt=False)]), 1, 7),
        (ExceptionGroup("", [THROTTLED, KeyError()]), 2, 5),
        (subclass(delay=timedelta(seconds=4)), 2, 4),
        (subclass(delay=4, count_attempt=False), 1, 4),
        (subclass(delay=nan, count_attempt=False), 2, 1),
        (subclass(), 2, 1),
    ],
)
async def test_the_exception_of_a_block_decides_the_next_attempt(
    local, autojump_clock, error, attempt, seconds
):
    queue = local.queue("jobs")
    await queue.put("item")
    with pytest.raises(type(error)):
        async with queue.take():
            raise error
    began = trio.current_time()
    assert (await finish(queue)).attempt == attempt
    assert round(trio.current_time() - began) == seconds
