"""A child inherits no lock that the library's threads hold, and no log handler blocks a fork."""

from __future__ import annotations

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
start(log.error, "stuck")
is_busy.wait()
fork_guard.WAIT_SECONDS = 0.1
fork()
fork_guard.WAIT_SECONDS = 600  # only the first fork waits
fork()
""",
    "forking": """
fork_guard.WAIT_SECONDS = 600
handle_with(lambda _: fork())
log.error("first")
log.error("second")
""",
    "logging": """
fork_guard.WAIT_SECONDS = 600
handle_with(lambda record: record.msg == "outer" and (linger(), log.error("inner")))
for _ in range(2):
    start(log.error, "outer")
    is_busy.wait()
    is_busy.clear()
    fork()
""",
}


def statuses(program: str, *arguments: str) -> list[str]:
    return output_of("-c", f"{PRELUDE}{program}os._exit(0)", *arguments).splitlines()


@pytest.mark.parametrize("kind", [*CLIENTS, "member", "warning"])
def test_a_child_can_log_to_the_file_that_the_client_was_writing(server, kind):
    server.client.queue("jobs").put("item")
    assert statuses(SLOW_FILE, server.url, kind) == ["0"]


def test_a_child_can_use_the_recipe_that_the_client_was_importing(server):
    assert statuses(SLOW_IMPORT, server.url) == ["0"]


@pytest.mark.parametrize("handler", HANDLERS)
def test_no_log_handler_blocks_a_fork(handler):
    assert statuses(HANDLERS[handler]) == ["0", "0"]


SIGNALLED = """
def emit(_):
    is_busy.set()
    while not fork_guard._forks:
        time.sleep(0.01)
    time.sleep(0.1)
    os.kill(parent, signal.SIGTERM)
    is_handled.wait()

is_handled, fork_guard.WAIT_SECONDS = threading.Event(), 30
signal.signal(signal.SIGTERM, lambda *_: (is_handled.set(), sys.exit()))
handle_with(emit)
start(log.error, "slow")
is_busy.wait()
try:
    fork()
except SystemExit:
    print("exit", os.wait()[1], sys.getprofile(), flush=True)
"""


def test_a_signal_during_the_wait_raises_in_the_parent_alone():
    assert statuses(SIGNALLED) == ["exit 0 None"]


# Like loguru, when it is imported after the client: its fork handler runs before ours.
LATER_FORK_HANDLER = """
def take_lock():
    lock.acquire()
    is_locked.set()

def with_statement(*_):
    is_busy.set()
    is_locked.wait()
    with lock:
        pass

def method(*_):
    is_busy.set()
    is_locked.wait()
    lock.acquire()
    lock.release()

def behind_the_program():
    logging.root.addHandler(log.handlers.pop())
    start(logging.error, "the program's line holds the handler's lock")
    is_busy.wait()
    start(log.error, "line")
    while not fork_guard._logging_threads:
        time.sleep(0.01)

def warn():
    with fork_guard.delaying_forks():
        warnings.warn("line")

lock, is_locked, fork_guard.WAIT_SECONDS = threading.Lock(), threading.Event(), 600
os.register_at_fork(before=take_lock, after_in_parent=lock.release, after_in_child=lock.release)
handle_with(method if sys.argv[1] == "method" else with_statement)
warnings.showwarning = with_statement
{"behind": behind_the_program, "warning": lambda: start(warn)}.get(
    sys.argv[1], lambda: start(log.error, "line")
)()
is_busy.wait()
fork()
"""


@pytest.mark.parametrize("case", ["with", "method", "behind", "warning"])
def test_a_fork_does_not_wait_for_a_line_that_waits_for_the_fork(case):
    assert statuses(LATER_FORK_HANDLER, case) == ["0"]


OWN_LOCK = """
def emit(_):
    with lock: is_busy.set(); PAUSE

lock, fork_guard.WAIT_SECONDS = threading.Lock(), 30
handle_with(emit)
start(log.error, "slow")
is_busy.wait()
fork(lock.acquire)
"""


@pytest.mark.parametrize("wait", ["time.sleep(0.3)", "threading.Event().wait(0.3)"])
def test_a_child_does_not_inherit_the_lock_of_a_slow_handler(wait):
    assert statuses(OWN_LOCK.replace("PAUSE", wait)) == ["0"]


LINE_DURING_FORK = """
def wait_for_sections():
    original()
    start(log.error, "late")
    print(is_busy.wait(0.2), flush=True)

original, fork_guard._wait_for_sections = fork_guard._wait_for_sections, wait_for_sections
fork_guard.WAIT_SECONDS = 600
handle_with(lambda _: is_busy.set())
fork()
is_busy.wait()
"""


def test_a_new_line_waits_for_the_fork():
    assert statuses(LINE_DURING_FORK) == ["False", "0"]


NOT_OURS = """
import gc
def log_and_idle():
    log.error("finished")
    has_logged.set()
    time.sleep(600)

kept, has_logged, fork_guard.WAIT_SECONDS = [], threading.Event(), 600
handle_with(kept.append)
start(log_and_idle)
has_logged.wait()
logging.getLogger("program").addHandler(handler := logging.Handler())
handler.emit = lambda _: (is_busy.set(), time.sleep(600))
start(logging.getLogger("program").error, "stuck")
is_busy.wait()
fork(lambda: print(gc.isenabled(), flush=True))
print(gc.isenabled(), flush=True)
"""


def test_a_fork_waits_neither_for_a_finished_line_nor_for_the_programs_threads():
    assert statuses(NOT_OURS) == ["True", "0", "True"]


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
