"""A prefix that is kept at hand, on every server; how it tells of changes, as plain values."""

import pytest
import trio

from tests.client.conftest import restored_store
from trioetcd.client import Batch, Cache, Event, KeyValue, Listing, Watch, delete, put
from trioetcd.client.watch import WatchRange
from trioetcd.testing import open_cluster


@pytest.mark.slow
async def test_a_cache_has_the_current_keys_and_follows_changes(client):
    await client.put("c/a", "1")
    await client.put("d", "not in it")
    async with client.cache("c/") as cache:
        assert [kv.key for kv in cache] == [b"c/a"]
        changes = cache.changes()
        done = await client.txn(then=[put("c/b", "2"), put("c/0", "3"), delete("c/a")])
        with trio.fail_after(20):
            await cache.wait_revision(done.revision)
        assert [(kv.key, kv.text) for kv in cache] == [(b"c/0", "3"), (b"c/b", "2")]
        assert (len(cache), "c/a" in cache, cache.text("c/b"), cache.text("c/a", "no")) == (
            *(2, False, "2", "no"),
        )
        assert cache["c/0"].version == 1
        with pytest.raises(KeyError):
            cache["c/a"]
        with trio.fail_after(20):
            told = [await anext(changes) for _ in range(3)]
        assert {(one.key, one.is_delete) for one in told} == {
            *((b"c/a", True), (b"c/b", False), (b"c/0", False)),
        }


async def test_an_exception_in_the_block_propagates_unchanged(client):
    with pytest.raises(KeyError):
        async with client.cache("c/"):
            raise KeyError


async def test_leaving_a_caches_block_wakes_its_waiters(client):
    told = []

    async def read(changes) -> None:
        async for change in changes:
            told.append(change.key)

    async def wait(cache) -> None:
        with pytest.raises(trio.ClosedResourceError):
            await cache.wait_revision(1 << 40)

    with trio.fail_after(20):
        async with trio.open_nursery() as nursery, client.cache("c/") as cache:
            nursery.start_soon(read, cache.changes())
            nursery.start_soon(wait, cache)
            await cache.wait_revision((await client.put("c/a", "1")).revision)
        await read(cache.changes())
    assert told == [b"c/a"]


async def test_wait_revision_returns_for_a_change_outside_the_prefix(client):
    await client.put("c/a", "1")
    async with client.cache("c/") as cache:
        with trio.fail_after(20):
            await cache.wait_revision((await client.put("d", "2")).revision)
            await cache.wait_revision((await client.delete("d")).revision)
            later = await client.put("c/b", "3")
            await cache.wait_revision(later.revision)
        assert [kv.text for kv in cache] == ["1", "3"]
        assert cache.revision == later.revision


async def test_a_change_undone_before_it_is_read_is_not_reported(autojump_clock):
    """A key came and went; a look has shown no difference, and its events are still to come."""

    async def look(since: int) -> Listing:
        assert since == 4
        return Listing((), 1, False, 9)

    cache = Cache(b"", look)
    cache._take(listing(3, kv(b"a", b"1", 2)))
    await cache.wait_revision(9)
    cache._take(change("put", kv(b"b", b"1", 5)))
    assert (len(cache), cache.revision) == (1, 9)
    cache._take(change("put", kv(b"b", b"2", 10)))
    assert (len(cache), cache.revision) == (2, 10)


async def test_wait_revision_sees_an_event_while_its_poll_hangs(autojump_clock):
    async def look(since: int) -> Listing:
        await trio.sleep_forever()
        raise AssertionError

    cache = Cache(b"", look)
    cache._take(listing(3, kv(b"a", b"1", 2)))
    with trio.fail_after(121):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cache.wait_revision, 5)
            for revision in (4, 5):
                await trio.sleep(60)
                cache._take(change("put", kv(b"a", b"2", revision)))
    with trio.fail_after(61):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_in_vain, cache)
            await trio.sleep(60)
            cache._close()


async def wait_in_vain(cache: Cache) -> None:
    with pytest.raises(trio.ClosedResourceError):
        await cache.wait_revision(6)


async def nobody_looks(since: int) -> Listing:
    raise AssertionError


def kv(key: bytes, value: bytes, revision: int) -> KeyValue:
    return KeyValue(key, value, revision, revision, 1, 0)


def change(kind: str, found: KeyValue) -> Batch:
    event = Event(kind, found.key, found.value, found.mod_revision, found, None)
    return Batch(found.mod_revision, (event,))


