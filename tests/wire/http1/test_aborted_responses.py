"""A response whose client has gone is freed at once: full collections are rare in a member."""

import weakref

import pytest
import trio
import trio.testing

from trioetcd.server.memory import without_collections
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.support.log import NullLog

UPGRADE = (
    b"Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
)


class Body(bytearray):
    """Bytes that can have a weak reference."""


@pytest.mark.parametrize("is_closed", [True, False], ids=["closed", "frozen"])
@pytest.mark.parametrize("kind", ["whole", "streamed", "websocket"])
async def test_an_aborted_response_is_freed_without_a_collection(kind, is_closed, autojump_clock):
    bodies = []

    def new_body() -> Body:
        bodies.append(weakref.ref(body := Body(1 << 20)))
        return body

    async def stream_body(sender) -> None:
        await sender.begin(200, [])
        await sender.send(new_body())

    async def talk(socket) -> None:
        body = new_body()
        while True:
            await socket.send(body)

    async def handle(request: HTTPRequest) -> HTTPResponse:
        if kind == "whole":
            return HTTPResponse(200, new_body())
        return HTTPResponse(stream_body=stream_body, websocket=talk)

    async def client() -> None:
        headers = UPGRADE if kind == "websocket" else b""
        await ours.send_all(b"GET / HTTP/1.1\r\nHost: a\r\n%b\r\n" % headers)
        await ours.receive_some(1000)
        await trio.sleep(1)
        if is_closed:
            await ours.aclose()

    ours, theirs = trio.testing.lockstep_stream_pair()
    with without_collections():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client)
            await serve_http1(theirs, handle, log=NullLog())
        assert [body() is None for body in bodies] == [True]
