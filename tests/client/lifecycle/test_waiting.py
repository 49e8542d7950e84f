"""`BackgroundJob.wait` in the three clients."""

import asyncio
import threading
from datetime import timedelta

import pytest

from tests.client.faces import KINDS, SECONDS, open_face
from tests.polling import assert_in_time
from trioetcd import aio, blocking

pytestmark = pytest.mark.realtime

STARTS = {
    "worker": lambda client, function: client.queue("jobs").run_worker(function),
    "schedule": lambda client, function: client.run_on_schedule("job", function, every=1e9),
    "leader": lambda client, function: client.run_as_leader("job", function, grace=SECONDS),
}


class HeldFunction:
    """A job's function that runs until it is released."""

    def __init__(self) -> None:
        self.begun, self.released = threading.Event(), threading.Event()

    def __call__(self, _) -> None:
        self.begun.set()
        self.released.wait(SECONDS)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("work", STARTS)
def test_a_stopped_job_has_ended_once_its_result_is_recorded(server, kind, work):
    function, queue = HeldFunction(), server.client.queue("jobs")
    queue.put_many(["a", "b"])
    with open_face(kind, server.url) as call:
        job = call(lambda client: STARTS[work](client, function))
        assert_in_time(function.begun.wait(SECONDS), "the job has not begun")
        assert (call(lambda _: job.wait(0)), job.is_running) == (False, True)
        job.stop()
        assert call(lambda _: job.wait(timedelta(seconds=0.05))) is False
        with pytest.raises(ValueError, match="timeout"):
            call(lambda _: job.wait(-1))
        function.released.set()
        assert call(lambda _: job.wait(SECONDS)) is True
        assert call(lambda _: job.wait(0)) is True
        assert (queue.length(), server.client.leases()) == (1 if work == "worker" else 2, [])


def test_a_blocking_job_that_outlasts_the_close_can_be_waited_for(server):
    function = HeldFunction()
    server.client.queue("jobs").put("a")
    with blocking.open_client(server.url) as client:
        worker = client.queue("jobs").run_worker(function, grace=0)
        assert_in_time(function.begun.wait(SECONDS), "the job has not begun")
    assert isinstance(worker, blocking.Worker)
    assert isinstance(worker, blocking.BackgroundJob)
    worker.stop()
    assert (worker.is_running, worker.wait(0.05)) == (False, False)
    with pytest.raises(TimeoutError), blocking.timeout(0.05):
        worker.wait()
    function.released.set()
    assert worker.wait(SECONDS)


def test_the_close_of_an_asyncio_client_ends_a_wait_and_allows_later_ones(server):
    async def main():
        async with aio.open_client(server.url) as client:
            worker = client.queue("jobs").run_worker(print)
            waiting = asyncio.create_task(worker.wait())
            await client.get("a")
            assert not waiting.done()
        assert await waiting
        return worker

    assert asyncio.run(asyncio.run(main()).wait())
