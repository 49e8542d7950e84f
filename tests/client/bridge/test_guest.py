"""Loops that are not inside Trio: how it comes to them, and goes."""

import asyncio
import subprocess
import sys
import threading
from contextvars import ContextVar

import pytest
import sniffio
import trio

from trioetcd import LeaseLost, aio
from trioetcd.client.bridge import guest
from trioetcd.testing import serve


@pytest.fixture(scope="module")
def url():
    with serve() as server:
        yield server.url


def new_loop():
    """Of the same kind on every platform."""
    return asyncio.Runner(loop_factory=asyncio.SelectorEventLoop)


def run(main):
    with new_loop() as runner:
        return runner.run(asyncio.wait_for(main, 20))


async def put_and_get(url):
    async with aio.open_client(url) as client:
        await client.put("a", "1")
        return (await client.get("a")).text


@pytest.mark.slow
def test_trio_ends_with_the_last_client(url):
    async def main():
        assert not trio.lowlevel.in_trio_run()
        async with aio.open_client(url):
            assert await put_and_get(url) == "1"
            assert trio.lowlevel.in_trio_run()
        assert not trio.lowlevel.in_trio_run()

    run(main())
    run(main())


def test_threads_have_loops_of_their_own(url):
    def work():
        answers.append(run(put_and_get(url)))

    answers: list[str] = []
    threads = [threading.Thread(target=work) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert answers == ["1", "1", "1"]


def test_a_client_is_not_used_in_another_thread(url):
    async def main():
        async with aio.open_client(url) as client:
            with pytest.raises(RuntimeError, match="another thread"):
                await asyncio.to_thread(lambda: run(client.get("a")))
            await client.get("a")
        with pytest.raises(RuntimeError, match="closed"):
            await client.get("a")

    run(main())


def test_loops_of_a_thread_take_turns(url):
    """As those of fixtures and tests do."""

    async def wait_for_event(client, is_watching):
        async with client.watch("turns") as batches:
            is_watching.set()
            return (await anext(batches)).events[0].value

    async def begin(client):
        is_watching = asyncio.Event()
        waiting = asyncio.ensure_future(wait_for_event(client, is_watching))
        await is_watching.wait()
        return waiting

    async def end(waiting):
        return await asyncio.wait_for(waiting, 20)

    with new_loop() as first, new_loop() as second:
        opened = aio.open_client(url)
        client = first.run(opened.__aenter__())
        waiting = first.run(begin(client))
        assert second.run(put_and_get(url)) == "1"
        second.run(client.put("turns", "x"))
        assert first.run(end(waiting)) == b"x"
        second.run(put_and_get(url))
        first.run(opened.__aexit__(None, None, None))
    assert not trio.lowlevel.in_trio_run()


def test_each_side_sees_its_own_library_and_both_the_same_context(url):
    request = ContextVar[str]("request")

    async def main():
        async with aio.open_client(url) as client:
            request.set("7")
            return await client.stm(work)

    async def work(stm):
        await stm.get("a")
        await asyncio.sleep(0)
        return sniffio.current_async_library(), request.get()

    assert run(main()) == ("asyncio", "7")


def test_task_groups_and_timeouts_are_in_blocks_and_around_them(url):
    async def hold(client, inside):
        async with client.lock("group") as lock, asyncio.TaskGroup() as group:
            group.create_task(asyncio.sleep(3600))
            group.create_task(client.delete(lock.key))
            inside.append(group)

    async def main():
        inside: list[asyncio.TaskGroup] = []
        async with aio.open_client(url) as client:
            with pytest.raises(LeaseLost):
                await hold(client, inside)
            async with client.lock("group"):
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.05):
                        await asyncio.create_task(hold(client, inside))
                await client.put("a", "1")
        assert len(inside) == 1
        assert asyncio.current_task().cancelling() == 0

    run(main())


# -- Programs of their own

OPENED = """
import asyncio, os, signal, sys, threading
import trioetcd.aio

URL = sys.argv[1]

async def use():
    async with trioetcd.aio.open_client(URL) as client, client.lock("program"):
        return (await client.put("a", "1")).revision

async def forget():
    client = await trioetcd.aio.open_client(URL).__aenter__()
    await client.put("a", "1")

async def interrupted():
    async with trioetcd.aio.open_client(URL) as client:
        async with client.lock("interrupted"):
            asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGINT)
            await asyncio.sleep(3600)
"""


