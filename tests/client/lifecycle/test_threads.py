"""The blocking client's jobs, whose threads can only be asked to stop."""

import threading
import time
from queue import SimpleQueue

import pytest

from tests.client.lifecycle.guarantees import take_all
from tests.client.lifecycle.process import PATIENCE_SECONDS, output_of
from tests.polling import assert_in_time, wait_until
from tests.prerequisites import require_module
from trioetcd import LeaseLost, blocking
from trioetcd.wire.support.portability import os_processes

pytestmark = pytest.mark.realtime


def test_a_claim_is_renewed_after_close_until_its_function_returns(server):
    begun, released = threading.Event(), threading.Event()
    with blocking.open_client(server.url) as client:
        client.run_on_schedule(
            "job", lambda: begun.set() or released.wait(), every=1e9, ttl=2, grace=0
        )
        assert_in_time(begun.wait(PATIENCE_SECONDS), "the job has not begun")
    time.sleep(2.5)
    assert server.client.get("job/running")
    released.set()
    wait_until(lambda: not server.client.leases(), PATIENCE_SECONDS, interval=0.02)


def test_a_function_that_gives_up_at_a_shutdown_has_not_finished_its_item(server):
    begun = threading.Event()

    def work(job):
        begun.set()
        wait_until(lambda: job.is_lost, PATIENCE_SECONDS, interval=0.02)

    with blocking.open_client(server.url) as client:
        client.queue("a-queue").put("item")
        client.queue("a-queue").run_worker(work, grace=0)
        assert_in_time(begun.wait(PATIENCE_SECONDS), "the job has not begun")
    assert take_all(server.client, "a") == [("item", 1)]


@pytest.mark.parametrize("error", [TimeoutError, LeaseLost])
def test_a_waiting_call_raises_why_its_job_has_ended(server, error):
    raised = SimpleQueue()

    def work(job):
        try:
            if error is LeaseLost:
                client.revoke_lease(job.lease)
            client.lock("taken").acquire()
        except Exception as found:
            raised.put(type(found))

    with server.client.lock("taken"), blocking.open_client(server.url) as client:
        queue = client.queue("jobs", max_attempts=1)
        queue.put("item")
        queue.run_worker(work, time_limit=0.1 if error is TimeoutError else None, ttl=2)
        assert raised.get(timeout=PATIENCE_SECONDS) is error
        wait_until(queue.dead_count, PATIENCE_SECONDS, interval=0.02)


def test_a_job_may_close_its_own_client(server):
    closed, client = threading.Event(), blocking.open_client(server.url)
    client.run_on_schedule("job", lambda: client.close() or closed.set(), every=1e9, grace=600)
    assert_in_time(closed.wait(PATIENCE_SECONDS), "the client has not closed")
    wait_until(lambda: not server.client.leases(), PATIENCE_SECONDS, interval=0.02)


def test_a_suspend_of_the_system_counts_against_a_lease(server, monkeypatch):
    lock = server.client.lock("lock", ttl=60)
    lock.acquire()
    suspended = os_processes.suspended_seconds()
    monkeypatch.setattr(os_processes, "suspended_seconds", lambda: suspended + 60)
    assert lock.is_lost
    with pytest.raises(LeaseLost):
        lock.release()


UNDER_GEVENT = """
import gevent.monkey
gevent.monkey.patch_all()
import sys, threading, time, trioetcd

def work(job):
    together.wait()
    time.sleep(0.2)
    print(gevent.get_hub() is hub)

hub, together = gevent.get_hub(), threading.Barrier(3)
queue = trioetcd.blocking.open_client(sys.argv[1]).queue("jobs")
queue.put("1"), queue.put("2")
queue.run_worker(work, concurrency=2, grace=60)
together.wait()
"""


def test_under_gevent_jobs_are_greenlets_and_have_their_grace_at_the_exit(server):
    require_module("gevent")
    assert output_of("-c", UNDER_GEVENT, server.url) == "True\nTrue\n"
    assert server.client.count_prefix("jobs/") == 0
