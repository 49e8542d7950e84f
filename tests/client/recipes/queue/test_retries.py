"""Failed items of queues: delays, attempt numbers, dead letters, and the cost of long queues."""

from datetime import timedelta
from itertools import pairwise

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds, cancel, crash, fail, finish, go_key
from trioetcd import LeaseLost, MaybeApplied, op
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.client import NotAcquired
from trioetcd.client.recipes.queue import search
from trioetcd.client.recipes.queue.protocol.keys import claim_key
from trioetcd.wire.errors import Status
from trioetcd.wire.support.tasks import background_tasks


@pytest.mark.slow
async def test_a_failing_item_becomes_a_dead_letter_and_can_be_requeued(client):
    for make in (client.queue, client.namespace("app/").priority_queue):
        queue = make("jobs", max_attempts=3, retry_delay=0)
        await queue.put(b"bad\n\xff")
        await queue.put("good")
        first = await fail(queue)
        assert (await finish(queue)).text == "good"
        jobs = [first, await crash(queue), await fail(queue)]
        assert [(job.key, job.attempt) for job in jobs] == [(first.key, n) for n in (1, 2, 3)]
        [letter] = await queue.dead_letters()
        assert (letter.value, letter.attempts) == (b"bad\n\xff", 3)
        assert letter.error == "KeyError: 'broken'"
        assert (await queue.length(), await queue.dead_count()) == (0, 1)
        assert [await queue.requeue(letter), await queue.requeue(letter.id)] == [True, False]
        job = await finish(queue)
        assert (job.value, job.attempt) == (letter.value, 1)
    assert [kv.key for kv in await client.get_prefix("")] == [b"app/__jobs/00000"]


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("end", [fail, cancel, crash])
async def test_the_delay_doubles_up_to_its_limit_and_nothing_is_dropped(
    local, autojump_clock, kind, end
):
    queue = getattr(local, kind)("jobs", max_retry_delay=timedelta(seconds=5))
    await queue.put("bad")
    times = []
    for attempt in range(1, 7):
        assert (await end(queue)).attempt == attempt
        times.append(trio.current_time())
        assert await queue.length() == 1
    assert [b - a for a, b in pairwise(times)] == pytest.approx([1, 2, 4, 5, 5], abs=0.1)
    await queue.put("good")
    assert (await finish(queue, wait=0)).text == "good"
    with pytest.raises(NotAcquired):
        await finish(queue, wait=1)


@pytest.mark.slow
@pytest.mark.parametrize(("end", "error"), [(cancel, "cancelled"), (crash, "crashed")])
async def test_a_dead_letter_says_how_its_last_attempt_ended(local, autojump_clock, end, error):
    queue = local.queue("jobs", max_attempts=1)
    await queue.put("bad")
    await end(queue)
    with pytest.raises(NotAcquired):
        await finish(queue, wait=5)
    [letter] = await queue.dead_letters()
    assert error in letter.error


@pytest.mark.slow
async def test_dead_letters_are_paged_and_discarded_and_keep_their_priority(local, autojump_clock):
    queue = local.priority_queue("jobs", max_attempts=1)
    for value in "abc":
        await queue.put(value, 7)
        await fail(queue)
    a, b = await queue.dead_letters(limit=2)
    assert [one.text for one in await queue.dead_letters(after=b)] == ["c"]
    assert [await queue.discard(a), await queue.discard(a)] == [True, False]
    await queue.requeue(b)
    await queue.put("urgent", 6)
    assert [await queue.get(), await queue.get()] == [b"urgent", b"b"]


@pytest.mark.slow
@both_kinds
async def test_a_due_retry_follows_the_items_that_waited_when_it_failed(
    local, autojump_clock, kind
):
    queue = getattr(local, kind)("jobs")
    await queue.put("bad")
    await queue.put("earlier")
    await fail(queue)
    await queue.put("later")
    await trio.sleep(2)
    assert [await queue.get() for _ in range(3)] == [b"earlier", b"bad", b"later"]


@pytest.mark.slow
async def test_a_due_retry_is_found_behind_more_urgent_ones_that_are_not_due(local, autojump_clock):
    queue = local.priority_queue("jobs")
    for priority in (1, 1, 2):
        await queue.put("delayed", priority)
        await fail(local.priority_queue("jobs", retry_delay=100))
    await queue.put("due", 5)
    await fail(queue)
    await queue.put("last", 6)
    await queue.put("first", 4)
    await trio.sleep(2)
    assert [await queue.get(wait=0) for _ in range(3)] == [b"first", b"due", b"last"]


@pytest.mark.slow
async def test_competing_workers_make_each_attempt_once(local, autojump_clock):
    queue, seen = local.queue("jobs", max_attempts=3), []

    async def worker(end):
        while True:
            job = await end(queue)
            seen.append((job.text, job.attempt))

    for value in "abcd":
        await queue.put(value)
    async with background_tasks() as nursery:
        for end in (fail, crash, cancel):
            nursery.start_soon(worker, end)
        await trio.sleep(10)
    assert sorted(seen) == [(value, attempt) for value in "abcd" for attempt in (1, 2, 3)]
    assert await queue.dead_count() == await local.count_prefix("") == 4


