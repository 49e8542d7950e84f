"""Workers that share a queue: the cost of an item, dead workers, outages and cancellation."""

from collections import Counter

import pytest
import trio

from tests.client.conftest import cut_off, restored_store
from tests.client.recipes.queue.conftest import drain, finish, go_key
from tests.seams import open_node
from trioetcd import MaybeApplied, op
from trioetcd.client import NoAnswer
from trioetcd.client.kv import KV
from trioetcd.client.recipes.queue.protocol.actions import Sleep
from trioetcd.client.recipes.queue.protocol.line import LINE_TTL, Ticket
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.wire.errors import Status
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow
all_ways = pytest.mark.parametrize("way", ["get", "take", "run_worker"])


async def consume(queue, way, done):
    async def note(job):
        done.append(job.text)

    if way == "run_worker":
        queue.run_worker(note, concurrency=2)
        await trio.sleep_forever()
    while True:
        done.append((await queue.get()).decode() if way == "get" else (await finish(queue)).text)


@pytest.fixture
def requests(monkeypatch):
    """Counts the calls and streams of all clients."""
    counts = Counter()

    def counting(name):
        send = getattr(Endpoints, name)

        def counted(self, path, *arguments, **named):
            counts[path] += 1
            return send(self, path, *arguments, **named)

        monkeypatch.setattr(Endpoints, name, counted)

    counting("call")
    counting("open_stream")
    return counts


@all_ways
@pytest.mark.parametrize("is_backlog", [False, True])
async def test_the_cost_of_an_item_does_not_depend_on_the_workers(
    autojump_clock, requests, way, is_backlog
):
    async def work(node, done):
        async with node.client() as client:
            await consume(client.queue("jobs"), way, done)

    async def total(workers, count):
        items, done = [str(number) for number in range(count)], []
        async with open_node() as node, node.client() as client, background_tasks() as nursery:
            for _ in range(0 if is_backlog else workers):
                nursery.start_soon(work, node, done)
            await trio.sleep(1)
            requests.clear()
            for item in items:
                await client.queue("jobs").put(item)
                await trio.sleep(0.01)
            for _ in range(workers if is_backlog else 0):
                nursery.start_soon(work, node, done)
            await trio.sleep(0.5)
            assert sorted(done) == sorted(items)
            return requests.total()

    async def cost(workers):
        """The difference between two backlogs leaves out what the workers need to start."""
        if is_backlog:
            return await total(workers, 220) - await total(workers, 100)
        return await total(workers, 20)

    assert await cost(16) < 1.3 * await cost(2)


@pytest.fixture
def slow_transactions(monkeypatch):
    send = KV.txn

    async def delayed(*arguments, **named):
        await trio.sleep(0.2)
        return await send(*arguments, **named)

    monkeypatch.setattr(KV, "txn", delayed)


@all_ways
async def test_the_line_of_a_backlog_lasts_until_a_worker_dies(
    autojump_clock, slow_transactions, way
):
    """On an overloaded server, forming a new line takes about as long as its lease lasts."""

    async def work(node):
        async with node.client() as client:
            await consume(client.queue("jobs"), way, [])

    async with open_node() as node, node.client() as client, background_tasks() as nursery:
        for number in range(600):
            await client.put(f"jobs/~seq-{number:016x}-00000000", "")
        for _ in range(4):
            nursery.start_soon(work, node)
        await trio.sleep(2 * LINE_TTL)
        tickets = await client.watch(prefix="__claims/jobs/~ticket-", deletes=False).once()
        await trio.sleep(2 * LINE_TTL)
        await client.put("__claims/jobs/~ticket-dead", 1, lease=tickets.events[0].kv.lease_id)
        await trio.sleep(LINE_TTL + 1)
        assert await client.get("__claims/jobs/~ticket-dead") is None
        assert await client.queue("jobs").length()


@all_ways
async def test_any_number_of_frozen_workers_delay_an_item_only_briefly(
    local, autojump_clock, monkeypatch, way
):
    queue, done = local.queue("jobs"), []
    async with background_tasks() as nursery:
        with monkeypatch.context() as frozen:
            frozen.setattr(Ticket, "wait", lambda *_: Sleep())
            for _ in range(10):
                nursery.start_soon(finish, queue)
            await trio.sleep(0.01)
        await queue.put("at once")
        assert await drain(queue) == ["at once"]
        nursery.start_soon(consume, queue, way, done)
        await trio.sleep(0.01)
        await queue.put("a")
        await queue.put("b")
        await trio.sleep(LINE_TTL + 0.1)
        assert done == ["a", "b"]


