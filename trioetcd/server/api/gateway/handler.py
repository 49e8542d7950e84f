"""The gateway's HTTP handler: POST with JSON under /v3, and under /v3beta as in etcd 3.3.

Calls run the same methods as calls over gRPC.  The responses of a stream are lines, sent as they
arrive; its requests are the JSON values in the body.  Clients that send more requests later use a
WebSocket.

A response counts in a backlog until its client has read it.  Over HTTP/2, `HTTPRequest.holder` is
the request's share of its connection's backlog.  Over HTTP/1.1, the holder is None.
Source: grpc-gateway runtime (handler.go, errors.go, context.go); grpc-websocket-proxy.
"""

import sys
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from itertools import islice

from google.protobuf.message import DecodeError

from trioetcd.actors.mvcc.step_limits import Slices, run_to_end
from trioetcd.server.api.gateway.json_messages import PIECE_MESSAGES, from_json
from trioetcd.server.api.gateway.json_text import BadJSON, count_values, read_first, read_values
from trioetcd.server.api.gateway.responses import (
    GRPC,
    JSON,
    GatewayStream,
    StreamedCall,
    ToJSON,
    WaitingCall,
    encode_response,
    one_line,
    refusal,
)
from trioetcd.server.api.gateway.routes import ROUTES, Route
from trioetcd.server.api.pipeline import sliced_work
from trioetcd.server.api.pipeline.clients import Clients, FairLimiter
from trioetcd.server.api.pipeline.reads import LISTS_AT_ONCE
from trioetcd.wire.back_pressure.backlog import LONG_BYTES, Account, Backlog
from trioetcd.wire.back_pressure.request_limits import LARGE_BYTES
from trioetcd.wire.errors import EtcdError, Refused, Status, TooManyOperations
from trioetcd.wire.grpc.framing import too_large
from trioetcd.wire.grpc.local.unary import call_unary
from trioetcd.wire.grpc.metadata import wants_leader
from trioetcd.wire.grpc.server.service import Context, Method, Registry, stamped
from trioetcd.wire.http import HTTPRequest, HTTPResponse, ResponseHolder
from trioetcd.wire.pb.etcdserverpb import TxnRequest

# The JSON values and the bytes of a body that is decoded at once; a longer one takes turns.
STEP_VALUES, STEP_BYTES = 2000, 128 << 10
BYTES_PER_VALUE = 8  # a body may have one JSON value for so many bytes of the request limit

_TEXT = (b"content-type", b"text/plain; charset=utf-8")
_NO_SNIFFING = (b"x-content-type-options", b"nosniff")
# Headers that etcd's gateway passes on, and their names in the metadata.
_METADATA_NAMES: dict[bytes, tuple[str, ...]] = {
    name.encode(): (f"grpcgateway-{name}",)
    for name in ("accept", "user-agent", "host", "origin", "referer", "cookie")
} | {b"authorization": ("grpcgateway-authorization", "authorization")}
_KEPT_BY_WEBSOCKETS = (b"host", b"origin", b"referer")
_PASSED = b"grpc-metadata-"  # prefix of headers that become metadata without it
_TOO_LARGE = "grpc: received message larger than max ({})"
_UNITS = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}


