"""Proxies of the Trio client for code that blocks: each method waits for its result.

Coroutine functions become functions, async context managers and iterators become plain ones.
"""

from __future__ import annotations

import inspect
import os
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from datetime import timedelta
from functools import cache, partial, update_wrapper, wraps
from math import inf
from threading import RLock
from types import TracebackType
from typing import Any, Self, TypeVar

import trio

import trioetcd.client
from trioetcd.blocking.blocks import Block
from trioetcd.blocking.handles import CallbackWatch, Lock
from trioetcd.blocking.jobs import JobCall, ThreadCaller
from trioetcd.blocking.reads import with_direct_path
from trioetcd.client import client as trio_client
from trioetcd.client.background.work import BackgroundJob
from trioetcd.client.bridge import limits, proxies
from trioetcd.client.bridge.direct_reads import DIRECT_READS
from trioetcd.client.bridge.proxies import Mapped, has_waiting_methods, proxy_class, target_of
from trioetcd.client.bridge.thread import ENDED, Loop, Portal
from trioetcd.client.lease import Lease
from trioetcd.client.proxy_decorators import Arguments, arguments_of, is_held_by_lease
from trioetcd.client.recipes.cache import Cache, open_cache
from trioetcd.client.recipes.lock import DEFAULT_TTL
from trioetcd.client.recipes.settings import Settings, open_settings
from trioetcd.client.transport.callers import on_callers_thread
from trioetcd.client.transport.urls import User, addresses_and_user
from trioetcd.client.values import Data, Value, to_bytes
from trioetcd.client.watch import Batch
from trioetcd.process import forks
from trioetcd.process.statements import Statement, tracked_exit
from trioetcd.wire.http1.proxy import check_proxy, with_proxy
from trioetcd.wire.net.network import RealNetwork

READS = {"Cache.get", "Cache.text"}  # thread-safe: called without the loop
STATELESS_RECIPES = {"queue", "priority_queue", "barrier", "double_barrier", "schedule_control"}
T = TypeVar("T")


class Proxy(proxies.Proxy):
    """A part of the client, or the value of one of its blocks."""

    def __init__(self, portal: Portal, target: Any) -> None:
        self._portal = portal
        self._target = target

    def _wrap(self, value: Any) -> Any:
        return blocking(self._portal, value)

    def _property(self, name: str) -> Any:
        """In the loop, since some properties use Trio's clock."""
        return self._portal.run(_at_once(partial(getattr, self._target, name)))

    def __repr__(self) -> str:
        return f"<blocking {self._target!r}>"


class Leased(Proxy):
    """Something that is held by a lease."""

    _job_call: JobCall | None = None  # if this is the argument of a job's function

    @property
    def is_lost(self) -> bool:
        """Whether the lease has expired or may expire soon: stop the work that depends on it."""
        calls = (one for one in (self._job_call, *limits.entered()) if isinstance(one, JobCall))
        is_interrupted = any(call.report_interruption() for call in calls)
        return is_interrupted or self._lease.is_lost or self._portal.loop.has_ended

    def _property(self, name: str) -> Any:
        """None of these properties needs the loop."""
        return self._attribute(name)

    @property
    def _lease(self) -> Lease:
        lease: Lease = getattr(self._target, "lease", self._target)
        return lease


class Reopened(Proxy):
    """An object that its first use in a forked child makes again, such as a queue."""

    _reopen: Callable[[], Reopened] | None = None

    def __init__(self, portal: Portal, target: Any) -> None:
        self._opened = portal, target

    def _own(self) -> tuple[Portal, Any]:
        # The same as `is_foreign`, whose call would add a tenth to a read of a cache.
        if not self._opened[0].loop.process_flag[0] and self._reopen is not None:
            self._opened = self._reopen()._opened
        return self._opened

    @property
    def _portal(self) -> Portal:  # type: ignore[override]
        return self._own()[0]

    @property
    def _target(self) -> Any:
        return self._own()[1]


class LocalCopy(Reopened):
    """A cache or settings, which can be reopened while its block is open."""

    def _property(self, name: str) -> Any:
        """Only `staleness` needs the loop, for Trio's clock."""
        return super()._property(name) if name == "staleness" else self._attribute(name)


