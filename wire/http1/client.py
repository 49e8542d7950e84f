"""An HTTP/1.1 client on h11, with one connection for each request.

It calls etcd members, reads HTTP endpoints for commands, and opens tunnels through proxies.  The
caller connects, and sets the time limit.  A failure raises h11.ProtocolError or the stream's error.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

import h11
import trio

from trioetcd.wire.net.network import Address
from trioetcd.wire.tls.factory import ClientTLS
from trioetcd.wire.tls.stream import TLSStream

READ_BYTES = 256 * 1024
MAX_HEAD_BYTES = 16 * 1024  # of a response

type Headers = Sequence[tuple[bytes, bytes]]


@dataclass(frozen=True)
class Response:
    """An HTTP response.  Header names are lower case."""

    status: int
    headers: dict[bytes, bytes]
    body: bytes = b""
    reason: bytes = b""


@asynccontextmanager
async def open_exchange(
    stream: trio.abc.Stream, address: Address, tls: ClientTLS | None
) -> AsyncIterator[Exchange]:
    """Begin TLS on a new connection if `address` needs it, and close the connection at the end.

    It offers only HTTP/1.1, which etcd's peer port accepts although it advertises only h2.
    """
    certificates: tuple[bytes, ...] = ()
    try:
        if address.secure and tls is not None:
            name = tls.settings.server_name or address.host or "localhost"
            engine = tls.engine(name, alpn="http/1.1")
            stream = secure = TLSStream(stream, engine)
            await secure.do_handshake()
            certificates = tuple(engine.peer_chain())
        yield Exchange(stream, address.authority, certificates)
    finally:
        await trio.aclose_forcefully(stream)


class Exchange:
    """One request and its response."""

    def __init__(
        self, stream: trio.abc.Stream, host: str, certificates: tuple[bytes, ...] = ()
    ) -> None:
        self.certificates = certificates  # the server's own and its intermediates, in DER
        self._stream = stream
        self._host = host
        self._h11 = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)

    async def request(
        self, method: str, path: str, headers: Headers, body: bytes, max_bytes: int
    ) -> Response:
        """Send a whole request, and receive a response whose body has at most `max_bytes`."""
        await self.begin(method, path, headers)
        await self.end(body)
        response, received = await self.response(), bytearray()
        while isinstance(event := await self._next(), h11.Data):
            received += event.data
            if len(received) > max_bytes:
                raise h11.RemoteProtocolError(f"the response is larger than {max_bytes >> 20} MiB")
        return replace(response, body=bytes(received))

    async def begin(self, method: str, path: str, headers: Headers) -> None:
        host = (b"Host", self._host.encode())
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

    async def response(self, read_bytes: int = READ_BYTES) -> Response:
        """Receive the response's status and headers, in reads of at most `read_bytes`."""
        while True:
            event = await self._next(read_bytes)
            if isinstance(event, h11.Response):  # and not an informational one
                return Response(event.status_code, dict(event.headers), reason=event.reason)

    async def body(self) -> AsyncIterator[bytes]:
        """Yield the pieces of the response's body."""
        while isinstance(event := await self._next(), h11.Data):
            yield bytes(event.data)

    async def _next(self, read_bytes: int = READ_BYTES) -> object:
        while (event := self._h11.next_event()) is h11.NEED_DATA:
            data = await self._stream.receive_some(read_bytes)
            if not data and self._h11.their_state is h11.SEND_RESPONSE:
                raise h11.RemoteProtocolError("the server closed the connection before a response")
            self._h11.receive_data(bytes(data))
        return event
