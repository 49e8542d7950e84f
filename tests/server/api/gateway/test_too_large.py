"""Bodies over the limit: the gateway refuses them in JSON, other pages in plain words."""

import json

import pytest
import trio
from h2.errors import ErrorCodes as E

from tests.server.api.gateway.gateways import gateway_of
from tests.wire.hostile.peer import attacked, block, data, raw, window_update
from tests.wire.ports import read_all
from trioetcd.server.api.pages.origin_policy import OriginPolicy
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.net.memory_network import memory_stream_pair
from trioetcd.wire.support.log import NullLog

LIMIT = 40_000
WORDS = "grpc: received message larger than max (10000 bytes, or 40000 as JSON)"
REFUSAL = {"error": WORDS, "code": 8, "message": WORDS}
GATEWAY = ["/v3/kv/put", "/v3beta/kv/put"]


async def pages(request: HTTPRequest) -> HTTPResponse:
    return HTTPResponse(200, b"page")


def access(**options) -> OriginPolicy:
    return OriginPolicy(pages, gateway_of(Registry(), 10_000), origins=["*"], **options)


async def over_http1(path: str, *pieces: bytes, **options) -> tuple[bytes, bytes]:
    """Head and body of the answer to a POST whose body is too large."""
    ours, theirs = memory_stream_pair()
    front = access(**options)
    async with trio.open_nursery() as nursery:

        async def serve() -> None:
            await serve_http1(
                theirs,
                front.handle,
                log=NullLog(),
                body_bytes=LIMIT,
                refuse_body=front.refuse_body,
            )

        nursery.start_soon(serve)
        await ours.send_all(b"POST %b HTTP/1.1\r\nHost: h\r\n" % path.encode() + b"".join(pieces))
        head, _, body = (await read_all(ours)).partition(b"\r\n\r\n")
        nursery.cancel_scope.cancel()
    return head, body


ANNOUNCED = b"Content-Length: %d\r\n\r\n" % (LIMIT + 1)
IN_CHUNKS = b"Transfer-Encoding: chunked\r\n\r\nffff\r\n" + bytes(0xFFFF)


@pytest.mark.parametrize("path", GATEWAY)
@pytest.mark.parametrize("request_body", [ANNOUNCED, IN_CHUNKS], ids=["announced", "in chunks"])
async def test_the_gateway_rejects_a_large_body_in_json_over_http1(
    path: str, request_body: bytes, autojump_clock
):
    head, body = await over_http1(path, request_body)

    assert head.startswith(b"HTTP/1.1 429 ")
    assert b"application/json" in head
    assert b"access-control-allow-origin: *" in head.lower()
    assert b"connection: close" in head.lower()
    assert json.loads(body) == REFUSAL


@pytest.mark.parametrize(
    ("path", "options"), [("/version", {}), ("/v3/kv/put", {"hosts": ["other"]})]
)
async def test_other_endpoints_reject_a_large_body_in_plain_text_over_http1(
    path: str, options, autojump_clock
):
    head, body = await over_http1(path, ANNOUNCED, **options)

    assert head.startswith(b"HTTP/1.1 413 ")
    assert body == b"413 Request Entity Too Large"


def post(stream: int, path: str) -> bytes:
    fields = [
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", path.encode()),
        (b":authority", b"test"),
    ]
    return raw(1, 4, stream, block(fields))


def over_http2(front: OriginPolicy):
    limits = Limits(http_body_bytes=LIMIT)
    return attacked(http_handler=front.handle, refuse_body=front.refuse_body, limits=limits)


def too_much(stream: int) -> bytes:
    return b"".join(data(stream, bytes(10_001), end=False) for _ in range(4))


@pytest.mark.parametrize("path", GATEWAY)
async def test_the_gateway_rejects_a_large_body_in_json_over_http2(path: str, autojump_clock):
    async with over_http2(access()) as peer:
        await peer.hello()
        await peer.send(post(1, path), too_much(1), data(1, b"more", end=False))

        response = await peer.response(1)
        assert response.headers[b":status"] == b"429"
        assert response.headers[b"content-type"] == b"application/json"
        assert json.loads(response.body) == REFUSAL
        await peer.settled()
        assert response.reset is None  # some clients would not read the answer
        await peer.until(lambda: response.reset is not None)
        assert response.reset == E.NO_ERROR  # the client need not send the rest


async def test_a_request_that_ends_while_it_is_refused_is_not_handled(autojump_clock):
    async with over_http2(access()) as peer:
        await peer.hello((4, 0))  # the answer has no window yet
        await peer.send(post(1, "/v3/kv/put"), too_much(1))
        await peer.settled()
        await peer.send(data(1, b"the end"))
        await peer.settled()
        assert peer.bodies(1) == b""
        await peer.send(window_update(1, 1000))

        response = await peer.response(1)
        assert json.loads(response.body) == REFUSAL
        await peer.settled()
        assert response.reset is None


async def test_a_client_may_leave_while_it_is_refused(autojump_clock):
    async with over_http2(access()) as peer:
        await peer.hello((4, 0))
        await peer.send(post(1, "/v3/kv/put"), too_much(1), raw(3, 0, 1, bytes(4)))
        await peer.send(post(3, "/v3/kv/put"), too_much(3))
        await peer.settled()
        await peer.send(raw(3, 0, 3, bytes(4)))
        await peer.send(post(5, "/version"), data(5, b""), window_update(5, 1000))

        assert (await peer.response(5)).body == b"page"


async def test_other_endpoints_reject_a_large_body_without_a_message_over_http2(autojump_clock):
    async with over_http2(access()) as peer:
        await peer.hello()
        await peer.send(post(1, "/version"), too_much(1))

        response = await peer.response(1)
        assert response.headers == {b":status": b"413"}
        assert response.body == b""
