"""Delayed items, ids, transactional puts, ordered queues, and the status of a queue."""

from datetime import timedelta
from math import inf, nan
from uuid import UUID

import pytest
import trio

from tests.client.recipes.queue.conftest import (
    both_kinds,
    cancel,
    crash,
    drain,
    fail,
    finish,
    go_key,
)
from trioetcd import op
from trioetcd.client import NotAcquired
from trioetcd.client.recipes.queue import status


@both_kinds
async def test_a_delayed_item_arrives_on_time_as_a_first_attempt(local, autojump_clock, kind):
    queue, began = getattr(local, kind)("jobs"), trio.current_time()
    await queue.put("late", delay=timedelta(seconds=3))
    await queue.put("soon", delay=1)
    await queue.put("now")
    for text, seconds in (("now", 0), ("soon", 1), ("late", 3)):
        job = await finish(queue)
        assert (job.text, job.attempt) == (text, 1)
        assert trio.current_time() - began == pytest.approx(seconds, abs=0.05)


@pytest.mark.slow
@both_kinds
async def test_an_id_is_in_use_exactly_while_its_item_is_queued(local, autojump_clock, kind):
    queue = getattr(local.namespace("app/"), kind)("jobs", max_attempts=2)

    async def put(**options):
        return await queue.put("a", id="order/17\n", **options)

    assert [await put(delay=1), await put()] == [True, False]
    await fail(queue)
    assert not await put()
    async with queue.take():
        assert not await put()
    assert [await put(), await put(delay=1)] == [True, False]
    await queue.get()
    assert await local.count_prefix("app/__jobs/ids/") == 0
    assert await put()
    await crash(queue)
    await fail(queue)
    assert (await queue.dead_count(), await local.count_prefix("app/__jobs/ids/")) == (1, 0)
    assert await put()
    await local.delete_prefix("app/jobs/")
    assert await put()


@pytest.mark.slow
async def test_concurrent_puts_with_one_id_add_one_item(client):
    queue = client.queue("jobs")

    async def put():
        await queue.put("a", id=bytes(100_000))

    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(put)
    assert await drain(queue) == ["a"]
    assert await client.count_prefix("") == 0


@pytest.mark.slow
async def test_items_are_added_in_order_if_and_only_if_their_transaction_succeeds(client):
    shop = client.namespace("shop/")
    for queue in (shop.queue("plain"), shop.priority_queue("ranked")):
        await shop.delete("order")
        await queue.put("first", id="c")
        for values in ("abcdef", "xyz"):
            puts = [await queue.prepare_put(value, id=value) for value in values]
            await shop.txn([op.key("order").is_absent], [op.put("order", values), *puts])
        assert await drain(queue) == ["first", *"abdef"]


async def test_an_stm_adds_the_item_of_its_last_attempt(local, autojump_clock):
    queue = local.queue("jobs")

    async def sell(stm):
        stock = await stm.text("stock", "none")
        stm.add(await queue.prepare_put(stock))
        if stock == "none":
            await local.put("stock", 3)

    await local.stm(sell)
    assert await local.queues() == ["jobs"]
    assert await drain(queue) == ["3"]


async def test_ids_and_durations_may_have_the_usual_types(local, autojump_clock):
    queue, second = local.queue("jobs"), timedelta(seconds=1)
    for given in (0, UUID(int=1)):
        assert await queue.put("a", id=given, delay=-second)
        assert not await queue.put("b", id=str(given))
    assert (await finish(queue, ttl=7 * second, wait=0 * second)).lease.ttl == 7
    assert await queue.get(wait=second) == b"a"
    assert queue.run_worker(print, ttl=second).is_running


async def test_a_prepared_put_without_await_is_explained(local, autojump_clock):
    prepared = local.queue("jobs").prepare_put("a")
    with pytest.raises(TypeError, match="needs an `await`"):
        await local.txn(then=[prepared])
    prepared.close()


