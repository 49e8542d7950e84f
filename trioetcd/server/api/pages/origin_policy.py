"""The front of the client port's HTTP side: checks `Host`, and adds the headers of CORS.

The port has refused the pages of other origins already; see `wire/origins.py`.  If host names are
listed, others are rejected, except over TLS, where the certificate has named the host.
Source: etcd server/embed/serve.go (accessController), pkg/cors; CVE-2018-5702.
"""

from collections.abc import Callable, Collection
from functools import cached_property
from typing import TYPE_CHECKING

from trioetcd.server.api.pipeline.clients import Clients
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http import HTTPHandler, HTTPRequest, HTTPResponse
from trioetcd.wire.origins import ANY, Origins

if TYPE_CHECKING:
    from trioetcd.server.api.gateway.handler import Gateway


MISDIRECTED = 421
_METHODS = (b"access-control-allow-methods", b"POST, GET, OPTIONS, PUT, DELETE")
_HEADERS = (b"access-control-allow-headers", b"accept, content-type, authorization")
_TEXT = (b"content-type", b"text/plain; charset=utf-8")
_NO_SNIFFING = (b"x-content-type-options", b"nosniff")
_NAME_IGNORED = (
    b"CommonName of client sending a request against gateway will be ignored"
    b" and not used as expected\n"
)
_NEEDS_NO_NAME = "the JSON API needs a certificate from `certs client --no-common-name`"

type Header = tuple[bytes, bytes]


class OriginPolicy:
    """An HTTP handler that wraps all others of the client port."""

    def __init__(
        self,
        pages: HTTPHandler,
        gateway: Gateway | LateGateway | None,
        *,
        origins: Collection[str] = (),
        hosts: Collection[str] = (ANY,),
        is_common_name_user: Callable[[], bool] = lambda: False,
    ) -> None:
        """`origins` may call from scripts, and `hosts` may be named in plain HTTP; ANY means all.

        `is_common_name_user` returns whether a certificate's common name identifies a user.  The
        gateway cannot pass that user on, so it then rejects clients with such a certificate.
        """
        self._pages = pages
        self._gateway = gateway
        self._origins = Origins(origins)
        self._hosts = frozenset(hosts)
        self._is_common_name_user = is_common_name_user

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        if not self._is_allowed(request):
            host = (request.header(b"host") or b"").decode("ascii", "replace")
            text = f"unknown host {host!r}: use TLS, or add it to --host-whitelist\n"
            return HTTPResponse(MISDIRECTED, text.encode(), [_TEXT])
        for_gateway = self._gateway is not None and request.path.startswith(PREFIXES)
        if for_gateway and request.peer.common_name and self._is_common_name_user():
            request.peer.record.lacks_login(_NEEDS_NO_NAME)
            return HTTPResponse(400, _NAME_IGNORED, [_TEXT, _NO_SNIFFING])
        cors = self._cors(request)
        if request.method == "OPTIONS":
            return HTTPResponse(200, b"", cors)
        if for_gateway and self._gateway is not None:
            response = await self._gateway.handle(request)
        else:
            response = await self._pages(request)
        response.add_headers(cors)
        return response

    def refuse_body(self, request: HTTPRequest, limit: int) -> HTTPResponse | None:
        """A `BodyRefusal` in JSON, as the gateway's clients expect."""
        for_gateway = request.path.startswith(PREFIXES) and self._is_allowed(request)
        if self._gateway is None or not for_gateway:
            return None
        response = self._gateway.refuse_body(limit)
        response.add_headers(self._cors(request))
        return response

    def _is_allowed(self, request: HTTPRequest) -> bool:
        if request.peer.secure or ANY in self._hosts:
            return True
        name = (request.header(b"host") or b"").decode("ascii", "replace")
        if not name.endswith("]"):
            name = name.rpartition(":")[0] or name
        return name.strip("[]") in self._hosts

    def _cors(self, request: HTTPRequest) -> list[Header]:
        if self._origins.allows_all:
            allowed = ANY.encode()
        else:
            allowed = request.header(b"origin") or b""
            if not self._origins.lists(allowed):
                return []
        return [_METHODS, (b"access-control-allow-origin", allowed), _HEADERS]


PREFIXES = ("/v3/", "/v3beta/")  # of the gateway's paths


class LateGateway:
    """A proxy of `Gateway` that imports it with the first request, which speeds up startup."""

    def __init__(self, registry: Registry, message_bytes: int, clients: Clients) -> None:
        self._clients = clients
        self._registry = registry
        self._message_bytes = message_bytes

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        return await self._gateway.handle(request)

    def refuse_body(self, limit: int) -> HTTPResponse:
        return self._gateway.refuse_body(limit)

    @cached_property
    def _gateway(self) -> Gateway:
        from trioetcd.server.api.gateway.handler import Gateway

        return Gateway(self._registry, self._message_bytes, self._clients)
