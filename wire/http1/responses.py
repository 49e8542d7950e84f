"""The sending half of an HTTP/1.1 connection: status, headers and bodies of responses.

Clients of HTTP/1.0 get responses in HTTP/1.0.
Source: RFC 9112; Go net/http/server.go for the phrases.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import lru_cache
from http import HTTPStatus

import h11
import trio

from trioetcd.wire.http import HTTPResponse
from trioetcd.wire.net.streams import sender_of

JOINED_BYTES = 64 * 1024  # of a body, that are copied to be sent together with the headers
WRITE_SECONDS = 60.0  # for the client to read one piece of a response

CLOSE = (b"Connection", b"close")


class ResponseWriter:
    """Sends the responses of one connection, encoded by h11."""

    def __init__(
        self, stream: trio.abc.Stream, connection: h11.Connection, draining: trio.Event
    ) -> None:
        self.wants_keep_alive = False  # the client has asked for it in HTTP/1.0
        self.keeps_alive = False  # the HTTP/1.0 connection stays open; h11 has no such state
        self._stream = stream
        self._send_now = sender_of(stream)
        self._h11 = connection
        self._draining = draining
        self._head = b""  # status and headers, to be sent with the first piece of the body

    async def begin(
        self,
        status: int,
        headers: list[tuple[bytes, bytes]],
        length: int | None,
        phrase: str = "",
    ) -> None:
        """Begin a response; `length` is its body's in bytes, None if that is not known.

        The headers are sent with the first piece of the body, because some clients stop reading
        after the headers.
        """
        response, is_last = _response(
            status, tuple(headers), length, phrase, self._draining.is_set()
        )
        self.keeps_alive = self.wants_keep_alive and length is not None and not is_last
        head = self._h11.send(response)
        is_old = self._h11.their_http_version == b"1.0"
        self._head = self._in_http_1_0(head) if is_old else head or b""

    async def send(self, event: h11.Event) -> None:
        data = self._h11.send(event) or b""
        head, self._head = self._head, b""
        if head:
            await self._write(head + data[:JOINED_BYTES])
            data = data[JOINED_BYTES:]
        if data:
            await self._write(data)

    async def _write(self, data: bytes) -> None:
        """Send without a checkpoint if the socket accepts everything, as it usually does."""
        sent = self._send_now(data)
        if sent < len(data):
            with trio.fail_after(WRITE_SECONDS):
                await self._stream.send_all(data[sent:])

    def _in_http_1_0(self, head: bytes | None) -> bytes:
        """Translate the headers to HTTP/1.0; h11 writes only 1.1, and closes 1.0 connections."""
        head = b"HTTP/1.0" + (head or b"").removeprefix(b"HTTP/1.1")
        return (
            head.replace(b"\r\nConnection: close", b"\r\nConnection: keep-alive")
            if self.keeps_alive
            else head
        )


@lru_cache(maxsize=256)
def _response(
    status: int,
    given: tuple[tuple[bytes, bytes], ...],
    length: int | None,
    phrase: str,
    is_draining: bool,
) -> tuple[h11.Response, bool]:
    """Return h11's event for a response, and whether it is the connection's last.

    Most responses within a second have the same headers, and h11 is slow to validate them.
    """
    headers = [(name.title(), value) for name, value in given]
    names = {name.lower() for name, _ in headers}
    if length is not None and status not in (204, 304) and b"content-length" not in names:
        headers.append((b"Content-Length", b"%d" % length))
    if is_draining and b"connection" not in names:
        headers.append(CLOSE)
    reason = (phrase or phrase_of(status)).encode()
    response = h11.Response(status_code=status, reason=reason, headers=headers)
    return response, is_draining or b"connection" in names


class StreamedResponse:
    """The `BodySender` of one response."""

    def __init__(self, writer: ResponseWriter, is_head: bool) -> None:
        self._writer = writer
        self._is_head = is_head  # a response to HEAD has no body

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        await self._writer.begin(status, headers, None)

    async def send(self, piece: bytes) -> None:
        if piece and not self._is_head:
            await self._writer.send(h11.Data(data=piece))
            await trio.lowlevel.checkpoint()


def phrase_of(status: int) -> str:
    if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
        return "Request Entity Too Large"  # as Go says; Python 3.13 has another name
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
