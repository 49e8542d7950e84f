"""Checks of a shutdown's guarantees, which run against the real source and against planted bugs."""

import signal
import time
from contextlib import nullcontext

from tests.client.lifecycle.process import PATIENCE_SECONDS, PROGRAMS, output_of, started
from tests.platforms.consoles import ENDED_BY_CTRL_C
from tests.polling import wait_until
from trioetcd import blocking

STATUS = {
    "return": 0,
    "close": 0,
    "exception": 1,
    "ctrl-c": ENDED_BY_CTRL_C,
    "sigterm": 7,
    "fork": 0,
}
SIGNALS = {"ctrl-c": signal.SIGINT, "sigterm": signal.SIGTERM}


def check_locks(server, kind, activity, ending):
    store = server.client
    with store.lock("lock") if activity == "waits" else nullcontext():
        own = store.leases()
        with started(PROGRAMS / "ending.py", server.url, kind, activity, ending) as process:
            process.expect("ready")
            wait_until(
                lambda: store.count_prefix("lock/") > len(own), PATIENCE_SECONDS, interval=0.02
            )
            begin_ending(process, store, ending)
            wait_for_ending(process, ending)
            assert store.leases() == own, "a lease is left behind"
            finish(process, ending)


def check_jobs(url, kind, ending):
    """Each function of the program runs both on a schedule and in a queue's worker."""
    names = ["finishes", "overruns"] + ["endless"] * (kind != "blocking")
    with (
        blocking.open_client(url) as store,
        started(PROGRAMS / "ending.py", url, kind, "jobs", ending) as process,
    ):
        for name in names:
            store.queue(f"{name}-queue").put("first")
            store.queue(f"{name}-queue").put("second")
        process.expect("ready")
        process.expect("job begun", 2 * len(names))
        begin_ending(process, store, ending)
        if kind == "blocking":  # only this client does not wait for threads
            wait_for_ending(process, ending)
        else:
            process.expect("is still running", 2)
        has_exited = kind == "blocking" and ending != "close"
        assert store.get("overruns-schedule/running"), "a running function has lost its claim"
        assert take_all(store, "overruns") == [("second", 1)], "a running item was released"
        for name in ("overruns-schedule", "overruns-queue"):
            assert name in process.output, "a job overruns silently"
        if has_exited:
            assert len(store.leases()) == 2, "a lease is left behind"
            for lease in store.leases():  # as when they expire
                store.revoke_lease(lease)
            assert take_all(store, "overruns") == [("first", 1)], "an attempt was counted"
        else:
            process.tell("release")
            wait_for_ending(process, ending)
            wait_until(lambda: not store.leases(), PATIENCE_SECONDS, interval=0.02)
            assert take_all(store, "overruns") == [], "a finished job runs again"
        finish(process, ending)
        assert process.output.count("job begun") == 2 * len(names), "a job began in the shutdown"
        assert store.count_prefix("finished/") == 2, "a job has not had its grace"
        assert "finishes" not in process.output
        assert take_all(store, "finishes") == [("second", 1)], "a finished job runs again"
        if "endless" in names:
            logged = "".join(line for line in process.output.splitlines() if "was cut off" in line)
            for name in ("endless-schedule", "endless-queue"):
                assert name in logged, "a job was cut off silently"
            items = take_all(store, "endless")
            assert items == [("first", 1), ("second", 1)], "an attempt was counted"


def begin_ending(process, store, ending):
    leases = set(store.leases())
    if ending in SIGNALS:
        process.send_signal(SIGNALS[ending])
    else:
        process.tell("end")
    if ending == "fork":
        process.expect("child's status")
        assert "child's status 0" in process.output, f"the child has failed:\n{process.output}"
        assert store.get("child"), f"the child has failed:\n{process.output}"
        assert set(store.leases()) >= leases, "the child has revoked its parent's lease"
        process.tell("exit")


def wait_for_ending(process, ending):
    if ending == "close":
        process.expect("closed\n")
    else:
        process.expect_exit(STATUS[ending])


