"""HTTP/1.1 server on a Trio stream, with h11: for health checks, metrics and the JSON gateway.

A connection handles one request at a time.  A client that sends a request too slowly, or too large
a one, is refused; when a client disconnects, its request is cancelled.  Clients of HTTP/1.0, such
as old load balancers, are answered in HTTP/1.0, with keep-alive if they request it.
Source: RFC 9112; Go net/http/server.go for the responses to invalid requests.
"""

from __future__ import annotations

import math
import re
from collections.abc import Awaitable, Callable
from http import HTTPStatus

import h11
import trio

from trioetcd.wire.http import (
    BodyRefusal,
    BodySender,
    HTTPHandler,
    HTTPRequest,
    HTTPResponse,
    plain_refusal,
)
from trioetcd.wire.http1.responses import (
    CLOSE,
    LongLivedResponses,
    ResponseWriter,
    StreamedResponse,
    phrase_of,
)
from trioetcd.wire.net.network import Peer
from trioetcd.wire.net.streams import end_and_drain, receiver_of
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import split
from trioetcd.wire.websocket import (
    VERSION,
    WebSocket,
    WebSocketHandler,
    acceptance,
    asks_for_websocket,
)

READ_BYTES = 65536
BODY_BYTES = 8 << 20  # of one request
HEADER_BYTES = 64 * 1024
AHEAD_BYTES = 64 * 1024  # of later requests, that are read while one is answered
REQUEST_SECONDS = 30.0  # for a whole request, from its first byte
IDLE_SECONDS = 180.0  # between requests
WATCH_SECONDS = 0.05  # of answering, after which a task watches for the client's disconnection
HALF_CLOSED_SECONDS = 0.1  # for the response, after the client has closed its half
LINGER_SECONDS = 0.5  # for the client to read the last response and close; Go's value
UPLOAD_PAUSE_SECONDS = 5.0  # after which a refused client counts as having stopped sending

Turn = Callable[[], Awaitable[None]]
_Headers = tuple[tuple[bytes, bytes], ...]

# Raised when the client has disconnected, or does not read its response.
_GONE = (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError)
_REQUEST_LINE = re.compile(rb"[^ ]+ .* HTTP/\d\.\d\r?")
_TEXT = (b"content-type", b"text/plain; charset=utf-8")
_WEBSOCKET_VERSION = (b"sec-websocket-version", VERSION)
_END = h11.EndOfMessage()
_CONTINUE = h11.InformationalResponse(status_code=100, reason=b"Continue", headers=[])


async def serve_http1(
    stream: trio.abc.Stream,
    handler: HTTPHandler,
    *,
    log: Log,
    peer: Peer | None = None,
    initial: bytes = b"",
    draining: trio.Event | None = None,
    turn: Turn = trio.lowlevel.checkpoint,
    body_bytes: int = BODY_BYTES,
    refuse_body: BodyRefusal = plain_refusal,
    answers_other_protocols: bool = True,
) -> None:
    """Serve requests until either side closes the connection; then close the stream.

    `initial` holds bytes that were read from it already.  Once `draining` is set, the current
    request is the last; cancel to close sooner.  Each request, and the closing, wait for a `turn`;
    see `ConnectionLifecycle`.  If the first line is not HTTP, the connection is closed: after a 400
    response only with `answers_other_protocols`.
    """
    draining = trio.Event() if draining is None else draining
    connection = _Connection(
        stream, handler, log, peer or Peer(), draining, turn, body_bytes, refuse_body
    )
    try:
        await connection.run(initial, answers_other_protocols)
    finally:
        await trio.aclose_forcefully(stream)


