"""HTTP/1.1 client for etcd members, with one connection per request.

Source: etcd server/etcdserver/api/rafthttp/util.go, http.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import h11
import trio

from trioetcd.actors.raft.types import NodeID
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address, Network, parse_url
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS
from trioetcd.wire.tls.stream import TLSStream

READ_BYTES = 256 * 1024
MAX_ANSWER_BYTES = 100 << 20  # of an answer that is kept whole; etcd's limit for a lease's keys
LEAST_VERSION = "3.0.0"  # of a cluster that members of 3.x are in
FORMAT_HEADER = b"x-trioetcd-format"  # sent only by trioetcd members, in requests and responses
BROKEN = (OSError, trio.BrokenResourceError, trio.ClosedResourceError, h11.ProtocolError)


@dataclass(frozen=True)
class Answer:
    """Header names are lower case."""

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
            (b"x-min-cluster-version", LEAST_VERSION.encode()),
            (b"x-raft-to", b"%x" % to),
            (b"x-peerurls", ",".join(self.own_urls).encode()),
            (FORMAT_HEADER, b"%d" % self.format),
            *self.cluster,
        )


class Dialler:
    """Connects to peer URLs.

    Over TLS it offers HTTP/1.1 alone, which Go's servers take though they name only h2.
    """

    def __init__(self, network: Network, tls: ClientTLS | None) -> None:
        self._network = network
        self._tls = tls

    @asynccontextmanager
    async def connection(self, url: str) -> AsyncIterator[Exchange]:
        """Raises BadURL, or one of BROKEN."""
        address = parse_url(url)
        stream = await self._network.connect(address)
        if address.secure and self._tls is not None:
            name = self._tls.settings.server_name or address.host or "localhost"
            stream = TLSStream(stream, self._tls.engine(name))
        try:
            if isinstance(stream, TLSStream):
                await stream.do_handshake()
            yield Exchange(stream, address)
        finally:
            await trio.aclose_forcefully(stream)

    async def ask(
        self, url: str, method: str, path: str, body: bytes = b"", headers: Headers = ()
    ) -> Answer:
        """One question.  Raises BadURL, or one of BROKEN."""
        async with self.connection(url) as exchange:
            length = (b"content-length", b"%d" % len(body))
            await exchange.begin(method, path, (*headers, length))
            await exchange.end(body)
            answer = await exchange.answer()
            parts, size = [], 0
            async for part in exchange.body():
                parts.append(part)
                size += len(part)
                if size > MAX_ANSWER_BYTES:
                    raise h11.RemoteProtocolError("the answer is too long")
            return Answer(answer.status, answer.headers, b"".join(parts))


def dialler_for(network: Network, tls: ClientTLS | None) -> Dialler:
    """With the certificates of `tls`, which connects to our own members."""
    if tls is not None:
        tls = ClientTLS(tls.settings, NullLog(), alpn="http/1.1")
    return Dialler(network, tls)


class Exchange:
    """One request and its answer."""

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
        """The request is complete."""
        data = (self._h11.send(h11.Data(data=last)) or b"") if last else b""
        data += self._h11.send(h11.EndOfMessage()) or b""
        if data:
            await self._stream.send_all(data)

    async def answer(self) -> Answer:
        """The answer's head."""
        while True:
            event = await self._next()
            if isinstance(event, h11.Response):
                return Answer(event.status_code, dict(event.headers))
            if not isinstance(event, h11.InformationalResponse):
                raise h11.RemoteProtocolError("the connection ended before an answer")

    async def body(self) -> AsyncIterator[bytes]:
        """As it comes, until its end."""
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
    """The same bytes in pieces of at least `size`, but for the last."""
    parts, held = [], 0
    for page in pages:
        parts.append(page)
        held += len(page)
        if held >= size:
            yield b"".join(parts)
            parts, held = [], 0
    if parts:
        yield b"".join(parts)