async def test_a_sole_consumer_keeps_the_order_behind_the_ticket_of_its_killed_predecessor(
    local, autojump_clock, nursery
):
    async def produce():
        await trio.sleep(0.1)
        for text in "ab":
            await local.queue("jobs").put(text)

    await local.put("__claims/jobs/~ticket-dead", 1, lease=await local.grant_lease(LINE_TTL))
    nursery.start_soon(produce)
    assert await drain(local.queue("jobs"), wait=0.5) == ["a", "b"]


async def test_idle_workers_write_nothing_and_leave_nothing_behind(local, autojump_clock):
    async with background_tasks() as nursery:
        for _ in range(5):
            nursery.start_soon(finish, local.queue("jobs"))
        await trio.sleep(1)
        before = await local.get_prefix("")
        await trio.sleep(20)
        assert await local.get_prefix("") == before
    assert (await local.count_prefix(""), await local.leases()) == (0, [])


@all_ways
@pytest.mark.parametrize("begins_in_outage", [False, True])
async def test_an_idle_worker_waits_through_an_outage(autojump_clock, way, begins_in_outage):
    async with cut_off() as (direct, client, served), background_tasks() as nursery:
        queue, done = client.with_timeout(5).queue("jobs"), []
        async with served():
            await drain(queue)
            if not begins_in_outage:
                nursery.start_soon(consume, queue, way, done)
                await trio.sleep(1)
        if begins_in_outage:
            nursery.start_soon(consume, queue, way, done)
        await trio.sleep(100)
        await direct.compact((await direct.put(go_key(1), "after")).revision)
        async with served():
            await trio.sleep(10)
        assert done == ["after"]


async def test_waiting_workers_continue_after_a_restore_to_a_lower_revision(autojump_clock):
    async with restored_store() as (_, direct, client, restore):
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                for _ in range(3):
                    nursery.start_soon(finish, client.queue("jobs"))
                await trio.sleep(1)
                await restore()
                for value in "abc":
                    await direct.queue("jobs").put(value)
        assert await direct.queue("jobs").length() == 0


@pytest.mark.parametrize("value", [b"", b"\xff", b"[]", b"999999", b'{"number": "x"}'])
async def test_tickets_and_records_that_no_worker_wrote_are_ignored(local, autojump_clock, value):
    done = []
    await local.put("__claims/jobs/~ticket-1", 1)
    await local.put("__claims/jobs/~ticket-2", value, ttl=60)
    async with background_tasks() as nursery:
        nursery.start_soon(consume, local.queue("jobs"), "take", done)
        await trio.sleep(1)
        await local.txn(
            then=[op.put(go_key(1), "a"), op.put(f"__claims/{go_key(1)}~attempt", value)]
        )
        await trio.sleep(0.1)
    assert done == ["a"]


async def test_a_wrong_address_and_a_limited_wait_end_with_an_error(autojump_clock):
    async with cut_off() as (_, client, served):
        queue = client.with_timeout(5).queue("jobs")
        with trio.fail_after(10), pytest.raises(NoAnswer):
            await finish(queue)
        async with served():
            await drain(queue)
        with trio.fail_after(30), pytest.raises(NoAnswer):
            await finish(queue, wait=20)


@pytest.mark.parametrize("fault", ["lost request", "lost response", "cancellation"])
@pytest.mark.parametrize("faulty", range(4))
async def test_a_fault_in_any_transaction_neither_repeats_nor_buries_an_item(
    local, autojump_clock, monkeypatch, fault, faulty
):
    queue, send, numbers, runs = local.queue("jobs", max_attempts=1), local.txn, iter(range(99)), []
    await queue.put("a")

    async def txn(*arguments, **named):
        if next(numbers) != faulty:
            return await send(*arguments, **named)
        if fault != "lost request":
            await send(*arguments, **named)
        if fault == "cancellation":
            scope.cancel()
            await trio.lowlevel.checkpoint()
        raise MaybeApplied(Status.UNAVAILABLE, "lost")

    monkeypatch.setattr(local, "txn", txn)
    with trio.CancelScope() as scope:
        async with queue.take() as job:
            runs.append(job.text)
    assert runs + await drain(queue, wait=3) == ["a"]
    assert await queue.length() == await queue.dead_count() == 0