class _Connection:
    def __init__(
        self,
        stream: trio.abc.Stream,
        handler: HTTPHandler,
        log: Log,
        peer: Peer,
        draining: trio.Event,
        turn: Turn,
        body_bytes: int,
        refuse_body: BodyRefusal,
    ) -> None:
        self._stream = stream
        self._handler = handler
        self._log = log
        self._peer = peer
        self._draining = draining
        self._turn = turn
        self._body_bytes = body_bytes
        self._refuse_body = refuse_body
        self._h11 = _new_h11()
        self._writer = ResponseWriter(stream, self._h11, draining)
        self._idle: trio.CancelScope | None = None  # set while the connection waits for a request
        self._long_lived = LongLivedResponses(draining)
        self._read = receiver_of(stream)
        self._eof = False
        # For `_watch_slow_answers`
        self._answering: trio.CancelScope | None = None
        self._watcher = trio.CancelScope()  # ends its sleep, and later its reading
        self._watched: trio.Event | None = None  # while it reads; set when it has stopped

    async def run(self, initial: bytes, answers_other_protocols: bool) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._end_when_draining)
            nursery.start_soon(self._watch_slow_answers)
            try:
                await self._serve(initial, answers_other_protocols)
            except BaseException as error:
                _, rest = split(error, _GONE)
                if rest is not None:
                    raise rest from None
            await self._turn()
            nursery.cancel_scope.cancel()

    async def _end_when_draining(self) -> None:
        await self._draining.wait()
        if self._idle is not None:
            self._idle.cancel()
        await self._long_lived.end()

    async def _serve(self, initial: bytes, answers_other_protocols: bool) -> None:
        if initial:
            self._h11.receive_data(initial)
        while True:
            try:
                request = await self._next_request()
            except _BodyTooLarge as error:
                await self._refuse(self._request(error.head, _headers_of(error.head), b""))
                return
            except _NotHTTP:
                if answers_other_protocols:
                    await self._send_error(HTTPStatus.BAD_REQUEST, "")
                return
            except h11.RemoteProtocolError as error:
                await self._send_error(error.error_status_hint, HOST_FAULTS.get(str(error), ""))
                return
            if request is None:
                return
            answers_other_protocols = True  # this client speaks HTTP
            response = None
            if request.asks_for_websocket:
                response = await self._handle(request)
                if response.websocket is not None:
                    await self._serve_websocket(request, response, response.websocket)
                    return
            if not await self._answer(request, response):
                return
            if self._draining.is_set() or not self._expect_next():
                await end_and_drain(self._stream, LINGER_SECONDS)
                return

    def _expect_next(self) -> bool:
        """Prepare for the next request; False if either side has asked to close."""
        if self._writer.keeps_alive:
            rest = self._h11.trailing_data[0]
            self._h11 = _new_h11()
            self._writer = ResponseWriter(self._stream, self._h11, self._draining)
            if rest:
                self._h11.receive_data(rest)
            return True
        try:
            self._h11.start_next_cycle()
        except h11.ProtocolError:
            return False
        return True

    # -- Requests

    async def _next_request(self) -> HTTPRequest | None:
        """Return the next request, or None if the client has closed or is too slow, or on draining.

        Raises:
            h11.RemoteProtocolError: the request is not valid HTTP, or its headers are too large.
            _BodyTooLarge: the body exceeds the limit.
            _NotHTTP: the first line is no request line.
        """
        head: h11.Request | None = None
        headers: _Headers = ()
        body = bytearray()
        with trio.CancelScope() as scope:
            await self._wait_for_request(scope)
            while True:
                if head is None:
                    _check_request_line(self._h11.trailing_data[0])
                event = self._h11.next_event()
                if event is h11.NEED_DATA:
                    await self._receive(scope)
                elif isinstance(event, h11.Request):
                    head, headers = event, _headers_of(event)
                    self._writer.wants_keep_alive = wants_keep_alive(head)
                    first = dict(reversed(headers))
                    check_host(first.get(b"host", b""))
                    check_expectation(first.get(b"expect", b""))
                    # h11 has checked that this is one number.
                    self._check_length(head, int(first.get(b"content-length", 0)))
                elif isinstance(event, h11.Data) and head is not None:
                    body += event.data
                    self._check_length(head, len(body))
                elif isinstance(event, h11.EndOfMessage) and head is not None:
                    self._idle = None
                    return self._request(head, headers, bytes(body))
                else:
                    return None  # the client has closed
        return None

    def _check_length(self, head: h11.Request, length: int) -> None:
        if length > self._body_bytes:
            raise _BodyTooLarge(head)

    async def _wait_for_request(self, scope: trio.CancelScope) -> None:
        """Set the deadline: a short one for a request that has begun, a long one for the next."""
        if self._h11.trailing_data[0]:
            self._idle = None
            scope.deadline = trio.current_time() + REQUEST_SECONDS
            await self._turn()
        else:
            self._idle = scope
            scope.deadline = trio.current_time() + IDLE_SECONDS
            if self._draining.is_set():
                scope.cancel()

    async def _receive(self, scope: trio.CancelScope) -> None:
        if self._h11.they_are_waiting_for_100_continue:
            await self._writer.send(_CONTINUE)
        data = bytes(await self._read(READ_BYTES))
        self._h11.receive_data(data)
        if self._idle is not None and data:
            await self._wait_for_request(scope)

    def _request(self, head: h11.Request, headers: _Headers, body: bytes) -> HTTPRequest:
        return HTTPRequest(
            head.method.decode("ascii"),
            head.target.decode("ascii", "replace"),
            headers,
            body,
            self._peer,
            asks_for_websocket(head.method, headers),
        )

    # -- Answers

    async def _answer(self, request: HTTPRequest, response: HTTPResponse | None) -> bool:
        """Answer a request, unless the client disconnects; False if no request can follow.

        Without a `response` the handler is called first.
        """
        answered = False
        with trio.CancelScope() as self._answering:
            self._watcher.deadline = trio.current_time() + WATCH_SECONDS
            answered = await self._respond(request, response or await self._handle(request))
        self._answering = None
        self._watcher.deadline = math.inf
        if self._watched is not None:
            self._watcher.cancel()
            await self._watched.wait()
        return answered and not self._eof

    async def _watch_slow_answers(self) -> None:
        """Cancel an answer whose client disconnects; quick ones are spared the task switches."""
        while True:
            with self._watcher:
                await trio.sleep_forever()
            self._watcher = trio.CancelScope()
            if (answering := self._answering) is None:
                continue
            self._watched = watched = trio.Event()
            with self._watcher:
                try:
                    await self._watch_for_eof()
                except _GONE:
                    self._eof = True
                    answering.cancel()
                # The client may have closed its half only, and still wait for a quick response.
                answering.deadline = trio.current_time() + HALF_CLOSED_SECONDS
            self._watcher, self._watched = trio.CancelScope(), None
            watched.set()

    async def _watch_for_eof(self) -> None:
        """Read until the client closes its half.  Bytes of later requests are kept in h11."""
        while not self._eof:
            if len(self._h11.trailing_data[0]) > AHEAD_BYTES:
                await trio.sleep_forever()  # sending will show if the client disconnects
            data = bytes(await self._read(READ_BYTES))
            self._eof = not data
            if data:
                self._h11.receive_data(data)

    async def _handle(self, request: HTTPRequest) -> HTTPResponse:
        try:
            return await self._handler(request)
        except Exception as error:
            self._log.error("handler failed", path=request.path, error=repr(error))
            return HTTPResponse(500, b"internal error\n", [_TEXT])

    async def _respond(self, request: HTTPRequest, response: HTTPResponse) -> bool:
        """Send a response; False if it was cut short."""
        if response.stream_body is not None:
            with self._long_lived.scope(response) as scope:
                if not await self._stream_body(request, response.stream_body):
                    return False
            if scope.cancelled_caught:
                return False
        else:
            await self._writer.begin(response.status, response.headers, len(response.body))
            if response.body and request.method != "HEAD":
                await self._writer.send(h11.Data(data=response.body))
        await self._writer.send(_END)
        return True

    async def _serve_websocket(
        self, request: HTTPRequest, response: HTTPResponse, handler: WebSocketHandler
    ) -> None:
        """Switch to WebSocket, and serve it until either side closes it."""
        headers = acceptance(request.headers)
        if headers is None:
            refusal = HTTPResponse(
                400, b"Bad Request\n", [_TEXT, _WEBSOCKET_VERSION, *response.headers]
            )
            await self._respond(request, refusal)
            return
        switch = h11.InformationalResponse(
            status_code=101, reason=b"Switching Protocols", headers=headers
        )
        await self._writer.send(switch)
        socket = WebSocket(self._stream, self._h11.trailing_data[0], self._body_bytes)
        with self._long_lived.scope(response):
            await socket.run(handler)

    async def _stream_body(
        self, request: HTTPRequest, stream_body: Callable[[BodySender], Awaitable[None]]
    ) -> bool:
        """Send a streamed response; False if the handler has failed."""
        is_whole = True
        try:
            await stream_body(StreamedResponse(self._writer, request.method == "HEAD"))
        except BaseException as error:
            gone, rest = split(error, _GONE)
            defects, rest = split(rest, Exception)
            if defects is not None:
                cause = repr(defects.exceptions[0])
                self._log.error("handler failed", path=request.path, error=cause)
                is_whole = False
            if rest is not None or gone is not None:
                raise (rest or gone or error) from None
        return is_whole

    async def _refuse(self, request: HTTPRequest) -> None:
        """Refuse a request whose body is too large, without buffering the body."""
        response = self._refuse_body(request, self._body_bytes)
        if response is None:
            await self._send_error(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "")
            return
        response.add_headers([CLOSE])
        await self._respond(request, response)
        await self._discard_request()

    async def _send_error(self, status: int, detail: str) -> None:
        """Answer with an error, unless a response has begun already."""
        if self._h11.our_state not in (h11.IDLE, h11.SEND_RESPONSE):
            return
        phrase = f"{phrase_of(status)}: {detail}" if detail else phrase_of(status)
        body = f"{status} {phrase}".encode()
        await self._writer.begin(status, [_TEXT, CLOSE], len(body), phrase)
        await self._writer.send(h11.Data(data=body))
        await self._writer.send(_END)
        await self._discard_request()

    async def _discard_request(self) -> None:
        """Close our half, and read and drop the rest of a refused request.

        Most clients send a whole request before they read.  Closing the socket any sooner would
        give them a broken pipe in place of the response.
        """
        with trio.move_on_after(REQUEST_SECONDS) as self._idle:  # draining cancels it
            if self._draining.is_set():
                self._idle.deadline = trio.current_time() + LINGER_SECONDS
            if isinstance(self._stream, trio.abc.HalfCloseableStream):
                await self._stream.send_eof()
            has_input = True
            while has_input:
                has_input = False
                with trio.move_on_after(UPLOAD_PAUSE_SECONDS):
                    has_input = bool(await self._stream.receive_some(READ_BYTES))


