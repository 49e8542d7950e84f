"""HTTP requests over HTTP/2 that are not gRPC: health checks, metrics, the JSON gateway."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

import h2.connection
import h2.exceptions
import trio

from trioetcd.wire.grpc.server.request_admission import RequestAdmission
from trioetcd.wire.grpc.server.responses import StreamBacklog
from trioetcd.wire.grpc.server.streaming_call import StreamOutput
from trioetcd.wire.http import HTTPHandler, HTTPRequest, HTTPResponse
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.http2.send_queue import Piece, SendQueue
from trioetcd.wire.net.network import Peer

UNSENT_BYTES = 256 * 1024  # of a streamed response; with as many, `send` waits
LINGER_SECONDS = 0.5  # for a client that is still sending to read why it was refused


class HTTPConnection(Protocol):
    """What a request needs of its connection."""

    @property
    def h2(self) -> h2.connection.H2Connection: ...

    send_queue: SendQueue
    admission: RequestAdmission
    backlog: StreamBacklog

    def flush_soon(self) -> None: ...

    def refuse_http_call(self, http_call: HTTPCall) -> None:
        """Refuse a request whose body is too large, and end its stream."""
        ...


class HTTPCall(StreamOutput):
    """One request and its response.  The handler runs once the whole request has come in."""

    def __init__(
        self, connection: HTTPConnection, stream_id: int, headers: Headers, limits: Limits
    ) -> None:
        super().__init__(connection.send_queue, stream_id)
        self._backlog = connection.backlog
        self.response_headers: Headers = ()
        self.is_running = False
        self.long_lived = False  # see `HTTPResponse`
        self._stop: Callable[[], None] | None = None
        self._connection = connection
        self._h2_stream = connection.h2.streams[stream_id]
        self._headers = headers
        self._limits = limits
        self._body = bytearray()
        self._window = connection.h2.local_settings.initial_window_size
        self._owed = 0  # window bytes to give back
        self._is_admitted = False  # by `RequestAdmission`
        self._scope = trio.CancelScope()
        self._all_sent = trio.Event()  # set when a refused client has stopped sending

    def feed(self, data: bytes, window_bytes: int) -> None:
        """Add DATA that came in; with its padding it took `window_bytes` of the window."""
        if self.is_running:
            return  # the request has been refused
        self._body += data
        self._owed += window_bytes
        self._connection.admission.add(len(data))
        if self.is_too_large or self._connection.admission.is_full:
            self._connection.refuse_http_call(self)
        else:
            self._check_window()

    @property
    def is_too_large(self) -> bool:
        return len(self._body) > self._limits.http_body_bytes

    def _check_window(self) -> None:
        """Let the client send more if the request is admitted; else request admission."""
        if self.is_running or self._owed * 2 < self._window:
            return
        if self._is_admitted:
            self._connection.h2.increment_flow_control_window(self._owed, self.stream_id)
            self._connection.flush_soon()
            self._owed = 0
        else:
            self._connection.admission.ask(self, self._size)

    def open_window(self) -> None:
        """Let the client send the rest; see `WaitingRequest.open_window`."""
        self._is_admitted = True
        self._check_window()

    def window_changed(self, size: int) -> None:
        """The initial window has changed to `size`, and this stream's with it."""
        self._window = size
        self._check_window()

    @property
    def _size(self) -> int:
        """Bytes of the whole body, from content-length; else the limit."""
        length = dict(self._headers).get(b"content-length", b"")
        limit = self._limits.http_body_bytes
        return min(int(length), limit) if length.isdigit() else limit

    async def run(
        self,
        handler: HTTPHandler,
        peer: Peer,
        error_response: Callable[[str, Exception], Exception],
    ) -> None:
        """Call the handler and send its response."""
        self.is_running = True
        self._connection.admission.leave(self)
        request = self._request(peer)
        with self._scope:
            try:
                response = await handler(request)
                self.long_lived, self._stop = response.long_lived, response.stop
                if response.stream_body is not None:
                    await response.stream_body(_BodySender(self))
            except Exception as error:
                error_response(request.path, error)
                response = HTTPResponse(500, b"internal error\n")
            with suppress(h2.exceptions.ProtocolError):  # the peer has reset it
                await self._respond(response)

    def refused(self, peer: Peer) -> HTTPRequest:
        """Return the request without its body; the rest of that is dropped as it comes in."""
        self.is_running = True
        self._drop_body()
        return self._request(peer)

    async def refuse(self, response: HTTPResponse) -> None:
        """Answer a client that may still be sending, and wait for it to stop.

        Some clients, like curl 7.88, lose a response if their stream is reset while they send.
        """
        with self._scope, suppress(h2.exceptions.ProtocolError):  # the peer has reset it
            await self._respond(response)
            with trio.move_on_after(LINGER_SECONDS):
                await self._all_sent.wait()

    def end(self) -> None:
        """The client has stopped sending a request that was refused."""
        self._all_sent.set()

    async def _respond(self, response: HTTPResponse) -> None:
        """Send a whole response, or the end of one that `stream_body` has sent."""
        if response.stream_body is None and not self.headers_sent:
            self.set_head(response.status, response.headers)
            self.add(response.body)
        await self.drained(1)
        connection = self._connection.h2
        if not self.headers_sent:
            connection.send_headers(self.stream_id, self.response_headers, end_stream=True)
        else:
            connection.end_stream(self.stream_id)
        self._connection.flush_soon()

    def set_head(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        """Set status and headers, which are sent with the first piece of the body or the end."""
        self.response_headers = ((b":status", b"%d" % status), *headers)

    def stop(self) -> None:
        """Stop a long-lived response, if it supports that, because the server is draining."""
        if self._stop is not None:
            self.long_lived = False
            self._stop()

    def cancel(self) -> None:
        self._scope.cancel()

    def add_backlog(self, size: int) -> None:
        """Count the response while it is unsent; see `Backlog`."""
        self._backlog.add(self.stream_id, size, self.give_up)

    @property
    def is_backlogged(self) -> bool:
        return self._backlog.is_full

    async def wait_for_backlog(self) -> None:
        await self._backlog.wait()

    def drop_backlog(self) -> None:
        self._backlog.drop()

    def give_up(self) -> None:
        self.cancel()

    def close(self) -> None:
        """Release the buffers of a call that has finished."""
        self.discard()
        self._drop_body()
        self._backlog.remove(self.stream_id)

    def _drop_body(self) -> None:
        self._connection.admission.buffered_bytes -= len(self._body)
        self._connection.admission.leave(self)
        self._body = bytearray()

    def _request(self, peer: Peer) -> HTTPRequest:
        found = dict(self._headers)
        headers = tuple(pair for pair in self._headers if not pair[0].startswith(b":"))
        host = found.get(b":authority")  # counts in place of `host`, RFC 9113 §8.3.1
        if host is not None or b"host" not in found:
            others = (pair for pair in headers if pair[0] != b"host")
            headers = ((b"host", host or b""), *others)
        return HTTPRequest(
            found.get(b":method", b"").decode("ascii", "replace"),
            found.get(b":path", b"").decode("ascii", "replace"),
            headers,
            bytes(self._body),
            peer,
            backlog=self,
        )

    # -- Output.  DATA bypasses h2, whose `send_data` copies it; see `QueuedStream`.

    def add(self, data: bytes) -> None:
        if not self._h2_stream.closed:  # else the handler's cancellation is under way
            self._send_queue.add(self, data)
            self._connection.flush_soon()

    @property
    def window(self) -> int:
        return self._h2_stream.outbound_flow_control_window

    def charge(self, count: int) -> None:
        self._h2_stream.outbound_flow_control_window -= count

    def begin(self, output: list[Piece]) -> None:
        if not self.headers_sent:
            self.headers_sent = True
            self._connection.h2.send_headers(self.stream_id, self.response_headers)
            output.append(self._connection.h2.data_to_send())

    def sent(self, count: int, output: list[Piece]) -> None:
        self._backlog.sent_bytes += count
        self._wake_senders()


class _BodySender:
    """The `BodySender` of one call."""

    def __init__(self, http_call: HTTPCall) -> None:
        self._http_call = http_call

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        await trio.lowlevel.checkpoint()
        self._http_call.set_head(status, headers)

    async def send(self, piece: bytes) -> None:
        await self._http_call.drained(UNSENT_BYTES)
        if piece:
            self._http_call.add(piece)
