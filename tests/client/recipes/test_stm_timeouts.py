"""The client's `timeout` bounds an STM, however many tasks wait for their turn."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.client.interception import intercept
from trioetcd import NoAnswer, open_node
from trioetcd.client.recipes.conflicts import TURN_SECONDS

CALLERS = 30


@pytest.fixture
async def local():
    async with open_node() as node, node.client() as client:
        yield client


def hang_after(client, calls):
    async def call(connection, *arguments):
        nonlocal calls
        calls -= 1
        if calls < 0:
            await trio.sleep_forever()
        return await connection.call(*arguments)

    intercept(client, call)


async def seconds_for_all(functions):
    async def run(function):
        with suppress(NoAnswer):
            await function()

    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        for function in functions:
            nursery.start_soon(run, function)
    return trio.current_time() - began


async def count(stm):
    stm.put("counter", int(await stm.text("counter", "0")) + 1)


@pytest.mark.parametrize("limit", [1, 30])
@pytest.mark.parametrize("is_fenced", [False, True])
async def test_callers_of_one_key_wait_for_one_turn_and_one_request(
    autojump_clock, local, is_fenced, limit
):
    client = local.with_timeout(limit)
    async with local.lock("fence", ttl=600) as lock:
        keys = client.fenced_by(lock) if is_fenced else client
        hang_after(local, 2 * CALLERS)  # each caller has read, and all but one have had a conflict
        seconds = await seconds_for_all([partial(keys.stm, count)] * CALLERS)
    assert seconds == pytest.approx(min(limit, TURN_SECONDS) + limit, abs=0.1)


async def attempts_of_a_crowd(client, seconds, meanwhile=None):
    """Each attempt takes so many seconds, and then awaits `meanwhile`."""
    attempts = 0

    async def slowly(stm):
        nonlocal attempts
        attempts += 1
        await count(stm)
        await trio.sleep(seconds)
        if meanwhile:
            await meanwhile(attempts)

    await seconds_for_all([partial(client.stm, slowly)] * CALLERS)
    assert (await client.get("counter")).text == str(CALLERS)
    return attempts


@pytest.mark.parametrize("limit", [1, 30, None])
async def test_a_line_that_moves_may_take_longer_than_the_timeout(autojump_clock, local, limit):
    assert await attempts_of_a_crowd(local.with_timeout(limit), 0.5) == 2 * CALLERS - 1


async def test_a_line_waits_while_its_first_caller_has_conflicts(autojump_clock, local):
    async def disturb(attempts):
        if CALLERS < attempts <= CALLERS + 5:
            await local.put("counter", await local.text("counter"))

    assert await attempts_of_a_crowd(local.with_timeout(1), 0.5, disturb) == 2 * CALLERS + 4


async def test_callers_that_get_no_turn_in_time_still_succeed(autojump_clock, local):
    assert await attempts_of_a_crowd(local.with_timeout(1), 2) > 2 * CALLERS


async def test_cancelled_callers_leave_the_line(autojump_clock, local):
    async def slowly(stm):
        await count(stm)
        await trio.sleep(1)

    async def impatient():
        with trio.move_on_after(1.5):
            await local.stm(slowly)

    patient = partial(local.stm, slowly)
    assert await seconds_for_all([impatient] * CALLERS + [patient] * 2) < 4
    assert int(await local.text("counter")) in (2, 3)


async def test_the_timeouts_of_concurrent_reads_do_not_add_up(autojump_clock, local):
    async def read_all(stm):
        return await seconds_for_all(partial(stm.get, f"key{n}") for n in range(CALLERS))

    hang_after(local, 0)
    assert await local.with_timeout(1).stm(read_all) == pytest.approx(1, abs=0.1)
