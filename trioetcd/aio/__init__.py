"""The client and the embedded member for asyncio programs.

    import asyncio

    import trioetcd.aio

    async def main():
        async with trioetcd.aio.open_client("http://127.0.0.1:2379") as client:
            await client.put("greeting", "hello")
            async with client.lock("work") as lock:  # losing it cancels the block
                print(await client.text("greeting"), lock.token)

    asyncio.run(main())

The client works on any asyncio event loop, including those of uvloop, web servers, notebooks,
pytest-asyncio and `trio_asyncio.open_loop()`.  Use a client only in the thread that opened it.

It has the same methods as `trioetcd.Client`, in the form of asyncio coroutines, context managers
and iterators.  Where the Trio client cancels a block, for example because a lease is lost, this
client cancels the asyncio task that is inside the block.  If the task goes on working, its next
call raises `LeaseLost`, and it is cancelled again.

A Trio program that calls asyncio libraries gets the package trio-asyncio with
`from trioetcd.aio import trio_asyncio`, which adapts the package to your Python.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial, update_wrapper
from typing import TYPE_CHECKING, Any

from trioetcd.aio._proxies import Block, ValueBlock, _proxy_of, in_asyncio, run
from trioetcd.aio._proxies import proxy_of_async_methods as proxy_of_async_methods
from trioetcd.client import client as trio_client
from trioetcd.client import opening
from trioetcd.embedding.asyncio_in_trio import run_asyncio
from trioetcd.embedding.threaded_node import ThreadedNode, open_threaded_node
from trioetcd.wire.support.tasks import is_in_trio
from trioetcd.wire.support.unentered import NODE_CLIENT, OPEN_NODE, explained

if TYPE_CHECKING:
    # Type checkers see the same types as for Trio.
    from trioetcd.client.client import Client as Client
    from trioetcd.client.transport.tracing import Tracing
    from trioetcd.embedding.trio_node import Node as TrioNode
    from trioetcd.process.trio_asyncio_adapter import trio_asyncio as trio_asyncio
    from trioetcd.server.config.node_settings import NodeSettings
    from trioetcd.wire.tls.settings import TLSSettings


__all__ = ["Client", "Node", "open_client", "open_node", "run_in_trio"]


@explained(OPEN_NODE)
@asynccontextmanager
async def open_node(
    settings: "NodeSettings | None" = None,
    *,
    listen: Sequence[str] = (),
    tls: "TLSSettings | None" = None,
) -> AsyncIterator[Node]:
    """Run a member on a thread of its own for the duration of the `async with` block.

        import asyncio

        import trioetcd

        async def main():
            async with trioetcd.aio.open_node() as node, node.client() as client:
                await client.put("greeting", "hello")

        asyncio.run(main())

    The arguments are the same as for `trioetcd.open_node`.  The block begins once the member has
    joined its cluster.  The member keeps working even while the program's event loop is blocked.

    Raises:
        StartError: a port is in use, the data directory is unusable, or the member cannot join its
            cluster.
        NodeStopped: the member was removed from its cluster, or its data does not belong to the
            same cluster as its peers' data.  The block was cancelled.
        ExceptionGroup: an essential part of the member has failed.  The message names the part.
    """
    if is_in_trio():
        raise RuntimeError("this node needs asyncio: in Trio, use trioetcd.open_node")
    async with Block(open_threaded_node(settings, listen, tls), is_client=True) as member:
        yield Node(member)


class Node:
    """A member that runs on a thread of its own.  You can use it from any thread's event loop."""

    def __init__(self, member: ThreadedNode) -> None:
        # The member's id, as in `client.cluster.members()`.
        self.member_id: int = member.node.member_id
        # The cluster's id, which is the same on all members.
        self.cluster_id: int = member.node.cluster_id
        # The URLs at which the member listens for clients.
        self.client_urls: tuple[str, ...] = member.node.client_urls
        self._member = member

    def client(
        self, *, user: str = "", password: str = "", tracing: "bool | Tracing" = False
    ) -> AbstractAsyncContextManager[Client]:
        """Open an asyncio client that calls this member without a port.  Use `async with`."""
        return ValueBlock(self._member.client(user, password, tracing), NODE_CLIENT, is_client=True)

    async def leave(self) -> None:
        """Remove this member from its cluster permanently.  See `trioetcd.Node.leave`."""
        await run(partial(self._member.thread.call, self._member.leave), is_first=True)


async def run_in_trio[*Ts, T](
    node: "TrioNode",
    function: Callable[[Client, *Ts], Awaitable[T]],
    *arguments: *Ts,
    user: str = "",
    password: str = "",
) -> T:
    """Run the asyncio function `function(client, *arguments)` from Trio, on the same thread.

    `node` must come from `trioetcd.open_node`, and the function receives an asyncio client of that
    node.  The function's result or exception is passed on, and cancelling this call cancels the
    function.  As with `asyncio.run`, each call gets an event loop of its own, unless the caller is
    inside `trio_asyncio.open_loop()`.

    Raises:
        ImportError: trio-asyncio cannot be imported.  The message gives the reason.
    """
    if not is_in_trio():
        raise RuntimeError("this call is for Trio; an asyncio program uses trioetcd.aio.open_node")
    async with node.client(user=user, password=password) as client:
        return await run_asyncio(partial(function, in_asyncio(client), *arguments))


def _asyncio_opener[**P, T](
    opened: Callable[P, AbstractAsyncContextManager[T]],
) -> Callable[P, AbstractAsyncContextManager[T]]:
    """Wrap the Trio client's `open_client` for asyncio, keeping its signature and types."""

    def opens(*arguments: P.args, **named: P.kwargs) -> Any:
        return ValueBlock(opened(*arguments, **named), is_client=True)

    return update_wrapper(opens, opened)


open_client = _asyncio_opener(opening.open_client)
if not TYPE_CHECKING:
    Client = _proxy_of(trio_client.Client)

    def __getattr__(name: str) -> object:
        """Import trio-asyncio on first use, because that changes asyncio for the whole process."""
        if name != "trio_asyncio":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from trioetcd.process.trio_asyncio_adapter import trio_asyncio

        return trio_asyncio
