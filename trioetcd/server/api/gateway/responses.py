"""Responses of the gateway: messages as JSON, one line for each, and errors.

Source: grpc-gateway runtime (handler.go, errors.go).
"""

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from http import HTTPStatus

import trio

from trioetcd.actors.mvcc.step_limits import Slices
from trioetcd.server.api.gateway.json_messages import (
    PIECE_BYTES,
    fields_in_pieces,
    to_json,
    to_line,
)
from trioetcd.server.api.gateway.routes import Route
from trioetcd.wire.back_pressure.backlog import Backlog, Backlogs
from trioetcd.wire.errors import DeadlineExceeded, EtcdError, Refused, Status
from trioetcd.wire.grpc.local.stream import BufferedStream
from trioetcd.wire.grpc.local.unary import call_unary
from trioetcd.wire.grpc.server.service import Context, Method
from trioetcd.wire.http import BodySender, HTTPResponse, StreamHolder

HTTP_STATUS: dict[Status, int] = {
    Status.OK: 200,
    Status.CANCELLED: 408,
    Status.UNKNOWN: 500,
    Status.INVALID_ARGUMENT: 400,
    Status.DEADLINE_EXCEEDED: 504,
    Status.NOT_FOUND: 404,
    Status.ALREADY_EXISTS: 409,
    Status.PERMISSION_DENIED: 403,
    Status.RESOURCE_EXHAUSTED: 429,
    Status.FAILED_PRECONDITION: 400,
    Status.ABORTED: 409,
    Status.OUT_OF_RANGE: 400,
    Status.UNIMPLEMENTED: 501,
    Status.INTERNAL: 500,
    Status.UNAVAILABLE: 503,
    Status.DATA_LOSS: 500,
    Status.UNAUTHENTICATED: 401,
}
JSON = (b"content-type", b"application/json")
GRPC = (b"grpc-metadata-content-type", b"application/grpc")
# etcd's gateway is a gRPC client of its own server, and reports what such a client sees when the
# server stops.
STOPPING = Refused(Status.UNAVAILABLE, "error reading from server: EOF")
TOO_SLOW = Refused(Status.UNAVAILABLE, "too much is unsent to all clients, and this one lags most")
_RESULT = b'{"result":%b}\n'  # a line of a stream
_EVENTS = b'"events":['  # the last field of a WatchResponse

type InTurns = Callable[[Slices[None]], Awaitable[None]]
"""Runs long work in the turns of a call's client."""

type ToJSON = Callable[[bytes], Awaitable[bytes]]
"""Converts a response of one call.  Raises EtcdError if it has a damaged row."""


class GatewayStream(BufferedStream):
    """A call's stream that the server can close from outside the handler.

    Its messages count in a backlog until the connection has their lines: over HTTP/2 in that of
    the connection, and otherwise, where a connection has one call, in one of its own.
    """

    def __init__(
        self, context: Context, total: Backlogs, holder: StreamHolder | None = None
    ) -> None:
        super().__init__(context)
        self._holder = holder
        self._backlog = Backlog(total, self._drop_messages) if holder is None else holder.backlog
        self._in_progress = 0  # bytes of the piece whose JSON is being made or sent
        self._rest: deque[bytes] = deque()  # the further pieces of its message
        self._converting = trio.CancelScope()

    def accepts(self, size: int) -> bool:
        return self._holder is None or self._holder.accepts(size)

    async def wait_for_capacity(self) -> None:
        if self._holder is not None:
            await self._holder.wait_for_capacity()

    def _put(self, data: bytes, rest: Sequence[bytes]) -> None:
        super()._put(data, rest)
        self._backlog.share(rest)
        self._count()

    def _count(self) -> None:
        """Tell the backlog how much this stream holds; a decrease counts as read by the client."""
        if self._is_closed:
            return
        account = self._backlog.streams
        held = self.unsent + self._in_progress + sum(map(len, self._rest))
        if self._holder is not None:
            self._holder.hold(account, held)
        else:
            read, account.unsent = max(0, account.unsent - held), held
            self._backlog.report(read, trio.current_time)

    async def next_text(self, convert: ToJSON) -> bytes | None:
        """The next message as a line of JSON; None after the last.  Raises EtcdError.

        Of a watch's large response, which many watchers share, one piece is converted at a time.
        The text ends with a comma if its line continues.
        """
        self._in_progress = 0
        self._count()
        with trio.CancelScope() as self._converting:
            if self._rest:
                return await self._next_events(convert)
            if pieces := await self._next_pieces():
                self._in_progress = len(pieces[0])
                self._rest += pieces[1:]
                fields = await convert(pieces[0])
                if len(pieces) == 1:
                    return _RESULT % fields
                events = await self._next_events(convert)
                return b'{"result":%b,%b%b' % (fields.removesuffix(b"}"), _EVENTS, events)
        return None

    async def _next_events(self, convert: ToJSON) -> bytes:
        """The events of the next piece, followed by a comma, or by the end of the line.

        A piece is by itself a response that has only events, so the text around them is cut off.
        """
        piece = self._rest.popleft()
        self._in_progress, end = len(piece), b"," if self._rest else b"]}}\n"
        text = (await convert(piece)).partition(_EVENTS)[2].removesuffix(b"]}") + end
        if self._holder is not None:
            self._backlog.expansion += max(0, len(text) - len(piece))
        return text

    def close(self) -> None:
        super().close()
        self._rest.clear()
        if self._holder is None:
            self._backlog.end()
        else:
            self._holder.hold(self._backlog.streams, 0)

    def _drop_messages(self, held: int) -> None:
        self.close()
        self._converting.cancel()
        self.end(TOO_SLOW)


