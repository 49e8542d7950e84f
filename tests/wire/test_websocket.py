"""WebSockets as the server keeps them: the handshake, messages, pings, and how they end."""

import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing
from wsproto.events import BytesMessage, CloseConnection, Ping, TextMessage

from tests.wire.ports import LinesLog
from tests.wire.websockets import ENDED, WebSocketClient
from trioetcd.wire.http import WRITE_SECONDS, HTTPRequest, HTTPResponse
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.net.memory_network import memory_stream_pair
from trioetcd.wire.websocket import WebSocket, WebSocketHandler

BODY_BYTES = 100_000


async def echo(socket: WebSocket) -> None:
    while (message := await socket.receive()) is not None:
        await socket.send(message)


@asynccontextmanager
async def talking(talk: WebSocketHandler = echo, **headers: str) -> AsyncIterator[WebSocketClient]:
    """A client that has asked for a WebSocket; the server must end by itself."""
    ours, theirs = memory_stream_pair()
    log = LinesLog()

    async def handle(request: HTTPRequest) -> HTTPResponse:
        if request.asks_for_websocket:
            return HTTPResponse(websocket=talk, long_lived=True)
        return HTTPResponse(200, b"a page")

    async with trio.open_nursery() as nursery:

        async def serve() -> None:
            await serve_http1(theirs, handle, log=log, body_bytes=BODY_BYTES)

        nursery.start_soon(serve)
        client = WebSocketClient(ours)
        await client.open(**headers)
        yield client
        await ours.aclose()
    assert log.lines == []


async def test_a_websocket_is_accepted_as_etcd_does():
    async with talking() as client:
        assert client.head == (
            b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
        )


@pytest.mark.parametrize(
    ("asked", "agreed"), [("Bearer, abc", b"Bearer"), ("Bearer,abc", b"Bearer"), ("chat", b"")]
)
async def test_the_only_protocol_is_the_one_that_brings_a_token(asked, agreed):
    async with talking(Sec_WebSocket_Protocol=asked) as client:
        assert client.head.partition(b"Sec-WebSocket-Protocol: ")[2] == agreed


async def test_compression_is_not_agreed_on():
    async with talking(Sec_WebSocket_Extensions="permessage-deflate") as client:
        assert b"101" in client.head
        assert b"Extensions" not in client.head


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Sec_WebSocket_Version": "8"}, b"400"),
        ({"Sec_WebSocket_Key": ""}, b"400"),
        ({"Upgrade": "h2c"}, b"200"),
        ({"Connection": "keep-alive"}, b"200"),
        ({"Connection": "keep-alive, Upgrade"}, b"101"),
    ],
)
async def test_what_does_not_ask_for_a_websocket_is_a_plain_request(headers, status):
    async with talking(**headers) as client:
        assert client.head.split()[1] == status


async def test_messages_may_come_in_frames_with_pings_between():
    async with talking() as client:
        await client.say(TextMessage(data="a", message_finished=False), Ping(payload=b"1"))
        await client.say(TextMessage(data="b", message_finished=False), TextMessage(data="c"))
        await client.say(BytesMessage(data=b"binary"), "")

        assert await client.hear() == ("pong", b"1")
        assert [await client.hear() for _ in range(3)] == [
            ("text", "abc"),
            ("text", "binary"),
            ("text", ""),
        ]


async def test_a_clients_close_frame_is_answered():
    async with talking() as client:
        await client.say(CloseConnection(code=4000, reason="enough"))

        assert await client.hear() == ("close", 4000)
        assert await client.hear() == ENDED


@pytest.mark.parametrize(
    ("frame", "code"),
    [
        (b"\x81\x03abc", 1002),  # not masked
        (b"\x83\x80\0\0\0\0", 1002),  # an unknown opcode
        (b"\xc1\x80\0\0\0\0", 1002),  # a reserved bit
        (b"\x81\x81\0\0\0\0\xff", 1007),  # text that is no UTF-8
    ],
)
async def test_a_frame_that_violates_the_protocol_closes_the_websocket(frame, code):
    async with talking() as client:
        await client.stream.send_all(frame)

        assert await client.hear() == ("close", code)
        assert await client.hear() == ENDED


async def test_a_message_has_a_limit():
    async with talking() as client:
        await client.say("x" * BODY_BYTES)
        assert await client.hear() == ("text", "x" * BODY_BYTES)
        for _ in range(3):
            await client.say(TextMessage(data="x" * (BODY_BYTES // 2), message_finished=False))

        assert await client.hear() == ("close", 1009)


async def test_the_last_message_arrives():
    async def talk(socket: WebSocket) -> None:
        await socket.receive()
        await socket.send(b"goodbye")

    async with talking(talk) as client:
        await client.say("one", "two")

        assert await client.hear() == ("text", "goodbye")
        assert await client.hear() == ENDED


async def test_a_client_that_reads_nothing_blocks_the_sender_and_is_disconnected(
    autojump_clock: trio.testing.MockClock,
):
    sent = 0

    async def talk(socket: WebSocket) -> None:
        nonlocal sent
        while True:
            await socket.send(b"x" * 10_000)
            sent += 10_000

    async with talking(talk) as client:
        await trio.sleep(WRITE_SECONDS - 1)
        assert sent < 1 << 20
        await trio.sleep(2)
        while await client.hear() != ENDED:
            pass


@pytest.mark.slow
async def test_a_message_is_written_before_the_next_is_made_and_is_not_kept(autojump_clock):
    is_sent = trio.Event()

    async def talk(socket: WebSocket) -> None:
        await socket.send(b"x" * 10_000_000)
        is_sent.set()
        await socket.receive()

    tracemalloc.start()
    try:
        async with talking(talk) as client:
            await trio.sleep(1)
            assert not is_sent.is_set()
            assert len((await client.hear())[1]) == 10_000_000
            await trio.sleep(1)
            assert tracemalloc.get_traced_memory()[0] < 5_000_000
    finally:
        tracemalloc.stop()


async def test_a_message_may_be_sent_in_parts_with_a_pong_between():
    async def talk(socket: WebSocket) -> None:
        await socket.send(b"[1,", is_last=False)
        await socket.receive()
        await socket.send(b"2]\n")

    async with talking(talk) as client:
        await client.say(Ping(payload=b"1"), "continue")
        assert [await client.hear() for _ in range(2)] == [("pong", b"1"), ("text", "[1,2]")]
