"""Plain HTTP answers, whichever version they go out by."""

import pytest

from trioetcd.wire.http import BodySender, HTTPRequest, HTTPResponse, dated

NOW = 784_111_777  # RFC 9110's example


class Heads:
    """A `BodySender` that notes what it is told."""

    def __init__(self) -> None:
        self.seen: list[tuple[int, list[tuple[bytes, bytes]]]] = []

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        self.seen.append((status, headers))

    async def send(self, piece: bytes) -> None:
        raise AssertionError(piece)


async def test_every_response_has_a_date_header():
    async def play(sender: BodySender) -> None:
        await sender.begin(202, [(b"a", b"b")])

    async def handle(request: HTTPRequest) -> HTTPResponse:
        return HTTPResponse(stream_body=play) if request.path == "/played" else HTTPResponse()

    handler = dated(handle, lambda: NOW)
    date = (b"date", b"Sun, 06 Nov 1994 08:49:37 GMT")
    assert (await handler(HTTPRequest("GET", "/"))).headers == [date]
    heads = Heads()
    played = await handler(HTTPRequest("GET", "/played"))
    assert played.stream_body is not None
    await played.stream_body(heads)
    assert heads.seen == [(202, [(b"a", b"b"), date])]


@pytest.mark.parametrize(
    ("accepted", "is_gzip"),
    [
        (b"gzip", True),
        (b"deflate, GZIP ; q=0.5, br", True),
        (b"gzip;q=1.0", True),
        (b"gzip;q=0.00, *", False),
        (b"x-gzip", False),
        (b"", False),
    ],
)
def test_gzip_is_accepted_only_if_the_client_names_it(accepted: bytes, is_gzip: bool):
    request = HTTPRequest("GET", "/", ((b"accept-encoding", accepted),))
    assert request.accepts_gzip is is_gzip
    assert not HTTPRequest("GET", "/").accepts_gzip
