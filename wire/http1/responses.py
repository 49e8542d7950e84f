"""The sending half of an HTTP/1.1 connection: status, headers and bodies of responses.

Clients of HTTP/1.0 get responses in HTTP/1.0.
Source: RFC 9112; Go net/http/server.go for the phrases.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import lru_cache
from http import HTTPStatus

import h11
import trio

from trioetcd.wire.http import HTTPResponse, ResponseSender
from trioetcd.wire.http1.requests import Head
from trioetcd.wire.net.streams import sender_of

JOINED_BYTES = 64 * 1024  # of a body, that are copied to be sent together with the headers

CLOSE = (b"Connection", b"close")

_WITHOUT_BODY = (204, 304)  # statuses, RFC 9112 §6.3
type _Headers = tuple[tuple[bytes, bytes], ...]


class ResponseWriter:
    """Sends the responses of one connection; also the `BodySender` of a streamed one.

    For each response call `begin`, and then `send` and `end`.
    """

    def __init__(self, sender: ResponseSender, draining: trio.Event) -> None:
        self.request: Head | None = None  # that is being answered; None if it is invalid
        self.keeps_alive = False  # the last response has left the connection open
        self._sender = sender
        self._send_now = sender_of(sender.stream)
        self._draining = draining
        self._head = b""  # status and headers, to be sent with the first piece of the body
        self._has_body = False
        self._is_chunked = False

    async def begin(
        self,
        status: int,
        headers: list[tuple[bytes, bytes]],
        length: int | None = None,
        phrase: str = "",
    ) -> None:
        """Begin a response; `length` is its body's in bytes, None if that is not known.

        The headers are sent with the first piece of the body, because some clients stop reading
        after the headers.
        """
        request = self.request
        is_old = request is not None and request.is_http_1_0
        may_keep = request is not None and request.keeps_alive and not self._draining.is_set()
        self._head, self.keeps_alive, is_chunked = _encode_head(
            status, phrase, tuple(headers), length, is_old, may_keep
        )
        self._has_body = status not in _WITHOUT_BODY and (
            request is None or request.method != "HEAD"
        )
        self._is_chunked = is_chunked and self._has_body

    async def send(self, piece: bytes) -> None:
        """Send a piece of the body, and let other tasks run."""
        if piece and self._has_body:
            await self._write(b"%x\r\n%b\r\n" % (len(piece), piece) if self._is_chunked else piece)
            await trio.lowlevel.checkpoint()

    async def end(self, body: bytes = b"") -> None:
        """Complete the response; `body` is all of it, if `begin` was given its length."""
        await self._write(b"0\r\n\r\n" if self._is_chunked else body if self._has_body else b"")

    async def inform(self, status: int, headers: _Headers = ()) -> None:
        """Send an interim response, which has no body."""
        await self._write(_lines(b"1.1", status, "", headers))

    async def _write(self, data: bytes) -> None:
        """Send without a checkpoint if the socket accepts everything, as it usually does."""
        head, self._head = self._head, b""
        for part in (head + data,) if len(data) <= JOINED_BYTES else (head, data):
            sent = self._send_now(part) if part else 0
            if sent < len(part):
                await self._sender.send(part, sent)


@lru_cache(maxsize=256)
def _encode_head(
    status: int, phrase: str, given: _Headers, length: int | None, is_old: bool, may_keep: bool
) -> tuple[bytes, bool, bool]:
    """Return a response's head, whether the connection stays open, and whether chunks follow.

    Most responses within a second have the same headers, and h11 is slow to validate them.
    """
    headers = [(name.title(), value) for name, value in given]
    names = {name for name, _ in headers}
    is_chunked = False
    if b"Content-Length" not in names and status not in _WITHOUT_BODY:
        if length is not None:
            headers.append((b"Content-Length", b"%d" % length))
        elif is_old:  # the body ends where the connection does
            may_keep = False
        else:
            is_chunked = True
            headers.append((b"Transfer-Encoding", b"chunked"))
    if b"Connection" in names:
        may_keep = False
    elif not may_keep:
        headers.append(CLOSE)
    elif is_old:
        headers.append((b"Connection", b"keep-alive"))
    valid = h11.Response(status_code=status, headers=headers).headers.raw_items()
    return _lines(b"1.0" if is_old else b"1.1", status, phrase, tuple(valid)), may_keep, is_chunked


def _lines(version: bytes, status: int, phrase: str, headers: _Headers) -> bytes:
    first = b"HTTP/%b %d %b" % (version, status, (phrase or phrase_of(status)).encode())
    return b"\r\n".join([first, *map(b": ".join, headers), b"", b""])


def phrase_of(status: int) -> str:
    if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
        return "Request Entity Too Large"  # as Go says; Python has another name
    try:
        return HTTPStatus(status).phrase
    except ValueError:
        return "Unknown"


# -- Long-lived responses, which have to finish when the server stops


FINISH_SECONDS = 3.0  # for finite responses, before they are stopped
STOP_SECONDS = 1.0  # for a response to finish after its `stop` was called


class LongLivedResponses:
    """The long-lived response of one connection, which has one at a time."""

    def __init__(self, draining: trio.Event) -> None:
        self._draining = draining
        self._current: _LongLivedResponse | None = None

    async def end(self) -> None:
        """End the response when the server stops: at once if it is endless, else after a while."""
        if self._current is not None and self._current.is_endless:
            self._current.end()
        await trio.sleep(FINISH_SECONDS)
        if self._current is not None:
            self._current.end()

    @contextmanager
    def scope(self, response: HTTPResponse) -> Iterator[trio.CancelScope]:
        """A scope for sending the response; cancelled when the server stops and it does not end."""
        with trio.CancelScope() as scope:
            if response.long_lived or response.stop is not None:
                self._current = _LongLivedResponse(
                    scope, response.stop, is_endless=response.long_lived
                )
                if response.long_lived and self._draining.is_set():
                    self._current.end()
            try:
                yield scope
            finally:
                self._current = None


class _LongLivedResponse:
    """A response that lasts until the client disconnects (`is_endless`), or takes long."""

    def __init__(
        self, scope: trio.CancelScope, stop: Callable[[], None] | None, *, is_endless: bool
    ) -> None:
        self.is_endless = is_endless
        self._scope = scope
        self._stop = stop

    def end(self) -> None:
        """Call the response's `stop`, or cancel it.  It may be called again."""
        if self._stop is None:
            self._scope.cancel()
        else:
            last = trio.current_time() + STOP_SECONDS
            self._scope.deadline = min(self._scope.deadline, last)
            self._stop()
