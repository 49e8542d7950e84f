"""A child inherits no lock that the library's threads hold, and no log handler blocks a fork."""

import pytest

from tests.client.lifecycle.process import CLIENTS, output_of

pytestmark = pytest.mark.realtime

PRELUDE = """
import asyncio, io, logging, os, signal, sys, threading, time, trio, trioetcd, warnings
from trioetcd.client.errors import log
from trioetcd.wire.support import fork_guard
warnings.simplefilter("ignore", DeprecationWarning)  # of forks with threads
is_busy, parent = threading.Event(), os.getpid()

def linger():
    if os.getpid() == parent:
        is_busy.set()
        time.sleep(0.2)

def start(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()

def fork(function=int):
    if not (child := os.fork()):
        signal.alarm(20)
        function()
        os._exit(0)
    print(os.waitpid(child, 0)[1], flush=True)

def on_own_thread(function, *arguments):
    "Call it on the thread of a blocking client."
    global client
    client = trioetcd.blocking.open_client("http://127.0.0.1:1")
    client._portal.loop.call_soon(lambda: function(*arguments))

def handle_with(emit):
    log.addHandler(handler := logging.Handler())
    handler.emit = emit
"""
SLOW_FILE = """
class SlowFile(io.FileIO):
    def write(self, data):
        linger()
        return len(data)

stream = io.TextIOWrapper(io.BufferedWriter(SlowFile(os.devnull, "w")), line_buffering=True)
logging.basicConfig(stream=stream)
fork_guard.WAIT_SECONDS = 30
url, kind = sys.argv[1:]

async def main(open_client, sleep):
    async with open_client(url) as client:
        client.queue("jobs", retry_delay=0).run_worker(lambda job: 1 / 0)
        await sleep(60)

client = trioetcd.blocking.open_client(url)
if kind == "trio":
    start(trio.run, main, trioetcd.open_client, trio.sleep)
elif kind == "asyncio":
    start(asyncio.run, main(trioetcd.aio.open_client, asyncio.sleep))
elif kind == "blocking":
    client.queue("jobs", retry_delay=0).run_worker(lambda job: 1 / 0)
elif kind == "callback":
    client.watch_callback(lambda batch: 1 / 0, "key")
    client.put("key", "value")
elif kind == "member":
    logging.root.setLevel("DEBUG")
    start(trioetcd.blocking.open_node)
else:
    warnings.showwarning = lambda *arguments: print(arguments, file=stream)
    start(client.lock("jobs").acquire)
is_busy.wait()
fork(lambda: logging.error("in the child"))
"""
SLOW_IMPORT = """
class SlowFinder:
    def find_spec(name, *_):
        if name.endswith(".queue.worker"):
            spec = importlib.machinery.PathFinder.find_spec(name, *_)
            execute = spec.loader.exec_module
            spec.loader.exec_module = lambda module: (linger(), execute(module))
            return spec

import importlib.machinery
sys.meta_path.insert(0, SlowFinder)
fork_guard.WAIT_SECONDS = 30
client = trioetcd.blocking.open_client(sys.argv[1])
start(client.queue, "jobs")
is_busy.wait()
fork(lambda: client.queue("jobs").put("item"))
"""
HANDLERS = {
    "stuck": """
handle_with(lambda _: (is_busy.set(), time.sleep(600)))
on_own_thread(log.error, "stuck")
is_busy.wait()
fork_guard.WAIT_SECONDS = 0.1
fork()
fork_guard.WAIT_SECONDS = 600  # only the first fork waits
fork()
""",
    "forking": """
fork_guard.WAIT_SECONDS = 600
handle_with(lambda _: fork())
on_own_thread(lambda: (log.error("first"), log.error("second"), is_busy.set()))
is_busy.wait()
""",
    "in a nested section": """
def emit(record):
    if record.msg == "outer":
        linger()
        with fork_guard.delaying_forks():
            log.error("inner")

fork_guard.WAIT_SECONDS = 600
handle_with(emit)
for _ in range(2):
    on_own_thread(log.error, "outer")
    is_busy.wait()
    is_busy.clear()
    fork()
""",
}


def statuses(program: str, *arguments: str) -> list[str]:
    return output_of("-c", f"{PRELUDE}{program}os._exit(0)", *arguments).splitlines()


@pytest.mark.parametrize("kind", [*CLIENTS, "callback", "member", "warning"])
def test_a_child_can_log_to_the_file_that_the_client_was_writing(server, kind):
    server.client.queue("jobs").put("item")
    assert statuses(SLOW_FILE, server.url, kind) == ["0"]


def test_a_child_can_use_the_recipe_that_the_client_was_importing(server):
    assert statuses(SLOW_IMPORT, server.url) == ["0"]


@pytest.mark.parametrize("handler", HANDLERS)
def test_no_log_handler_blocks_a_fork(handler):
    assert statuses(HANDLERS[handler]) == ["0", "0"]


# Like loguru, when it is imported after the client.
LATER_FORK_HANDLER = """
def emit(_):
    linger()
    with lock:
        pass

lock, fork_guard.WAIT_SECONDS = threading.Lock(), 600
os.register_at_fork(before=lock.acquire, after_in_parent=lock.release, after_in_child=lock.release)
handle_with(emit)
on_own_thread(log.error, "line")
is_busy.wait()
fork()
"""


