"""A signal or a limit of the system interrupts the blocking client as it starts a job's threads."""

import math
import threading
import time

import pytest

from tests.client.lifecycle.process import PATIENCE_SECONDS
from tests.polling import assert_in_time
from trioetcd import blocking
from trioetcd.blocking import jobs

pytestmark = [
    pytest.mark.realtime,
    pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt, RuntimeError]),
]

NOTICE_SECONDS = 0.3  # in which the client would cut a function off, or claim an item


def test_a_running_function_keeps_its_grace_and_nothing_more_is_claimed(server, error, monkeypatch):
    def start_thread(*arguments):
        start(*arguments)
        assert_in_time(is_running.wait(PATIENCE_SECONDS), "the job has not started")
        raise error

    def work(job):
        is_running.set()
        may_end.wait(PATIENCE_SECONDS)
        ended.append((job.text, job.is_lost))

    start, is_running, may_end, ended = jobs.start_thread, threading.Event(), threading.Event(), []
    monkeypatch.setattr(jobs, "start_thread", start_thread)
    with blocking.open_client(server.url) as client:
        queue = client.queue("jobs")
        queue.put("first")
        with pytest.raises(error):
            queue.run_worker(work, concurrency=2, grace=PATIENCE_SECONDS)
        queue.put("second")
        time.sleep(NOTICE_SECONDS)
        may_end.set()
        time.sleep(NOTICE_SECONDS)
    assert ended == [("first", False)]
    assert [kv.value for kv in server.client.get_prefix("jobs/")] == [b"second"]


def test_without_any_thread_the_items_are_handed_back_at_once(server, error, monkeypatch):
    def start_thread(*_):
        time.sleep(NOTICE_SECONDS)
        raise error

    monkeypatch.setattr(jobs, "start_thread", start_thread)
    with blocking.open_client(server.url) as client:
        queue = client.queue("jobs")
        queue.put("first")
        with pytest.raises(error):
            queue.run_worker(print, grace=math.inf)
        with queue.take(wait=PATIENCE_SECONDS) as job:
            assert (job.text, job.attempt) == ("first", 1)
