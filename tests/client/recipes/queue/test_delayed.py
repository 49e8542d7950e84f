"""Delayed items in many priorities come in the right order, and cost a job few calls."""

import random

import pytest
import trio

from tests.client.recipes.queue.conftest import drain, finish
from trioetcd import NodeSettings, open_node
from trioetcd.client.recipes.queue import delayed
from trioetcd.client.transport.endpoints import Endpoints


@pytest.mark.slow
@pytest.mark.parametrize("depth", [1, 8])
async def test_delayed_priorities_cost_a_job_few_calls(local, autojump_clock, monkeypatch, depth):
    monkeypatch.setattr(delayed, "SPARE_KEYS", 2)
    queue = local.priority_queue("jobs")
    for priority in range(60):
        await queue.put_many(["later"] * depth, priority, delay=3600)
    await queue.put_many(["first", "second"], 100)
    assert (await finish(queue)).text == "first"
    calls, call = [], Endpoints.call
    monkeypatch.setattr(Endpoints, "call", lambda *given: calls.append(given[1]) or call(*given))
    assert (await finish(queue)).text == "second"
    assert 0 < sum("KV" in path for path in calls) <= 8


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "max_txn_ops"), [(0, 128), (1, 128), (2, 16)])
async def test_due_items_come_by_priority(autojump_clock, monkeypatch, seed, max_txn_ops):
    monkeypatch.setattr(delayed, "SPARE_KEYS", 0)
    rng = random.Random(seed)
    async with open_node(NodeSettings(max_txn_ops=max_txn_ops)) as node, node.client() as client:
        queue, due = client.priority_queue("jobs"), {round_: [] for round_ in range(12)}
        for round_ in range(5):
            for _ in range(50):
                priority, rounds = rng.randrange(60), rng.choice((0, 1, 2, 7))
                await queue.put(priority, priority, delay=max(100 * rounds - 50, 0))
                due[round_ + rounds].append(priority)
            assert list(map(int, await drain(queue))) == sorted(due[round_])
            await trio.sleep(100)


@pytest.mark.slow
@pytest.mark.parametrize("waiting", range(3, 8))
async def test_a_page_that_ends_within_due_items_skips_none(local, autojump_clock, waiting):
    queue = local.priority_queue("jobs")
    await queue.put_many(["later"] * waiting, 1, delay=3600)
    await queue.put_many(["a", "b"], 2, delay=1)
    await queue.put("c", 3, delay=1)
    await trio.sleep(2)
    async with queue.take() as first, queue.take() as second:
        assert (first.text, second.text) == ("a", "b")


@pytest.mark.slow
async def test_a_waiting_consumer_wakes_for_the_earliest_of_all_priorities(local, autojump_clock):
    queue = local.priority_queue("jobs")
    for priority in range(40):
        await queue.put(priority, priority, delay=1000 - 10 * priority)
    for priority in (39, 38):
        assert (await finish(queue)).text == str(priority)
        assert trio.current_time() == pytest.approx(1000 - 10 * priority, abs=2)
