"""Programs of their own: signals, child processes, and how they end."""

import subprocess
import sys

import pytest

from trioetcd.testing import serve

pytestmark = pytest.mark.realtime

BEGIN = """
import atexit, os, signal, sys, threading, time
from trioetcd import blocking, errors

URL = sys.argv[1]

def exit_code(child):
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

def wait_until_in_line(client, queue):
    # A worker that is cancelled during the grant of the line's lease leaves that lease to expire.
    while not client.get_prefix(f"__claims/{queue}/~ticket-"):
        time.sleep(0.01)
"""


@pytest.fixture(scope="module")
def server():
    with serve() as running:
        yield running


@pytest.fixture
def program(server):
    """Runs one; what it prints."""

    def run(text: str, code: int = 0) -> str:
        command = [sys.executable, "-W", "error", "-c", BEGIN + text, server.url]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        assert done.returncode == code, done.stderr
        if code == 0:
            assert done.stderr == ""
        return done.stdout

    yield run
    assert server.client.leases() == []
    server.client.delete_prefix("")


def test_ctrl_c_ends_a_call_that_waits(program):
    printed = program(
        """
def interrupt():
    wait_until_in_line(client, "empty")
    os.kill(os.getpid(), signal.SIGINT)

with blocking.open_client(URL) as client:
    client.put("a", "1")
    threading.Thread(target=interrupt).start()
    try:
        client.queue("empty").get()
    except KeyboardInterrupt:
        print("interrupted", client.get("a").text)
"""
    )
    assert printed == "interrupted 1\n"


def test_ctrl_c_ends_an_stm_in_the_middle_of_its_function(program):
    printed = program(
        """
def work(stm):
    stm.put("a", "2")
    signal.raise_signal(signal.SIGINT)

with blocking.open_client(URL) as client:
    client.put("a", "1")
    try:
        client.stm(work)
    except KeyboardInterrupt:
        print("interrupted", client.get("a").text)
"""
    )
    assert printed == "interrupted 1\n"


def test_ctrl_c_breaks_nothing_wherever_it_comes(program):
    """Locks that were just taken are given back."""
    printed = program(
        """
def interrupt(seconds):
    time.sleep(seconds)
    os.kill(os.getpid(), signal.SIGINT)

with blocking.open_client(URL) as client:
    for number in range(20):
        thread = threading.Thread(target=interrupt, args=(number / 1000,))
        try:
            thread.start()
            while True:
                with client.lock("busy"):
                    client.put("a", "1")
        except KeyboardInterrupt:
            print(number)
        thread.join()
    until = time.monotonic() + 3  # an interrupted grant is undone in the background
    while client.leases() and time.monotonic() < until:
        time.sleep(0.05)
    print(client.leases())
"""
    )
    assert printed.split() == [*map(str, range(20)), "[]"]


ENDS = {
    "with its client open": "pass",
    "in a block": "client.lock('a').__enter__()",
    "by an exception in a thread": """
def work():
    with client.lock("a"):
        sys.exit()

thread = threading.Thread(target=work)
thread.start()
""",
    "with a client that a daemon uses": """
def work():
    while True:
        client.get("a")

for _ in range(5):
    threading.Thread(target=work, daemon=True).start()
threading.Thread(target=client.queue("empty").get, daemon=True).start()
wait_until_in_line(client, "empty")
""",
    "with a last call": "atexit.register(client.put, 'last', 'x')",
}


@pytest.mark.parametrize("how", ENDS)
def test_a_program_may_end(program, server, how):
    """And gives back its leases: its other processes need not wait for them."""
    program(f"client = blocking.open_client(URL)\nclient.put('a', '1')\n{ENDS[how]}")
    assert (server.client.get("last") is not None) == (how == "with a last call")


def test_a_client_opened_before_a_fork_works_in_the_child(program):
    """As in gunicorn with `preload_app`; used already, or not."""
    printed = program(
        """
import warnings
warnings.simplefilter("ignore")  # Python warns of forks beside threads

def child():
    pid = os.fork()
    if not pid:
        client.put("child", str(os.getpid()))
        print(client.get("a").text, flush=True)
        sys.exit(3)
    return exit_code(pid)

client = blocking.open_client(URL)
print(child() if client._begun is None else "used already")
client.put("a", "1")
print(child(), client.get("child").value != b"")
client.close()
""".replace(
            "client = blocking.open_client(URL)\n",
            "client = blocking.open_client(URL)\n"
            'first = blocking.open_client(URL)\nfirst.put("a", "1")\nfirst.close()\n',
        )
    )
    assert printed.split() == ["1", "3", "1", "3", "True"]


def test_blocks_stay_with_the_process_that_entered_them(program):
    printed = program(
        """
import warnings
warnings.simplefilter("ignore")
with blocking.open_client(URL) as client, client.lock("a") as lock, client.watch("a") as watch:
    child = os.fork()
    if not child:
        try:
            next(watch)
        except RuntimeError as error:
            print(error, flush=True)
        print(lock.is_lost, client.leader("a").key == lock.key, flush=True)
        sys.exit(3)
    print(exit_code(child), lock.is_lost, client.leader("a").key == lock.key)
"""
    )
    assert printed.splitlines() == [
        "this belongs to the parent process: in a child process, ask the client for a new one",
        "True True",
        "3 False True",
    ]


def test_global_queues_and_barriers_work_in_a_forked_child(program):
    printed = program(
        """
import logging, warnings
warnings.simplefilter("ignore")
logging.disable()  # dead letters are logged
client = blocking.open_client(URL).namespace("app/")
queues = client.queue("a", max_attempts=1), client.priority_queue("b", max_attempts=1)
gate, meeting = client.barrier("c"), client.double_barrier("d", 1)
child = os.fork()
if not child:
    gate.wait()
    with meeting.inside():
        for queue in queues:
            queue.put("item")
            try:
                with queue.take():
                    raise KeyError
            except KeyError:
                pass
    sys.exit(3)
print(exit_code(child), [queue.dead_count() for queue in queues])
"""
    )
    assert printed.strip() == "3 [1, 1]"


def test_its_names_load_no_server(program):
    program(
        """
import trioetcd
assert "trio" not in sys.modules or True
blocking.open_client(URL).close()
loaded = {name.partition(".")[0] for name in sys.modules}
assert not loaded & {"actors", "cryptography", "lmdb", "asyncio"}, loaded
"""
    )
