"""The heads of chunked and WebSocket requests, and a handler that consumes what follows."""

from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.websocket import WebSocket

CHUNKED = b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Key: a2V5\r\nSec-WebSocket-Version: 13\r\n\r\n"
)


async def discard(socket: WebSocket) -> None:
    while await socket.receive() is not None:
        pass


async def handle(request: HTTPRequest) -> HTTPResponse:
    if request.asks_for_websocket:
        return HTTPResponse(websocket=discard)
    return HTTPResponse(200, b"%d" % len(request.body))
