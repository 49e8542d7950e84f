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
elif kind == "debug":
    logging.root.setLevel("DEBUG")
    start(client.get, "key")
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


@pytest.mark.parametrize("kind", [*CLIENTS, "debug", "warning"])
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
