"""A job's plain function waits with `wait_lost` in the same way with all three clients."""

import threading
from queue import SimpleQueue

import pytest
import trio

from tests.client.faces import KINDS, SECONDS, open_face
from trioetcd import blocking, open_client

pytestmark = pytest.mark.realtime

STARTS = {
    "leader": lambda client, function: client.run_as_leader("job", function),
    "partition": lambda client, function: client.run_partitioned("job", 1, function),
}


@pytest.fixture
def served():
    with blocking.open_node(listen=["http://127.0.0.1:0"]) as node:
        yield node.client_urls[0]


@pytest.mark.parametrize("end", ["loss", "close"])
@pytest.mark.parametrize("job", STARTS)
@pytest.mark.parametrize("kind", KINDS)
def test_a_loop_on_wait_lost_works_until_the_end(served, kind, job, end):
    rounds, results = SimpleQueue(), SimpleQueue()

    def work(held):
        for _ in range(3):
            if not held.wait_lost(0.01):
                rounds.put(held.lease.id)
        results.put((held.wait_lost(), held.is_lost))

    with open_face(kind, served) as call:
        call(lambda client: STARTS[job](client, work))
        [lease_id] = {rounds.get(timeout=SECONDS) for _ in range(3)}
        assert results.empty()
        if end == "loss":
            with blocking.open_client(served) as other:
                other.revoke_lease(lease_id)
            assert results.get(timeout=SECONDS) == (True, True)
    if end == "close":
        assert results.get(timeout=SECONDS) == (True, True)


@pytest.mark.parametrize("job", STARTS)
async def test_the_wait_ends_when_the_program_is_cancelled(served, job):
    has_begun, results = threading.Event(), []

    def work(held):
        has_begun.set()
        results.append((held.wait_lost(), held.is_lost))

    with trio.CancelScope() as program:
        async with open_client(served) as client:
            STARTS[job](client, work)
            assert await trio.to_thread.run_sync(has_begun.wait, SECONDS)
            program.cancel()
            await trio.sleep_forever()
    assert results == [(True, True)]


def test_the_function_can_still_await_the_method_in_an_event_loop(served):
    results = SimpleQueue()

    async def with_its_own_client():
        async with open_client(served) as client, client.lock("other") as hold:
            return await hold.wait_lost(0)

    def work(leader):
        results.put((trio.from_thread.run(leader.wait_lost, 0), trio.run(with_its_own_client)))
        leader.wait_lost()

    with open_face("trio", served) as call:
        call(lambda client: client.run_as_leader("job", work))
        assert results.get(timeout=SECONDS) == (False, False)
