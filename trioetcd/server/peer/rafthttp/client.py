"""HTTP/1.1 client for etcd members, with one connection per request.

Source: etcd server/etcdserver/api/rafthttp/util.go, http.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import h11
import trio

from trioetcd.actors.raft.types import NodeID
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address, DialStep, Network, look_up, parse_url
from trioetcd.wire.tls.factory import ClientTLS
from trioetcd.wire.tls.stream import TLSStream

READ_BYTES = 256 * 1024
MAX_RESPONSE_BYTES = 100 << 20  # of a buffered response; etcd's limit for a lease's keys
MIN_CLUSTER_VERSION = "3.0.0"  # etcd's value
FORMAT_HEADER = b"x-trioetcd-format"  # sent only by trioetcd members, in requests and responses
BROKEN = (OSError, trio.BrokenResourceError, trio.ClosedResourceError, h11.ProtocolError)


@dataclass(frozen=True)
class Response:
    """An HTTP response.  Header names are lower case."""

    status: int
    headers: dict[bytes, bytes]
    body: bytes = b""


@dataclass(frozen=True)
class Caller:
    """The identity that this member presents to etcd members."""

    own: NodeID
    own_urls: tuple[str, ...]
    cluster_id: int
    release: str
    format: int

    @property
    def cluster(self) -> Headers:
        return ((b"x-etcd-cluster-id", b"%x" % self.cluster_id),)

    def introduction(self, to: NodeID) -> Headers:
        return (
            (b"x-server-from", b"%x" % self.own),
            (b"x-server-version", self.release.encode()),
            (b"x-min-cluster-version", MIN_CLUSTER_VERSION.encode()),
            (b"x-raft-to", b"%x" % to),
            (b"x-peerurls", ",".join(self.own_urls).encode()),
            (FORMAT_HEADER, b"%d" % self.format),
            *self.cluster,
        )


class Dialer:
    """Connects to peer URLs.

    Over TLS it offers only HTTP/1.1, which etcd accepts although it advertises only h2.
    """

    def __init__(self, network: Network, tls: ClientTLS | None) -> None:
        self._network = network
        self._tls = tls

    @asynccontextmanager
    async def connection(
        self, url: str, on_step: Callable[[DialStep], None] = lambda _: None
    ) -> AsyncIterator[Exchange]:
        """`on_step` is told which step a failure belongs to.  Raises BadURL, or one of BROKEN."""
        address = parse_url(url)
        await look_up(self._network, address)
        on_step(DialStep.CONNECTION)
        stream = await self._network.connect(address)
        on_step(DialStep.RESPONSE)
        if address.secure and self._tls is not None:
            name = self._tls.settings.server_name or address.host or "localhost"
            stream = TLSStream(stream, self._tls.engine(name, alpn="http/1.1"))
        try:
            if isinstance(stream, TLSStream):
                await stream.do_handshake()
            yield Exchange(stream, address)
        except trio.BrokenResourceError:
            if address.secure:  # servers reject a certificate after the handshake
                on_step(DialStep.TLS)
            raise
        finally:
            await trio.aclose_forcefully(stream)

    async def request(
        self, url: str, method: str, path: str, body: bytes = b"", headers: Headers = ()
    ) -> Response:
        """Make one request, and read the whole response.  Raises BadURL, or one of BROKEN."""
        async with self.connection(url) as exchange:
            length = (b"content-length", b"%d" % len(body))
            await exchange.begin(method, path, (*headers, length))
            await exchange.end(body)
            response = await exchange.response()
            parts, size = [], 0
            async for part in exchange.body():
                parts.append(part)
                size += len(part)
                if size > MAX_RESPONSE_BYTES:
                    raise h11.RemoteProtocolError("the response is too long")
            return Response(response.status, response.headers, b"".join(parts))


class Exchange:
    """One request and its response."""

    def __init__(self, stream: trio.abc.Stream, address: Address) -> None:
        self._stream = stream
        self._address = address
        self._h11 = h11.Connection(h11.CLIENT)

    async def begin(self, method: str, path: str, headers: Headers) -> None:
        host = (b"host", self._address.authority.encode())
        request = h11.Request(method=method, target=path, headers=[host, *headers])
        await self._stream.send_all(self._h11.send(request) or b"")

    async def send(self, piece: bytes) -> None:
        await self._stream.send_all(self._h11.send(h11.Data(data=piece)) or b"")

    async def end(self, last: bytes = b"") -> None:
        """Send the last piece of the body, and finish the request."""
        data = (self._h11.send(h11.Data(data=last)) or b"") if last else b""
        data += self._h11.send(h11.EndOfMessage()) or b""
        if data:
            await self._stream.send_all(data)

    async def response(self) -> Response:
        """Receive the response's status and headers."""
        while True:
            event = await self._next()
            if isinstance(event, h11.Response):
                return Response(event.status_code, dict(event.headers))
            if not isinstance(event, h11.InformationalResponse):
                raise h11.RemoteProtocolError("the connection closed before a response")

    async def body(self) -> AsyncIterator[bytes]:
        """Yield the pieces of the response's body."""
        while True:
            event = await self._next()
            if not isinstance(event, h11.Data):
                return
            yield bytes(event.data)

    async def _next(self) -> object:
        while True:
            event = self._h11.next_event()
            if event is not h11.NEED_DATA:
                return event
            self._h11.receive_data(bytes(await self._stream.receive_some(READ_BYTES)))


def pieces_of(pages: Iterator[bytes], size: int) -> Iterator[bytes]:
    """Join pages into pieces of at least `size` bytes; the last piece may be shorter."""
    parts, buffered = [], 0
    for page in pages:
        parts.append(page)
        buffered += len(page)
        if buffered >= size:
            yield b"".join(parts)
            parts, buffered = [], 0
    if parts:
        yield b"".join(parts)