class Gateway:
    """Serves requests whose path begins with `/v3/` or `/v3beta/`."""

    def __init__(
        self,
        registry: Registry,
        message_bytes: int,
        clients: Clients,
    ) -> None:
        """`message_bytes` is the largest request, as protobuf; `clients` are the member's."""
        self._clients = clients
        self._registry = registry
        self._message_bytes = message_bytes
        # The lists of all clients over HTTP/1.1 that have been read, and are not JSON yet.
        self._unconverted = Backlog()
        self._unconverted.long = Account(LONG_BYTES, both_ends=True)
        self._encoders = FairLimiter(sys.maxsize, LISTS_AT_ONCE)  # each copies its response
        self._decoders = FairLimiter(LISTS_AT_ONCE)  # each holds an object for every value

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        path = request.path
        if path.startswith("/v3beta/"):
            path = f"/v3/{path.removeprefix('/v3beta/')}"
        route = ROUTES.get(path)
        if route is None:
            return HTTPResponse(404, b"Not Found\n", [_TEXT, _NO_SNIFFING])
        if request.method != "POST" and not request.asks_for_websocket:
            return HTTPResponse(405, b"Method Not Allowed\n", [_TEXT, _NO_SNIFFING])
        method = self._registry.methods.get(route.method.encode())
        if method is None:
            return refusal(self._registry.unknown(route.method))
        try:
            is_websocket = request.asks_for_websocket
            context = context_of(_without_websocket(request) if is_websocket else request, route)
            convert = partial(self._to_json, route, context)
            if is_websocket:
                # Imported on demand: slow to load and rarely used.
                from trioetcd.server.api.gateway.websocket_calls import LiveStream, WebSocketCall

                unary = partial(self._unary, route, method, context, convert, None)
                live = LiveStream(context, self._registry.backlogs)
                decode = partial(self._decode, route, context, read_values)
                session = WebSocketCall(method, route, live, convert, decode, unary)
                return HTTPResponse(websocket=session.run, long_lived=True, stop=session.stop)
            if route.is_client_streaming:
                requests = await self._requests_in(route, context, request.body)
                if len(requests) == 1 and self._is_unary(method, context):
                    call = self._unary(route, method, context, convert, request.holder, requests[0])
                    return await one_line(call)
                return self._streamed(method, context, convert, request, requests)
            requests = []
            await self._decode(route, context, _first_value, request.body, requests)
            [payload] = requests
            if route.streams:
                return self._streamed(method, context, convert, request, requests)
            if route.waits:
                waiting = WaitingCall(method, context, convert, payload)
                return HTTPResponse(stream_body=waiting.respond, long_lived=True, stop=waiting.stop)
            body = await self._unary(route, method, context, convert, request.holder, payload)
            return HTTPResponse(200, body, [JSON, GRPC])
        except BadJSON as error:
            return refusal(Refused(Status.INVALID_ARGUMENT, str(error)))
        except EtcdError as error:
            return refusal(error)

    def _is_unary(self, method: Method, context: Context) -> bool:
        """Whether a stream of one message is a unary call, as most keep-alives over HTTP are.

        It is if a connection would pass the message straight to the dispatcher, too, and if the
        stream need not end when the leader is lost.
        """
        if method.each_message is None or wants_leader(context.metadata):
            return False
        # This only asks whether the stream would be admitted, so it is released at once.
        is_admitted = self._registry.admit(context, abort := lambda _: None)
        self._registry.release(abort)
        return is_admitted

    def _streamed(
        self,
        method: Method,
        context: Context,
        convert: ToJSON,
        request: HTTPRequest,
        messages: list[bytes],
    ) -> HTTPResponse:
        stream = GatewayStream(context, self._registry.backlogs, request.holder)
        stream.add_requests(stamped(messages, request.stamp), are_last=True)
        return _streamed_response(method, StreamedCall(method, convert, stream))

    async def _unary(
        self,
        route: Route,
        method: Method,
        context: Context,
        convert: ToJSON,
        holder: ResponseHolder | None,
        payload: bytes,
    ) -> bytes:
        """Make a unary call, and return its response as JSON.  Raises EtcdError."""
        conversion = _Conversion(self._unconverted)
        # A large request counts against the limit on uploads while its call runs.  The exceptions
        # may wait for a client for any time: a call over HTTP/2, a lock, and an election.
        is_upload = len(payload) > LARGE_BYTES and holder is None and not route.waits
        try:
            with self._registry.uploads.holding(len(payload)) if is_upload else nullcontext():
                response = await call_unary(method, context, payload, holder or conversion)
            return await convert(response)
        finally:
            conversion.end()

    async def _to_json(self, route: Route, context: Context, response: bytes) -> bytes:
        try:
            in_turns = partial(self._in_turns, self._encoders, context)
            return await encode_response(route, response, in_turns)
        except DecodeError as error:  # stored rows are joined without being parsed
            raise self._registry.unreadable_response() from error

    async def _in_turns(self, limiter: FairLimiter, context: Context, work: Slices[None]) -> None:
        client = self._clients.of(context)
        kind = "calls" if limiter is self._decoders else "reads"
        async with limiter.slot(client):
            await sliced_work.in_turns(work, client, kind)

    def refuse_body(self, limit: int) -> HTTPResponse:
        """The response to a request whose body is longer than `limit` bytes."""
        most = f"{self._message_bytes} bytes, or {limit} as JSON"
        return refusal(Refused(Status.RESOURCE_EXHAUSTED, _TOO_LARGE.format(most)))

    async def _decode(
        self,
        route: Route,
        context: Context,
        read: Callable[[bytes], Iterable[object]],
        body: bytes,
        requests: list[bytes],
    ) -> None:
        """Add the values that `read` finds in a body to `requests`, as protobuf.

        Raises BadJSON, or EtcdError for a request that is too large, after adding those before it.
        """
        limit = self._message_bytes

        def decode() -> Slices[None]:
            for value in read(body):
                data = (yield from from_json(route.request, value)).SerializeToString()
                if len(data) > limit:
                    raise too_large(len(data), limit)
                requests.append(data)
                yield

        values = count_values(body) if len(body) > STEP_VALUES else 0
        if values <= STEP_VALUES and len(body) <= STEP_BYTES:
            run_to_end(decode())
        elif values <= limit // BYTES_PER_VALUE:
            # `decode` pauses after each element of a list, and one turn takes many of them.
            slices = (None for _ in islice(decode(), 0, None, PIECE_MESSAGES))
            with self._registry.uploads.holding(len(body)):
                await self._in_turns(self._decoders, context, slices)
        elif route.request is TxnRequest:
            raise TooManyOperations
        else:
            most = f"{values} JSON values vs. {limit // BYTES_PER_VALUE}"
            raise Refused(Status.RESOURCE_EXHAUSTED, _TOO_LARGE.format(most))

    async def _requests_in(self, route: Route, context: Context, body: bytes) -> list[bytes]:
        """The requests in a stream's body, up to the first malformed one, as in etcd."""
        requests: list[bytes] = []
        try:
            await self._decode(route, context, read_values, body, requests)
        except BadJSON as error:
            if not requests:
                raise Refused(Status.UNKNOWN, str(error)) from error
        return requests