async def test_wrong_arguments_of_a_put_are_refused(local, autojump_clock):
    delays = [{"delay": delay} for delay in (inf, nan, "1", 1e12)]
    for given in (*delays, {"id": ""}, {"id": 1.5}, {"id": True}):
        with pytest.raises((TypeError, ValueError), match=f"`{next(iter(given))}`"):
            await local.queue("jobs").put("a", **given)
    assert await local.count_prefix("") == 0


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("end", [fail, cancel, crash])
async def test_a_failed_item_of_an_ordered_queue_is_not_overtaken(local, autojump_clock, kind, end):
    queue = getattr(local, kind)("jobs", ordered=True, max_attempts=3, retry_delay=2)
    await queue.put("delayed", delay=1)
    await queue.put("a")
    await queue.put("b")
    began, jobs = trio.current_time(), [await end(queue)]
    for attempt in (finish(queue, wait=1.5), queue.get(wait=0)):
        with pytest.raises(NotAcquired):
            await attempt
    jobs += [await end(queue), await end(queue)]
    assert [(job.text, job.attempt) for job in jobs] == [("a", 1), ("a", 2), ("a", 3)]
    assert trio.current_time() - began == pytest.approx(2 + 4, abs=0.1)
    assert await drain(queue) == ["delayed", "b"]


async def test_a_failure_voids_the_claims_that_would_overtake_it(
    local, autojump_clock, monkeypatch
):
    queue, send = local.queue("jobs", ordered=True), local.txn
    await queue.put("a")
    await queue.put("b")

    async def late_claim(when, *branches):
        await trio.sleep(0.5 if when else 0)
        return await send(when, *branches)

    async def second_worker():
        assert (await finish(queue)).text == "a"

    async with trio.open_nursery() as nursery:
        with trio.move_on_after(0.2):
            async with queue.take():
                monkeypatch.setattr(local, "txn", late_claim)
                nursery.start_soon(second_worker)
                await trio.sleep_forever()


@pytest.mark.slow
async def test_the_status_counts_each_item_once(client):
    for kind in ("queue", "priority_queue"):
        make = getattr(client, kind)
        for number in range(20):
            priority = [number // 6] if kind == "priority_queue" else []
            await make(kind).put("a", *priority)
            await make(kind).put("later", *priority, delay=300)
        await fail(make(kind, max_attempts=1))
        await fail(make(kind, retry_delay=0))
        await fail(make(kind, retry_delay=300))
        await fail(make(kind, retry_delay=300, ordered=True))
        async with make(kind).take():
            found = await client.queue(kind).status()
        assert (found.waiting, found.running, found.delayed, found.dead) == (16, 1, 22, 1)
        assert (found.name, found.has_priorities) == (kind, kind == "priority_queue")


async def test_the_age_is_that_of_the_item_that_has_waited_longest(local, autojump_clock):
    queue = local.priority_queue("jobs")
    await queue.put("delayed", 5, delay=2)
    assert (await queue.status()).oldest_age is None
    await trio.sleep(3)
    assert (await queue.status()).oldest_age == pytest.approx(1, abs=0.05)
    await queue.get()
    await queue.put("starved", 9)
    await trio.sleep(2)
    for _ in range(8):
        await queue.put("urgent", 1)
    assert (await local.queue("jobs").status()).oldest_age == pytest.approx(2, abs=0.05)
    written = await local.put(go_key(1, "plain"), "")
    found = await local.queue("plain").status()
    assert (found.waiting, found.oldest_age, found.oldest_revision) == (1, None, written.revision)


@pytest.mark.slow
async def test_queues_are_listed_while_they_are_in_use(local, autojump_clock, monkeypatch):
    monkeypatch.setattr(status, "PAGE_KEYS", 2)
    await local.put("__other/key", "")
    await local.namespace("app/").queue("inside").put("a")
    await local.priority_queue("a/b").put("a")
    for name, end in (("drained", finish), *[("dead", fail)] * 3):
        await local.queue(name).put("a")
        await end(local.queue(name, max_attempts=1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(local.queue("idle").get)
        await trio.sleep(0.1)
        assert await local.queues() == ["a/b", "dead", "idle"]
        nursery.cancel_scope.cancel()
    assert await local.namespace("app/").queues() == ["inside"]
