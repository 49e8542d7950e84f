"""Long-lived objects after their client or node has closed, and after a fork: none is silent."""

import subprocess
import sys
from dataclasses import dataclass

import pytest
import trio

from tests.client.conftest import cut_off
from tests.seams import open_node
from trioetcd import EtcdError, blocking
from trioetcd.testing import open_cluster, serve


@dataclass
class Config:
    x: str = ""


READS = (len, list, lambda c: c.text("a"), lambda c: "a" in c, lambda c: c["a"], lambda c: c.keys())


async def test_a_cache_keeps_its_contents_after_its_block_until_the_client_closes(autojump_clock):
    async with open_node() as node, node.client() as client:
        await client.put("a", 1)
        async with client.cache("") as cache, client.settings("", Config) as config:
            pass
        await trio.sleep(30)
        assert cache.text("a") == "1"
        assert cache.staleness >= 30
    for read in (*READS, lambda _: config.current, lambda _: config.error):
        with pytest.raises(RuntimeError, match="client is closed"):
            read(cache)


@pytest.mark.slow
def test_closing_a_blocking_client_ends_all_that_it_has_opened():
    with serve() as server:
        client = blocking.open_client(server.url)
        cache, presence = client.cache("").__enter__(), client.presence("p").__enter__()
        lock, watch = client.lock("l").__enter__(), client.watch("w").__enter__()
        client.close()
    assert lock.is_lost
    for read in (*READS, lambda _: presence.is_there, lambda _: next(watch)):
        with pytest.raises(RuntimeError, match="client is closed"):
            read(cache)


async def forever(manager):
    async with manager as value:
        if hasattr(value, "__anext__"):
            await anext(value)
        await trio.sleep_forever()


async def loop_over(blocks):
    async for block in blocks:
        await forever(block)


BLOCKS = {
    "cache": lambda client: forever(client.cache("c")),
    "settings": lambda client: forever(client.settings("c", Config)),
    "watch": lambda client: forever(client.watch("w")),
    "lease": lambda client: forever(client.lease(9)),
    "lock": lambda client: forever(client.lock("l")),
    "presence": lambda client: forever(client.presence("p")),
    "terms": lambda client: loop_over(client.terms("t")),
    "schedule": lambda client: loop_over(client.schedule("s", 5)),
}


@pytest.mark.quick(2)
@pytest.mark.parametrize("kind", BLOCKS)
async def test_a_block_whose_client_outlives_its_node_ends_with_an_error(kind, autojump_clock):
    async def use(node):
        async with node.client() as client:
            with pytest.raises(EtcdError):
                await BLOCKS[kind](client)

    with trio.fail_after(10):
        async with trio.open_nursery() as nursery, open_node() as node:
            nursery.start_soon(use, node)
            await trio.sleep(1)


async def test_a_presence_and_a_lease_say_that_they_are_over():
    async with open_node() as node, node.client() as client:
        async with client.presence("p") as presence, client.lease(60) as lease:
            assert presence.is_there
            assert lease.remaining
        assert (presence.is_there, lease.remaining) == (False, 0)


@pytest.mark.slow
async def test_a_cache_says_how_long_it_has_been_out_of_touch(autojump_clock):
    async with cut_off() as (_, client, served):
        serving = served()
        await serving.__aenter__()
        async with client.cache("") as cache:
            await trio.sleep(100)
            assert cache.staleness == 0
            await serving.__aexit__(None, None, None)
            await trio.sleep(100)
            assert 100 <= cache.staleness < 110
            async with served():
                await trio.sleep(5)
                assert cache.staleness == 0


@pytest.mark.slow
async def test_the_cache_of_a_member_without_a_leader_is_out_of_touch(autojump_clock):
    async with open_cluster(3) as cluster, cluster[0].client() as client, client.cache("") as cache:
        cluster.partition("member0")
        await trio.sleep(30)
        assert 20 < cache.staleness < 37
        cluster.heal()
        await trio.sleep(10)
        assert cache.staleness == 0


FORKS = """
import asyncio, dataclasses, os, queue, sys, threading, traceback, warnings
from trioetcd import aio, blocking
warnings.simplefilter("ignore")  # Python warns of forks with threads

@dataclasses.dataclass
class Config:
    x: int

def in_child(function):
    if not (child := os.fork()):
        try:
            print(function(), flush=True)
        except BaseException:
            print(traceback.format_exc(), flush=True)
        finally:
            os._exit(0)
    os.waitpid(child, 0)

def raises(function):
    try:
        function()
    except RuntimeError as error:
        return "parent process" in str(error)
"""


def printed(program: str) -> list[str]:
    with serve() as server:
        command = [sys.executable, "-c", FORKS + program, server.url]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.slow
def test_blocking_caches_and_settings_open_again_in_a_child():
    assert printed("""
client = blocking.open_client(sys.argv[1]).namespace("n/")
client.put("x", 1)
errors = queue.SimpleQueue()
watch = client.watch_callback(id, "x", on_error=errors.put)

def follow():
    threads = [threading.Thread(target=len, args=(cache,)) for _ in range(4)]
    [thread.start() for thread in threads], [thread.join() for thread in threads]
    inherited = config.current.x, config.error is not None
    revision = client.put("x", 2).revision
    cache.wait_revision(revision), config.wait_revision(revision)
    in_child(lambda: cache.text("x"))
    return inherited, cache.text("x"), config.current.x, cache.staleness

with client.cache("") as cache, client.settings("", Config) as config:
    changes = cache.changes()
    client.put("x", "invalid")
    in_child(follow)
    in_child(lambda: (raises(lambda: next(changes)), errors.get(timeout=30) is watch.error))
print(watch.error)
""") == ["2", "((1, True), '2', 2, 0.0)", "(True, True)", "None"]


@pytest.mark.slow
def test_what_an_async_client_has_opened_raises_in_a_child():
    assert printed("""
async def main():
    async with aio.open_client(sys.argv[1]) as client:
        await client.put("x", 1)
        async with (
            client.cache("") as cache,
            client.settings("", Config) as config,
            client.presence("p") as presence,
            client.lock("l") as lock,
        ):
            async def with_own_client():
                async with aio.open_client(sys.argv[1]):
                    await client.put("x", 2)

            in_child(lambda: (raises(lambda: cache.text("x")), raises(lambda: config.current)))
            in_child(lambda: (presence.is_there, lock.lease.remaining))
            in_child(lambda: raises(lambda: asyncio.run(with_own_client())))
            print(cache.text("x"), presence.is_there)

asyncio.run(main())
""") == ["(True, True)", "(False, 0.0)", "True", "1 True"]


@pytest.mark.slow
def test_a_child_that_reaches_no_server_has_its_parents_contents():
    assert printed("""
import time
from trioetcd.testing import serve

def read():
    first = cache.text("x"), config.current.x, cache.staleness >= 0.5
    before = config.staleness
    time.sleep(0.1)
    return *first, config.staleness > before

with serve() as server:
    client = blocking.open_client(server.url)
    client.put("x", 1)
    blocks = client.cache(""), client.settings("", Config)
    cache, config = (block.__enter__() for block in blocks)
time.sleep(0.5)
in_child(read)
client.close()
""") == ["('1', 1, True, True)"]
