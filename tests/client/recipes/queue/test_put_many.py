"""`put_many`: the order, the limits of a request, and how far a failed call has got."""

from __future__ import annotations

import asyncio
import pickle
from collections import deque
from itertools import count

import pytest

from tests.client.recipes.queue.conftest import both_kinds
from trioetcd import MaybeApplied, NotApplied, aio
from trioetcd.errors import EtcdError, QuotaExceeded
from trioetcd.wire.errors import Status


async def stored(client):
    return [int(kv.value) for kv in await client.get_prefix("jobs/")]


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("delay", [0, 60])
async def test_items_of_any_size_keep_their_order(client, kind, delay):
    queue = getattr(client, kind)("jobs")
    await queue.put(0, delay=delay)
    values = (str(number).ljust(700_000 if number < 4 else 0) for number in range(1, 400))
    assert [await queue.put_many(values, delay=delay), await queue.put_many([])] == [399, 0]
    await queue.put(400, delay=delay)
    assert await stored(client) == list(range(401))
    assert len({kv.mod_revision for kv in await client.get_prefix("jobs/")}) < 10


async def test_a_refusal_stops_at_the_refused_item(local, autojump_clock):
    with pytest.raises(EtcdError, match="the first 2 of 4 items were added"):
        await local.queue("jobs").put_many([0, 1, bytes(2 << 20), 3])
    await local.maintenance.set_quota("jobs/", max_keys=137)
    with pytest.raises(QuotaExceeded) as caught:
        await local.queue("jobs").put_many(range(2, 300))
    assert (caught.value.added, caught.value.in_doubt) == (135, 0)
    assert await stored(local) == list(range(137))


@pytest.mark.parametrize(("kind", "in_doubt"), [(NotApplied, 0), (MaybeApplied, 120)])
async def test_an_outage_says_which_items_are_in_doubt(
    local, autojump_clock, monkeypatch, kind, in_doubt
):
    send, numbers = local.txn, count()

    async def txn(*request):
        if next(numbers) == 1:
            raise kind(Status.UNAVAILABLE, "lost")
        return await send(*request)

    monkeypatch.setattr(local, "txn", txn)
    with pytest.raises(kind) as caught:
        await local.queue("jobs").put_many(range(300))
    assert (await stored(local), caught.value.in_doubt) == (
        list(range(caught.value.added)),
        in_doubt,
    )


@pytest.fixture
def _short_parts(monkeypatch):
    monkeypatch.setattr("trioetcd.client.recipes.queue.producer.READ_AHEAD", 3)


@pytest.mark.usefixtures("_short_parts")
async def test_a_generator_is_written_while_it_is_read(local, autojump_clock):
    queue = local.queue("jobs")
    assert await queue.put_many(iter(range(6))) == 6
    with pytest.raises(TypeError, match="had already added the first 3 items"):
        await queue.put_many(iter([6, 7, 8, 9, None]))
    with pytest.raises(TypeError):
        await queue.put_many(deque([9, 10, 11, 12, None]))
    with pytest.raises(EtcdError, match="the first 4 items were added") as caught:
        await queue.put_many(iter([9, 10, 11, 12, bytes(2 << 20), 13, 14]))
    assert caught.value.added == 4
    assert await stored(local) == list(range(13))


async def test_wrong_values_are_refused_before_any_is_added(local, autojump_clock):
    for values in "abc", b"abc", {"a": 1}, [*range(200), None]:
        with pytest.raises(TypeError):
            await local.queue("jobs").put_many(values)
    assert await local.count("") == 0


@pytest.mark.slow
def test_the_blocking_and_asyncio_clients_have_batches_ids_and_serial_queues(etcd):
    async def main():
        async with aio.open_client(etcd.url) as client:
            queue = client.queue("jobs", serial=True)
            with pytest.raises(EtcdError) as caught:
                await queue.put_many(["c", "d", bytes(1_600_000)])
            assert pickle.loads(pickle.dumps(caught.value)).added == 2
            assert await queue.put("y", id="y", remember=600)
            assert await queue.cancel("x")

    queue = etcd.client.queue("jobs", serial=True)
    assert queue.put_many(iter("a")) == 1
    with pytest.raises(EtcdError) as caught:
        queue.put_many(["b", bytes(1_600_000)])
    assert caught.value.added == 1
    assert queue.put("x", id="x", remember=600)
    asyncio.run(main())
    assert queue.cancel("y")
    assert b"".join(queue.get() for _ in range(queue.length())) == b"abcd"
