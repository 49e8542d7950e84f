"""The shared timers of a port."""

import gc
import random
import weakref
from functools import partial

import pytest
import trio

from trioetcd.wire.port.timers import CALLS_IN_PASS, SPARE_ENTRIES, Timers


@pytest.fixture
async def timers(nursery):
    running = Timers()
    nursery.start_soon(running.run)
    return running


async def test_each_timer_that_is_not_cancelled_fires_once_at_its_deadline(timers, autojump_clock):
    rng, expected, fired = random.Random(1), [], []

    def note(name):
        fired.append((trio.current_time(), name))

    for name in range(5 * SPARE_ENTRIES):
        deadline = trio.current_time() + rng.randrange(100)
        number = timers.call_at(deadline, partial(note, name))
        if rng.random() < 0.8:
            timers.cancel(number)
        else:
            expected.append((deadline, name))
        if rng.random() < 0.02:
            await trio.sleep(1)
    await trio.sleep(101)
    assert fired == sorted(expected)


async def test_a_callback_may_start_and_cancel_timers(timers, autojump_clock):
    fired = []

    def first():
        timers.cancel(second)
        timers.call_at(2, lambda: fired.append(trio.current_time()))

    timers.call_at(1, first)
    second = timers.call_at(1, partial(fired.append, "cancelled"))
    await trio.sleep(5)
    assert fired == [2]


async def test_other_tasks_run_between_timers_that_expire_together(timers):
    fired = []
    for name in range(5 * CALLS_IN_PASS):
        timers.call_at(trio.current_time(), partial(fired.append, name))
    while (before := len(fired)) < 5 * CALLS_IN_PASS:
        await trio.lowlevel.checkpoint()
        assert len(fired) - before <= 2 * CALLS_IN_PASS


async def test_cancelled_timers_keep_no_memory_until_their_deadlines(timers, autojump_clock):
    for _ in range(3 * SPARE_ENTRIES + 100):
        callback = partial(print)
        timers.cancel(timers.call_at(7200, callback))
    reference = weakref.ref(callback)
    del callback
    gc.collect()
    assert reference() is None
    assert len(timers._heap) <= SPARE_ENTRIES