class _NotHTTP(Exception):
    """The client speaks another protocol."""


def _check_request_line(received: bytes) -> None:
    """Raise _NotHTTP as soon as a wrong first line is complete; h11 would wait for the headers."""
    end = received.find(b"\n")
    if end >= 0 and not _REQUEST_LINE.fullmatch(received, 0, end):
        raise _NotHTTP


class _BodyTooLarge(h11.RemoteProtocolError):
    def __init__(self, head: h11.Request) -> None:
        super().__init__("request body is too large", HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        self.head = head


def _headers_of(head: h11.Request) -> _Headers:
    return tuple([(name.lower(), value) for name, value in head.headers.raw_items()])


def _new_h11() -> h11.Connection:
    return h11.Connection(h11.SERVER, max_incomplete_event_size=HEADER_BYTES)


# -- Validation of request headers, beyond what h11 does


_HOST = re.compile(rb"[0-9A-Za-z!$%&'()*+,\-.:;=\[\]_~]*")
_MALFORMED_HOST = "malformed Host header"
HOST_FAULTS = {  # h11's messages, and those of Go
    "Missing mandatory Host: header": "missing required Host header",
    "Found multiple Host: headers": "too many Host headers",
    _MALFORMED_HOST: _MALFORMED_HOST,
}


def wants_keep_alive(head: h11.Request) -> bool:
    """Whether an HTTP/1.0 client asks to keep the connection open, RFC 9112 §9.3."""
    if head.http_version != b"1.0":
        return False
    options = b",".join(value for name, value in head.headers if name == b"connection")
    names = [option.strip() for option in options.lower().split(b",")]
    return b"keep-alive" in names and b"close" not in names


def check_host(host: bytes) -> None:
    """Raise h11.RemoteProtocolError if the `host` header is not valid, RFC 9112 §3.2."""
    if not _HOST.fullmatch(host):
        raise h11.RemoteProtocolError(_MALFORMED_HOST, error_status_hint=HTTPStatus.BAD_REQUEST)


def check_expectation(expected: bytes) -> None:
    """Raise h11.RemoteProtocolError for an `expect` header other than 100-continue."""
    if expected.lower() not in (b"", b"100-continue"):
        message = "unknown expectation"
        raise h11.RemoteProtocolError(message, error_status_hint=HTTPStatus.EXPECTATION_FAILED)
