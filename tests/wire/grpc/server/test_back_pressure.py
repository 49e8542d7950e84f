"""Calls that wait for their connection's backlog, and what is served meanwhile."""

import pytest
import trio

from tests.wire.hostile.peer import (
    ECHO,
    STREAM,
    EchoServer,
    RawPeer,
    attacked,
    call,
    message,
    rst,
    window_update,
)
from trioetcd.wire.back_pressure.backlog import LIST_BYTES, LONG_BYTES
from trioetcd.wire.grpc.server.service import Method, ServerStream, UnaryCall
from trioetcd.wire.grpc.server.streaming_call import SEND_BUFFER_BYTES

pytestmark = pytest.mark.usefixtures("either_path")

LIST, CHUNKS, LATE = "/test.Echo/List", "/test.Echo/Chunks", "/test.Echo/Late"
BODY = bytes(2 * LONG_BYTES)


class Lists(EchoServer):
    """Counts the responses that it has built."""

    def __init__(self) -> None:
        super().__init__()
        self.built = 0
        self.registry.add(Method(LIST, unary=self._list, returns=LIST_BYTES))
        self.registry.add(Method(CHUNKS, stream=self._chunks, returns=LIST_BYTES))

    async def _list(self, _: UnaryCall) -> bytes:
        self.built += 1
        return BODY

    async def _chunks(self, stream: ServerStream) -> None:
        self.built += 1
        await stream.send(BODY)


async def fill(peer: RawPeer, server: Lists, path: str = LIST) -> None:
    """Stream 1 has a response that the client does not take, and stream 3 waits for it."""
    await peer.hello((4, 1000))
    await peer.send(call(1, path=LIST))
    await trio.sleep(1)
    await peer.send(call(3, path=path))
    await trio.sleep(100)
    assert server.built == 1


@pytest.mark.slow
@pytest.mark.parametrize("path", [LIST, CHUNKS])
@pytest.mark.parametrize("frames", [rst(1), window_update(1, 1 << 24)], ids=["reset", "read"])
async def test_a_call_that_may_return_much_waits_until_the_backlog_is_gone(
    path, frames, autojump_clock
):
    async with attacked(server := Lists()) as peer:
        await fill(peer, server, path)
        await peer.send(window_update(0, 1 << 24), window_update(3, 1 << 24), frames)
        with trio.fail_after(0.1):
            assert (await peer.response(3)).body == message(BODY)


@pytest.mark.parametrize("path", [ECHO, STREAM])
async def test_other_calls_are_served_meanwhile(path, autojump_clock):
    async with attacked(server := Lists()) as peer:
        await fill(peer, server)
        await peer.send(call(5, b"renewal", path))
        assert (await peer.response(5)).body == message(b"renewal")


@pytest.mark.parametrize("path", [LIST, CHUNKS])
async def test_a_call_that_is_cancelled_while_it_waits_is_never_served(path, autojump_clock):
    async with attacked(server := Lists()) as peer:
        await fill(peer, server, path)
        await peer.send(rst(3), rst(1))
        await trio.sleep(2)
        assert (server.built, server.registry.backlogs.held) == (1, 0)


async def test_a_closed_connection_holds_nothing(autojump_clock):
    async with attacked(server := Lists()) as peer:
        await fill(peer, server)
        assert server.registry.backlogs.held > LONG_BYTES
        await peer.stream.aclose()
        await trio.sleep(2)
        assert (server.built, server.registry.backlogs.held) == (1, 0)


async def test_responses_count_at_once_while_the_socket_is_full(autojump_clock):
    server, delays = Lists(), iter([0.1, 0.2, 0.3])

    async def late_list(_: UnaryCall) -> bytes:
        await trio.sleep(next(delays))
        return BODY

    server.registry.add(Method(LATE, unary=late_list, returns=LIST_BYTES))
    async with attacked(server, reads=False) as peer:
        await peer.hello()
        await peer.read()  # the settings, and nothing after them
        await peer.send(*(call(stream, path=LATE) for stream in (1, 3, 5)))
        await trio.sleep(0.05)
        for count in (1, 2, 3):
            await trio.sleep(0.1)
            assert server.registry.backlogs.held // len(BODY) == count


async def test_short_messages_wait_while_the_socket_is_full(autojump_clock):
    server, sent, body = EchoServer(), [], bytes(8000)

    async def trickle(stream: ServerStream) -> None:
        while True:
            await stream.send(body)
            sent.append(len(body))
            await trio.sleep(0.01)

    server.registry.add(Method(LATE, stream=trickle))
    async with attacked(server, reads=False) as peer:
        await peer.hello((4, 1 << 30))
        await peer.read()  # the settings, and nothing after them
        await peer.send(window_update(0, 1 << 30), call(1, path=LATE))
        await trio.sleep(2)
        assert SEND_BUFFER_BYTES <= sum(sent) < SEND_BUFFER_BYTES + 4 * len(body)


@pytest.mark.parametrize("size", [0, 1])
@pytest.mark.parametrize("small", ["stream", "connection"])
async def test_short_messages_stay_within_the_windows(small, size, autojump_clock):
    server, body = EchoServer(), bytes(13_107 - 5 + size)  # five of size 0 fill the window exactly

    async def trickle(stream: ServerStream) -> None:
        for _ in range(6):
            await stream.send(body)
            await trio.sleep(0.01)

    server.registry.add(Method(LATE, stream=trickle))
    async with attacked(server) as peer:
        await peer.hello((4, 65_535 if small == "stream" else 1 << 20))
        await peer.send(*[window_update(0, 1 << 20)] * (small == "stream"), call(1, path=LATE))
        with trio.move_on_after(1):
            await peer.response(1)
        assert server.registry.backlogs.held == 6 * len(message(body)) - 65_535
        await peer.send(window_update(0, 1 << 20), window_update(1, 1 << 20))
        assert (await peer.response(1)).body == 6 * message(body)
