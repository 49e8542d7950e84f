"""The error of a retried item is stored, as long as that costs little and displaces nothing."""

from contextlib import suppress

import pytest

from tests.client.recipes.queue.conftest import both_kinds, crash, drain, fail, finish, go_key
from trioetcd.client import NotAcquired
from trioetcd.client.recipes.causes import CRASHED, ERROR_CHARACTERS
from trioetcd.client.recipes.queue.protocol.keys import ATTEMPT, CLAIMS, Attempt
from trioetcd.client.recipes.queue.protocol.settlement import KEPT_ERRORS
from trioetcd.wire.errors import RequestTooLarge

pytestmark = pytest.mark.slow
both_orders = pytest.mark.parametrize("ordered", [False, True])


async def errors(client) -> list[str]:
    records = [kv for kv in await client.get_prefix(CLAIMS) if kv.key.endswith(ATTEMPT)]
    return [Attempt.decode(kv).error for kv in records]


async def fail_with(queue, text: str):
    with suppress(ValueError):
        async with queue.take() as job:
            raise ValueError(text)
    return job


@both_kinds
@both_orders
async def test_only_the_latest_error_is_kept_until_the_item_leaves(
    local, autojump_clock, kind, ordered
):
    queue = getattr(local, kind)("jobs", ordered=ordered, retry_delay=60)
    await queue.put("item")
    first = await crash(queue)
    with suppress(NotAcquired):
        await finish(queue, wait=0)
    assert await errors(local) == [CRASHED]
    await fail_with(queue, "é" * 10_000)
    assert await errors(local) == [("ValueError: " + "é" * 10_000)[:ERROR_CHARACTERS]]
    last = await finish(queue)
    assert (last.key, last.attempt, await errors(local)) == (first.key, 3, [])


@both_kinds
async def test_a_backlog_of_failures_keeps_few_errors_and_its_order(local, autojump_clock, kind):
    queue = getattr(local, kind)("jobs", retry_delay=60)
    texts = [str(number) for number in range(KEPT_ERRORS + 5)]
    await queue.put_many(texts)
    for _ in texts:
        await fail(queue)
    assert await errors(local) == ["KeyError: 'broken'"] * KEPT_ERRORS
    assert (await queue.status()).delayed == len(texts)
    assert await drain(queue, wait=100) == texts
    assert await errors(local) == []


async def test_an_item_without_room_for_its_error_is_delayed_as_usual(local, autojump_clock):
    """The sizes lead from an item that cannot move, to one that moves with its error."""
    outcomes = set()
    for spare in range(0, 4000, 500):
        queue = local.queue("jobs", retry_delay=60)
        with suppress(RequestTooLarge):
            await local.put(go_key(1), b"." * ((3 << 19) - spare))  # `put` leaves more space
            await fail_with(queue, "." * ERROR_CHARACTERS)
            assert (await queue.status()).delayed == 1
            outcomes.add((await local.count_prefix("jobs/~retry-"), any(await errors(local))))
            assert (await finish(queue)).attempt == 2
            assert await errors(local) == []
    assert outcomes >= {(1, False), (1, True)}
