"""Which hosts and origins may use the HTTP side of a port."""

import pytest

from tests.server.api.gateway.gateways import gateway_of
from trioetcd.server.api.pages.origin_policy import OriginPolicy
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.net.network import Peer


async def pages(request: HTTPRequest) -> HTTPResponse:
    return HTTPResponse(200, b"page")


def asked(host: bytes = b"h:2379", origin: bytes = b"", **more) -> HTTPRequest:
    headers = [(b"host", host), *([(b"origin", origin)] if origin else [])]
    return HTTPRequest(more.pop("method", "GET"), "/version", tuple(headers), **more)


@pytest.mark.parametrize(
    ("host", "status"),
    [
        (b"etcd.example.com:2379", 200),
        (b"etcd.example.com", 200),
        (b"[::1]:2379", 200),
        (b"[::1]", 200),
        (b"evil.example.com", 421),
        (b"", 421),
    ],
)
async def test_only_listed_hosts_are_accepted(host: bytes, status: int):
    access = OriginPolicy(pages, None, hosts=["etcd.example.com", "::1"])
    assert (await access.handle(asked(host))).status == status
    assert (await access.handle(asked(host, peer=Peer(secure=True)))).status == 200


async def test_no_origin_is_allowed_by_default():
    assert (await OriginPolicy(pages, None).handle(asked())).headers == []


async def test_a_star_allows_any_origin():
    response = await OriginPolicy(pages, None, origins=["*"]).handle(asked(origin=b"http://x"))
    assert (b"access-control-allow-origin", b"*") in response.headers


async def test_only_listed_origins_are_allowed():
    access = OriginPolicy(pages, None, origins=["http://good"])
    good = await access.handle(asked(origin=b"http://good"))
    assert (b"access-control-allow-origin", b"http://good") in good.headers
    assert (await access.handle(asked(origin=b"http://bad"))).headers == []


async def test_an_options_request_gets_only_cors_headers():
    response = await OriginPolicy(pages, None, origins=["*"]).handle(asked(method="OPTIONS"))
    assert (response.status, response.body) == (200, b"")
    assert dict(response.headers)[b"access-control-allow-methods"] == (
        b"POST, GET, OPTIONS, PUT, DELETE"
    )


async def test_the_gateway_rejects_a_certificate_whose_common_name_it_would_ignore():
    """etcd's CVE of a gateway that calls in its own name: who has one must use gRPC."""
    counts = True
    access = OriginPolicy(pages, gateway_of(Registry()), is_common_name_user=lambda: counts)

    async def status(path: str, name: str) -> int:
        peer = Peer(secure=True, common_name=name)
        return (await access.handle(HTTPRequest("POST", path, peer=peer))).status

    assert await status("/v3/kv/range", "alice") == 400
    assert await status("/v3beta/kv/range", "alice") == 400
    assert await status("/v3/kv/range", "") == 501
    assert await status("/version", "alice") == 200
    counts = False
    assert await status("/v3/kv/range", "alice") == 501


async def test_without_a_gateway_its_paths_go_to_the_other_endpoints():
    assert (await OriginPolicy(pages, None).handle(asked())).body == b"page"
