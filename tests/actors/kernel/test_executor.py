"""Executors: the same contract from threads and from the simulator's stand-in."""

import threading
from collections.abc import AsyncIterator

import pytest
import trio

from trioetcd.actors.kernel import (
    DedicatedThread,
    Executor,
    InlineExecutor,
    StillRunning,
    ThreadExecutor,
)


@pytest.fixture(params=["inline", "threads", "dedicated"])
async def executor(request: pytest.FixtureRequest) -> AsyncIterator[Executor]:
    if request.param == "inline":
        yield InlineExecutor()
    elif request.param == "threads":
        yield ThreadExecutor(2)
    else:
        async with DedicatedThread("test") as thread:
            yield thread


async def test_work_returns_what_the_function_returns(executor: Executor):
    assert await executor.run(divmod, 7, 2) == (3, 1)


async def test_work_raises_what_the_function_raises(executor: Executor):
    with pytest.raises(ZeroDivisionError):
        await executor.run(divmod, 7, 0)
    assert await executor.run(abs, -1) == 1


async def test_cancelled_work_does_not_begin(executor: Executor):
    ran = []
    with trio.CancelScope() as scope:
        scope.cancel()
        await executor.run(ran.append, 1)
    assert scope.cancelled_caught
    assert ran == []


async def test_a_dedicated_thread_works_in_order():
    order: list[int] = []
    async with DedicatedThread("test") as thread, trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(thread.run, order.append, number)
            await trio.testing.wait_all_tasks_blocked()
    assert order == list(range(20))


async def test_a_function_that_returns_in_time_gives_its_outcome_without_an_await():
    async with DedicatedThread("test") as thread:
        assert thread.run_within(60, threading.current_thread).name == "test"
        with pytest.raises(ZeroDivisionError):
            thread.run_within(60, lambda: 1 / 0)


async def test_a_function_that_hangs_releases_the_event_loop_and_gives_its_outcome_later():
    released = threading.Event()
    async with DedicatedThread("test") as thread:
        with pytest.raises(StillRunning) as returning:
            thread.run_within(0.001, lambda: released.wait() and 7)
        with pytest.raises(StillRunning) as raising:
            thread.run_within(0.001, lambda: 1 / 0)
        released.set()
        assert await returning.value.finish() == 7
        with pytest.raises(ZeroDivisionError):
            await raising.value.finish()


@pytest.mark.filterwarnings("error::pytest.PytestUnhandledThreadExceptionWarning")
def test_a_thread_that_outlasts_its_run_ends_quietly():
    released = threading.Event()

    async def leave_it_behind():
        async with DedicatedThread("test") as executor:
            thread = executor.run_within(60, threading.current_thread)
            with pytest.raises(StillRunning):
                executor.run_within(0.001, released.wait)
        return thread

    thread = trio.run(leave_it_behind, clock=trio.testing.MockClock(autojump_threshold=0))
    assert thread.is_alive()
    released.set()
    thread.join()