class CopyBlock:
    """`with`: the block of a `LocalCopy`, which is entered once in each process that uses it."""

    def __init__(self, block: Callable[[Any], Block]) -> None:
        """`block` gets the Trio client's object in the parent process, or None."""
        self._new_block = block
        self._block: Block
        self._first: LocalCopy  # the one that the program has
        self._latest: LocalCopy  # of `_block`

    def __enter__(self) -> Any:
        statement = Statement(self)
        self._block = self._new_block(None)
        self._first = self._latest = self._block._enter(statement)
        self._first._reopen = self._reopen
        return self._first

    @tracked_exit
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self._first._reopen = None
        return self._block.__exit__(kind, error, trace)

    def _reopen(self) -> LocalCopy:
        """Raises what entering raises.  No lock is held meanwhile, so threads may race."""
        if self._block._portal.loop.is_foreign:
            block = self._new_block(self._latest._opened[1])
            copy = block.__enter__()
            limits.leave(block)  # the calling thread is not in this block
            with _start_lock:
                if self._block._portal.loop.is_foreign:
                    self._latest = copy
                    self._block, block = block, self._block
            block.__exit__(None, None, None)  # the parent's, or that of a thread that was too late
        return self._latest


class Collection(Mapped, LocalCopy):
    """A proxy that supports `[]`, `in` and `len`: a cache."""

    def __iter__(self) -> Iterator[Any]:
        items: tuple[Any, ...] = self._portal.run(_at_once(tuple, self._target))
        return iter(items)


class Iteration(Proxy):
    """An iterator.  After an interrupted call, iteration continues without a gap."""

    def __init__(self, portal: Portal, target: Any) -> None:
        super().__init__(portal, target)
        self._found = deque[Any]()  # kept here, since an interrupted call loses its result

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        while not self._found:
            if not self._portal.run(self._find):
                raise StopIteration
        return self._wrap(self._found.popleft())

    async def _find(self) -> bool:
        """In Trio."""
        with suppress(StopAsyncIteration):
            self._found.append(await anext(self._target))
        return bool(self._found)


class BlockingStream(Iteration, Block):
    """A block that is also an iterator: a watch."""

    def __init__(self, portal: Portal, target: Any) -> None:
        Iteration.__init__(self, portal, target)
        Block.__init__(self, blocking, portal, target)
        self._is_closed = False
        self._reader: trio.CancelScope | None = None  # of the Trio task that waits for an item

    def start(self) -> None:
        """Open the stream without a `with` block.  `close` ends it."""
        self._portal.run(self._target.__aenter__)

    def close(self) -> None:
        """Stop the iteration.  Any thread may call it: a loop that waits for an item then ends."""
        self._is_closed = True
        self._portal.loop.call_soon(self._close_in_trio)

    def __next__(self) -> Any:
        if self._is_closed:
            raise StopIteration
        return super().__next__()

    # -- In Trio

    def _close_in_trio(self) -> None:
        if self._reader is not None:
            self._reader.cancel()  # which closes the target
            return
        with suppress(RuntimeError):  # the client is closing, and its streams with it
            self._portal.loop.nursery.start_soon(self._target.aclose)

    async def _find(self) -> bool:
        is_found = False
        try:
            with trio.CancelScope() as self._reader:
                is_found = not self._is_closed and await super()._find()
        finally:
            self._reader = None
            if self._is_closed:
                await self._target.aclose()
        return is_found and not self._is_closed


def blocking(portal: Portal, value: Any) -> Any:
    """The blocking proxy for an object of the Trio client; plain values are returned as is."""
    if inspect.ismethod(value) or inspect.isfunction(value):
        return partial(_caller(value), portal)
    proxy = proxy_of(value.__class__)
    return value if proxy is None else proxy(portal, value)


@cache
def proxy_of(kind: type) -> Callable[[Portal, Any], Any] | None:
    is_block, is_iterated = hasattr(kind, "__aenter__"), hasattr(kind, "__anext__")
    if is_iterated:
        return proxy_class(kind, BlockingStream if is_block else Iteration, method)
    if is_block:
        return partial(Block, blocking)
    if kind is Lease or is_held_by_lease(kind):
        return proxy_class(kind, Leased, method)
    if not has_waiting_methods(kind):
        return None
    return proxy_class(kind, {Cache: Collection, Settings: LocalCopy}.get(kind, Reopened), method)


