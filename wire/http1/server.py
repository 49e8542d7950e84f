"""HTTP/1.1 server on a Trio stream, for health checks, metrics and the JSON gateway.

A connection handles one request at a time.  A client that sends a request too slowly, or too large
a one, is refused; when a client disconnects, its request is cancelled.  Clients of HTTP/1.0, such
as old load balancers, are answered in HTTP/1.0, with keep-alive if they request it.
Source: RFC 9112; Go net/http/server.go for the responses to invalid requests.
"""

import math
from collections.abc import Awaitable, Callable
from enum import Enum, auto
from http import HTTPStatus

import trio

from trioetcd.wire.back_pressure.backlog import Backlogs
from trioetcd.wire.back_pressure.request_limits import LARGE_BYTES
from trioetcd.wire.errors import TooManyRequests
from trioetcd.wire.http import (
    BodyRefusal,
    BodySender,
    HTTPHandler,
    HTTPRequest,
    HTTPResponse,
    ResponseSender,
    plain_refusal,
)
from trioetcd.wire.http1.paced_input import READ_BYTES, PacedInput
from trioetcd.wire.http1.requests import BadRequest, BodyTooLarge, Head, NotHTTP, RequestReader
from trioetcd.wire.http1.responses import CLOSE, LongLivedResponses, ResponseWriter, phrase_of
from trioetcd.wire.http1.timer import ConnectionTimer
from trioetcd.wire.http1.uploads import Uploads
from trioetcd.wire.net.network import Peer
from trioetcd.wire.net.streams import Receive, WaitReadable, end_and_drain, receiver_of
from trioetcd.wire.support.log import Log
from trioetcd.wire.websocket import VERSION, WebSocket, WebSocketHandler, acceptance

BODY_BYTES = 8 << 20  # of one request
AHEAD_BYTES = 64 * 1024  # of later requests, that are read while one is answered
REQUEST_SECONDS = 30.0  # for a request from its first byte, or for each LARGE_BYTES of its body
FIRST_REQUEST_SECONDS = 180.0  # until it begins; as in etcd, later ones may come at any time
WATCH_SECONDS = 0.05  # of answering, after which a task watches for the client's disconnection
HALF_CLOSED_SECONDS = 0.1  # for the response, after the client has closed its half
LINGER_SECONDS = 0.5  # for the client to read the last response and close; Go's value
UPLOAD_PAUSE_SECONDS = 5.0  # after which a refused client counts as having stopped sending

type Turn = Callable[[], Awaitable[None]]
"""Waits if many connections of the port have done expensive work in this pass of the loop."""

# Raised when the client has disconnected, or does not read its response.
_GONE = (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError)
_TEXT = (b"content-type", b"text/plain; charset=utf-8")
_WEBSOCKET_VERSION = (b"sec-websocket-version", VERSION)


async def serve_http1(
    stream: trio.abc.Stream,
    handler: HTTPHandler,
    *,
    log: Log,
    peer: Peer | None = None,
    initial: bytes = b"",
    draining: trio.Event | None = None,
    turn: Turn = trio.lowlevel.checkpoint,
    wait_readable: WaitReadable = trio.lowlevel.wait_readable,
    body_bytes: int = BODY_BYTES,
    refuse_body: BodyRefusal = plain_refusal,
    answers_other_protocols: bool = True,
    backlogs: Backlogs | None = None,
    uploads: Uploads | None = None,
) -> None:
    """Serve requests until either side closes the connection; then close the stream.

    `initial` holds bytes that were read from it already.  Once `draining` is set, the current
    request is the last; cancel to close sooner.  Each request, and the closing, wait for a `turn`;
    see `ConnectionLifecycle`.  `wait_readable` is that of the port's `IOLoop`.  If the first line
    is not HTTP, the connection is closed: after a 400 response only with `answers_other_protocols`.
    """
    draining = trio.Event() if draining is None else draining
    peer = peer or Peer()
    sender = ResponseSender(stream, backlogs or Backlogs(), log, peer)
    read = receiver_of(stream, wait_readable)
    connection = _Connection(
        sender,
        read,
        handler,
        log,
        peer,
        draining,
        turn,
        body_bytes,
        refuse_body,
        uploads or Uploads(),
    )
    try:
        await connection.run(initial, answers_other_protocols)
    finally:
        await trio.aclose_forcefully(stream)


class _Phase(Enum):
    """What the serving task is doing, which decides what the timer and a drain do."""

    IDLE = auto()  # no request is under way, so both close the connection
    RECEIVING = auto()  # the timer closes the connection, but a drain waits
    ANSWERING = auto()  # the timer begins to watch for a disconnection, and a drain waits


