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
client cancels the asyncio task that is inside the block.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import cache, partial, update_wrapper, wraps
from types import TracebackType
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, TypeVarTuple

import trio

from trioetcd.client import client as trio_client
from trioetcd.client.background.work import BackgroundJob
from trioetcd.client.base import BaseClient
from trioetcd.client.bridge import proxies
from trioetcd.client.bridge.asyncio_jobs import AsyncioCaller
from trioetcd.client.bridge.asyncio_reads import with_direct_path
from trioetcd.client.bridge.direct_reads import DIRECT_READS
from trioetcd.client.bridge.guest import Answer, in_loop, in_trio
from trioetcd.client.bridge.proxies import (
    HeldBlock,
    Mapped,
    cancelled_in,
    has_waiting_methods,
    proxy_class,
    starts_work,
    takes_functions,
    target_of,
)
from trioetcd.client.recipes.lock import asking_task
from trioetcd.client.recipes.stm import call_async
from trioetcd.client.transport.lifetime import Lifetime
from trioetcd.embedding.asyncio_in_trio import run_asyncio
from trioetcd.embedding.threaded_node import ThreadedNode, open_threaded_node
from trioetcd.process.interrupts import Undisturbed
from trioetcd.wire.support.tasks import is_in_trio

if TYPE_CHECKING:
    # Type checkers see the same types as for Trio.
    from trioetcd.client.client import Client as Client
    from trioetcd.server.config.node_settings import NodeSettings
    from trioetcd.server.node.running_node import Node as TrioNode
    from trioetcd.wire.tls.settings import TLSSettings

P = ParamSpec("P")
T = TypeVar("T")
Ts = TypeVarTuple("Ts")

__all__ = ["Client", "Node", "open_client", "open_node", "run_in_trio"]
__all__ += [  # kept for programs that use `import *`
    "AbstractAsyncContextManager",
    "Answer",
    "Any",
    "AsyncIterator",
    "Awaitable",
    "Block",
    "Both",
    "Callable",
    "Collection",
    "Iteration",
    "Mapped",
    "P",
    "ParamSpec",
    "Proxy",
    "T",
    "TracebackType",
    "TypeVar",
    "Undisturbed",
    "annotations",
    "asking_task",
    "asyncio",
    "cache",
    "cancelled_in",
    "deque",
    "has_waiting_methods",
    "in_asyncio",
    "in_loop",
    "in_trio",
    "inspect",
    "is_in_trio",
    "partial",
    "run",
    "trio",
    "trio_client",
    "update_wrapper",
]


