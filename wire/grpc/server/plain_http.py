"""HTTP requests over HTTP/2 that are not gRPC: health checks, metrics, the JSON gateway."""

from functools import partial

import trio

from trioetcd.wire.back_pressure.backlog import Account
from trioetcd.wire.grpc.server.request_headers import ClassifiedHeaders
from trioetcd.wire.grpc.server.streams import BufferedStream, Streams
from trioetcd.wire.http import BodyRefusal, HTTPHandler, HTTPRequest, HTTPResponse
from trioetcd.wire.http2.frames import Code
from trioetcd.wire.net.network import Peer

UNSENT_BYTES = 256 * 1024  # of a streamed response; with as many, `send` waits
LINGER_SECONDS = 0.5  # for a client that is still sending to read why it was refused


class HTTPCall(BufferedStream):
    """One request and its response.  The handler runs once the whole request has come in.

    The base classes gather the request in `_body`, and count its bytes in `_buffered`.  They count
    the unsent response in `_account`.  At first that is the account for streams.  A response that
    is sent whole uses the account for short ones instead, unless `hold` has named another.
    `_held` is what `hold` has added to that account, so holding 0 bytes releases it.

    They also send the response: first `_unsent_headers`, then the `size` bytes that `_queue` has
    got, and its end once `_finish` has set `_trailers`, which are always empty here.  They call
    `_feed`, `_response_ended`, `expire` and `stop`.
    """

    def __init__(
        self,
        handler: HTTPHandler,
        refuse_body: BodyRefusal,
        peer: Peer,
        streams: Streams,
        stream_id: int,
        block: ClassifiedHeaders,
    ) -> None:
        super().__init__(streams, stream_id, block.body_bytes)
        self.backlog = streams.backlog
        self._handler = handler
        self._refuse_body = refuse_body
        self._peer = peer
        self._headers = block.headers
        self._limit = streams.limits.http_body_bytes
        self._expected = min(block.body_bytes or self._limit, self._limit)
        self._sends_body = (b":method", b"HEAD") not in block.headers  # RFC 9110 §9.3.2
        self._response = HTTPResponse()  # once the handler has returned it
        self._is_refused = False
        self._has_begun = False  # a part of the body was queued
        self._scope = trio.CancelScope()

    # -- The request

    def _feed(self, data: bytes, window_bytes: int) -> None:
        """Take a piece of the body.  `request_ended` says whether it is the last one."""
        if self._is_refused:
            is_response_sent = self._trailers is not None and not self.size
            if self.request_ended and is_response_sent:
                self.close()
            return
        self._add(data)
        if self._buffered > self._limit or self._streams.admission.is_full:
            self._refuse()
        elif self.request_ended:
            self._streams.transport.start_task(partial(self._run, self._streams.registry.stamp()))
        else:
            self._check_window()

    def _check_window(self) -> None:
        """Queue for a larger flow control window, which opens when the whole body has room."""
        # Most bodies of unknown length fit the first window, and need not queue.
        has_content_length = self._length_left is not None
        if has_content_length or self.h2.inbound_flow_control_window <= 0:
            super()._check_window()

    def _refuse(self) -> None:
        """Refuse a body that exceeds its own limit or the connection's; drop the rest of it."""
        self._is_refused, is_too_large = True, self._buffered > self._limit
        self._release_request()
        response = self._refuse_body(self._request(), self._limit) if is_too_large else None
        self._response = response or HTTPResponse(413)
        self._respond(self._response)

    def _response_ended(self) -> None:
        """The response is sent.  If the client is still sending, the request was refused."""
        if self.h2.closed or not self._response.body:
            super()._response_ended()
        else:  # some clients, like curl 7.88, lose a response if they are reset while they send
            streams = self._streams
            self.deadline = streams.deadline_after(trio.current_time(), LINGER_SECONDS)

    def expire(self) -> None:
        """The client has had LINGER_SECONDS to read its refusal; there is no other deadline."""
        self.reset(Code.NO_ERROR)

    def _request(self, stamp: int = 0) -> HTTPRequest:
        """`stamp` is the store's revision at the request's arrival, from which a watch begins."""
        found = dict(self._headers)
        headers = tuple(pair for pair in self._headers if not pair[0].startswith(b":"))
        host = found.get(b":authority")  # counts in place of `host`, RFC 9113 §8.3.1
        if host is not None or b"host" not in found:
            others = (pair for pair in headers if pair[0] != b"host")
            headers = ((b"host", host or b""), *others)
        body = b"".join(self._body)
        self._body.clear()
        method, target = (found[name].decode("ascii", "replace") for name in (b":method", b":path"))
        return HTTPRequest(method, target, headers, body, self._peer, holder=self, stamp=stamp)

    # -- The response

    async def _run(self, stamp: int) -> None:
        """Call the handler and send its response."""
        if self.is_closed:
            return
        request = self._request(stamp)
        with self._scope:
            try:
                response = self._response = await self._handler(request)
                self._release_request()
                if response.stream_body is None:
                    self._respond(response)
                    return
                await response.stream_body(_BodySender(self))
            except Exception as error:
                self._streams.transport.error_response(request.path, error)
                if not self._has_begun:
                    self._respond(HTTPResponse(500, b"internal error\n"))
                elif not self.is_closed:
                    self.reset(Code.INTERNAL_ERROR)  # the client must not take it for complete
                return
            self._finish(())

    def hold(self, account: Account, size: int) -> None:
        """Count `size` bytes that will become the response, in place of those held before."""
        if not self.is_closed:
            self._account.unsent -= self._held
            self._account, self._held = account, size
            account.unsent += size
            self._streams.transport.flush_soon()  # which reports the backlog
            if self._send_waiters:
                self._send_waiters.unpark_all()

    def _respond(self, response: HTTPResponse) -> None:
        """Send a whole response."""
        if self._account is self.backlog.streams:
            self._account = self.backlog.short
        self.hold(self._account, 0)
        self.set_head(response.status, response.headers)
        self.add(response.body)
        self._finish(())

    def set_head(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        """Set status and headers, which are sent with the first piece of the body or the end."""
        self._unsent_headers = ((b":status", b"%d" % status), *((n.lower(), v) for n, v in headers))

    def add(self, data: bytes) -> None:
        """Queue a piece of the response's body."""
        if data and self._sends_body and not self.is_closed:
            self._has_begun = True
            self._queue((data,), len(data))

    @property
    def long_lived(self) -> bool:
        return self._response.long_lived

    def stop(self) -> None:
        """Stop a long-lived response, if it supports that."""
        if self._response.stop is not None:
            self._response.long_lived = False
            self._response.stop()

    def close(self) -> None:
        self.hold(self._account, 0)
        super().close()
        self._scope.cancel()
        self._response = HTTPResponse()  # a streamed one refers to this call


class _BodySender:
    """The `BodySender` of one call."""

    def __init__(self, http_call: HTTPCall) -> None:
        self._http_call = http_call

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        await trio.lowlevel.checkpoint()
        self._http_call.set_head(status, headers)

    async def send(self, piece: bytes) -> None:
        self._http_call.add(piece)  # first, so that it counts in the backlog while this waits
        await self._http_call.drained(UNSENT_BYTES)
