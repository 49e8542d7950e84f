"""Signals at any instant, second signals, and pauses."""

import signal

import pytest

from tests.client.lifecycle.guarantees import check_pause
from tests.client.lifecycle.process import CLIENTS, PROGRAMS, output_of, started
from tests.platforms.consoles import ENDED_BY_CTRL_C

pytestmark = pytest.mark.realtime


@pytest.mark.parametrize("kind", [*CLIENTS, "uvloop"])
def test_a_handlers_exception_ends_the_client_wherever_it_arrives(server, kind):
    output = output_of(PROGRAMS / "interrupted.py", server.url, kind, 30)
    assert [line for line in output.splitlines() if "cut off" not in line] == [
        "all rounds have ended"
    ]
    assert server.client.leases() == []


@pytest.mark.parametrize("kind", CLIENTS)
def test_the_manuals_worker_drains_on_sigterm(server, kind):
    program = (PROGRAMS.parents[3] / f"examples/workers/{kind}_worker.py").read_text("utf-8")
    program = program.replace("http://127.0.0.1:2379", server.url)
    program = program.replace("print(job.text)", "print(job.text) or time.sleep(1)")
    queue = server.client.queue("jobs")
    for _ in range(8):
        queue.put("item")
    with started("-c", f"import time\n{program}") as process:
        process.expect("item", 8)
        process.send_signal(signal.SIGTERM)
        process.expect_exit()
    assert process.output.replace("item", "").strip() == ""
    assert server.client.count_prefix("jobs/") == 0


IMPATIENT = """
import asyncio, signal, sys, time, trio, trioetcd
url, kind, is_busy = sys.argv[1:]
signal.signal(signal.SIGINT, signal.default_int_handler)

def start(client, job):
    global handle
    handle = client.run_on_schedule("job", job, every=1e9, grace=600)

def plain_job(run):
    while not run.is_lost:
        time.sleep(0.02)
        print("working" if handle.is_running else "in grace")

async def main(library, open_client):
    async def job():
        while True:
            await library.sleep(0.02)
            print("working" if handle.is_running else "in grace")
            if is_busy == "True" and not handle.is_running:
                time.sleep(0.5)  # so that the signal arrives in the job's own code

    async with open_client(url) as client:
        start(client, job)
        await library.sleep(600)

if kind == "blocking":
    with trioetcd.blocking.open_client(url) as client:
        start(client, plain_job)
        time.sleep(600)
elif kind == "asyncio":
    asyncio.run(main(asyncio, trioetcd.aio.open_client))
else:
    trio.run(main, trio, trioetcd.open_client)
"""


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("kind", CLIENTS)
def test_a_second_ctrl_c_ends_the_grace_period(server, kind, is_busy):
    with started("-c", IMPATIENT, server.url, kind, is_busy) as process:
        for line in ("working", "in grace"):
            process.expect(line)
            process.send_signal(signal.SIGINT)
        process.expect_exit(ENDED_BY_CTRL_C)
    assert "'job' was cut off" in process.output
    assert server.client.leases() == []


def test_is_lost_is_true_at_once_after_a_pause(server):
    check_pause(server)


STUCK = """
import asyncio, signal, sys, time, trio, trioetcd
signal.signal(signal.SIGINT, signal.default_int_handler)
workers = []

def work(job):
    print("working")
    while workers[0].is_running:
        time.sleep(0.02)
    print("in grace")
    time.sleep(600)

async def main(library, open_client):
    async with open_client(sys.argv[1]) as client:
        workers.append(client.queue("jobs").run_worker(work, grace=600))
        await library.sleep(600)

if sys.argv[2] == "asyncio":
    asyncio.run(main(asyncio, trioetcd.aio.open_client))
else:
    trio.run(main, trio, trioetcd.open_client)
"""


@pytest.mark.parametrize("kind", ["trio", "asyncio"])
def test_repeated_ctrl_c_keeps_a_threads_claim_and_counts_no_attempt(server, kind):
    queue = server.client.queue("jobs")
    queue.put("item")
    with started("-c", STUCK, server.url, kind) as process:
        for line in ("working", "in grace", "is still running"):
            process.expect(line)
            process.send_signal(signal.SIGINT)
        process.expect("kill the process" if kind == "trio" else "KeyboardInterrupt")
    [lease] = server.client.leases()
    server.client.revoke_lease(lease)
    with queue.take() as job:
        assert job.attempt == 1
