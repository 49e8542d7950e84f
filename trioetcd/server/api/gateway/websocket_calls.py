"""Calls over a WebSocket: one JSON document for each request and each response.

A document may span several WebSocket messages, and a message may hold several documents: etcd reads
the messages as one text with a newline after each.
Source: grpc-websocket-proxy (wsproxy/websocket_proxy.go); grpc-gateway runtime (handler.go).
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from trioetcd.server.api.gateway.json_text import BadJSON, Unfinished
from trioetcd.server.api.gateway.responses import GatewayStream, StreamedCall, ToJSON, error_json
from trioetcd.server.api.gateway.routes import Route
from trioetcd.wire.back_pressure.backlog import Backlogs
from trioetcd.wire.errors import EtcdError, Refused, Status, TooManyRequests
from trioetcd.wire.grpc.server.service import Context, Method
from trioetcd.wire.websocket import WebSocket

MAX_PIECES = 64  # messages in one document, which is parsed again with each
MAX_UNREAD = 2  # requests that the call has not read yet; each may have megabytes

type Decode = Callable[[bytes, list[bytes]], Awaitable[None]]
"""Adds the requests in a JSON text to a list.  Raises BadJSON, or EtcdError if one is too large."""


class WebSocketCall:
    """The call of one WebSocket."""

    def __init__(
        self,
        method: Method,
        route: Route,
        stream: LiveStream,
        convert: ToJSON,
        decode: Decode,
        unary: Callable[[bytes], Awaitable[bytes]],
    ) -> None:
        """`unary` makes the call of a unary method, and returns the response as JSON."""
        self._unary = unary
        self._route = route
        self._decode = decode
        self._rest = b""  # the start of an incomplete document
        self._pieces = 0  # messages that belong to it
        self._stream = stream
        self._streamed_call = StreamedCall(method, convert, stream)

    def stop(self) -> None:
        """Close the connection at shutdown; a call in progress gets an error first."""
        self._streamed_call.stop()
        self._stream.feed_eof()

    async def run(self, socket: WebSocket) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read_requests, socket, nursery.cancel_scope)
            await self._stream.begun.wait()
            if self._stream.error is not None:  # shutdown began before a request arrived
                pass
            elif self._route.streams:
                await self._streamed_call.respond(LineSender(socket))
            else:
                await self._serve_unary(socket)
            nursery.cancel_scope.cancel()

    async def _serve_unary(self, socket: WebSocket) -> None:
        """Respond to a unary call after its first request.

        etcd waits until the client has closed its side, and then cannot respond.
        """
        request = await self._stream.receive()
        try:
            document = await self._unary(request or b"")
        except EtcdError as error:
            document = error_json(error)
        await socket.send(document)

    async def _read_requests(self, socket: WebSocket, everything: trio.CancelScope) -> None:
        """Pass on requests until the client disconnects, which cancels `everything`.

        A malformed or oversized first document is refused, and ends the call.  Later on, an
        oversized document ends the stream with its error.  A malformed one only ends the requests,
        so that responses continue, and whatever the client sends after it is discarded.
        """
        try:
            while await self._feed(await socket.receive(self._rest)):
                pass
            everything.cancel()
        except (BadJSON, EtcdError) as error:
            refusal = error if isinstance(error, EtcdError) else Refused(Status.UNKNOWN, str(error))
            if not self._stream.begun.is_set():
                await socket.send(error_json(refusal))
                everything.cancel()
            elif isinstance(error, EtcdError):
                self._stream.end(refusal)
        self._stream.feed_eof()
        with suppress(TooManyRequests):
            while await socket.receive() is not None:
                pass
        everything.cancel()

    async def _feed(self, text: bytes | None) -> bool:
        """Pass on a text's complete documents; False at the socket's end.  Raises as `Decode`."""
        if text is None:
            return False
        requests: list[bytes] = []
        try:
            await self._decode(text + b"\n", requests)
            self._rest, self._pieces = b"", 0
        except Unfinished as unfinished:
            self._rest, self._pieces = unfinished.rest, 1 if requests else self._pieces + 1
        except BadJSON, EtcdError:
            await self._stream.feed(requests)
            raise
        await self._stream.feed(requests)
        if self._pieces > MAX_PIECES:
            raise BadJSON("document in too many messages")
        return True


class LiveStream(GatewayStream):
    """The stream of a call whose client keeps sending requests.

    Reading from the client pauses while MAX_UNREAD requests wait for the handler.
    """

    def __init__(self, context: Context, total: Backlogs) -> None:
        super().__init__(context, total)
        self.begun = trio.Event()  # the first request has arrived, or the client is done

    async def feed(self, requests: list[bytes]) -> None:
        for request in requests:
            self.begun.set()
            await trio.lowlevel.checkpoint()
            while self.unread >= MAX_UNREAD and not self._has_all_requests:
                await self._requests_changed.park()
            if not self._has_all_requests:  # otherwise the server is stopping
                self.add_requests([request])

    def feed_eof(self) -> None:
        self.begun.set()
        self.add_requests([], are_last=True)


class LineSender:
    """A `Sender` that turns each line of a response into a WebSocket message."""

    def __init__(self, socket: WebSocket) -> None:
        self._socket = socket

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        await trio.lowlevel.checkpoint()  # a WebSocket has no trailers

    async def send(self, piece: bytes) -> None:
        await self._socket.send(piece, is_last=not piece.endswith(b","))  # see `next_text`
