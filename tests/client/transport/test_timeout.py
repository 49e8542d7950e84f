"""The client's `timeout` limits requests, and not the waiting for locks or events."""

import pytest
import trio

from tests.client.conftest import cut_off
from trioetcd import MaybeApplied, NotApplied, open_client, open_node
from trioetcd.errors import CallTimeout
from trioetcd.wire.support.tasks import background_tasks


async def test_requests_to_an_absent_server_end_at_the_timeout(autojump_clock):
    async with cut_off() as (_, unlimited, _):
        client = unlimited.with_timeout(0.1)
        for call, error in [
            (lambda: client.get("a"), CallTimeout),
            (lambda: client.namespace("n/").get("a"), CallTimeout),
            (client.watch("a").__aenter__, CallTimeout),
            (lambda: client.put("a", 1), NotApplied),
            (lambda: client.put("a", 1, ttl=5), NotApplied),
            (client.lock("l").__aenter__, NotApplied),
        ]:
            began = trio.current_time()
            with pytest.raises(error):
                await call()
            assert trio.current_time() - began == pytest.approx(0.1)


async def test_a_write_that_was_sent_may_have_been_applied(autojump_clock):
    async def unanswered(*_):
        await trio.sleep_forever()

    async with open_node() as node, node.client() as client:
        await client.get("a")
        client._endpoints.channels[0]._connection.call = unanswered
        with pytest.raises(MaybeApplied):
            await client.with_timeout(1).put("a", 1)


async def test_waiting_for_a_lock_or_an_event_is_not_limited(autojump_clock):
    async def hold(task_status):
        async with client.lock("l"):
            task_status.started()
            await trio.sleep(3)
        await trio.sleep(3)
        await client.put("a", 1)

    async with open_node() as node, node.client() as unlimited, background_tasks() as nursery:
        client = unlimited.with_timeout(1)
        await nursery.start(hold)
        async with client.watch("a") as watch, client.lock("l"):
            assert (await anext(watch)).events[0].value == b"1"


@pytest.mark.parametrize("seconds", [0, -1, "5", True, float("nan")])
async def test_a_timeout_is_a_positive_number(seconds):
    with pytest.raises(ValueError, match="a timeout is"):
        async with open_client("http://127.0.0.1:1", timeout=seconds):
            pass
