"""Streams whose messages are calls of a batch handler, with a task and without."""

import pytest
import trio
from hyperframe.frame import DataFrame, GoAwayFrame
from trio.testing import wait_all_tasks_blocked

from tests.wire.hostile.peer import (
    EchoServer,
    attacked,
    block,
    call,
    data,
    headers,
    message,
    raw,
    request_fields,
    rst,
    window_update,
)
from tests.wire.single_connection import new_lifecycle
from trioetcd.wire.errors import NoLeader, Status
from trioetcd.wire.grpc.server.message_calls import MAX_OPEN_CALLS, add_message_method
from trioetcd.wire.grpc.server.service import UnaryCall

RENEW = "/test.Echo/Renew"
INITIAL_WINDOW = 4


class Server(EchoServer):
    """Keeps the calls of RENEW for the test to answer."""

    def __init__(self, *, admits: bool) -> None:
        super().__init__()
        self.batches: list[list[UnaryCall]] = []
        self.registry.admits_streams = admits
        add_message_method(self.registry, RENEW, self)

    def flush(self) -> None:
        pass

    def submit(self, calls: list[UnaryCall]) -> None:
        self.batches.append(calls)

    @property
    def calls(self) -> list[UnaryCall]:
        return [one for batch in self.batches for one in batch]

    async def echo(self) -> None:
        """Answer all calls so far, the last one first."""
        await wait_all_tasks_blocked()
        for one in reversed(self.calls):
            one.reply(one.payload)


@pytest.fixture(params=[True, False], ids=["in the batch", "in a task"])
def server(request) -> Server:
    return Server(admits=request.param)


def messages(count: int) -> bytes:
    return b"".join(message(b"%d" % n) for n in range(count))


async def test_streams_share_a_batch_and_have_no_task(autojump_clock):
    server = Server(admits=True)
    async with attacked(server) as peer:
        await peer.hello()
        await peer.settled()
        tasks = trio.lowlevel.current_statistics().tasks_living
        await peer.send(*(headers(n, RENEW) + data(n, messages(2), end=False) for n in (1, 3, 5)))
        await peer.settled()
        assert [len(batch) for batch in server.batches] == [6]
        assert trio.lowlevel.current_statistics().tasks_living == tasks


async def test_responses_keep_the_order_of_the_requests(server, autojump_clock):
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), data(1, messages(3)))
        await server.echo()
        response = await peer.response(1)
        assert (response.body, response.status) == (messages(3), Status.OK)
    counts = server.registry.methods[RENEW.encode()].counts
    assert (counts.started, counts.received, counts.sent) == (1, 3, 3)
    assert counts.handled == {Status.OK: 1}
    assert server.registry.sent_bytes == len(b"012")


async def test_a_response_does_not_wait_for_later_calls(server, autojump_clock):
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), data(1, messages(3), end=False))
        await wait_all_tasks_blocked()
        for count, one in enumerate(server.calls, 1):
            one.reply(one.payload)
            await peer.until(lambda count=count: peer.bodies(1) == messages(count))


async def test_responses_of_the_step_in_which_a_stream_gets_a_task_are_sent(server, autojump_clock):
    server.submit = lambda calls: [one.reply(one.payload) for one in calls]
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), data(1, messages(MAX_OPEN_CALLS + 9)))
        assert (await peer.response(1)).body == messages(MAX_OPEN_CALLS + 9)


async def test_many_short_responses_overtake_a_long_response(server, autojump_clock):
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(call(1, path="/test.Echo/Held"), headers(3, RENEW), data(3, messages(500)))
        await wait_all_tasks_blocked()
        server.held.calls[0].reply(bytes(1 << 20))
        for one in server.calls:
            one.reply(bytes(50))
        await peer.until(lambda: peer.of(DataFrame))
        assert peer.of(DataFrame)[0].stream_id == 3


@pytest.mark.parametrize("count", [3, MAX_OPEN_CALLS + 1])
async def test_the_first_refusal_ends_the_stream_after_the_responses_before_it(
    server, count, autojump_clock
):
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), data(1, messages(count), end=False))
        await wait_all_tasks_blocked()
        server.calls[1].refuse(NoLeader())
        await server.echo()
        response = await peer.response(1)
        assert (response.body, response.text) == (messages(1), str(NoLeader()))


async def test_a_broken_message_ends_the_stream_after_the_responses_before_it(
    server, autojump_clock
):
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), data(1, messages(2) + b"\0\0"))
        await server.echo()
        response = await peer.response(1)
        assert (response.body, response.text) == (messages(2), "unexpected EOF")


async def test_messages_beyond_the_limit_wait_for_responses(server, autojump_clock):
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), data(1, messages(MAX_OPEN_CALLS + 9)))
        await wait_all_tasks_blocked()
        assert len(server.calls) == MAX_OPEN_CALLS
        await server.echo()
        await server.echo()
        assert (await peer.response(1)).body == messages(MAX_OPEN_CALLS + 9)


async def test_the_status_follows_responses_that_wait_for_the_window(server, autojump_clock):
    async with attacked(server) as peer:
        await peer.hello((INITIAL_WINDOW, 3))
        await peer.send(headers(1, RENEW), data(1, messages(2)))
        await server.echo()
        await peer.settled()
        assert not peer.responses[1].ended
        await peer.send(window_update(1, 100))
        response = await peer.response(1)
        assert (response.body, response.status) == (messages(2), Status.OK)


async def test_a_reset_and_a_deadline_close_the_open_calls(server, autojump_clock):
    timed = raw(1, 4, 3, block(request_fields(RENEW, (b"grpc-timeout", b"2S"))))
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), timed, *(data(n, messages(1)) for n in (1, 3)))
        await peer.settled()
        await peer.send(rst(1))
        assert (await peer.response(3)).status == Status.DEADLINE_EXCEEDED
        await wait_all_tasks_blocked()
        assert [one.closed for one in server.calls] == [True, True]


@pytest.mark.parametrize("ends", [True, False])
async def test_draining_waits_for_due_replies(server, ends, autojump_clock):
    """Some clients end a keep-alive's stream behind one request, others never do."""
    lifecycle = new_lifecycle()
    async with attacked(server, lifecycle=lifecycle) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW), data(1, message(b"x"), end=ends))
        await peer.settled()
        lifecycle.drain()
        await peer.until(lambda: peer.of(GoAwayFrame))
        await server.echo()
        while await peer.read():
            pass
        assert peer.responses[1].body == message(b"x")
        assert peer.responses[1].ended == ends


async def test_draining_does_not_wait_for_a_stream_without_due_replies(server, autojump_clock):
    lifecycle = new_lifecycle()
    async with attacked(server, lifecycle=lifecycle) as peer:
        await peer.hello()
        await peer.send(headers(1, RENEW))
        lifecycle.drain()
        before = trio.current_time()
        while await peer.read():
            pass
        assert trio.current_time() - before < 1
