"""`cancel`, and ids that are remembered."""

from datetime import timedelta

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds, crash, drain, fail, finish
from trioetcd import MaybeApplied
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.wire.errors import Status


@pytest.mark.slow
@pytest.mark.parametrize("ordered", [False, True])
async def test_cancel_removes_an_item_wherever_it_waits(client, ordered):
    for make in client.queue, client.namespace("app/").priority_queue:
        queue = make("jobs", retry_delay=100, ordered=ordered)
        for delay, end in (0, None), (100, None), (0, fail), (0.001, fail), (0, crash):
            assert await queue.put("a", id=17, delay=delay)
            if end:
                await end(queue)
            await queue.put("b")
            assert [await queue.cancel(17), await queue.cancel("17")] == [True, False]
            assert await drain(queue) == ["b"]
    assert [kv.key for kv in await client.get_prefix("")] == [b"app/__jobs/00000"]


@pytest.mark.slow
async def test_cancel_leaves_running_finished_and_dead_items(local, autojump_clock):
    queue = local.queue("jobs", max_attempts=1)
    await queue.put("a", id="a", delay=1)
    async with queue.take():
        assert not await queue.cancel("a")
    assert not await queue.cancel("a")
    await queue.put("a", id="a")
    await fail(queue)
    assert (await queue.cancel("a"), await queue.dead_count()) == (False, 1)


async def test_cancelling_a_failed_item_wakes_its_ordered_queue(local, autojump_clock, nursery):
    queue = local.queue("jobs", ordered=True, retry_delay=100)
    await queue.put("a", id="a")
    await queue.put("b")
    await fail(queue)
    nursery.start_soon(finish, queue)
    await trio.sleep(1)
    assert await queue.cancel("a")
    await trio.sleep(0.1)
    assert await queue.length() == 0


async def test_cancel_examines_few_keys_of_a_long_queue(local, autojump_clock, monkeypatch):
    queue, records, examined = local.queue("jobs", retry_delay=200), KeyIndex.records, []
    await queue.put_many(range(300), delay=100)
    await queue.put("", id="failed")
    await fail(queue)
    await queue.put("", id="delayed", delay=200)
    monkeypatch.setattr(
        KeyIndex, "records", lambda index, keys: examined.extend(keys) or records(index, keys)
    )
    assert [await queue.cancel(id) for id in ("failed", "delayed", "x")] == [True, True, False]
    assert len(examined) < 20


async def test_cancel_finds_an_item_that_an_older_worker_has_moved(local, autojump_clock):
    queue = local.queue("jobs")
    await queue.put("a", id="a")
    [before] = await local.get_prefix("__jobs/ids/")
    await fail(queue)
    await local.put(before.key, before.value)
    assert (await queue.cancel("a"), await queue.length()) == (True, 0)


@pytest.mark.quick(2)
@both_kinds
@pytest.mark.parametrize("end", [finish, fail, lambda one: one.get(), lambda one: one.cancel(1)])
async def test_an_id_is_remembered_however_its_item_ends(local, autojump_clock, kind, end):
    queue = getattr(local, kind)("jobs", max_attempts=1)
    await local.txn(then=[await queue.prepare_put("a", id=1, remember=timedelta(seconds=3))])
    await end(queue)
    await trio.sleep(2.9)
    assert [await queue.put("b", id=1), await queue.put("b", id=1, remember=60)] == [False, False]
    await trio.sleep(2)
    assert await queue.put("c", id=1, remember=1)
    await trio.sleep(3)
    assert not await queue.put("d", id=1)
    assert await local.count_prefix("__jobs/used/") == 0


@pytest.mark.slow
async def test_a_put_with_a_remembered_id_is_safe_to_repeat(client, monkeypatch):
    queue, send = client.queue("jobs"), client.txn

    async def lose_response(*request):
        monkeypatch.undo()
        await send(*request)
        raise MaybeApplied(Status.UNAVAILABLE, "lost")

    monkeypatch.setattr(client, "txn", lose_response)
    with pytest.raises(MaybeApplied):
        await queue.put("a", id="a", remember=600)
    assert await drain(queue) == ["a"]
    assert not await queue.put("a", id="a", remember=600)
    assert await client.queues() == []


async def test_wrong_arguments_are_refused(local, autojump_clock):
    for id, remember in (None, 1), (1, -1), (1, True), (1, "1"), (1, 1e12):
        with pytest.raises(ValueError, match="`remember`"):
            await local.queue("jobs").put("a", id=id, remember=remember)
    with pytest.raises(TypeError, match="`id`"):
        await local.queue("jobs").cancel(None)


async def test_remembered_ids_share_a_lease_and_leave_nothing_behind(local, autojump_clock):
    queue = local.queue("jobs")
    await queue.prepare_put("never sent", id="x", remember=600)
    for id in 1, 2, 2, 3:
        await queue.put("a", id=id, remember=2.5)
    assert (len(await local.leases()), await drain(queue)) == (1, ["a"] * 3)
    await trio.sleep(5)
    assert (await local.leases(), await local.count_prefix("")) == ([], 0)
