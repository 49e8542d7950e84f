"""The page's server in the process of a test, asked without sockets."""

import json
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from io import BytesIO
from typing import Any

import trio

from tests.cli.ctl.terminal import URL
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.pflag import parse_flags
from trioetcd.cli.tools.ui.cluster import Cluster, open_cluster
from trioetcd.cli.tools.ui.request_guard import Guard
from trioetcd.cli.tools.ui.server import Pages
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import Network

HOST = b"127.0.0.1:2385"
GUARD = Guard("the token", "the-session", "ui")
COOKIE = (b"cookie", b"other=1; ui=the-session")


class Asked(list[dict[str, Any]]):
    """The lines of a stream, as a `Sender` gets them."""

    _news = trio.Event()

    async def until(self, condition: Callable[[Asked], object]) -> None:
        while not condition(self):
            self._news = trio.Event()
            await self._news.wait()

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        assert status == 200

    async def send(self, piece: bytes) -> None:
        if piece.strip():
            self.append(json.loads(piece))
            self._news.set()


class Browser:
    """`client` asks the same cluster, named `here`."""

    def __init__(self, pages: Pages, cluster: Cluster) -> None:
        self._pages = pages
        self.cluster = cluster
        self.client = cluster.client

    async def ask(
        self,
        target: str,
        *headers: tuple[bytes, bytes],
        method: str = "GET",
        host: bytes = HOST,
        body: bytes = b"",
    ) -> HTTPResponse:
        request = HTTPRequest(method, target, ((b"host", host), *headers), body)
        return await self._pages.handle(request)

    async def read(self, target: str) -> dict[str, Any]:
        """With the session's cookie; errors, too, are JSON."""
        response = await self.ask(f"/api/here/{target}", COOKIE)
        payload: dict[str, Any] = json.loads(response.body)
        return {"status": response.status, **payload} if response.status != 200 else payload

    async def lines(self, target: str, asked: Asked | None = None) -> Asked:
        """All of a stream, which may still be going on: then see what `asked` has."""
        asked = Asked() if asked is None else asked
        response = await self.ask(f"/api/here/{target}", COOKIE)
        assert response.stream_body is not None
        await response.stream_body(asked)
        return asked

    async def change(self, what: str, **payload: Any) -> dict[str, Any]:
        response = await self.ask(
            f"/api/here/{what}",
            COOKIE,
            (b"content-type", b"application/json"),
            (b"origin", b"http://" + HOST),
            method="POST",
            body=json.dumps(payload).encode(),
        )
        return {"status": response.status, **json.loads(response.body)}


@asynccontextmanager
async def open_pages(
    *,
    name: str = "here",
    may_write: bool = True,
    endpoints: str = URL,
    flags: Sequence[str] = (),
    network: Network | None = None,
    is_monitored: bool = True,
) -> AsyncIterator[Browser]:
    """A page for the cluster at that network; without one, for a new member."""
    console = Console(BytesIO(), BytesIO(), BytesIO(), {})
    parsed = parse_flags(GLOBAL, ["--endpoints", endpoints, *flags])
    async with AsyncExitStack() as stack:
        if network is None:
            network = MemoryNetwork()
            node = await stack.enter_async_context(open_node(NodeSettings()))
            await stack.enter_async_context(serve_clients(node, URL, network=network))
        cluster = await open_cluster(name, parsed, console, stack, network)
        async with trio.open_nursery() as nursery:
            if is_monitored:
                nursery.start_soon(cluster.monitor.run)
            yield Browser(Pages([cluster], GUARD, may_write=may_write), cluster)
            nursery.cancel_scope.cancel()