def method(function: Callable[..., Any]) -> Callable[..., Any]:
    """The proxy's method for a method of the Trio client."""
    called = _caller(function)

    def call(proxy: Proxy, *arguments: Any, **named: Any) -> Any:
        return called(proxy._portal, proxy._target, *arguments, **named)

    def read(proxy: Proxy, *arguments: Any, **named: Any) -> Any:
        return function(proxy._target, *arguments, **named)

    made = update_wrapper(read if function.__qualname__ in READS else call, function)
    del made.__wrapped__
    made.__signature__ = blocking_signature(function)  # type: ignore[attr-defined]
    made.__doc__ = blocking_doc(function.__doc__)
    return made


def _caller(function: Callable[..., Any]) -> Callable[..., Any]:
    """A blocking function that takes a portal and the arguments of `function`."""
    if arguments_of(function) is Arguments.JOB:
        return partial(_start_work, function)
    has_callback = arguments_of(function) is Arguments.CALLBACK
    plain = _conversion_for(arguments_of(function))
    as_awaited = partial if inspect.iscoroutinefunction(function) else _at_once

    def called(portal: Portal, *arguments: Any, **named: Any) -> Any:
        for_trio = partial(_for_trio, portal) if has_callback else plain
        if named:
            named = {name: for_trio(value) for name, value in named.items()}
        return blocking(
            portal, portal.run(as_awaited(function, *map(for_trio, arguments), **named))
        )

    return called


def _conversion_for(arguments: Arguments) -> Callable[[Any], Any]:
    """What the calling thread does with each argument."""
    if arguments is Arguments.STREAMED:
        return _read_ahead
    return _evaluated if arguments is Arguments.LAZY else target_of


def _read_ahead(value: Any) -> Any:
    """`put_many` comes back to the calling thread for the rest of a long iterable."""
    from trioetcd.client.recipes.queue.producer import read_ahead  # loaded with the queue

    return read_ahead(value) if isinstance(value, Iterable) else value


def _evaluated(value: Any) -> Any:
    """An argument without any code of the caller in it, which Trio's thread would have to run."""
    if type(value) in (list, tuple):
        return value
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    is_lazy = isinstance(value, Iterable) and not isinstance(value, str | bytes | tuple)
    return list(value) if is_lazy else target_of(value)


def _start_work(
    function: Callable[..., BackgroundJob], portal: Portal, /, *arguments: Any, **named: Any
) -> BackgroundJob:
    """Call `run_on_schedule` or `run_worker`.  The work keeps the portal, and so the loop."""

    def argument_of(call: JobCall) -> Leased:
        argument: Leased = blocking(portal, call.argument)
        argument._job_call = call
        return argument

    async def start() -> None:
        started.append(function(*bound.args, **bound.kwargs))
        portal.loop.add_work(started[0]._work)

    started: list[BackgroundJob] = []  # kept here, since an interrupted call loses its result
    bound = inspect.signature(function).bind(*arguments, **named)
    caller = bound.arguments["function"] = ThreadCaller(bound.arguments["function"], argument_of)
    try:
        portal.run(start)
    finally:
        if started:
            caller.start_threads(started[0]._work, portal.loop.token)
    return started[0]


def _for_trio(portal: Portal, value: Any) -> Any:
    """An argument that may be a function, such as an STM's: the calling thread runs it."""
    if isinstance(value, type) or not callable(value) or inspect.iscoroutinefunction(value):
        return target_of(value)

    async def called(*arguments: Any) -> Any:
        given = (blocking(portal, one) for one in arguments)
        return target_of(await on_callers_thread(value, *given))

    return called


def _at_once(function: Callable[..., Any], *arguments: Any, **named: Any) -> Callable[[], Any]:
    async def run() -> Any:
        return function(*arguments, **named)

    return run


_BLOCKING_TYPES = (
    (r"\bAbstractAsyncContextManager\b", "AbstractContextManager"),
    (r"\bAsync(Iterator|Iterable|Generator)\b", r"\1"),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
)


