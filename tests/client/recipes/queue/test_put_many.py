"""`put_many`: the order, the limits of a request, and how far a failed call has got."""

import asyncio
import pickle
import time
from collections import deque
from contextlib import suppress
from contextvars import ContextVar
from itertools import count

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds
from trioetcd import LeaseLost, MaybeApplied, NotApplied, aio, blocking, open_client
from trioetcd.client import value_stream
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
    take_time(monkeypatch, 0)
    monkeypatch.setattr(value_stream, "WHOLE_BYTES", 3 * value_stream.OVERHEAD_BYTES)
    monkeypatch.setattr(value_stream, "PART_VALUES", 3)


def take_time(monkeypatch, seconds):
    """Let every value seem to take so long."""
    monkeypatch.setattr(value_stream, "steady_seconds", count(step=seconds).__next__)


@pytest.fixture(params=["long", "slow"])
def _streamed(request, monkeypatch):
    if request.param == "long":
        request.getfixturevalue("_short_parts")
    else:
        monkeypatch.setattr(value_stream, "PART_SECONDS", value_stream.WHOLE_SECONDS)
        take_time(monkeypatch, 0.4)


@pytest.mark.usefixtures("_streamed")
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
    assert await local.count_prefix("") == 0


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


@both_kinds
@pytest.mark.parametrize("view", [lambda users: users, lambda users: (one for one in users)])
def test_other_tasks_cannot_change_the_values(etcd, monkeypatch, kind, view):
    async def put(client, call_soon):
        users = list(range(10))
        call_soon(users.clear)
        assert await getattr(client, kind)("jobs").put_many(values=view(users)) == 10

    async def in_asyncio():
        async with aio.open_client(etcd.url) as client:
            await put(client, asyncio.get_running_loop().call_soon)

    monkeypatch.setattr(value_stream, "PART_VALUES", 3)
    etcd.run(lambda client: put(client, trio.lowlevel.current_trio_token().run_sync_soon))
    asyncio.run(in_asyncio())
    assert etcd.run(stored) == 2 * list(range(10))


@pytest.mark.usefixtures("_streamed")
@pytest.mark.parametrize(("good", "added"), [(2, 0), (7, 6)])
@pytest.mark.parametrize("kind", [TypeError, MaybeApplied])
def test_an_error_from_the_values_says_how_many_were_added(etcd, good, added, kind):
    def values():
        yield from range(good)
        if kind is MaybeApplied:  # as from a call that the generator makes
            raise MaybeApplied(Status.UNAVAILABLE, "lost")
        yield None

    def put(client):
        return client.queue("jobs").put_many(values())

    async def in_asyncio():
        async with aio.open_client(etcd.url) as client:
            await put(client)

    for call in lambda: put(etcd.client), lambda: etcd.run(put), lambda: asyncio.run(in_asyncio()):
        with pytest.raises(kind) as caught:
            call()
        assert (caught.value.added, caught.value.in_doubt) == (added, 0)
        assert etcd.client.delete_prefix("jobs/").count == added


@pytest.mark.slow
@pytest.mark.usefixtures("_short_parts")
@pytest.mark.parametrize("kind", [LeaseLost, RuntimeError])
def test_an_interrupted_blocking_call_says_how_many_were_added(etcd, kind):
    def values(lease):
        yield from range(6)
        if kind is LeaseLost:
            lease._lose("paused")
        else:
            client.close()
        yield from count()

    with blocking.open_client(etcd.url) as client, suppress(kind), client.lease(60) as lease:
        queue = client.queue("jobs")
        with pytest.raises(kind) as caught:
            queue.put_many(values(lease))
        with pytest.raises(kind) as refused:
            queue.put_many(["late"])
    error = caught.value
    assert 6 <= error.added <= etcd.client.count_prefix("jobs/") <= error.added + error.in_doubt
    assert refused.value.added == 0


@pytest.mark.parametrize(("per_second", "read_ahead"), [(8, 8), (8192, 8192), (16_384, 49_152)])
def test_a_fast_generator_is_read_ahead_for_longer(monkeypatch, per_second, read_ahead):
    take_time(monkeypatch, 1 / per_second)
    with value_stream.open_values(count()) as stream:
        assert stream.count == read_ahead


@pytest.mark.realtime
@pytest.mark.parametrize("library", ["trio", "asyncio"])
def test_a_slow_generator_does_not_cost_the_callers_lock(etcd, library):
    def values():
        for number in range(65):
            time.sleep(0.1)
            yield number

    async def put(client):
        async with client.lock("producer", ttl=6):
            await client.queue("jobs").put_many(values())

    async def in_asyncio():
        async with aio.open_client(etcd.url) as client:
            await put(client)

    async def in_trio():
        async with open_client(etcd.url) as client:
            await put(client)

    trio.run(in_trio) if library == "trio" else asyncio.run(in_asyncio())
    assert etcd.run(stored) == list(range(65))


@pytest.mark.parametrize("seconds", [0.0, 3.0])
async def test_other_tasks_get_time_only_between_slow_reads(seconds, monkeypatch, autojump_clock):
    def values():
        for number in range(3):
            times.append(trio.current_time())
            yield number

    times = []
    monkeypatch.setattr(value_stream, "steady_seconds", lambda: len(times) * seconds)
    monkeypatch.setattr(value_stream, "WHOLE_BYTES", 1)
    with value_stream.open_values(values()) as stream:
        while await stream.next_part():
            pass
    assert times == pytest.approx([0, seconds / 20, seconds / 10])


@pytest.mark.usefixtures("_streamed")
@pytest.mark.parametrize("library", ["trio", "asyncio", "blocking"])
@pytest.mark.parametrize("is_begun", [False, True])
def test_a_generator_is_read_in_the_callers_context(etcd, library, is_begun):
    tenant = ContextVar("tenant", default="nobody")

    def values():
        token = tenant.set("north")
        for number in range(10):
            assert tenant.get() == "north"
            yield number
        tenant.reset(token)

    def generator():
        made = values()
        if is_begun:
            next(made)
        return made

    async def put(client):
        return await client.queue("jobs").put_many(generator()), tenant.get()

    async def in_asyncio():
        async with aio.open_client(etcd.url) as client:
            return await put(client)

    if library == "blocking":
        result = etcd.client.queue("jobs").put_many(generator()), tenant.get()
    else:
        result = etcd.run(put) if library == "trio" else asyncio.run(in_asyncio())
    assert result == (10 - is_begun, "nobody")
    assert etcd.run(stored) == list(range(is_begun, 10))


class ProgressBar:
    """Like tqdm, it has a length, whatever it wraps."""

    def __iter__(self):
        return iter(range(20))

    def __len__(self):
        return 20


NUMBERS = dict(enumerate(range(20)))


@pytest.mark.parametrize(
    ("values", "read_ahead"),
    [
        *((kind(NUMBERS), 20) for kind in (list, tuple, deque, set, frozenset)),
        (range(20), 20),
        (NUMBERS.keys(), 20),
        (NUMBERS.values(), 20),
        (ProgressBar(), 8),
    ],
)
def test_only_sequences_sets_and_views_are_read_whole(monkeypatch, values, read_ahead):
    take_time(monkeypatch, 1 / 8)
    with value_stream.open_values(values) as stream:
        assert stream.count == read_ahead