async def encode_response(route: Route, data: bytes, in_turns: InTurns) -> bytes:
    """A response as JSON; a long one is encoded in its client's turns."""
    if len(data) <= PIECE_BYTES:
        return to_json(route.response.FromString(data))
    pieces: list[bytes] = []

    def encode() -> Slices[None]:
        message, size = route.response.FromString(data), 0
        yield
        for piece in fields_in_pieces(message):
            pieces.append(piece)
            size += len(piece)
            if size >= PIECE_BYTES:
                size = 0
                yield

    await in_turns(encode())
    return b"".join(pieces)


def refusal(error: EtcdError) -> HTTPResponse:
    """An error as JSON, with the fields that clients of all releases read."""
    return HTTPResponse(HTTP_STATUS[error.status], error_json(error), [JSON])


def error_json(error: EtcdError) -> bytes:
    text = str(error)
    return to_line({"error": text, "code": int(error.status), "message": text})


class StreamedCall:
    """A streaming call whose responses are written as lines of JSON."""

    def __init__(self, method: Method, convert: ToJSON, stream: GatewayStream) -> None:
        self._method = method
        self._convert = convert
        self._stream = stream

    def stop(self) -> None:
        """Close the call with an error that says that the server is stopping."""
        self._stream.end(STOPPING)

    async def respond(self, sender: BodySender) -> None:
        """Run the handler and write its messages, until it returns; a watch never does."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._stream.serve, self._method)
            try:
                begun = await self._write_lines(sender)
            finally:
                self._stream.close()
                # Also after an error: if Trio cancels, a cycle keeps the traceback, and the line.
                nursery.cancel_scope.cancel()
        error = self._stream.error
        if not begun:
            await sender.begin(200 if error is None else HTTP_STATUS[error.status], [JSON])
        if error is not None:
            await sender.send(stream_error(error) if begun else _first_error(error))

    async def _write_lines(self, sender: BodySender) -> bool:
        """Write the handler's messages; return whether there was any."""
        begun = is_within_line = False
        while (text := await self._next_text()) is not None:
            if not begun:
                await sender.begin(200, [JSON, GRPC])
                begun = True
            is_within_line = text.endswith(b",")
            await sender.send(text)
            del text  # the next one may be long in coming
        if is_within_line:
            await sender.send(b"\n")  # an error follows
        return begun

    async def _next_text(self) -> bytes | None:
        try:
            return await self._stream.next_text(self._convert)
        except EtcdError as error:
            self._stream.end(error)
            return None


async def one_line(call: Awaitable[bytes]) -> HTTPResponse:
    """The whole response of a stream that has one message; `call` returns that as JSON."""
    try:
        fields = await call
    except EtcdError as error:
        return HTTPResponse(HTTP_STATUS[error.status], _first_error(error), [JSON])
    return HTTPResponse(200, _RESULT % fields, [JSON, GRPC])


def _first_error(error: EtcdError) -> bytes:
    """An error before any response; at the deadline, Go's gateway abandons the stream."""
    return error_json(error) if isinstance(error, DeadlineExceeded) else stream_error(error)


class WaitingCall:
    """A unary call that may wait for other clients, as Lock does.  It fails at shutdown."""

    def __init__(self, method: Method, context: Context, convert: ToJSON, request: bytes) -> None:
        self._convert = convert
        self._method = method
        self._context = context
        self._request = request
        self._scope = trio.CancelScope()

    def stop(self) -> None:
        self._scope.cancel()

    async def respond(self, sender: BodySender) -> None:
        response = refusal(STOPPING)
        with self._scope:
            try:
                answer = await call_unary(self._method, self._context, self._request)
                response = HTTPResponse(200, await self._convert(answer), [JSON, GRPC])
            except EtcdError as error:
                response = refusal(error)
        length = (b"content-length", b"%d" % len(response.body))
        await sender.begin(response.status, [*response.headers, length])
        await sender.send(response.body)


def stream_error(error: EtcdError) -> bytes:
    status = HTTP_STATUS[error.status]
    shown = {
        "grpc_code": int(error.status),
        "http_code": status,
        "message": str(error),
        "http_status": HTTPStatus(status).phrase,
        "code": int(error.status),
    }
    return to_line({"error": shown}) + b"\n"