def finish(process, ending):
    if ending == "close":
        process.tell("exit")
        process.expect_exit()
    assert ("Traceback" in process.output) == (ending in ("exception", "ctrl-c")), process.output


def take_all(store, name):
    """The text and the attempt of each item that no worker has claimed."""
    queue, found = store.queue(f"{name}-queue", retry_delay=0), []
    while (status := queue.status()).waiting or status.delayed:
        with queue.take() as job:
            found.append((job.text, job.attempt))
    return found


AT_EVERY_POINT = """
import atexit, sys

def handler(name):
    client.lock(name).acquire()
    queue.put(name)
    print(name, lock.is_lost)

atexit.register(handler, "before-import")
import trioetcd
client = {opened}
atexit.register(handler, "before-use")
lock, queue = client.lock("held"), client.queue("queue")
lock.acquire()
atexit.register(handler, "after-use")
"""


def check_exit_handlers(server, opened):
    program = AT_EVERY_POINT.format(opened=f"trioetcd.blocking.{opened}")
    lines = output_of("-c", program, server.url).splitlines()
    expected = ["after-use False", "before-use False", "before-import False"]
    assert lines == expected, "a handler could not use the client"
    assert server.client.leases() == []


# Runs `jobs` on schedules until `is_done()`.
RUN = """
import asyncio, inspect, sys, time, trio, trioetcd
url, kind = sys.argv[1:3]

def start(client):
    for job in jobs:
        if kind != "blocking" or not inspect.iscoroutinefunction(job):
            client.run_on_schedule(job.__name__, job, every=0.01, grace=60)

async def main(library, open_client):
    async with open_client(url) as client:
        start(client)
        while not is_done():
            await library.sleep(0.02)

if kind == "blocking":
    with trioetcd.blocking.open_client(url) as client:
        start(client)
        while not is_done():
            time.sleep(0.02)
elif kind == "asyncio":
    asyncio.run(main(asyncio, trioetcd.aio.open_client))
else:
    trio.run(main, trio, trioetcd.open_client)
"""
ERRORS = """
import asyncio

def errors():
    group = BaseExceptionGroup("", [SystemExit(1), KeyError()])
    exits = [SystemExit(2), KeyboardInterrupt(), GeneratorExit(), asyncio.CancelledError()]
    return [StopIteration(), StopAsyncIteration(), BaseException(), group, *exits]

def plain():
    if plain.errors:
        raise plain.errors.pop()

async def awaited():
    if awaited.errors:
        raise awaited.errors.pop()

plain.errors, awaited.errors = errors(), errors()
jobs = plain, awaited
is_done = lambda: not plain.errors and (kind == "blocking" or not awaited.errors)
"""


def check_job_errors(server, kind):
    output = output_of("-c", ERRORS + RUN, server.url, kind)
    assert output.count("'plain' has failed") == 8, output
    assert output.count("'awaited' has failed") == (0 if kind == "blocking" else 8), output
    assert server.client.leases() == []


PAUSED = """
import asyncio, signal, sys, trio, trioetcd
url = sys.argv[1]

async def in_trio(locks):
    async with trioetcd.open_client(url) as client, client.lock("trio", ttl=2) as lock:
        locks.append(lock)
        sys.setswitchinterval(60)  # so that no other thread runs first after the pause
        print("before", [lock.is_lost for lock in locks])
        signal.raise_signal(signal.SIGSTOP)
        print("after", [lock.is_lost for lock in locks], "the pause")

async def main(first):
    async with trioetcd.aio.open_client(url) as client, client.lock("asyncio", ttl=2) as lock:
        await asyncio.to_thread(trio.run, in_trio, [first, lock])

with trioetcd.blocking.open_client(url).lock("blocking", ttl=2) as lock:
    asyncio.run(main(lock))
"""


def check_pause(server):
    with started("-c", PAUSED, server.url) as process:
        process.expect("before [False, False, False]")
        time.sleep(2)
        process.send_signal(signal.SIGCONT)
        process.expect("the pause")
    assert "after [True, True, True]" in process.output, "an expired lock seems to be held"
