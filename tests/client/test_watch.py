"""Watches, on every server."""

from dataclasses import dataclass

import pytest
import trio

from tests.client.conftest import Outlet, cut_off
from trioetcd import open_node
from trioetcd.actors.watch.hub import WatchSet
from trioetcd.client import WatchCompacted, put
from trioetcd.client.watch import SILENT_SECONDS, first_answer
from trioetcd.wire.pb import etcdserverpb


async def take(watch, count: int) -> list:
    with trio.fail_after(20):
        return [await anext(watch) for _ in range(count)]


async def test_events_come_by_revision(client):
    async with client.watch(prefix="w/", previous=True) as watch:
        await client.put("w/1", "a")
        both = await client.txn(then=[put("w/1", "b"), put("w/2", "c")])
        await client.put("x", "not watched")
        await client.delete("w/1")
        first, second, third = await take(watch, 3)
    assert [event.value for event in first.events] == [b"a"]
    assert second.revision == both.revision
    assert [(event.key, event.value) for event in second.events] == [(b"w/1", b"b"), (b"w/2", b"c")]
    assert second.events[0].previous.value == b"a"
    assert [event.is_delete for event in third] == [True]


async def test_a_progress_request_returns_the_revision(client):
    async with client.watch("w") as watch:
        other = await client.put("x", "not watched")
        watch.ask_progress()
        [progress] = await take(watch, 1)
        assert (progress.revision, progress.events) == (other.revision, ())
        done = await client.put("w", "1")
        [batch] = await take(watch, 1)
        assert batch.revision == done.revision


@pytest.mark.slow
@pytest.mark.parametrize("is_waiting", [False, True])
async def test_a_dropped_progress_request_is_repeated(is_waiting, autojump_clock, monkeypatch):
    """As etcd from 3.5.13 on does while a watch of the stream reads history."""
    dropped, answer = [], WatchSet.progress

    def progress(hub, stream) -> None:
        if len(dropped) < 3:
            dropped.append(trio.current_time())
        else:
            answer(hub, stream)

    monkeypatch.setattr(WatchSet, "progress", progress)
    async with open_node() as node, node.client() as client, client.watch("w") as watch:

        async def ask() -> None:
            await trio.sleep(is_waiting * 100)
            watch.ask_progress()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            await trio.sleep(not is_waiting)
            with trio.fail_after(110):
                assert not (await anext(watch)).events
        await client.put("w", "")
        assert (await anext(watch)).events
    assert len(dropped) == 3


@pytest.mark.slow
async def test_history_is_watched_from_any_revision(client):
    first = await client.put("w", "0")
    for number in range(1, 50):
        await client.put("w", str(number))
    async with client.watch("w", start_revision=first.revision) as watch:
        batches = await take(watch, 50)
    assert [batch.events[0].value for batch in batches] == [b"%d" % n for n in range(50)]


@pytest.mark.slow
async def test_a_compacted_start_is_refused_or_listed_again(client):
    for number in range(5):
        last = await client.put("w", str(number))
    await client.compact(last.revision)
    with pytest.raises(WatchCompacted) as refused:
        async with client.watch("w", start_revision=2) as watch:
            await take(watch, 1)
    assert refused.value.compact_revision == last.revision
    async with client.watch("w", start_revision=2, relist=True) as watch:
        (listed,) = await take(watch, 1)
        assert listed.listing.items[0].value == b"4"
        await client.put("w", "5")
        (batch,) = await take(watch, 1)
        assert batch.events[0].value == b"5"


async def test_a_listing_and_what_follows_are_one(client):
    await client.put("w/1", "a")
    async with client.watch(prefix="w/", relist=True) as watch:
        await client.put("w/2", "b")
        listed, batch = await take(watch, 2)
    assert [kv.key for kv in listed.listing.items] == [b"w/1"]
    assert [event.key for event in batch.events] == [b"w/2"]


@pytest.mark.slow
async def test_a_long_history_is_read_in_slices_and_delivered_by_revision(client):
    """Go's servers tell of a thousand revisions in one message, however long it is."""
    value, revisions = bytes(100_000), []
    for _ in range(5):
        done = await client.txn(then=[put(f"w/{number}", value) for number in range(10)])
        revisions.append(done.revision)
    async with client.watch(prefix="w/", start_revision=revisions[0]) as watch:
        sizes, take_in = [], watch._handle
        watch._handle = lambda answer: sizes.append(answer.ByteSize()) or take_in(answer)
        batches = await take(watch, 5)
    assert [batch.revision for batch in batches] == revisions
    for batch in batches:
        assert [event.key for event in batch.events] == [b"w/%d" % number for number in range(10)]
    assert max(sizes) < 1_000_000


async def test_an_interrupted_revision_is_delivered_once(client):
    first = await client.put("w", "1")
    await client.txn(then=[put("w", "2"), put("w/2", "2")])
    async with client.watch(prefix="w", start_revision=first.revision) as watch:
        slice_ = etcdserverpb.WatchResponse.FromString(await watch._stream.receive())
        assert len(slice_.events) == 3
        del slice_.events[2]
        slice_.fragment = True
        watch._handle(slice_)
        watch._drop()  # the connection is lost
        batches = await take(watch, 2)
    assert [len(batch.events) for batch in batches] == [1, 2]


@dataclass
class Busy:
    """A stream whose server has others to answer first."""

    answers_at: float
    silence: float = 0.0
    is_congested: bool = False

    async def receive(self) -> bytes:
        await trio.sleep_until(self.answers_at)
        return b"created"


async def test_a_server_that_speaks_is_given_time_to_confirm_a_watch(autojump_clock):
    """With thousands of them it may need many seconds, and would get them all over again."""
    began = trio.current_time()
    assert await first_answer(Busy(began + 40)) == b"created"
    assert await first_answer(Busy(began + 200)) is None
    began = trio.current_time()
    assert await first_answer(Busy(began + 40, silence=30)) is None
    assert trio.current_time() - began == SILENT_SECONDS


async def test_filters_leave_out_what_they_say(client):
    async with client.watch("w", puts=False) as watch:
        await client.put("w", "a")
        await client.delete("w")
        (batch,) = await take(watch, 1)
    assert [event.kind for event in batch.events] == ["delete"]


async def test_a_watch_misses_nothing_in_an_outage_before_its_first_event(autojump_clock):
    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        async with client.watch("k") as batches:
            await outlet.unplug()
            await direct.put("k", "during the outage")
            await outlet.plug(served)
            with trio.fail_after(60):
                assert [event.text for event in await anext(batches)] == ["during the outage"]