def blocking_signature(function: Callable[..., Any]) -> inspect.Signature:
    """The signature without `async`; annotations are strings, as written in the source."""
    found = inspect.signature(function)
    returns = str(found.return_annotation)
    if inspect.isasyncgenfunction(inspect.unwrap(function)):  # made by `asynccontextmanager`
        returns = returns.replace("AsyncIterator", "AbstractContextManager")
    parameters = [
        one.replace(annotation=_blocking_annotation(one.annotation))
        for one in found.parameters.values()
    ]
    return found.replace(parameters=parameters, return_annotation=_blocking_annotation(returns))


def _blocking_annotation(annotation: Any) -> Any:
    if not isinstance(annotation, str):
        return annotation
    for pattern, word in _BLOCKING_TYPES:
        annotation = re.sub(pattern, word, annotation)
    return annotation


def blocking_doc(text: str | None) -> str | None:
    return text and re.sub(r"\b(async(?= with| for)|await) ", "", text)


class Opened(Proxy):
    """A client whose loop starts with the first call, and once more in a forked child."""

    def __init__(
        self,
        begin: Callable[[], Portal],
        end: Callable[[Loop[Any]], None] = lambda _: None,
        view: Callable[[], Any] | None = None,
    ) -> None:
        """`view` derives the Trio client, for a namespace; by default it is the loop's own."""
        self._view = view
        self._client: Any = None
        self._begin = begin
        self._end = end
        self._begun: Portal | None = None
        self._is_closing = self._is_closed = False

    @property
    def _portal(self) -> Portal:  # type: ignore[override]
        begun = self._begun
        if begun is None or begun.loop.is_foreign or self._is_closed:
            forks.process_flag()  # which replaces the parent's lock
            with _start_lock:
                if self._is_closed:
                    raise RuntimeError(ENDED)
                if self._begun is None or self._begun.loop.is_foreign:
                    portal = self._begin()
                    self._client = portal.loop.value if self._view is None else self._view()
                    self._begun = portal
                    if self._is_closing:  # `close` has come too early to find this loop
                        self.close()
                begun = self._begun
        return begun

    @property
    def _target(self) -> Any:
        _ = self._portal
        return self._client

    def namespace(self, prefix: Data) -> Self:
        """A client whose keys are all stored below `prefix`.  It shares this client's connections.

        Closing it leaves this client open.
        """
        name = to_bytes(prefix)
        return type(self)(lambda: self._portal, view=lambda: self._target.namespace(name))

    def with_timeout(self, seconds: float | None) -> Self:
        """A client with another `timeout`, or with none.  It shares this client's connections."""
        trio_client.timeout_seconds(seconds)
        return type(self)(lambda: self._portal, view=lambda: self._target.with_timeout(seconds))

    def lock(self, name: Data, *, ttl: float | timedelta = DEFAULT_TTL, wait: float = inf) -> Lock:
        """A lock, for `with` or for `acquire` and `release`.  See `trioetcd.Client.lock`."""
        return self.leadership(name, ttl=ttl, wait=wait)

    def leadership(
        self,
        name: Data,
        value: Value = b"",
        *,
        ttl: float | timedelta = DEFAULT_TTL,
        wait: float = inf,
    ) -> Lock:
        """A lock whose `value` others can see.  See `trioetcd.Client.leadership`."""

        def block(wait: float) -> Block:
            manager = self._target.leadership(name, value, ttl=ttl, wait=wait)
            manager.mark_used()  # `Lock` is entering it, even if a signal comes first
            return Block(blocking, self._portal, manager)

        return Lock(block, wait)

    def cache(self, prefix: Data) -> AbstractContextManager[Cache]:
        """`with`: a copy of all keys with this prefix.  See `trioetcd.Client.cache`.

        In a forked child its first use waits up to a second for the current keys.  Until they
        arrive it has its parent's, and a growing `staleness`.
        """
        return CopyBlock(
            lambda old: Block(blocking, self._portal, open_cache(self._target, prefix, old))
        )

    def settings(
        self, prefix: Data, kind: type[T], *, wait: float | timedelta = 0, fallback: T | None = None
    ) -> AbstractContextManager[Settings[T]]:
        """`with`: the keys with this prefix as one object.  See `trioetcd.Client.settings`.

        In a forked child it behaves like a `cache`; while the keys are invalid it has its parent's.
        """

        def block(parent: Settings[T] | None) -> Block:
            opened = open_settings(self._target, prefix, kind, parent, wait=wait, fallback=fallback)
            return Block(blocking, self._portal, opened)

        return CopyBlock(block)

    def watch_callback(
        self,
        callback: Callable[[Batch], object],
        key: Data | None = None,
        *,
        on_error: Callable[[Exception], object] | None = None,
        **options: Any,
    ) -> CallbackWatch:
        """Call `callback(batch)` on another thread for each change; see `CallbackWatch`.

        `key` and the `options`, such as `prefix`, are those of `watch`.
        """
        if not callable(callback) or inspect.iscoroutinefunction(callback):
            raise TypeError("the first argument is a plain function: watch_callback(function, key)")
        watch = self.watch(key, **options)
        watch.start()
        return CallbackWatch(watch, callback, on_error)

    def __enter__(self) -> Self:
        """Raises BadURL, TLSError."""
        statement, loop = Statement(self), self._portal.loop
        if self._end is Loop.stop:  # a namespace does not own its loop
            loop.statement = statement
        return self

    @tracked_exit
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Cancel all blocks and calls, revoke their leases, and reject later calls.

        Before that, the running jobs of schedules and workers get their `grace`.  A job that takes
        longer keeps its claim in the background until its function returns.
        """
        self._is_closing = True
        try:
            if (begun := self._begun) is not None:
                self._end(begun.loop)
        finally:
            self._is_closed = True

    def __repr__(self) -> str:
        return f"<blocking client{' that is closed' * self._is_closed}>"


def _client_method(function: Callable[..., Any]) -> Callable[..., Any]:
    """Like `method`.  A result that holds nothing in the store also works in a forked child."""
    make = method(function)
    if function in DIRECT_READS:
        return with_direct_path(function, make)

    @wraps(make)
    def make_for_any_process(client: Opened, *arguments: Any, **named: Any) -> Reopened:
        made: Reopened = make(client, *arguments, **named)
        made._reopen = partial(make, client, *arguments, **named)
        return made

    return make_for_any_process if function.__name__ in STATELESS_RECIPES else make


Client: Any = proxy_class(trio_client.Client, Opened, _client_method)


def open_client(*urls: str, allow_plain: bool = False, **options: Any) -> Any:
    """Return a blocking client of the cluster at these URLs.

    The arguments are the same as for `trioetcd.open_client`.  Any thread may use the client, with
    or without a `with` block.  It connects at its first call, and a process that is forked later
    gets connections of its own.

    Raises:
        BadURL: a URL is malformed, or uses `http` although `tls` is set without `allow_plain`.  It
            is also raised if all URLs need a proxy and `HTTPS_PROXY` is unusable.
    """
    user = User(options.get("user", ""), options.get("password", ""))
    has_tls = options.get("tls") is not None
    addresses, _ = addresses_and_user(urls, user, has_tls=has_tls, allow_plain=allow_plain)
    check_proxy(options.get("network") or with_proxy(RealNetwork(), os.environ), addresses)
    opened = partial(trio_client.open_client, *urls, allow_plain=allow_plain, **options)
    trio_client.timeout_seconds(options.get("timeout"))
    opened()  # raises TypeError for a wrong argument

    def begin() -> Portal:
        portal = Portal(Loop(opened()))  # first, so that no exception leaves the loop running
        portal.loop.start()
        return portal

    return Client(begin, Loop.stop)


open_client.__signature__ = blocking_signature(trio_client.open_client).replace(  # type: ignore[attr-defined]
    return_annotation="Client"
)


def proxy_named(name: str) -> Any:
    """The blocking class for a class in `trioetcd.client`."""
    return proxy_of(getattr(trioetcd.client, name))


_start_lock = RLock()


def _after_fork() -> None:
    """A thread of the parent may have held the lock; it does not exist in the child."""
    global _start_lock
    _start_lock = RLock()


forks.after_fork(_after_fork)
