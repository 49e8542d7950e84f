"""Requests and responses of plain HTTP, the same for HTTP/1.1 and HTTP/2.

Ports serve them in addition to gRPC: health checks, metrics, the version, the JSON gateway.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Protocol
from urllib.parse import unquote

import trio

from trioetcd.wire.back_pressure.backlog import REPORT_SECONDS, Account, Backlog, Backlogs
from trioetcd.wire.net.network import Peer
from trioetcd.wire.support.log import Log

if TYPE_CHECKING:
    from trioetcd.wire.websocket import WebSocketHandler

PIECE_BYTES = 64 * 1024  # of a response over HTTP/1.1 or a WebSocket
WRITE_SECONDS = 60.0  # for the client to read one piece


class ResponseHolder(Protocol):
    """A request's share of its connection's `Backlog`."""

    @property
    def backlog(self) -> Backlog: ...

    def hold(self, account: Account, size: int) -> None:
        """Count a message as unsent, until the response that is made of it takes its place."""
        ...


class StreamHolder(ResponseHolder, Protocol):
    """The holder of a streamed response; see `ServerStream` for its methods."""

    def accepts(self, size: int) -> bool: ...

    async def wait_for_capacity(self) -> None: ...


def evict(scope: trio.CancelScope, log: Log, peer: Peer, held: int) -> None:
    """Close a connection that `Backlogs` has chosen, by cancelling its scope, and say why."""
    message = (
        "closed a connection whose client sends or reads too slowly, because client buffers have "
        "reached their memory limit"
    )
    log.warning(message, remote_addr=peer.address, held_bytes=held)
    scope.cancel()


class ResponseSender:
    """Sends on a connection that has one response at a time, and counts it in `Backlogs`."""

    def __init__(self, stream: trio.abc.Stream, backlogs: Backlogs, log: Log, peer: Peer) -> None:
        self.stream = stream
        self._backlogs = backlogs
        self._log = log
        self._peer = peer

    def backlog(self, scope: trio.CancelScope) -> Backlog:
        """A new backlog of this connection; `Backlogs` closes it by cancelling `scope`."""
        return Backlog(self._backlogs, partial(evict, scope, self._log, self._peer))

    async def send(self, data: bytes, start: int = 0) -> None:
        """Send `data[start:]`, for as long as the client reads.

        Raises:
            trio.TooSlowError: the client has stopped reading, or `Backlogs` has chosen it.
        """
        if len(data) <= PIECE_BYTES:
            with trio.fail_after(WRITE_SECONDS):
                await self.stream.send_all(data[start:])
            return
        async with trio.open_nursery() as nursery:
            scope = nursery.cancel_scope
            backlog = self.backlog(scope)
            backlog.long.unsent = len(data) - start
            nursery.start_soon(_report_regularly, backlog)
            try:
                for at in range(start, len(data), PIECE_BYTES):
                    scope.deadline = trio.current_time() + WRITE_SECONDS
                    await self.stream.send_all(piece := data[at : at + PIECE_BYTES])
                    backlog.long.unsent -= len(piece)
                    backlog.report(len(piece), trio.current_time)
            finally:
                backlog.end()
                scope.cancel()
        if backlog.long.unsent:
            raise trio.TooSlowError


async def _report_regularly(backlog: Backlog) -> None:
    while True:
        backlog.report(0, trio.current_time)
        await trio.sleep(REPORT_SECONDS)


@dataclass(slots=True)  # a frozen one takes three times as long to make
class HTTPRequest:
    """A whole request, with its body.

    `target` is path and query as sent, or a whole URL.  Header names are lower case.  With
    `asks_for_websocket` the response may have a `websocket`.
    """

    method: str
    target: str
    headers: tuple[tuple[bytes, bytes], ...] = ()
    body: bytes = b""
    peer: Peer = field(default_factory=Peer)
    asks_for_websocket: bool = False
    holder: StreamHolder | None = field(default=None, compare=False)  # only over HTTP/2
    stamp: int = 0  # of its arrival, only over HTTP/2; see `Stamped`

    @property
    def path(self) -> str:
        """The path without query, percent-decoded."""
        path = self.target.partition("?")[0]
        if not path.startswith("/"):  # a whole URL, as for proxies: RFC 9112, section 3.2.2
            path = "/" + path.partition("://")[2].partition("/")[2]
        return unquote(path) if "%" in path else path

    @property
    def query(self) -> str:
        return self.target.partition("?")[2]

    def header(self, name: bytes) -> bytes | None:
        """Return the first value of a header, whose name is lower case."""
        for key, value in self.headers:
            if key == name:
                return value
        return None

    @property
    def accepts_gzip(self) -> bool:
        """Whether accept-encoding names gzip with a weight above 0, RFC 9110 §12.5.3."""
        for given in (self.header(b"accept-encoding") or b"").lower().split(b","):
            coding, _, weight = given.replace(b" ", b"").partition(b";")
            if coding == b"gzip":
                return not weight or weight.strip(b"q=0.") != b""
        return False


class BodySender(Protocol):
    """Sends a response piece by piece; given to `HTTPResponse.stream_body`."""

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        """Set status and headers; call it once, before `send`."""
        ...

    async def send(self, piece: bytes) -> None:
        """Send a piece of the body; waits while too much is unsent."""
        ...


@dataclass(slots=True)
class HTTPResponse:
    """A response, either complete or streamed.

    `stream_body`, if set, replaces status, headers and body: it is called with a `BodySender` and
    sends them itself.  It is cancelled when the client disconnects.  A `long_lived` response lasts
    until the client disconnects, so it is also cancelled when the server stops; if `stop` is set,
    that is called first, and has to make the response end soon.

    `websocket`, if set, is called with the `WebSocket` that the request has asked for; `stop` ends
    it, too.
    """

    status: int = 200
    body: bytes = b""
    headers: list[tuple[bytes, bytes]] = field(default_factory=list)
    stream_body: Callable[[BodySender], Awaitable[None]] | None = None
    long_lived: bool = False
    stop: Callable[[], None] | None = None
    websocket: WebSocketHandler | None = None

    def add_headers(self, headers: list[tuple[bytes, bytes]]) -> None:
        """Add headers; with `stream_body`, to those that it sends."""
        self.headers = [*self.headers, *headers]
        if self.stream_body is not None and headers:
            self.stream_body = _ExtraHeaders(self.stream_body, headers).stream_body


class _ExtraHeaders:
    """A `stream_body` with headers added to those that it sends."""

    def __init__(
        self,
        stream_body: Callable[[BodySender], Awaitable[None]],
        headers: list[tuple[bytes, bytes]],
    ) -> None:
        self._stream_body = stream_body
        self._headers = headers

    async def stream_body(self, sender: BodySender) -> None:
        self._sender = sender
        await self._stream_body(self)

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        await self._sender.begin(status, [*headers, *self._headers])

    async def send(self, piece: bytes) -> None:
        await self._sender.send(piece)


_PLAIN = [
    (b"content-type", b"text/plain; charset=utf-8"),
    (b"x-content-type-options", b"nosniff"),
]
type HTTPHandler = Callable[[HTTPRequest], Awaitable[HTTPResponse]]
type BodyRefusal = Callable[[HTTPRequest, int], HTTPResponse | None]
"""Answers a request whose body exceeds a limit in bytes; the request has no body then.