async def test_a_retry_does_not_overwrite_a_new_item_with_its_key(local, autojump_clock):
    queue = local.queue("jobs", retry_delay=0)
    await local.put(go_key(1), "old")
    await fail(queue)
    await local.put(go_key(1), "new")
    jobs = [await fail(queue), await finish(queue), await finish(queue)]
    assert [(job.text, job.attempt) for job in jobs] == [("old", 2), ("new", 1), ("old", 3)]


@pytest.mark.slow
async def test_a_new_item_does_not_inherit_the_attempts_of_a_deleted_one(local, autojump_clock):
    queue = local.queue("jobs", max_attempts=1)
    await local.put(go_key(1), "old")
    await crash(queue)
    await local.delete(go_key(1))
    await local.put(go_key(1), "new")
    assert (await finish(queue, wait=0)).attempt == 1
    assert await local.count_prefix("") == 0


@pytest.mark.slow
async def test_a_claim_without_a_response_costs_no_attempt(local, autojump_clock, monkeypatch):
    queue, send = local.queue("jobs", max_attempts=1), local.txn
    await queue.put("a")

    async def txn(when=(), then=(), otherwise=()):
        done = await send(when, then, otherwise)
        if when:
            monkeypatch.undo()
            raise MaybeApplied(Status.UNAVAILABLE, "lost")
        return done

    monkeypatch.setattr(local, "txn", txn)
    assert (await finish(queue, wait=0)).attempt == 1


@pytest.mark.slow
async def test_items_with_unordered_keys_are_taken_by_age(local, autojump_clock, monkeypatch):
    monkeypatch.setattr(search, "SORTED_KEYS", 4)
    queue = local.queue("jobs")
    for number in range(12):
        await (local.put(go_key(99 - number), number) if number % 4 else queue.put(number))
    async with queue.take() as first, queue.take() as second:
        await local.put(go_key(97), 12)  # item 2 is written again, so it is the youngest
        rest = [int(await queue.get()) for _ in range(10)]
    assert [int(first.text), int(second.text), *rest] == [0, 1, *range(3, 13)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "pattern"),
    [
        ("queue", "~seq-{:016x}-00000000"),
        ("queue", "17{:017d}"),
        ("queue", "~retry-00000-99999999999999-1-{}"),
        ("queue", "~retry-00000-00000000000000-1-{}"),
        ("priority_queue", "00000/{:016d}"),
    ],
)
async def test_the_server_examines_few_keys_of_a_long_queue(
    local, autojump_clock, monkeypatch, kind, pattern
):
    for batch in range(10):
        names = (pattern.format(100 * batch + number) for number in range(100))
        await local.txn(then=[op.put(f"jobs/{name}", "") for name in names])
    make, records, examined = getattr(local, kind), KeyIndex.records, []
    await make("jobs").put("a")
    await make("jobs").put("b")
    await finish(make("jobs"))
    monkeypatch.setattr(
        KeyIndex, "records", lambda index, keys: examined.extend(keys) or records(index, keys)
    )
    await finish(make("jobs"))
    assert 0 < len(examined) < 20


@pytest.mark.slow
async def test_a_longer_queue_of_unordered_keys_is_not_sorted_more_often(
    local, autojump_clock, monkeypatch
):
    monkeypatch.setattr(search, "SORTED_KEYS", 2)
    await local.txn(then=[op.put(go_key(number), "") for number in range(128)])
    send, orders = local.range, []

    def recorded(*arguments, **named):
        orders.append(named.get("order_by"))
        return send(*arguments, **named)

    monkeypatch.setattr(local, "range", recorded)
    for _ in range(128 // 32):
        await local.queue("jobs").get()
    assert orders.count("mod") == 1


@pytest.mark.parametrize(
    "given",
    [{"max_attempts": 0}, {"max_attempts": "3"}, {"retry_delay": -1}, {"max_retry_delay": None}],
)
async def test_a_wrong_policy_is_refused_at_once(local, autojump_clock, given):
    with pytest.raises(ValueError, match=next(iter(given))):
        local.queue("jobs", **given)


async def test_a_claim_without_a_response_does_not_adopt_that_of_another_worker(
    local, autojump_clock, monkeypatch
):
    queue, send = local.queue("jobs"), local.txn
    await queue.put("a")
    await queue.put("b")
    contested = (await local.get_prefix("jobs/"))[0].key

    async def txn(when=(), then=(), otherwise=()):
        if not when:
            return await send(when, then, otherwise)
        monkeypatch.undo()
        await local.put(claim_key(contested), "", lease=rival)
        raise MaybeApplied(Status.UNAVAILABLE, "lost")

    async with local.lease(60) as rival:
        monkeypatch.setattr(local, "txn", txn)
        assert (await finish(queue, wait=0)).text == "b"


@pytest.mark.parametrize("is_claimed_again", [False, True])
async def test_a_worker_that_has_lost_its_claim_does_not_remove_the_item(
    local, autojump_clock, monkeypatch, is_claimed_again
):
    queue, send = local.queue("jobs"), local.txn
    await queue.put("a")
    claim = claim_key((await local.get_prefix("jobs/"))[0].key)

    async def delayed_txn(when, then, otherwise):
        monkeypatch.undo()
        await local.delete(claim)
        if is_claimed_again:
            await local.put(claim, "")
        return await send(when, then, otherwise)

    with pytest.raises(LeaseLost):
        async with queue.take():
            monkeypatch.setattr(local, "txn", delayed_txn)
    assert await queue.length() == 1
