"""The blocking client works in `atexit` handlers, whenever they were registered."""

import pytest

from tests.client.lifecycle.guarantees import check_exit_handlers
from tests.client.lifecycle.process import output_of

pytestmark = [
    pytest.mark.realtime,
]

ONLY_IN_HANDLER = """
import atexit, sys

@atexit.register
def handler():
    global client
    import trioetcd
    client = trioetcd.blocking.open_client(sys.argv[1])
    print(client.lock("held").acquire())
"""


@pytest.mark.parametrize("opened", ["open_client(sys.argv[1])", "open_node().client()"])
def test_handlers_find_the_client_and_its_locks_intact(server, opened):
    check_exit_handlers(server, opened)


def test_a_handler_may_be_the_first_to_import_the_client(server):
    assert output_of("-c", ONLY_IN_HANDLER, server.url) == "True\n"
    assert server.client.leases() == []


USES_POOL = """
import sys, threading, time, trioetcd
from concurrent.futures import ThreadPoolExecutor

def work(job):
    begun.set()
    while not workers or workers[0].is_running:
        time.sleep(0.02)
    ThreadPoolExecutor().submit(int)

begun, workers = threading.Event(), []
queue = trioetcd.blocking.open_client(sys.argv[1]).queue("jobs", max_attempts=1)
workers.append(queue.run_worker(work, grace=600))
begun.wait()
"""


def test_a_job_that_fails_in_an_exiting_interpreter_is_handed_back(server):
    queue = server.client.queue("jobs", max_attempts=1)
    queue.put("item")
    assert "cannot schedule new futures" in output_of("-c", USES_POOL, server.url)
    with queue.take(wait=0) as job:
        assert job.attempt == 1