def listing(revision: int, *items: KeyValue) -> Batch:
    return Batch(revision, listing=Listing(items, len(items), False, revision))


async def test_a_new_listing_is_reported_as_the_difference():
    cache = Cache(b"", nobody_looks)
    cache._take(listing(3, kv(b"a", b"1", 2), kv(b"b", b"1", 3)))
    changes = cache.changes()
    cache._take(listing(9, kv(b"b", b"1", 3), kv(b"c", b"1", 8)))
    told = [await anext(changes) for _ in range(2)]
    assert [(one.key, one.is_delete) for one in told] == [(b"a", True), (b"c", False)]
    assert cache.revision == 9


async def test_a_slow_reader_gets_the_last_change_of_each_key():
    cache = Cache(b"", nobody_looks)
    cache._take(listing(1))
    slow = cache.changes()
    for revision in range(2, 1000):
        cache._take(change("put", kv(b"%d" % (revision % 2), b"%d" % revision, revision)))
    cache._take(change("put", kv(b"short", b"", 1000)))
    cache._take(change("delete", kv(b"short", b"", 1001)))
    told = [await anext(slow) for _ in range(2)]
    assert [(one.before, one.after.value) for one in told] == [(None, b"998"), (None, b"999")]
    with trio.move_on_after(0) as nothing_more:
        await anext(slow)
    assert nothing_more.cancelled_caught


async def test_unreferenced_readers_are_dropped():
    cache = Cache(b"", nobody_looks)
    cache._take(listing(1))
    reader = cache.changes()
    assert len(cache._readers) == 1
    del reader
    assert len(cache._readers) == 0


@pytest.mark.slow
async def test_a_store_that_was_restored_from_a_backup_is_read_anew(autojump_clock):
    """Its revisions are lower than those that the watch waits for."""
    async with restored_store() as (before, direct, client, restore):
        await before.put("c/a", "99")
        await before.put("c/late", "")
        await direct.put("c/a", "old")
        async with client.cache("c/") as cache:
            changes = cache.changes()
            await restore()
            with trio.fail_after(20):
                assert {(await anext(changes)).key for _ in range(2)} == {b"c/a", b"c/late"}
                assert {key: kv.text for key, kv in cache.items()} == {b"c/a": "old"}
                written = await direct.put("c/a", "new")
                assert (await anext(changes)).text == "new"
                await cache.wait_revision(written.revision)


@pytest.mark.slow
async def test_a_member_that_is_behind_is_not_taken_for_a_backup(autojump_clock):
    """What is watched has not changed: there is no second listing."""
    async with open_cluster(3) as cluster, cluster.client() as client:
        done = await client.put("a", "1")
        wanted = WatchRange(b"a", relist=True)
        async with Watch(client._endpoints, wanted) as batches:
            assert (await anext(batches)).listing is not None
            batches._drop()
            batches._store_revision = 0
            confirm = batches._confirm

            async def behind(stream) -> None:
                await confirm(stream)
                batches._store_revision = done.revision - 1

            batches._confirm = behind
            await client.put("a", "2")
            batch = await anext(batches)
            assert (batch.listing, [event.text for event in batch]) == (None, ["2"])


@pytest.mark.slow
async def test_another_history_with_a_higher_revision_is_read_anew(autojump_clock):
    async with restored_store() as (before, direct, client, restore):
        await before.put("c/old", "")
        await direct.put("c/new", "")
        for number in range(110):
            await direct.put("k", number)
        async with client.cache("c/") as cache:
            await restore()
            await trio.sleep(20)
            assert (cache.keys(), cache.staleness) == ([b"c/new"], 0)


@pytest.mark.parametrize("change", [None, "put", "delete"])
async def test_a_poll_advances_the_revision_only_if_nothing_has_changed(change, autojump_clock):
    cached = KeyValue(b"a", b"", 2, 2, 1, 0)

    async def read_changed(since: int) -> Listing:
        changed = (cached._replace(mod_revision=3),) if change == "put" and since <= 3 else ()
        return Listing(changed, 0 if change == "delete" else 1, False, 3)

    cache = Cache(b"", read_changed)
    cache._take(Batch(2, listing=Listing((cached,), 1, False, 2)))
    with trio.move_on_after(5):
        await cache.wait_revision(3)
    assert cache.revision == (2 if change else 3)
