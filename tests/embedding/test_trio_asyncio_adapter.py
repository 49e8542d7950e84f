"""trio-asyncio runs asyncio's libraries on today's Pythons, and leaves asyncio itself working."""

import asyncio
import contextvars
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from trioetcd.aio import trio_asyncio

LARGE = b"x" * (8 << 20)  # more than a socket takes at once, so the transport waits to write


async def in_asyncio(function):
    async with trio_asyncio.open_loop():
        return await trio_asyncio.aio_as_trio(function)()


async def test_streams_carry_data_in_both_directions():
    async def echo(reader, writer):
        writer.write(await reader.readexactly(len(LARGE)))
        await writer.drain()
        writer.close()

    async def main():
        async with await asyncio.start_server(echo, "127.0.0.1") as server:
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            writer.write(LARGE)
            echoed = await reader.read()
            writer.close()
            return echoed == LARGE

    assert await in_asyncio(main)


async def test_a_protocol_runs_in_the_context_that_opened_its_connection():
    request = contextvars.ContextVar("request")

    class Receiver(asyncio.Protocol):
        def __init__(self):
            self.seen = asyncio.Future()

        def data_received(self, data):
            loop = asyncio.get_running_loop()  # Python 3.14.6 starts no task eagerly without it
            self.seen.set_result(asyncio.Task(current_request(), loop=loop, eager_start=True))

    async def current_request():
        return request.get()

    def greet(reader, writer):
        writer.write(b"hello")
        writer.close()

    async def main():
        async with await asyncio.start_server(greet, "127.0.0.1") as server:
            request.set("mine")
            connect = asyncio.get_running_loop().create_connection
            transport, receiver = await connect(Receiver, *server.sockets[0].getsockname())
            task = await receiver.seen
            transport.close()
            return task.result()

    assert await in_asyncio(main) == "mine"


async def test_task_groups_timeouts_and_threads_work():
    async def main():
        async with asyncio.TaskGroup() as group:
            task = group.create_task(asyncio.to_thread(abs, -1), eager_start=True)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.001):
                await asyncio.Event().wait()
        return task.result()

    assert await in_asyncio(main) == 1


async def test_each_of_two_loops_runs_its_own_tasks():
    async def steps():
        for _ in range(5):
            await asyncio.sleep(0)
        loops.add(asyncio.current_task().get_loop())

    loops = set()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_asyncio, steps)
        nursery.start_soon(in_asyncio, steps)
    assert len(loops) == 2


async def test_the_limits_that_the_manual_names_are_errors():
    async def with_own_pool():
        with ThreadPoolExecutor() as pool:
            await asyncio.get_running_loop().run_in_executor(pool, abs, -1)

    async with trio_asyncio.open_loop() as loop:
        with pytest.raises(AssertionError):
            await trio_asyncio.aio_as_trio(with_own_pool)()
        loop.set_exception_handler(lambda *_: None)  # asyncio reports the task that never began
        unstarted = asyncio.sleep(0)
        with pytest.raises(RuntimeError, match="is not the running loop"):
            loop.create_task(unstarted, eager_start=True)
        unstarted.close()


# -- The rest of the process, in which the import has to be the first

PROLOGUE = """
import asyncio, sys, threading, warnings
import trio, trioetcd.aio

async def loop_class():
    return type(asyncio.get_running_loop())

def use_trio_asyncio():
    assert "trio_asyncio" not in sys.modules
    from trioetcd.aio import trio_asyncio
    found = trio_asyncio.run(trio_asyncio.aio_as_trio(loop_class))
    assert found is trio_asyncio.TrioEventLoop

class Chosen(asyncio.SelectorEventLoop): ...

def choose_loop():
    warnings.simplefilter("ignore", DeprecationWarning)
    class Policy(asyncio.DefaultEventLoopPolicy):
        _loop_factory = Chosen
    asyncio.set_event_loop_policy(Policy())

def assert_run_uses(expected):
    found = [asyncio.run(loop_class())]
    thread = threading.Thread(target=lambda: found.append(asyncio.run(loop_class())))
    thread.start()
    thread.join()
    assert found == [expected, expected], found
"""
PROGRAMS = {
    "a later run has asyncio's loop": "use_trio_asyncio(); assert_run_uses(asyncio.EventLoop)",
    "an earlier policy stays": "choose_loop(); use_trio_asyncio(); assert_run_uses(Chosen)",
    "a later policy is set and reset": """
use_trio_asyncio(); choose_loop(); assert_run_uses(Chosen)
asyncio.set_event_loop_policy(None); assert_run_uses(asyncio.EventLoop)
""",
    "the thread's loop stays": """
asyncio.set_event_loop(loop := asyncio.new_event_loop())
use_trio_asyncio()
assert asyncio.get_event_loop() is loop
loop.close()
""",
    "the lent classes are gone": """
use_trio_asyncio()
assert not hasattr(asyncio, "AbstractChildWatcher")
assert not hasattr(asyncio.events, "BaseDefaultEventLoopPolicy")
""",
    "a Python that the adapter does not know gets an ImportError": """
import pytest
del asyncio.events._BaseDefaultEventLoopPolicy
async def main():
    async with trioetcd.open_node() as node:
        with pytest.raises(ImportError, match="needs trio-asyncio.*_BaseDefaultEventLoopPolicy"):
            await trioetcd.aio.run_in_trio(node, lambda client: client.put("a", "1"))
trio.run(main)
assert not hasattr(asyncio, "AbstractChildWatcher")
""",
    "a plain import fails only before ours": """
try:
    import trio_asyncio
except AttributeError:
    use_trio_asyncio()
import trio_asyncio
assert trio_asyncio is trioetcd.aio.trio_asyncio
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("claim", PROGRAMS)
def test_the_import_leaves_asyncio_as_it_was(claim: str):
    command = [sys.executable, "-W", "error", "-c", PROLOGUE + PROGRAMS[claim]]
    done = subprocess.run(command, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


INTERRUPTED = """
import asyncio, signal, trio
from trioetcd.aio import trio_asyncio

async def work():
    try:
        signal.raise_signal(signal.SIGINT)
        await asyncio.Event().wait()
    finally:
        print("cleaned up")

async def main():
    async with trio_asyncio.open_loop():
        await trio_asyncio.aio_as_trio(work)()

signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    trio.run(main)
except* KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.slow
def test_ctrl_c_ends_the_program_while_asyncio_code_runs():
    command = [sys.executable, "-c", INTERRUPTED]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert (done.stdout, done.stderr) == ("cleaned up\ninterrupted\n", "")
