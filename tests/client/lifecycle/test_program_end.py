"""An unclosed client takes no new work while its program is ending, and only then."""

import threading
from contextlib import contextmanager

import pytest

from tests.client.lifecycle.process import CLIENTS, PATIENCE_SECONDS, PROGRAMS, output_of, started
from tests.polling import wait_until
from tests.prerequisites import require_module
from trioetcd.process.program_end import REFUSALS, pool_refusal

pytestmark = pytest.mark.realtime

PAUSES, RESUMES = "takes no new work", "takes work again"


@contextmanager
def after_main_thread(server, kind, left_behind):
    """Yields the program once it has an item, a run and a term to claim, and no main thread."""
    if kind == "gevent":
        require_module("gevent")
    client = server.client
    with started(PROGRAMS / "unclosed.py", server.url, kind, left_behind) as process:
        with client.lock("leader"):
            process.expect("reports")
            wait_until(lambda: client.count_prefix("leader/") == 2, PATIENCE_SECONDS)
            process.tell("end the main thread")
            process.expect("the main thread has ended")
        client.schedule_control("report").run_now()
        client.queue("jobs").put("healthy")
        yield process


def expect_work(process):
    process.expect("began healthy")
    process.expect("reports", 2)
    process.expect("leads")


@pytest.mark.parametrize("kind", [*CLIENTS, "gevent"])
def test_nothing_is_claimed_while_python_waits_for_a_pool(server, kind):
    with after_main_thread(server, kind, "pool") as process:
        process.expect(PAUSES, 3)
        with server.client.queue("jobs").take(wait=PATIENCE_SECONDS) as job:
            assert job.attempt == 1
        assert server.client.leader("leader") is None
        server.client.queue("jobs").put("last")
        process.tell("end the pool")
        process.expect_exit()
    counts = [process.output.count(text) for text in ("began", "leads", "reports", RESUMES, PAUSES)]
    assert counts == [0, 0, 1, 0, 3]


@pytest.mark.parametrize("kind", [*CLIENTS, "gevent"])
def test_work_resumes_if_a_thread_outlives_the_pools(server, kind):
    with after_main_thread(server, kind, "pool+thread") as process:
        process.expect(PAUSES, 3)
        process.tell("end the pool")
        expect_work(process)
        process.expect(RESUMES, 3)
        process.tell("end the thread")
        process.expect_exit()


@pytest.mark.parametrize("kind", CLIENTS)
def test_only_a_refused_pool_is_not_counted_in_a_program_that_lives_on(server, kind):
    queue = server.client.queue("jobs")
    with after_main_thread(server, kind, "thread") as process:
        expect_work(process)
        queue.put_many(["broken", "needs a pool", "later"])
        process.expect("This does not count as a failure")
        wait_until(lambda: not queue.status().running, PATIENCE_SECONDS)
        for text in ("needs a pool", "later"):
            with queue.take(wait=PATIENCE_SECONDS) as job:
                assert (job.text, job.attempt) == (text, 1)
        process.tell("end the thread")
        process.expect_exit()
    assert [letter.text for letter in queue.dead_letters()] == ["broken"]
    assert (process.output.count("began"), process.output.count(PAUSES)) == (3, 0)


IN_THREAD = """
import os, sys, threading, time, trioetcd, warnings
warnings.simplefilter("ignore", DeprecationWarning)  # of forks with threads
client = trioetcd.blocking.open_client(sys.argv[1])
queue = client.queue("jobs", max_attempts=1)
queue.put("item")
{}
threading.Thread(target=lambda: (threading.main_thread().join(), main())).start()
"""
USES_POOL = """
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
old_threads = ThreadPoolExecutor()
old_threads.submit(int).result()

def wrapped():
    try:
        old_threads.submit(int)
    except RuntimeError:
        raise trioetcd.DoNotRetry("the upload has failed") from None
"""
NEEDS_POOL = {
    "old pool": (USES_POOL, "old_threads.submit(int)"),
    "processes": (USES_POOL, "ProcessPoolExecutor().submit(int)"),
    "wrapped": (USES_POOL, "wrapped()"),
    "first import": ("import asyncio", "asyncio.run(asyncio.to_thread(int))"),
}
STOPS = """
def main():
    queue.run_worker(lambda job: {}).wait()
"""


@pytest.mark.parametrize("use", NEEDS_POOL)
def test_every_kind_of_refusal_stops_the_worker_and_spends_no_attempt(server, use):
    imports, call = NEEDS_POOL[use]
    output = output_of("-c", IN_THREAD.format(imports + STOPS.format(call)), server.url)
    assert "This does not count as a failure" in output
    with server.client.queue("jobs").take(wait=0) as job:
        assert job.attempt == 1


TAKES = """
def main():
    try:
        with queue.take():
            old_threads.submit(int)
    except RuntimeError as error:
        print(error)
"""


def test_a_refusal_in_the_block_of_take_spends_no_attempt(server):
    assert "cannot schedule" in output_of("-c", IN_THREAD.format(USES_POOL + TAKES), server.url)
    with server.client.queue("jobs").take(wait=0) as job:
        assert job.attempt == 1


REACTS = """
def main():
    calls = threading.Semaphore(0)
    with client.cache("a") as cache:
        cache.on_change(lambda: (calls.release(), old_threads.submit(int)))
        for value in "12":
            client.put("a", value)
            calls.acquire()
"""


def test_a_callback_for_changes_survives_a_refusal(server):
    output = output_of("-c", IN_THREAD.format(USES_POOL + REACTS), server.url)
    assert "cannot schedule" in output
    assert "has stopped" not in output


FORKS = """
import concurrent.futures.thread

def main():
    if not os.fork():
        queue.run_worker(lambda job: (print(job.text, flush=True), os._exit(0)))
        time.sleep(20)
        os._exit(1)
    os.wait()
"""


def test_a_child_that_is_forked_after_the_main_thread_has_ended_works(server):
    assert output_of("-c", IN_THREAD.format(FORKS), server.url) == "item\n"


class Unprintable(Exception):
    def __str__(self):
        raise ValueError


def test_a_refusal_is_found_among_all_causes_and_only_at_the_end(monkeypatch):
    inner, outer = Unprintable(), OSError()
    group = ExceptionGroup("tasks", [KeyError(), inner])
    outer.__cause__, inner.__cause__ = group, outer
    assert threading._SHUTTING_DOWN is False
    assert pool_refusal(RuntimeError(REFUSALS[1])) is None
    monkeypatch.setattr(threading, "_SHUTTING_DOWN", True)
    assert pool_refusal(outer) is None
    inner.__context__ = RuntimeError(REFUSALS[1])
    assert pool_refusal(outer) == REFUSALS[1]
