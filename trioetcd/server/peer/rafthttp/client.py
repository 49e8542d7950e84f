"""Requests to etcd members: the headers that identify this member, and connections to peer URLs.

Source: etcd server/etcdserver/api/rafthttp/util.go, http.go.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import h11
import trio

from trioetcd.actors.raft.types import NodeID
from trioetcd.wire.http1.client import Exchange, Response, open_exchange
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import DialStep, Network, look_up, parse_url
from trioetcd.wire.tls.errors import SERVER_REVOKED
from trioetcd.wire.tls.factory import ClientTLS

MAX_RESPONSE_BYTES = 100 << 20  # of a buffered response; etcd's limit for a lease's keys
MIN_CLUSTER_VERSION = "3.0.0"  # etcd's value
FORMAT_HEADER = b"x-trioetcd-format"  # sent only by trioetcd members, in requests and responses
BROKEN = (OSError, trio.BrokenResourceError, trio.ClosedResourceError, h11.ProtocolError)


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
    """Connects to peer URLs."""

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
        try:
            async with (
                open_exchange(stream, address, self._tls) as exchange,
                self._until_revoked(exchange),
            ):
                yield exchange
        except trio.BrokenResourceError:
            if address.secure:  # servers reject a certificate after the handshake
                on_step(DialStep.TLS)
            raise

    @asynccontextmanager
    async def _until_revoked(self, exchange: Exchange) -> AsyncIterator[None]:
        """An etcd member sends its messages on the connections that this member has dialed."""
        if self._tls is None or not exchange.certificates:
            yield
            return
        with trio.CancelScope() as scope:
            async with self._tls.closing_if_revoked(exchange.certificates, scope.cancel):
                yield
        if scope.cancelled_caught:
            raise trio.BrokenResourceError(SERVER_REVOKED)

    async def request(
        self, url: str, method: str, path: str, body: bytes = b"", headers: Headers = ()
    ) -> Response:
        """Make one request, and read the whole response.  Raises BadURL, or one of BROKEN."""
        async with self.connection(url) as exchange:
            length = (b"content-length", b"%d" % len(body))
            return await exchange.request(
                method, path, (*headers, length), body, MAX_RESPONSE_BYTES
            )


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
