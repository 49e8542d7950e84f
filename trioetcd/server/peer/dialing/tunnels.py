"""Tunnels: connections to a member that run inside a connection which that member has opened.

Each member keeps one idle `Tunnel` call open to every peer that it can dial.  A peer that cannot
dial back responds with the scheme of the member's URL.  From then on the call's messages are the
bytes of a connection from the peer to the member's peer port, and the member opens its next call.

A tunnel replaces only TCP.  The TLS handshake and gRPC run inside it, so both sides check
certificates and callers as on a connection that was dialed.  A member that has just got a new
address, or has just turned TLS on, does not fit its listed URL; see `TunnelEnd`.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

import trio

from trioetcd.wire.errors import BadURL, EtcdError
from trioetcd.wire.net.memory_network import MemoryNetwork, memory_stream_pair
from trioetcd.wire.net.network import Address, NetworkError, parse_url

_PLAIN, _TLS = b"http", b"https"  # the peer's first message
_ANY_PORT = 2380  # a tunnel ignores it
_CLOSED = (EtcdError, trio.BrokenResourceError, trio.ClosedResourceError)


class TunnelCall(Protocol):
    """Either side of a `Tunnel` call."""

    async def send(self, message: bytes) -> None: ...

    async def receive(self) -> bytes | None: ...


class TunnelEnd(NamedTuple):
    """What is known about the member that offers a tunnel."""

    advertised_urls: tuple[str, ...] = ()
    is_secure: bool = True  # the offer has come over TLS
    host: str = ""  # from which the offer has come, as in a URL

    def urls_for(self, listed_url: str) -> list[str]:
        """The URLs that a connection through the tunnel may use.  Pure.

        Such a URL only says whether to use TLS, and which host the certificate has to name.  A
        member's certificate may name its new host instead of the listed one.  If both URLs are
        wrong, it may name the address from which the member calls, which is all that etcd checks.
        TLS is left out only if the member is listed without it, or if this member accepts calls
        without it anyway.
        """
        source = [f"https://{self.host}:{_ANY_PORT}"] if self.host and self.is_secure else []
        secure = [_with_scheme("https", url) for url in (*self.advertised_urls, *source)]
        plain = [] if self.is_secure else [_with_scheme("http", listed_url)]
        return list(dict.fromkeys(filter(None, [listed_url, *secure, *plain])))


def _with_scheme(scheme: str, url: str) -> str:
    """Empty unless the URL has a host and a port."""
    with suppress(BadURL):
        if not (address := parse_url(url)).path:
            return f"{scheme}://{address}"
    return ""


@dataclass
class _Offer:
    """An idle `Tunnel` call.  It ends unused if `decided` is set without a `stream`."""

    decided: trio.Event = field(default_factory=trio.Event)
    stream: trio.abc.Stream | None = None
    scheme: bytes = _PLAIN


class TunnelNetwork:
    """A `Network` whose connections lead to one member, through the tunnels that it offers."""

    def __init__(self) -> None:
        self._offer: _Offer | None = None
        self._offered = trio.lowlevel.ParkingLot()
        self._end = TunnelEnd()  # of the latest offer
        self._working_url = ""

    def urls_for(self, listed_url: str) -> list[str]:
        """Like `TunnelEnd.urls_for`, beginning with the URL that has worked last."""
        return sorted(self._end.urls_for(listed_url), key=lambda url: url != self._working_url)

    def note_working(self, url: str) -> None:
        self._working_url = url

    @property
    def has_offer(self) -> bool:
        return self._offer is not None

    async def wait_for_offer(self) -> None:
        while self._offer is None:
            await self._offered.park()

    async def serve(self, call: TunnelCall, end: TunnelEnd) -> None:
        """Handle a `Tunnel` call.  It replaces an earlier idle call, whose process may be gone."""
        self.discard_offer()
        offer = self._offer = _Offer()
        self._end = end
        self._offered.unpark_all()
        try:
            await offer.decided.wait()
            if offer.stream is not None:
                await call.send(offer.scheme)
                await _relay(call, offer.stream)
        finally:
            if self._offer is offer:
                self._offer = None
            if offer.stream is not None:
                await trio.aclose_forcefully(offer.stream)

    def discard_offer(self) -> None:
        """End the idle call.  A member that is still running opens a new one."""
        if self._offer is not None:
            self._offer.decided.set()
            self._offer = None

    async def connect(self, address: Address) -> trio.abc.Stream:
        await self.wait_for_offer()
        offer, self._offer = self._offer, None
        assert offer is not None
        stream, offer.stream = memory_stream_pair()
        offer.scheme = _TLS if address.secure else _PLAIN
        offer.decided.set()
        return stream

    async def listen(self, address: Address) -> list[trio.abc.Listener[trio.abc.Stream]]:
        raise NetworkError(None, f"listen tcp {address}: a tunnel only makes connections")


class TunnelListeners:
    """The listeners at which the tunnels that this member has offered reach its peer port."""

    def __init__(self, listed_urls: Callable[[], Sequence[str]]) -> None:
        self._listed_urls = listed_urls
        self._network = MemoryNetwork()

    async def listen(self, *, secure: bool) -> list[trio.abc.Listener[trio.abc.Stream]]:
        return await self._network.listen(Address(path=(_TLS if secure else _PLAIN).decode()))

    def accepts(self, scheme: bytes, *, is_secure: bool) -> bool:
        """Whether a tunnel may use this scheme; `is_secure` says whether its own call uses TLS.

        A plain tunnel would bypass the certificate checks of a member that has only TLS.  It is
        accepted only while the cluster still lists one of the two members without TLS.  etcd's
        members then receive messages on the connections that they have dialed, too.
        """
        is_listed_plain = any(url.startswith(("http:", "unix:")) for url in self._listed_urls())
        return scheme == _TLS or (scheme == _PLAIN and (is_listed_plain or not is_secure))

    async def serve(
        self, call: TunnelCall, scheme: bytes, remote_address: str, *, is_secure: bool
    ) -> None:
        """Pass a tunnel to the listener for its scheme, as a connection from `remote_address`."""
        if self.accepts(scheme, is_secure=is_secure):
            with suppress(NetworkError):  # the peer sees that its connection closes
                remote = self._network.host(remote_address)
                async with await remote.connect(Address(path=scheme.decode())) as stream:
                    await _relay(call, stream)


async def _relay(call: TunnelCall, stream: trio.abc.Stream) -> None:
    """Copy bytes in both directions, until either side closes."""

    async def send() -> None:
        with suppress(*_CLOSED):
            async for data in stream:
                await call.send(bytes(data))
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send)
        with suppress(*_CLOSED):
            while (data := await call.receive()) is not None:
                await stream.send_all(data)
        nursery.cancel_scope.cancel()
