"""An HTTP/1.1 server behind a stream in memory, and clients that play a script."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import trio
import trio.testing

from tests.wire.ports import LinesLog, read_exactly
from trioetcd.wire.http import BodySender, HTTPRequest, HTTPResponse
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.net.memory_network import MemoryStream, memory_stream_pair
from trioetcd.wire.net.network import Peer

type Handler = Callable[[HTTPRequest], Awaitable[HTTPResponse]]
HEALTH = b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n"


class Server:
    """A handler that can be looked at, and the client's end of one connection to it."""

    def __init__(self, handler: Handler | None) -> None:
        self.requests: list[HTTPRequest] = []
        self.log = LinesLog()
        self.draining = trio.Event()
        self.ended = trio.Event()
        self.cancelled = 0
        self._handler = handler
        self.client: MemoryStream

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        self.requests.append(request)
        try:
            if self._handler is not None:
                return await self._handler(request)
        except trio.Cancelled:
            self.cancelled += 1
            raise
        return HTTPResponse(200, request.path.encode(), [(b"content-type", b"text/plain")])

    async def ask(self, *pieces: bytes) -> bytes:
        """Send, and return the next answer up to the end of its body."""
        for piece in pieces:
            await self.client.send_all(piece)
        return await self.answer()

    async def answer(self) -> bytes:
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            head += await read_exactly(self.client, 1)
        length = head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0]
        return head + await read_exactly(self.client, int(length or 0))

    def body_of(self, answer: bytes) -> bytes:
        return answer.partition(b"\r\n\r\n")[2]


@asynccontextmanager
async def served(handler: Handler | None = None, initial: bytes = b"") -> AsyncIterator[Server]:
    server = Server(handler)
    server.client, theirs = memory_stream_pair()
    async with trio.open_nursery() as nursery:

        async def serve() -> None:
            await serve_http1(
                theirs,
                server.handle,
                log=server.log,
                peer=Peer("1.2.3.4:5"),
                initial=initial,
                draining=server.draining,
            )
            server.ended.set()

        nursery.start_soon(serve)
        yield server
        nursery.cancel_scope.cancel()


# -- Answers


def played(pieces: AsyncIterator[bytes], first: bytes = b"") -> HTTPResponse:
    """An answer that is made while it is sent."""

    async def play(sender: BodySender) -> None:
        await sender.begin(200, [])
        await sender.send(first)
        try:
            async for piece in pieces:
                await sender.send(piece)
        finally:
            await pieces.aclose()

    return HTTPResponse(stream_body=play)
