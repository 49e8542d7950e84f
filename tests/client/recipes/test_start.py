"""With `start`, settings, a cache or a presence last as long as their client."""

import gc
import threading
from dataclasses import dataclass
from math import inf

import pytest
import trio

from tests.client.conftest import cut_off
from tests.client.faces import KINDS, SECONDS, open_face
from tests.client.lifecycle.process import output_of
from tests.polling import wait_until
from trioetcd import blocking, errors, open_node


@dataclass(frozen=True)
class Config:
    limit: int = 0


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_they_last_until_they_are_stopped_or_the_client_closes(etcd, kind, caplog):
    with open_face(kind, etcd.url) as call:
        config = call(lambda client: client.settings("app/", Config).start())
        cache = call(lambda client: client.namespace("app/").cache("").start())
        call(lambda client: client.presence("web/1", "here").start())
        stopped = call(lambda client: client.presence("web/2").start())
        gc.collect()
        etcd.client.put("app/limit", 3)
        wait_until(lambda: (config.current.limit, cache.text("limit")) == (3, "3"))
        for one in (stopped, cache, cache):
            one.stop()
        wait_until(lambda: etcd.client.get("web/2") is None)
        revision = etcd.client.put("app/limit", 4).revision
        call(lambda _: config.wait_revision(revision))
        assert (config.current.limit, cache.text("limit")) == (4, "3")
        assert etcd.client.text("web/1") == "here"
    assert (etcd.client.get("web/1"), etcd.client.leases()) == (None, [])
    with pytest.raises(RuntimeError, match="closed"):
        _ = config.current
    config.stop()
    assert not [one for one in caplog.records if one.name == "trioetcd.client"]


async def test_a_job_can_use_them_during_its_grace(autojump_clock):
    seen = []

    async def work():
        await trio.sleep(3)
        await config.wait_revision((await client.put("app/limit", 3)).revision)
        seen.append((config.current.limit, presence.is_there))

    async with open_node() as node, node.client() as client:
        config = await client.settings("app/", Config).start()
        presence = await client.presence("web/1").start()
        client.run_on_schedule("job", work, every=100, grace=5)
        await trio.sleep(1)
    assert seen == [(3, True)]


async def test_a_start_that_fails_or_is_cancelled_leaves_nothing(autojump_clock):
    async with cut_off() as (direct, client, served):
        with pytest.raises(errors.NoAnswer):
            await client.cache("a").start()
        with trio.move_on_after(5):
            await client.presence("web/1", wait=60).start()
        async with served():
            await trio.sleep(5)
            assert (await direct.get("web/1"), client._lasting.blocks) == (None, {})


async def test_closing_ends_a_start_that_waits(autojump_clock):
    async def start():
        with pytest.raises(RuntimeError, match="closed"):
            await client.cache("a", wait=inf).start()

    async with trio.open_nursery() as nursery, cut_off() as (_, client, _):
        nursery.start_soon(start)
        await trio.sleep(1)
    await start()


async def test_start_and_with_do_not_mix(autojump_clock):
    async with open_node() as node, node.client() as client:
        block = client.presence("web/1")
        async with block as presence:
            with pytest.raises(RuntimeError, match="ends with its `with` block"):
                presence.stop()
            with pytest.raises(RuntimeError, match="cannot be reused"):
                await block.start()
            assert presence.is_there


async def test_a_later_failure_is_logged_and_raised_by_reads(autojump_clock, caplog, monkeypatch):
    async with open_node() as node, node.client() as client:
        cache = await client.cache("a").start()

        def refuse(_):
            raise errors.PermissionDenied

        monkeypatch.setattr(cache, "_take", refuse)
        await client.put("a", "1")
        await trio.sleep(1)
        assert "is no longer kept up to date: etcdserver: permission denied" in caplog.text
        with pytest.raises(errors.PermissionDenied):
            cache.get("a")
        assert await client.text("a") == "1"


@pytest.mark.slow
def test_a_presence_ends_with_a_blocking_client_whose_job_overruns(etcd):
    running, released = threading.Event(), threading.Event()
    try:
        with blocking.open_client(etcd.url) as client:
            client.presence("web/1").start()
            client.run_on_schedule("job", lambda: running.set() or released.wait(SECONDS), every=99)
            assert running.wait(SECONDS)
        assert etcd.client.get("web/1") is None
    finally:
        released.set()


@pytest.mark.slow
def test_the_fixture_ends_what_a_test_has_started(etcd):
    with etcd._for_one_test():
        presence = etcd.client.presence("web/1").start()
    with pytest.raises(trio.ClosedResourceError):
        presence.wait_there()


FORKS = """
import gc, os, sys, trioetcd
trioetcd.blocking.open_client(sys.argv[1]).presence("web/1").start()
gc.collect()
client = trioetcd.blocking.open_client(sys.argv[1])
cache, stopped = client.cache("a").start(), client.cache("a").start()
presence = client.presence("web/2").start()
stopped.stop()
if os.fork() == 0:
    cache.wait_revision(client.put("a", "child").revision)
    presence.stop()
    try:
        stopped.get("a")
    except RuntimeError:
        print(cache.text("a"), flush=True)
    cache.stop()
    sys.exit()
os.wait()
cache.wait_revision(client.put("a", "parent").revision)
print(cache.text("a"), client.count_prefix("web/"))
"""


@pytest.mark.slow
def test_a_child_gets_its_own_cache_and_the_presence_lasts_until_the_parent_exits(etcd):
    assert output_of("-Wignore::DeprecationWarning", "-c", FORKS, etcd.url) == "child\nparent 2\n"
    assert etcd.client.count_prefix("web/") == 0
