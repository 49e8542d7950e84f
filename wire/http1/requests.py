"""The receiving half of an HTTP/1.1 connection: finds requests in its bytes, without I/O.

h11 parses heads and chunked bodies.  A client sends the same few heads again and again, and h11
takes as long for one as the rest of a small request, so parsed heads are cached.
Source: RFC 9112; Go net/http/server.go for the messages about invalid requests.
"""

import re
from functools import lru_cache
from http import HTTPStatus
from typing import NamedTuple

import h11

from trioetcd.wire.websocket import STEP_PIECES, asks_for_websocket, header_options

HEADER_BYTES, HEADER_LINES = 64 * 1024, 1000
FRAMING_BYTES = 4096  # of a chunk's first line, or of the trailers, that always pass; Go's limit
CACHED_HEAD_BYTES = 2048  # enough for a signed token

_END_OF_HEAD = re.compile(rb"\n\r?\n")
_REQUEST_LINE = re.compile(rb"[^ ]+ .* HTTP/\d\.\d\r?")
_HOST = re.compile(rb"[0-9A-Za-z!$%&'()*+,\-.:;=\[\]_~]*")
_HOST_FAULTS = {  # h11's messages, and those of Go
    "Missing mandatory Host: header": "missing required Host header",
    "Found multiple Host: headers": "too many Host headers",
}


class BadRequest(Exception):
    """The request is not valid HTTP; `detail` follows the status in the response."""

    def __init__(self, status: int = HTTPStatus.BAD_REQUEST, detail: str = "") -> None:
        self.status = status
        self.detail = detail


class NotHTTP(BadRequest):
    """The client speaks another protocol."""


class BodyTooLarge(Exception):
    """The body exceeds the limit."""


class Head(NamedTuple):
    """The request line and headers of a request.  Header names are lower case."""

    method: str
    target: str
    headers: tuple[tuple[bytes, bytes], ...]
    body_bytes: int | None  # None: the body is chunked
    is_http_1_0: bool
    keeps_alive: bool
    expects_continue: bool
    asks_for_websocket: bool


class RequestReader:
    """Call `read_head` until it returns a head, then `read_body` until it returns a body.

    Both return None if they need more bytes in `buffer`, and raise BadRequest.  `read_body` also
    returns None after STEP_PIECES chunks; then `is_paused` is set, and it needs no bytes.
    """

    def __init__(self, max_body_bytes: int) -> None:
        self.buffer = bytearray()
        self.is_paused = False
        self._max_body_bytes = max_body_bytes
        self._searched = 0  # bytes of the buffer in which the head does not end
        self._chunks: h11.Connection | None = None  # decodes the current request's body
        self._body = bytearray()  # that `_chunks` has decoded

    @property
    def buffered(self) -> int:
        return len(self.buffer) + len(self._body)

    def read_head(self) -> Head | None:
        buffer = self.buffer
        found = _END_OF_HEAD.search(buffer, self._searched)
        if found is None:
            _check_request_line(buffer)
            if len(buffer) > HEADER_BYTES:
                raise BadRequest(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
            self._searched = max(0, len(buffer) - 2)
            return None
        data, self._searched = bytes(buffer[: found.end()]), 0
        del buffer[: len(data)]
        head = _cached_head(data) if len(data) <= CACHED_HEAD_BYTES else _parse_head(data)
        if head.body_bytes is None:
            self._chunks, _ = _begin_request(data)
        return head

    def read_body(self, head: Head) -> bytearray | None:
        """Raises BodyTooLarge as soon as that is known."""
        size = head.body_bytes
        if size is None:
            return self._read_chunks()
        if size > self._max_body_bytes:
            raise BodyTooLarge
        if len(self.buffer) < size:
            return None
        if len(self.buffer) == size:  # it may be large, and is not copied
            body, self.buffer = self.buffer, bytearray()
        else:
            body = self.buffer[:size]
            del self.buffer[:size]
        return body

    def _read_chunks(self) -> bytearray | None:
        chunks = self._chunks
        assert chunks is not None
        self.is_paused = False
        for _ in range(STEP_PIECES):
            while (event := _next_event(chunks)) is h11.NEED_DATA:
                if not self.buffer:
                    return None
                # h11 parses all trailers in one step, and limits only incomplete ones.
                chunks.receive_data(bytes(self.buffer[:FRAMING_BYTES]))
                del self.buffer[:FRAMING_BYTES]
            if not isinstance(event, h11.Data):
                self.buffer[:0] = chunks.trailing_data[0]
                body, self._body, self._chunks = self._body, bytearray(), None
                return body
            self._body += event.data
            if len(self._body) > self._max_body_bytes:
                raise BodyTooLarge
        self.is_paused = True
        return None


def _check_request_line(received: bytes | bytearray) -> None:
    """Raise NotHTTP as soon as the first line is known to be no request line."""
    end = received.find(b"\n")
    if received and (
        received[0] <= 0x20 or (end >= 0 and not _REQUEST_LINE.fullmatch(received, 0, end))
    ):
        raise NotHTTP


def _next_event(connection: h11.Connection) -> object:
    try:
        return connection.next_event()
    except h11.RemoteProtocolError as error:
        raise BadRequest(error.error_status_hint, _HOST_FAULTS.get(str(error), "")) from error


def _begin_request(head: bytes) -> tuple[h11.Connection, h11.Request]:
    connection = h11.Connection(h11.SERVER, max_incomplete_event_size=FRAMING_BYTES)
    connection.receive_data(head)
    request = _next_event(connection)
    assert isinstance(request, h11.Request), "a complete head is a request or an error"
    return connection, request


def _parse_head(data: bytes) -> Head:
    _check_request_line(data)
    if len(data) > HEADER_BYTES or data.count(b"\n") > HEADER_LINES:
        raise BadRequest(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
    connection, request = _begin_request(data)
    headers = tuple([(name.lower(), value) for name, value in request.headers.raw_items()])
    first = dict(reversed(headers))
    if not _HOST.fullmatch(first.get(b"host", b"")):  # RFC 9112 §3.2
        raise BadRequest(detail="malformed Host header")
    if first.get(b"expect", b"").lower() not in (b"", b"100-continue"):
        raise BadRequest(HTTPStatus.EXPECTATION_FAILED)
    options, is_old = header_options(headers, b"connection"), request.http_version < b"1.1"
    return Head(
        request.method.decode("ascii"),
        request.target.decode("ascii", "replace"),
        headers,
        # h11 has checked that the encoding is "chunked", and that the length is one number.
        None if b"transfer-encoding" in first else int(first.get(b"content-length", 0)),
        is_http_1_0=is_old,
        keeps_alive=b"close" not in options and (not is_old or b"keep-alive" in options),
        expects_continue=connection.they_are_waiting_for_100_continue,
        asks_for_websocket=asks_for_websocket(request.method, headers),
    )


_cached_head = lru_cache(maxsize=512)(_parse_head)
