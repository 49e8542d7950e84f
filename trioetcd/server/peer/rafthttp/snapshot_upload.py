"""`POST /raft/snapshot`: the one request whose body is streamed instead of buffered.

All other requests at the peer port are read whole, by `wire/http1/server.py`.  Each has a
connection of its own, so that a snapshot is always the first on one.
"""

from collections.abc import AsyncIterator, Awaitable, Callable

import h11
import trio

from trioetcd.wire.http import HTTPHandler, HTTPRequest, HTTPResponse
from trioetcd.wire.net.network import Peer
from trioetcd.wire.net.streams import end_and_drain
from trioetcd.wire.origins import refusal_at_peer_port

_LINE = b"POST /raft/snapshot "
_READ_BYTES = 256 * 1024
_HEAD_SECONDS = 10.0
_LINGER_SECONDS = 0.5

type Upload = Callable[[HTTPRequest, AsyncIterator[bytes]], Awaitable[HTTPResponse]]


def closing_connections(handler: HTTPHandler) -> HTTPHandler:
    """Wrap a handler so that each connection closes after one request."""

    async def handle(request: HTTPRequest) -> HTTPResponse:
        response = await handler(request)
        response.add_headers([(b"connection", b"close")])
        return response

    return handle


async def first_bytes(stream: trio.abc.Stream, initial: bytes) -> bytes:
    """Extend `initial` until it shows whether the request is a snapshot."""
    with trio.move_on_after(_HEAD_SECONDS):
        while len(initial) < len(_LINE) and _LINE.startswith(initial):
            data = bytes(await stream.receive_some(_READ_BYTES))
            if not data:
                break
            initial += data
    return initial


def is_upload(initial: bytes) -> bool:
    return initial.startswith(_LINE)


async def serve_upload(
    stream: trio.abc.Stream, initial: bytes, peer: Peer, upload: Upload, stall: float
) -> None:
    """Serve one request; the sender may be silent for `stall` seconds at a time."""
    connection = h11.Connection(h11.SERVER)
    connection.receive_data(initial)

    async def next_event() -> object:
        while True:
            event = connection.next_event()
            if event is not h11.NEED_DATA:
                return event
            with trio.fail_after(stall):
                connection.receive_data(bytes(await stream.receive_some(_READ_BYTES)))

    async def body() -> AsyncIterator[bytes]:
        while isinstance(event := await next_event(), h11.Data):
            yield bytes(event.data)

    try:
        head = await next_event()
        if not isinstance(head, h11.Request):
            return
        request = HTTPRequest("POST", head.target.decode(), tuple(head.headers), peer=peer)
        response = refusal_at_peer_port(request) or await upload(request, body())
        headers = [*response.headers, (b"connection", b"close")]
        if response.status != 204:
            headers.append((b"content-length", b"%d" % len(response.body)))
        reply = connection.send(h11.Response(status_code=response.status, headers=headers)) or b""
        if response.body:
            reply += connection.send(h11.Data(data=response.body)) or b""
        await stream.send_all(reply + (connection.send(h11.EndOfMessage()) or b""))
        await end_and_drain(stream, _LINGER_SECONDS)
    except h11.ProtocolError, trio.TooSlowError:
        pass  # the sender retries