None stands for a plain 413.
"""


def plain_refusal(request: HTTPRequest, limit: int) -> None:
    """Answer with a plain 413; the default `BodyRefusal`."""


def plain_text(status: int, line: str) -> HTTPResponse:
    """A response of one line."""
    return HTTPResponse(status, f"{line}\n".encode(), list(_PLAIN))


async def not_found(request: HTTPRequest) -> HTTPResponse:
    """Answer 404; the default handler, for ports that serve gRPC alone."""
    return plain_text(404, "404 page not found")


def dated(handler: HTTPHandler, unix_seconds: Callable[[], float]) -> HTTPHandler:
    """Add a `date` header to every response of `handler`, as RFC 9110 §6.6.1 demands."""

    async def handle(request: HTTPRequest) -> HTTPResponse:
        response = await handler(request)
        response.add_headers([_date(int(unix_seconds()))])
        return response

    return handle


def dated_refusal(refuse: BodyRefusal, unix_seconds: Callable[[], float]) -> BodyRefusal:
    """Add a `date` header to every response of `refuse`."""

    def refuse_body(request: HTTPRequest, limit: int) -> HTTPResponse | None:
        response = refuse(request, limit)
        if response is not None:
            response.add_headers([_date(int(unix_seconds()))])
        return response

    return refuse_body


@lru_cache(maxsize=1)
def _date(unix_seconds: int) -> tuple[bytes, bytes]:
    from email.utils import formatdate  # slow to import, and not needed at startup

    return b"date", formatdate(unix_seconds, usegmt=True).encode()