def _first_value(body: bytes) -> list[object]:
    return [read_first(body)]


class _Conversion:
    """The `ResponseHolder` of a call over HTTP/1.1, whose connection has no other calls.

    JSON is much slower to make than a list, so lists could pile up before they are converted.
    All such calls therefore share one backlog, in which a list counts until it is JSON.  That
    backlog drains even if no client reads.
    """

    def __init__(self, backlog: Backlog) -> None:
        self.backlog = backlog
        self._held = 0

    def hold(self, account: Account, size: int) -> None:
        if account is self.backlog.long:
            self._held = size
            account.unsent += size

    def end(self) -> None:
        if self._held:
            self.backlog.long.unsent -= self._held
            self.backlog.long.advance()


# -- Headers


def _streamed_response(method: Method, call: StreamedCall) -> HTTPResponse:
    """A stream whose requests are all in the body.  Except for a watch, it closes by itself."""
    if method.each_message is not None:
        return HTTPResponse(stream_body=call.respond)
    return HTTPResponse(stream_body=call.respond, long_lived=method.long_lived, stop=call.stop)


def _without_websocket(request: HTTPRequest) -> HTTPRequest:
    """The plain request that a WebSocket's request stands for; its protocols may hold a token.

    Browsers cannot add other headers to such a request.
    """
    headers = [field for field in request.headers if field[0] in _KEPT_BY_WEBSOCKETS]
    protocols = request.header(b"sec-websocket-protocol") or b""
    _, separator, token = protocols.partition(b"Bearer,")
    if separator:
        headers.append((b"authorization", b"Bearer " + token.strip()))
    return replace(request, headers=tuple(headers))


def context_of(request: HTTPRequest, route: Route) -> Context:
    """The call's context from the request's headers.  Raises Refused for a malformed deadline."""
    metadata: dict[str, tuple[bytes, ...]] = {}
    timeout = None
    for name, value in request.headers:
        names = _METADATA_NAMES.get(name, ())
        if name.startswith(_PASSED):
            names = (name.removeprefix(_PASSED).decode("ascii", "replace"),)
        elif name == b"grpc-timeout" and value:
            timeout = _seconds(value)
        for key in names:
            metadata[key] = (*metadata.get(key, ()), value)
    # Marks a call of the gateway, for which the name in a certificate is not a user.
    metadata.setdefault("grpcgateway-accept", (b"*/*",))
    return Context(route.method, metadata, request.peer, timeout)


def _seconds(value: bytes) -> float:
    text = value.decode("ascii", "replace")
    unit = _UNITS.get(text[-1:])
    if unit is None or not text[:-1].isdecimal() or len(text) > 19:
        raise Refused(Status.INVALID_ARGUMENT, f"invalid grpc-timeout: {text}")
    return int(text[:-1]) * unit
