"""Signal handlers of a host program: those from C code, and those that limit a task's time."""

import pytest

from tests.client.lifecycle.process import output_of

pytestmark = pytest.mark.realtime

C_HANDLERS = """
import asyncio, faulthandler, signal, sys, tempfile, trio, trioetcd
url, kind, is_left_alone = sys.argv[1:]
NUMBERS, seen = (signal.SIGTERM, signal.SIGINT), []
handler = lambda number, _: seen.append(number)
dumps = tempfile.TemporaryFile("r+")
if is_left_alone == "True":
    trioetcd.leave_signals_alone()

def check():
    for number in NUMBERS:
        signal.raise_signal(number)
    dumps.seek(0)
    print(dumps.read().count("in check"), end=" ")

def values():  # which the client reads during a step of Trio
    check()
    print(all(signal.getsignal(number) is handler for number in NUMBERS), end=" ")
    yield "item"

async def main(open_client):
    for number in NUMBERS:
        signal.signal(number, handler)
        faulthandler.register(number, dumps, all_threads=False, chain=True)
    async with open_client(url) as client:
        await client.queue("jobs").put_many(values())
        check()
    check()

if kind == "trio":
    trio.run(main, trioetcd.open_client)
else:
    asyncio.run(main(trioetcd.aio.open_client))
print(len(seen))
"""


@pytest.mark.parametrize("is_left_alone", [False, True])
@pytest.mark.parametrize("kind", ["trio", "asyncio"])
def test_c_handlers_stay_in_front_of_python_handlers(server, kind, is_left_alone):
    output = output_of("-c", C_HANDLERS, server.url, kind, is_left_alone)
    assert output == f"2 {is_left_alone} 4 6 6\n"


TIME_LIMIT = """
import asyncio, contextlib, random, signal, sys, time, trioetcd, uvloop
url, library, opener = sys.argv[1:]
loop = {"asyncio": asyncio, "uvloop": uvloop}[library].new_event_loop()
stack, logged = contextlib.AsyncExitStack(), []
loop.set_exception_handler(lambda _, context: logged.append(context["exception"]))

class TimeLimit(Exception):
    pass

def at_limit(*_):
    raise TimeLimit

async def hold(opened):
    opened.set_result(await stack.enter_async_context(trioetcd.aio.open_client(url)))
    if opener == "waits":
        await closed

async def task():
    signal.setitimer(signal.ITIMER_PROF, random.uniform(0.001, 0.01))  # so in running code
    deadline = time.monotonic() + 10
    while time.monotonic() < deadline and not logged:
        await client.get("a")

signal.signal(signal.SIGPROF, at_limit)
opened, closed = loop.create_future(), loop.create_future()
holder = loop.create_task(hold(opened))
client = loop.run_until_complete(opened)
loop.run_until_complete(client.get("a"))
for _ in range(40):
    running = loop.create_task(task())
    try:
        loop.run_until_complete(running)
        assert isinstance(logged.pop(), TimeLimit), "swallowed"
        print("logged")
    except TimeLimit:
        running.cancel()
        loop.run_until_complete(asyncio.wait([running]))
    assert sys.getprofile() is None
closed.set_result(None)
loop.run_until_complete(client.put("a", "the client still works"))
loop.run_until_complete(stack.aclose())
"""


@pytest.mark.parametrize(
    ("library", "opener"), [("asyncio", "ends"), ("asyncio", "waits"), ("uvloop", "ends")]
)
def test_an_exception_ends_the_running_task_and_not_a_client_that_it_shares(
    server, library, opener
):
    output = output_of("-c", TIME_LIMIT, server.url, library, opener)
    if library == "asyncio":  # uvloop logs what a handler raises in its own code, with any program
        assert output == ""


def test_the_loop_logs_the_exception_if_a_profiler_is_in_the_way(server):
    program = TIME_LIMIT.replace("assert sys.getprofile() is None", "assert sys.getprofile()")
    # Not a Python function: if the handler raised inside it, Python would remove the profiler.
    profiled = f"import sys; sys.setprofile(slice){program}"
    assert "logged" in output_of("-c", profiled, server.url, "asyncio", "ends")
