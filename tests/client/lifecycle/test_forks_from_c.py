"""A server such as uWSGI forks without Python's fork handlers."""

import pytest

from tests.client.lifecycle.process import output_of

pytestmark = pytest.mark.realtime

PRELUDE = """
import asyncio, contextlib, ctypes, dataclasses, os, signal, sys, time, traceback, trio
from trioetcd.wire.support.portability import os_processes
url, mark = sys.argv[1:]
if mark == "pid":
    os_processes.memory_wiped_on_fork = lambda: os.close(-1)
import trioetcd
stack = contextlib.ExitStack()

def in_child(function):
    # A thread that has asked for the GIL at the fork would be awaited forever in the child.
    sys.setswitchinterval(1000)
    time.sleep(0.05)
    if pid := ctypes.PyDLL(None).fork():
        sys.setswitchinterval(0.005)
        assert os.waitpid(pid, 0)[1] == 0
        return
    sys.setswitchinterval(0.005)
    signal.alarm(20)
    try:
        function()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)

def error_of(function):
    try:
        function()
    except Exception as error:
        return str(error)

def until(condition):
    while not condition():
        time.sleep(0.01)
"""

BLOCKING = """
from trioetcd.compat import etcd3
Config = dataclasses.make_dataclass("Config", [("limit", int, 0)])
# The lookup of a name leaves an idle thread in Trio's cache.
client = trioetcd.blocking.open_client(url.replace("127.0.0.1", "localhost"), timeout=5)
config = stack.enter_context(client.settings("config/", Config))
lock, queue, errors = stack.enter_context(client.lock("lock")), client.queue("jobs"), []
watch = stack.enter_context(client.watch("a"))
client.watch_callback(print, "a", on_error=errors.append)
old = etcd3.client("127.0.0.1", int(url.rpartition(":")[2]))
events, _ = old.watch("a")

def settings():
    limit = config.current.limit + 1
    client.put("config/limit", limit)
    until(lambda: config.current.limit == limit and errors)

def exit_handlers():
    import atexit
    atexit._run_exitfuncs()

for first_use in (
    settings,
    lambda: client.get("a"),
    lambda: queue.put("item"),
    lambda: print(lock.is_lost),
    lambda: print(error_of(lambda: next(watch))),
    lambda: print(error_of(lambda: next(events))),
    lambda: old.get("a"),
    lambda: trioetcd.blocking.open_client(url.replace("127.0.0.1", "localhost")).get("a"),
    lambda: (stack.close(), client.close()),
    exit_handlers,
):
    in_child(first_use)
print(lock.is_lost, client.get(lock.key) is not None, queue.length(), errors)
stack.close()
"""


@pytest.mark.parametrize("mark", ["memory", "pid"])
def test_a_child_notices_the_fork_at_any_first_use_of_a_blocking_client(server, mark):
    output = output_of("-c", PRELUDE + BLOCKING, server.url, mark)
    is_lost, watch, events, parent = (one for one in output.splitlines() if "fork`" not in one)
    assert is_lost == "True"
    assert "parent process" in watch
    assert "parent process" in events
    assert parent == "False True 1 []"


ASYNCIO = """
loop, blocks = asyncio.new_event_loop(), contextlib.AsyncExitStack()
client = loop.run_until_complete(blocks.enter_async_context(trioetcd.aio.open_client(url)))
cache = loop.run_until_complete(blocks.enter_async_context(client.cache("")))

async def open_another():
    async with trioetcd.aio.open_client(url) as own:
        await own.put("a", "child")

in_child(lambda: print(error_of(lambda: cache.get("a"))))
in_child(lambda: print(error_of(lambda: asyncio.run(client.get("a")))))
in_child(lambda: asyncio.run(open_another()))
print(loop.run_until_complete(client.text("a")))
loop.run_until_complete(blocks.aclose())
"""


def test_a_child_cannot_use_its_parents_asyncio_client_but_can_open_one(server):
    cache, call, parent = output_of("-c", PRELUDE + ASYNCIO, server.url, "memory").splitlines()
    assert "parent process" in cache
    assert "the client is closed" in call
    assert parent == "child"