@asynccontextmanager
async def open_node(
    settings: NodeSettings | None = None,
    *,
    listen: Sequence[str] = (),
    tls: TLSSettings | None = None,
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

    def client(self, *, user: str = "", password: str = "") -> AbstractAsyncContextManager[Client]:
        """Open an asyncio client that calls this member without a port.  Use `async with`."""
        return Block(self._member.client(user, password), is_client=True)

    async def leave(self) -> None:
        """Remove this member from its cluster permanently.  See `trioetcd.Node.leave`."""
        await run(partial(self._member.thread.call, self._member.leave), is_first=True)


async def run_in_trio(
    node: TrioNode,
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
        ImportError: trio-asyncio cannot be imported, as is the case on Python 3.14.  The message
            gives the reason.
    """
    if not is_in_trio():
        raise RuntimeError("this call is for Trio; an asyncio program uses trioetcd.aio.open_node")
    async with node.client(user=user, password=password) as client:
        return await run_asyncio(partial(function, in_asyncio(client), *arguments))


def _asyncio_opener(
    opened: Callable[P, AbstractAsyncContextManager[T]],
) -> Callable[P, AbstractAsyncContextManager[T]]:
    """Wrap the Trio client's `open_client` for asyncio, keeping its signature and types."""

    def opens(*arguments: P.args, **named: P.kwargs) -> Any:
        return Block(opened(*arguments, **named), is_client=True)

    return update_wrapper(opens, opened)


class Block:
    """An async context manager of the Trio client, entered by an asyncio task."""

    def __init__(
        self, manager: AbstractAsyncContextManager[Any], *, is_client: bool = False
    ) -> None:
        self._held = HeldBlock(manager)
        self._is_client = is_client
        self._is_cancelled = False  # the block was cancelled from inside
        self._running: Answer[None]
        self._owner: asyncio.Task[Any]
        self._others: int  # cancellations of the task before it entered the block
        self._entered: asyncio.Future[Any]

    async def __aenter__(self) -> Any:
        """Raises what the manager raises."""
        self._held.reserve()
        self._lifetime = Lifetime()
        on_loss = partial(self._held.leave, asyncio.CancelledError())
        self._running = run(self._run, on_loss=on_loss, is_first=self._is_client)
        owner = asyncio.current_task()
        assert owner is not None
        self._owner = owner
        self._others = owner.cancelling()
        self._entered = entered = asyncio.get_running_loop().create_future()
        self._running.add_done_callback(lambda _: entered.cancel())  # if entering failed
        try:
            value = await asyncio.shield(entered)
            if self._is_client and isinstance(value, BaseClient):
                self._running.on_loop_end = value._jobs.cut_off  # Ctrl-C has interrupted the close
            return in_asyncio(value)
        except BaseException as error:
            if not entered.done():
                self._running.cancel()
            # The manager may have been entered.
            await self.__aexit__(type(error), error, error.__traceback__)
            raise

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if self._running.get_loop().is_closed():  # the loop is closed, so this task cannot wait
            return False
        if self._lifetime.is_foreign:  # a forked child exits; the block is its parent's
            return False
        with Undisturbed():
            self._held.leave(error)
        others = 0  # cancellations of the task from outside
        try:
            await self._running
        finally:
            if self._is_cancelled:
                others = self._owner.uncancel()
        if self._held.failure is error:
            return False
        if self._held.failure is not None:
            raise self._held.failure
        is_ours = self._is_cancelled and others <= self._others
        return isinstance(error, Exception) or (
            is_ours and isinstance(error, asyncio.CancelledError)
        )

    async def _run(self) -> None:
        """In Trio."""
        asking_task.set(self._owner)
        await self._held.hold(self._entered.set_result, self._cancel_owner)
        if self._held.failure is not None and not self._entered.done():
            self._entered.set_exception(self._held.failure)

    def _cancel_owner(self) -> None:
        self._is_cancelled = self._owner.cancel()


class Proxy(proxies.Proxy):
    """An asyncio version of a part of the client, or of the value of one of its blocks."""

    def __init__(self, target: Any) -> None:
        self._target = target

    def _wrap(self, value: Any) -> Any:
        return in_asyncio(value)

    def __repr__(self) -> str:
        return f"<asyncio's {self._target!r}>"


class Collection(Mapped, Proxy):
    """A proxy that supports `[]`, `in` and `len`: a cache."""


class Iteration(Proxy):
    """An async iterator.  After a cancelled `__anext__`, iteration continues without a gap."""

    def __init__(self, target: Any) -> None:
        super().__init__(target)
        self._found = deque[Any]()  # also items whose reader was cancelled

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        while not self._found:
            await run(self._find)
        return in_asyncio(self._found.popleft())

    async def _find(self) -> None:
        """In Trio."""
        self._found.append(await anext(self._target))


class Both(Iteration, Block):
    """A block that is also an iterator: a watch."""

    def __init__(self, target: Any) -> None:
        Iteration.__init__(self, target)
        Block.__init__(self, target)


def in_asyncio(value: Any) -> Any:
    """The asyncio version of an object of the Trio client; plain values are returned as is."""
    if callable(value):
        if inspect.iscoroutinefunction(value):
            return partial(_call, value)
        if inspect.ismethod(value) or inspect.isfunction(value):
            return lambda *arguments, **named: in_asyncio(value(*arguments, **named))
    proxy = _proxy_of(value.__class__)
    return value if proxy is None else proxy(value)


def proxy_of_async_methods(value: object) -> Any:
    """The asyncio version of another object of Trio's side, such as a simulated cluster."""
    return proxy_class(type(value), Proxy, _method)(value)


@cache  # building a method takes longer than a call
def _proxy_of(kind: type) -> Callable[[Any], Any] | None:
    is_block, is_iterated = hasattr(kind, "__aenter__"), hasattr(kind, "__anext__")
    if is_iterated:
        return proxy_class(kind, Both if is_block else Iteration, _method)
    if is_block:
        return Block
    if not has_waiting_methods(kind):
        return None
    return proxy_class(kind, Collection if hasattr(kind, "__getitem__") else Proxy, _method)


def _method(function: Callable[..., Any]) -> Callable[..., Any]:
    """The proxy's method for a method of the Trio client."""
    if starts_work(function):
        return _work_method(function)
    if inspect.iscoroutinefunction(function):
        for_trio = _for_trio if takes_functions(function) else target_of

        @wraps(function)
        async def awaited(proxy: Proxy, *arguments: Any, **named: Any) -> Any:
            if named:
                named = {name: for_trio(value) for name, value in named.items()}
            call = partial(function, proxy._target, *map(for_trio, arguments), **named)
            return in_asyncio(await run(call))

        return with_direct_path(function, awaited) if function in DIRECT_READS else awaited

    @wraps(function)
    def called(proxy: Proxy, *arguments: Any, **named: Any) -> Any:
        named = {name: target_of(value) for name, value in named.items()}
        return in_asyncio(function(proxy._target, *map(target_of, arguments), **named))

    return called


def _work_method(function: Callable[..., BackgroundJob]) -> Callable[..., BackgroundJob]:
    """The proxy's method for `run_on_schedule` or `run_worker`."""

    @wraps(function)
    def start(proxy: Proxy, *arguments: Any, **named: Any) -> BackgroundJob:
        _require_own_thread()
        bound = inspect.signature(function).bind(proxy._target, *arguments, **named)
        caller = AsyncioCaller(bound.arguments["function"], in_asyncio)
        bound.arguments["function"] = caller
        with Undisturbed():
            job = function(*bound.args, **bound.kwargs)
            caller.attach(job._work)
        return job

    return start


def _for_trio(value: Any) -> Any:
    """Wrap an argument that is a function, such as an STM's, so that it runs in asyncio."""
    if callable(value) and not isinstance(value, type):
        return _callable_from_trio(value)
    return target_of(value)


async def _call(function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    return in_asyncio(await run(partial(function, *arguments, **named)))


def _callable_from_trio(function: Callable[..., Any]) -> Callable[..., Any]:
    loop = asyncio.get_running_loop()

    async def called(*arguments: Any) -> Any:
        wrapped = [in_asyncio(argument) for argument in arguments]
        return await in_loop(loop, lambda: call_async(function, *wrapped))

    return called


def run(
    function: Callable[[], Awaitable[T]],
    *,
    on_loss: Callable[[], object] = lambda: None,
    is_first: bool = False,
) -> Answer[T]:
    """`in_trio`, which only `open_client` (`is_first`) may call first in a thread.

    Raises:
        RuntimeError: the caller runs in Trio, or the client was opened in another thread.
    """
    if is_in_trio():
        raise RuntimeError("this client needs asyncio: in Trio, use trioetcd.open_client")
    if not is_first:
        _require_own_thread()
    return in_trio(function, on_loss)


def _require_own_thread() -> None:
    if not trio.lowlevel.in_trio_run():
        raise RuntimeError("the client is closed, or was opened in another thread")


open_client = _asyncio_opener(trio_client.open_client)
if not TYPE_CHECKING:
    Client = _proxy_of(trio_client.Client)
