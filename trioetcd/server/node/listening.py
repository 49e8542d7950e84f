"""Binds URLs, so that an address in use stops a startup before anything else has happened."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

import trio

from trioetcd.server.errors import StartError
from trioetcd.wire.errors import BadURL
from trioetcd.wire.net.network import Address, Network, parse_url


@dataclass(frozen=True)
class Bound:
    """The listeners of one address, before they accept connections."""

    urls: list[str]  # `http` and `https` may share an address; port 0 is replaced by the real one
    listeners: Sequence[trio.abc.Listener[trio.abc.Stream]]

    @property
    def is_secure(self) -> bool:
        return any(parse_url(url).secure for url in self.urls)

    @property
    def is_plain(self) -> bool:
        return not all(parse_url(url).secure for url in self.urls)


@asynccontextmanager
async def bound(network: Network, urls: Sequence[str]) -> AsyncIterator[list[Bound]]:
    """Listen at these URLs (`http`, `https`, `unix`, `unixs`; port 0: any free one).

    Raises:
        StartError: a URL is malformed, or its address is in use.
    """
    if isinstance(urls, str):
        raise TypeError(f"the listen URLs must be a list: [{urls!r}]")
    found: dict[Address, Bound] = {}
    try:
        for url in urls:
            await _bind(network, url, found)
        yield list(found.values())
    finally:
        with trio.CancelScope(shield=True):
            for one in found.values():
                for listener in one.listeners:
                    await listener.aclose()


async def _bind(network: Network, url: str, found: dict[Address, Bound]) -> None:
    try:
        address = parse_url(url)._replace(secure=False)
        if address in found:
            found[address].urls.append(url)
            return
        listeners = await network.listen(address)
    except BadURL as error:
        raise StartError(str(error)) from error
    except OSError as error:
        raise StartError(error.strerror or str(error)) from error
    if url.endswith(":0") and not address.path and isinstance(listeners[0], trio.SocketListener):
        address = address._replace(port=listeners[0].socket.getsockname()[1])
        url = f"{url[:-2]}:{address.port}"
    found[address] = Bound([url], listeners)
