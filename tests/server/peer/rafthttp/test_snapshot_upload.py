"""A snapshot's request is streamed to its handler, whatever its length."""

from collections.abc import AsyncIterator

import pytest
import trio
import trio.testing

from trioetcd.server.peer.rafthttp.snapshot_upload import first_bytes, is_upload, serve_upload
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.net.network import Peer

HEAD = (
    b"POST /raft/snapshot HTTP/1.1\r\nHost: a\r\nX-Server-From: 1\r\nTransfer-Encoding: chunked\r\n"
)
PIECE = b"x" * 100_000


@pytest.mark.parametrize(
    "response", [HTTPResponse(204), HTTPResponse(403, b"no", [(b"content-type", b"text/plain")])]
)
async def test_the_response_follows_the_whole_body(response: HTTPResponse):
    client, server = trio.testing.memory_stream_pair()
    got = bytearray()

    async def upload(request: HTTPRequest, body: AsyncIterator[bytes]) -> HTTPResponse:
        assert request.header(b"x-server-from") == b"1"
        async for piece in body:
            got.extend(piece)
        return response

    async def serve() -> None:
        initial = await first_bytes(server, b"PO")
        assert is_upload(initial)
        await serve_upload(server, initial, Peer(), upload, stall=30.0)
        await server.aclose()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        await client.send_all(HEAD[2:] + b"\r\n")
        for _ in range(30):
            await client.send_all(b"%x\r\n%b\r\n" % (len(PIECE), PIECE))
        await client.send_all(b"0\r\n\r\n")
        answer = b"".join([part async for part in client])
    assert answer.startswith(b"HTTP/1.1 %d " % response.status)
    assert len(got) == 30 * len(PIECE)