def test_a_fork_waits_before_another_fork_handler_takes_its_locks():
    assert statuses(LATER_FORK_HANDLER) == ["0"]


OWN_LOCK = """
def emit(_):
    with lock: is_busy.set(); PAUSE

lock, fork_guard.WAIT_SECONDS = threading.Lock(), 30
handle_with(emit)
on_own_thread(log.error, "slow")
is_busy.wait()
fork(lock.acquire)
"""


@pytest.mark.parametrize("wait", ["time.sleep(0.3)", "threading.Event().wait(0.3)"])
def test_a_child_does_not_inherit_the_lock_of_a_slow_handler(wait):
    assert statuses(OWN_LOCK.replace("PAUSE", wait)) == ["0"]


WORK_DURING_FORK = """
def after_the_wait():
    client._portal.loop.call_soon(is_busy.set)
    print(is_busy.wait(0.2), flush=True)

os.register_at_fork(before=after_the_wait)
fork_guard.WAIT_SECONDS = 600
on_own_thread(int)
fork()
is_busy.wait()
"""


def test_new_work_waits_for_the_fork():
    assert statuses(WORK_DURING_FORK) == ["False", "0"]


# A section tries to begin during one fork.  Its thread does not run again until the next fork waits
# for something, as when the forking thread keeps the GIL.
BACK_TO_BACK = """
is_waiting, may_run = threading.Event(), threading.Event()

def wait_until(is_done):
    if threading.current_thread() is not threading.main_thread():
        is_waiting.set()
        may_run.wait()
    elif is_waiting.is_set():
        may_run.set()
    return original(is_done)

def section():
    with fork_guard.delaying_forks():
        is_busy.set()

def after_the_wait():
    print(is_busy.is_set(), flush=True)
    start(section)
    is_waiting.wait()

os.register_at_fork(before=after_the_wait)
fork_guard.WAIT_SECONDS = 600
section()
is_busy.clear()
original, fork_guard._wait_until = fork_guard._wait_until, wait_until
fork()
fork()
"""


def test_work_that_has_waited_for_a_fork_comes_before_the_next_fork():
    assert statuses(BACK_TO_BACK) == ["False", "0", "True", "0"]


NOT_OURS = """
async def main():
    async with trioetcd.open_client("http://127.0.0.1:1"):
        pass
    await trio.sleep(0.01)
    is_busy.set()
    time.sleep(600)

fork_guard.WAIT_SECONDS = 600
on_own_thread(int)
start(trio.run, main)
is_busy.wait()
fork()
"""


def test_a_fork_waits_neither_for_an_idle_client_nor_for_a_run_whose_client_is_closed():
    assert statuses(NOT_OURS) == ["0"]


FIRST_HANDSHAKE = """
from OpenSSL import SSL

def set_connect_state(connection):
    with library_lock:  # as in OpenSSL
        linger()
    original(connection)

original, SSL.Connection.set_connect_state = SSL.Connection.set_connect_state, set_connect_state
library_lock, fork_guard.WAIT_SECONDS = threading.Lock(), 600
url, kind = sys.argv[1].replace("http:", "https:"), sys.argv[2]

async def main(open_client, sleep):
    async with open_client(url) as client:
        client.queue("jobs").run_worker(print)
        await sleep(60)

if kind == "trio":
    start(trio.run, main, trioetcd.open_client, trio.sleep)
elif kind == "asyncio":
    start(asyncio.run, main(trioetcd.aio.open_client, asyncio.sleep))
else:
    trioetcd.blocking.open_client(url).queue("jobs").run_worker(print)
is_busy.wait()
fork(library_lock.acquire)
"""


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_child_inherits_no_lock_of_the_first_tls_connection(server, kind):
    assert statuses(FIRST_HANDSHAKE, server.url, kind)[-1] == "0"


SLOW_LOOKUP = """
import socket

def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):
    if not flags & socket.AI_NUMERICHOST:
        with resolver_lock:  # as in the C library
            linger()
    return original(host, port, family, type, proto, flags)

original, socket.getaddrinfo = socket.getaddrinfo, getaddrinfo
resolver_lock, fork_guard.WAIT_SECONDS = threading.Lock(), 600
url, kind = sys.argv[1].replace("127.0.0.1", "localhost"), sys.argv[2]
client = trioetcd.blocking.open_client(url)

async def main(open_client):
    async with open_client(url) as client:
        await client.get("key")

async def fork_in_event_loop():
    task = asyncio.create_task(main(trioetcd.aio.open_client))
    await asyncio.to_thread(is_busy.wait)
    fork(resolver_lock.acquire)
    await task

if kind == "event loop":
    asyncio.run(fork_in_event_loop())
    os._exit(0)
elif kind == "trio":
    start(trio.run, main, trioetcd.open_client)
elif kind == "asyncio":
    start(asyncio.run, main(trioetcd.aio.open_client))
else:
    start(client.get, "key")
is_busy.wait()
fork(lambda: client.get("key"))
"""


@pytest.mark.parametrize("kind", [*CLIENTS, "event loop"])
def test_a_child_can_look_up_the_name_that_the_client_was_looking_up(server, kind):
    assert statuses(SLOW_LOOKUP, server.url, kind) == ["0"]
