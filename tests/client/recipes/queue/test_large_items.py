"""Every item that a queue accepts can become a dead letter, and no item blocks it by its size."""

from contextlib import asynccontextmanager, suppress

import pytest

from tests.client.recipes.queue.conftest import both_kinds, crash, drain, fail, finish, go_key
from trioetcd import DoNotRetry, NodeSettings, op, open_node
from trioetcd.client import NotAcquired
from trioetcd.errors import RequestTooLarge

pytestmark = pytest.mark.slow
LIMIT = 20_000
DEFAULT_LIMIT = 3 << 19
HEADROOM = 3000  # that the manual asks for


@asynccontextmanager
async def limited_client(limit: int = LIMIT, **options):
    settings = NodeSettings(max_request_bytes=limit, **options)
    async with open_node(settings) as node, node.client() as client:
        yield client


async def put_largest(queue, add, limit: int = LIMIT) -> bytes:
    """Leave the queue with one item, the largest that `add` accepts."""
    fits, too_large = 0, limit
    while too_large - fits > 1:
        size = (fits + too_large) // 2
        try:
            await add(bytes(size))
        except RequestTooLarge:
            too_large = size
            assert await queue.length() == 0
        else:
            fits = size
            await queue.get()
    fits -= 20  # the revision in a priority queue's keys may have got another digit
    await add(bytes(fits))
    return bytes(fits)


async def refuse(queue, why: str = "no") -> None:
    with suppress(DoNotRetry):
        async with queue.take():
            raise DoNotRetry(why)


@both_kinds
@pytest.mark.parametrize("way", ["put", "id", "delay", "put_many", "prepare_put", "prepare_id"])
@pytest.mark.parametrize("name", ["q", "long" * 50])
@pytest.mark.parametrize("serial", [False, True])
async def test_the_largest_item_becomes_a_dead_letter_and_can_be_requeued(
    autojump_clock, kind, way, name, serial
):
    async with limited_client() as cluster:
        client = cluster.namespace(f"{name}/")
        queue = getattr(client, kind)(name, serial=serial)

        async def add(value):
            if way == "prepare_put":
                await client.txn(then=[await queue.prepare_put(value)])
            elif way == "prepare_id":
                await client.txn(then=[await queue.prepare_put(value, id=1)])
            elif way == "put_many":
                await queue.put_many([value])
            else:
                await queue.put(value, **{} if way == "put" else {way: 1})

        value = await put_largest(queue, add)
        await fail(queue)
        await refuse(queue, "x" * 400)
        [letter] = await queue.dead_letters()
        assert (letter.value, letter.attempts, letter.error[-400:]) == (value, 2, "x" * 400)
        assert await queue.requeue(letter)
        assert (await finish(queue)).value == value


@pytest.mark.parametrize("limit", [4096, LIMIT])
@pytest.mark.parametrize("character", ["é", "\0", "😀", '"'])
async def test_an_error_is_shortened_only_if_its_letter_does_not_fit(
    autojump_clock, limit, character
):
    async with limited_client(limit) as client:
        queue = client.queue("jobs")
        value = await put_largest(queue, queue.put, limit)
        await refuse(queue, character * 1000)
        await queue.put("small")
        await refuse(queue, character * 200)
        large, small = await queue.dead_letters()
    assert (large.value, large.error[-30:]) == (value, character * 30)
    assert small.error.endswith(character * 200)


async def test_the_largest_item_becomes_a_dead_letter_after_crashes(autojump_clock):
    async with limited_client() as client:
        queue = client.queue("jobs", max_attempts=2)
        await put_largest(queue, queue.put)
        for _ in range(2):
            await crash(queue)
        assert (await drain(queue, wait=5), await queue.dead_count()) == ([], 1)


async def test_the_default_limit_leaves_the_documented_headroom(client):
    queue = client.queue("jobs")
    with pytest.raises(RequestTooLarge, match="dead letter"):
        await queue.put(bytes(DEFAULT_LIMIT - 1000))
    await queue.put(bytes(DEFAULT_LIMIT - HEADROOM), id="largest")
    await refuse(queue)
    assert (await queue.length(), await queue.dead_count()) == (0, 1)


@pytest.mark.parametrize(
    ("options", "operations"), [({}, 127), ({"id": 1}, 126), ({"id": 1, "remember": 60}, 125)]
)
async def test_the_size_of_an_item_does_not_limit_the_operations_of_its_transaction(
    client, options, operations
):
    add = await client.queue("jobs").prepare_put(bytes(5000), **options)
    others = [op.put(f"orders/{number}", "") for number in range(operations - 1)]
    assert (await client.txn(then=[add, *others])).results[0]


async def test_only_its_own_id_keeps_a_large_item_out(client):
    queue, value = client.namespace("app/").queue("jobs"), bytes(5000)
    for number in range(20):
        assert await queue.put(value, id=number, remember=60)
    assert not await queue.put(value, id=0)
    assert len(await drain(queue)) == 20
    assert not await queue.put(value, id=0)
    assert await queue.put(value, id=20)
    assert not await queue.put(value, id=20)


async def test_put_many_stops_at_the_item_that_is_too_large(autojump_clock):
    async with limited_client() as client:
        queue = client.queue("jobs")
        with pytest.raises(RequestTooLarge) as caught:
            await queue.put_many([*["a" * 2000] * 30, bytes(LIMIT - 1000), "b"])
        assert (caught.value.added, await queue.length()) == (30, 30)


@pytest.mark.parametrize("order", [{}, {"ordered": True}, {"serial": True}])
@pytest.mark.parametrize("end", [refuse, fail])
async def test_a_larger_item_of_another_producer_neither_runs_again_nor_blocks(
    autojump_clock, caplog, order, end
):
    async with limited_client() as client:
        queue = client.queue("jobs", max_attempts=1 if end is fail else None, **order)
        await client.put(go_key(1), bytes(LIMIT - 100))
        await queue.put("next")
        await end(queue)
        assert await drain(queue, wait=100) == ["next"]
        assert caplog.text.count("too large to become a dead letter") == 2  # once a minute
        assert await queue.length() == 1
        await client.delete(go_key(1))
        assert (await drain(queue), await client.count_prefix("")) == ([], 0)


async def test_a_higher_limit_lets_such_an_item_become_a_dead_letter(autojump_clock, tmp_path):
    async with limited_client(data_dir=tmp_path) as client:
        await client.put(go_key(1), bytes(LIMIT - 100))
        await refuse(client.queue("jobs"))
    async with limited_client(2 * LIMIT, data_dir=tmp_path) as client:
        queue = client.queue("jobs")
        with pytest.raises(NotAcquired):
            await finish(queue, wait=100)
        assert (await queue.length(), await queue.dead_count()) == (0, 1)


async def test_a_larger_item_of_another_producer_is_retried_in_its_place(autojump_clock):
    async with limited_client() as client:
        queue = client.queue("jobs")
        await client.put(go_key(1), bytes(LIMIT - 100))
        await queue.put("next")
        await fail(queue)
        assert (await finish(queue)).text == "next"
        assert (await finish(queue)).attempt == 2