class _Connection:
    """One task serves the requests.  A timer task cancels it when the client is slow or gone.

    The serving task does not read while it answers, so it would not see a client disconnect.  If an
    answer takes longer than WATCH_SECONDS, the timer task therefore reads in its place.  The
    serving task stops that watch and waits for its end before it reads again.
    """

    def __init__(
        self,
        sender: ResponseSender,
        read: Receive,
        handler: HTTPHandler,
        log: Log,
        peer: Peer,
        draining: trio.Event,
        turn: Turn,
        body_bytes: int,
        refuse_body: BodyRefusal,
        uploads: Uploads,
    ) -> None:
        self._uploads = uploads
        self._sender = sender
        self._stream = sender.stream
        self._handler = handler
        self._log = log
        self._peer = peer
        self._draining = draining
        self._turn = turn
        self._body_bytes = body_bytes
        self._refuse_body = refuse_body
        self._reader = RequestReader(body_bytes)
        self._writer = ResponseWriter(sender, draining)
        self._long_lived = LongLivedResponses(draining)
        self._read = read
        self._now = trio.lowlevel.current_clock().current_time
        self._serving = trio.CancelScope()
        self._backlog = sender.backlog(self._serving)  # of an unfinished request
        self._phase = _Phase.RECEIVING
        self._eof = False
        self._timer = ConnectionTimer()
        self._watch_scope = trio.CancelScope()  # ends the timer task's reading
        self._watch_ended: trio.Event | None = None  # exists only while the timer task reads

    async def run(self, initial: bytes, answers_other_protocols: bool) -> None:
        self._reader.buffer += initial
        async with trio.open_nursery() as nursery:
            self._input = PacedInput(
                self._stream, self._read, self._uploads, self._backlog, self._timer, nursery
            )
            nursery.start_soon(self._end_when_draining)
            nursery.start_soon(self._run_timer)
            try:
                with self._serving:
                    await self._serve(answers_other_protocols)
            except* _GONE:
                pass
            finally:
                self._backlog.end()
            await self._turn()
            nursery.cancel_scope.cancel()

    async def _serve(self, answers_other_protocols: bool) -> None:
        idle_seconds = FIRST_REQUEST_SECONDS
        while True:
            try:
                request = await self._next_request(idle_seconds)
            except BadRequest as error:
                if answers_other_protocols or not isinstance(error, NotHTTP):
                    await self._send_error(error.status, error.detail)
                return
            if request is None or self._serving.cancel_called:
                return
            answers_other_protocols = True  # this client speaks HTTP
            idle_seconds = math.inf
            response = None
            if request.asks_for_websocket:
                self._timer.stop()
                response = await self._handle(request)
                if response.websocket is not None:
                    await self._serve_websocket(response, response.websocket)
                    return
            if not await self._answer(request, response):
                return
            if self._draining.is_set() or not self._writer.keeps_alive:
                await end_and_drain(self._stream, LINGER_SECONDS)
                return
            del request, response  # the next one may be long in coming

    # -- Timeouts

    async def _run_timer(self) -> None:
        while True:
            await self._timer.wait()
            if self._phase is _Phase.ANSWERING:
                await self._watch_for_disconnect()
            else:
                self._serving.cancel()

    async def _watch_for_disconnect(self) -> None:
        """Read during a slow answer, and cancel it if the client closes the connection."""
        self._watch_ended = ended = trio.Event()
        with trio.CancelScope() as self._watch_scope:
            try:
                while len(self._reader.buffer) <= AHEAD_BYTES and await self._receive():
                    pass
            except _GONE:
                self._serving.cancel()
            if self._eof:  # the client may have closed its half only, and wait for the response
                self._serving.deadline = self._now() + HALF_CLOSED_SECONDS
        self._watch_ended = None
        ended.set()

    async def _end_when_draining(self) -> None:
        await self._draining.wait()
        if self._phase is _Phase.IDLE:
            self._serving.cancel()
        await self._long_lived.end()

    # -- Requests

    async def _next_request(self, idle_seconds: float) -> HTTPRequest | None:
        """Return the next request; None if there is none, or it was refused.  Raises BadRequest."""
        reader, writer = self._reader, self._writer
        writer.request = None
        if not reader.buffer:
            self._phase = _Phase.IDLE
            self._timer.start(idle_seconds)
            if self._draining.is_set() or not await self._receive():
                return None
            self._phase = _Phase.RECEIVING
        self._timer.start(REQUEST_SECONDS)
        await self._turn()
        while (head := reader.read_head()) is None:
            if not await self._receive():
                raise BadRequest
        writer.request = head
        try:
            return self._request(head, await self._read_body(head))
        except BodyTooLarge:
            await self._refuse(self._request(head, b""))
            return None
        except TooManyRequests as error:
            raise BadRequest(HTTPStatus.TOO_MANY_REQUESTS, str(error)) from error

    async def _read_body(self, head: Head) -> bytes:
        """Raises BadRequest, BodyTooLarge, TooManyRequests."""
        reader, owes_continue = self._reader, head.expects_continue
        timed_bytes = 0  # that had arrived when the timer was last started
        while (body := reader.read_body(head)) is None:
            if owes_continue:
                owes_continue = False
                await self._writer.inform(HTTPStatus.CONTINUE)
            if reader.buffered >= timed_bytes + LARGE_BYTES:
                timed_bytes = reader.buffered
                self._timer.start(REQUEST_SECONDS)
            if reader.is_paused:
                await self._next_step()
            elif not await self._receive(reader.buffered):
                raise BadRequest
        self._timer.stop()
        await self._uploads.finish(len(body))
        return bytes(body)

    async def _next_step(self) -> None:
        """Let other tasks run between two steps of decoding; a turn is not always a checkpoint."""
        await trio.lowlevel.checkpoint()
        await self._turn()

    async def _receive(self, unfinished: int = 0) -> bool:
        """Add bytes to the reader's buffer; False if the client has closed its half."""
        data = await self._input.read(unfinished)
        self._reader.buffer += data
        self._eof = not data
        return not self._eof

    def _request(self, head: Head, body: bytes) -> HTTPRequest:
        return HTTPRequest(
            head.method, head.target, head.headers, body, self._peer, head.asks_for_websocket
        )

    # -- Answers

    async def _answer(self, request: HTTPRequest, response: HTTPResponse | None) -> bool:
        """Answer a request; False if none can follow.  Without `response`, call the handler."""
        self._phase = _Phase.ANSWERING
        self._timer.start(WATCH_SECONDS)
        is_whole = await self._respond(request, response or await self._handle(request))
        self._phase = _Phase.RECEIVING
        self._timer.stop()
        if self._watch_ended is not None:
            self._watch_scope.cancel()
            await self._watch_ended.wait()
        return is_whole and not self._eof

    async def _handle(self, request: HTTPRequest) -> HTTPResponse:
        try:
            return await self._handler(request)
        except Exception as error:
            self._log.error("handler failed", path=request.path, error=repr(error))
            return HTTPResponse(500, b"internal error\n", [_TEXT])

    async def _respond(self, request: HTTPRequest, response: HTTPResponse) -> bool:
        """Send a response; False if it was cut short."""
        if response.stream_body is None:
            await self._send(response)
            return True
        with self._long_lived.scope(response):
            if await self._stream_body(request, response.stream_body):
                await self._writer.end()
                return True
        return False

    async def _send(self, response: HTTPResponse, phrase: str = "") -> None:
        await self._writer.begin(response.status, response.headers, len(response.body), phrase)
        await self._writer.end(response.body)

    async def _serve_websocket(self, response: HTTPResponse, handler: WebSocketHandler) -> None:
        """Switch to WebSocket, and serve it until either side closes it."""
        assert self._writer.request is not None
        headers = acceptance(self._writer.request.headers)
        if headers is None:
            headers = [_TEXT, _WEBSOCKET_VERSION, *response.headers]
            await self._send(HTTPResponse(400, b"Bad Request\n", headers))
            return
        await self._writer.inform(HTTPStatus.SWITCHING_PROTOCOLS, tuple(headers))
        socket = WebSocket(
            self._stream,
            self._input.read,
            self._sender.send,
            self._next_step,
            self._uploads.finish,
            bytes(self._reader.buffer),
            self._body_bytes,
        )
        with self._long_lived.scope(response):
            await socket.run(handler)

    async def _stream_body(
        self, request: HTTPRequest, stream_body: Callable[[BodySender], Awaitable[None]]
    ) -> bool:
        """Send a streamed response; False if the handler has failed, or the client has gone."""
        is_complete = False
        try:
            await stream_body(self._writer)
            is_complete = True
        except* _GONE:
            pass
        except* Exception as defects:
            self._log.error("handler failed", path=request.path, error=repr(defects.exceptions[0]))
        return is_complete

    async def _refuse(self, request: HTTPRequest) -> None:
        """Refuse a request whose body is too large, without buffering the body."""
        response = self._refuse_body(request, self._body_bytes)
        if response is None:
            await self._send_error(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "")
            return
        response.add_headers([CLOSE])
        await self._send(response)
        await self._discard_request()

    async def _send_error(self, status: int, detail: str) -> None:
        phrase = f"{phrase_of(status)}: {detail}" if detail else phrase_of(status)
        body = f"{status} {phrase}".encode()
        await self._send(HTTPResponse(status, body, [_TEXT, CLOSE]), phrase)
        await self._discard_request()

    async def _discard_request(self) -> None:
        """Close our half, and read and drop the rest of a refused request.

        Most clients send a whole request before they read.  Closing the socket any sooner would
        give them a broken pipe in place of the response.
        """
        self._phase = _Phase.IDLE
        self._timer.start(LINGER_SECONDS if self._draining.is_set() else REQUEST_SECONDS)
        if isinstance(self._stream, trio.abc.HalfCloseableStream):
            await self._stream.send_eof()
        has_input = True
        while has_input:
            has_input = False
            with trio.move_on_after(UPLOAD_PAUSE_SECONDS):
                has_input = bool(await self._stream.receive_some(READ_BYTES))