def program(url: str, text: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", OPENED + text, url]
    return subprocess.run(command, capture_output=True, text=True, timeout=60)


@pytest.mark.slow
def test_asyncio_stays_as_it_is(url):
    ended = program(url, "assert asyncio.run.__module__ == 'asyncio.runners'; asyncio.run(use())")
    assert (ended.returncode, ended.stderr) == (0, "")


FORGOTTEN = {
    "by asyncio.run": "asyncio.run(forget())",
    "by a loop that is closed": """
loop = asyncio.new_event_loop()
loop.run_until_complete(forget())
loop.close()
""",
    "by a thread that ends": """
thread = threading.Thread(target=lambda: asyncio.run(forget()))
thread.start()
thread.join()
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("how", FORGOTTEN)
def test_an_unclosed_client_does_not_affect_later_ones(url, how):
    ended = program(url, f"{FORGOTTEN[how]}\nasyncio.run(use())\nprint('ended')")
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "ended\n", "")


@pytest.mark.slow
def test_a_child_process_has_its_own(url):
    ended = program(
        url,
        """
async def main():
    async with trioetcd.aio.open_client(URL) as client:
        child = os.fork()
        if not child:
            asyncio.run(use())
            os._exit(7)
        await client.put("a", "1")
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))

asyncio.run(main())
""",
    )
    assert ended.stdout == "7\n", ended.stderr


@pytest.mark.realtime
def test_ctrl_c_ends_blocks_as_asyncio_does(url):
    ended = program(url, "asyncio.run(interrupted())")
    assert ended.stderr.splitlines()[-1] == "KeyboardInterrupt"
    assert run(is_free(url, "interrupted"))


async def is_free(url: str, lock: str) -> bool:
    async with aio.open_client(url) as client:
        return await client.leader(lock) is None


@pytest.mark.realtime
def test_ctrl_c_breaks_nothing_wherever_it_comes(url):
    """In a loop without `asyncio.run` it is raised at once, also in the middle of a call."""
    ended = program(
        url,
        """
import random, time

async def busy(is_busy):
    async with trioetcd.aio.open_client(URL) as client, client.lock("busy"):
        async def work():
            while True:
                await client.put("a", "1")
        is_busy.set()
        await asyncio.gather(*(work() for _ in range(20)))

def interrupt(is_busy, seconds):
    is_busy.wait()
    time.sleep(seconds)
    os.kill(os.getpid(), signal.SIGINT)

async def all_end():
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.wait(others)

for number in range(20):
    is_busy = threading.Event()
    loop = asyncio.new_event_loop()
    task = loop.create_task(busy(is_busy))
    thread = threading.Thread(target=interrupt, args=(is_busy, number / 1000))
    thread.start()
    try:
        loop.run_until_complete(task)
    except KeyboardInterrupt:
        print(number)
    loop.run_until_complete(all_end())
    thread.join()
    loop.close()
""",
    )
    assert ended.stdout.split() == [str(number) for number in range(20)], ended.stderr


@pytest.mark.slow
def test_a_fixture_of_pytest_asyncio_opens_a_client(pytester: pytest.Pytester, url):
    pytester.makepyfile(
        f"""
import asyncio
import pytest, pytest_asyncio
import trioetcd.aio

@pytest_asyncio.fixture
async def client():
    async with trioetcd.aio.open_client({url!r}) as client:
        yield client

@pytest_asyncio.fixture(loop_scope="session", scope="session")
async def shared():
    async with trioetcd.aio.open_client({url!r}) as client:
        yield client

@pytest.mark.asyncio
@pytest.mark.parametrize("number", range(3))
async def test_client(client, shared, number):
    await client.put("a", str(number))
    async with client.lock("fixture"):
        assert (await shared.get("a")).text == str(number)

@pytest.mark.asyncio(loop_scope="session")
async def test_shared(shared):
    await shared.put("a", "1")
"""
    )
    options = ("-W", "error", "-o", "asyncio_default_fixture_loop_scope=function")
    pytester.runpytest_subprocess("-q", *options).assert_outcomes(passed=4)


@pytest.mark.slow
def test_sequential_calls_do_not_wake_trios_helper_thread_to_be_sent(url, monkeypatch):
    """Only the wait for a response may need that thread, so there is one handover back at most."""
    handovers = []
    wake = guest.Guest._wake
    monkeypatch.setattr(guest.Guest, "_wake", lambda *given: (handovers.append(1), wake(*given)))

    async def main() -> None:
        async with aio.open_client(url) as client:
            await client.get("a")
            handovers.clear()
            for _ in range(100):
                await client.get("a")
            assert len(handovers) <= 110  # timers add a few

    asyncio.run(main())
