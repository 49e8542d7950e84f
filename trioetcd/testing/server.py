"""A node, or a cluster, on a thread of its own: for tests and programs that are not async.

with trioetcd.testing.serve() as server:
    server.client.put("a", "1")            # blocks
    subprocess.run(["etcdctl", f"--endpoints={server.url}", "get", "a"])
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from typing import TypeVar

from trioetcd import blocking
from trioetcd.blocking.client import Client as BlockingClient
from trioetcd.client.bridge.thread import Loop, Portal
from trioetcd.client.client import Client, open_client
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.node import open_node
from trioetcd.testing.nodes import open_cluster

ANY_PORT = "http://127.0.0.1:0"
ENDED = "the server has ended, and its client with it"
T = TypeVar("T")


class Server:
    """A node or cluster on another thread, with a blocking `client`."""

    def __init__(self, portal: Portal, urls: list[str], client: Client) -> None:
        self.urls = urls  # one a member
        self.client: blocking.Client = BlockingClient(lambda: portal)
        self._portal = portal
        self._client = client

    @property
    def url(self) -> str:
        """The client URL of the first member."""
        return self.urls[0]

    def run(self, function: Callable[[Client], Awaitable[T]]) -> T:
        """Await `function(client)` on that thread, with a Trio client.  Raises what it raises."""
        return self._portal.run(partial(function, self._client))


@contextmanager
def serve(
    members: int = 1, *, settings: NodeSettings | None = None, listen: str = ANY_PORT
) -> Iterator[Server]:
    """`with`: this many members on another thread, in memory unless the settings say otherwise.

    Raises:
        StartError: a port is taken, or the storage cannot be used.
        ExceptionGroup: at the end: a part has failed meanwhile.
    """
    urls: list[str] = []
    loop = Loop(_open(members, settings, listen, urls), ended=ENDED)
    loop.start()
    try:
        yield Server(Portal(loop), urls, loop.value)
    finally:
        loop.stop()


@asynccontextmanager
async def _open(
    members: int, settings: NodeSettings | None, listen: str, urls: list[str]
) -> AsyncIterator[Client]:
    """A client of them; their URLs are added to `urls`."""
    async with AsyncExitStack() as stack:
        if members == 1:
            node = await stack.enter_async_context(open_node(settings, listen=[listen]))
            urls += node.client_urls
        else:
            cluster = await stack.enter_async_context(
                open_cluster(members, settings=settings, listen=(listen,))
            )
            urls += cluster.urls
        yield await stack.enter_async_context(open_client(*urls))
