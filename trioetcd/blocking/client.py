"""The blocking client: a Trio client on a thread of its own, which other threads call and wait for.

    client = open_client("http://127.0.0.1:2379")
    client.put("greeting", "hello")

Programs often keep such a client in a global variable.  It is then created at import time, perhaps
before a fork, which no thread survives, and many threads may make its first call at once.  So
`open_client` only checks its arguments.  The first call in each process starts Trio's thread (the
`Loop`), and opens the Trio client there.  Calls reach that thread through a `Portal`.

Most methods of `Client`, such as `put`, are not in this file, because `wrapping.py` generates them
from the Trio client's.  What they return is in `proxy.py` (leases and jobs), `blocks.py` (context
managers), `streams.py` (iterators), and `reopening.py` (queues and caches, which survive a fork).
"""

import inspect
import os
from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import replace
from datetime import timedelta
from functools import partial, wraps
from math import inf
from types import TracebackType
from typing import Any, Self, Unpack

import trioetcd.client
from trioetcd.blocking import reopening
from trioetcd.blocking.blocks import Block
from trioetcd.blocking.callback_watch import CallbackWatch, WatchOptions
from trioetcd.blocking.lock import Lock
from trioetcd.blocking.proxy import Proxy
from trioetcd.blocking.reads import with_direct_path
from trioetcd.blocking.reopening import CopyBlock, Reopened
from trioetcd.blocking.signatures import blocking_doc, blocking_signature
from trioetcd.blocking.startable import Startable, StartableBlock
from trioetcd.blocking.wrapping import blocking, blocking_method, proxy_of
from trioetcd.client import client as trio_client
from trioetcd.client import opening
from trioetcd.client.bridge.direct_reads import DIRECT_READS
from trioetcd.client.bridge.proxies import proxy_class
from trioetcd.client.bridge.thread import ENDED, Loop, Portal
from trioetcd.client.foreign_arguments import refuse_foreign_arguments
from trioetcd.client.recipes import blocks
from trioetcd.client.recipes.blocks import CACHE, SETTINGS
from trioetcd.client.recipes.cache import Cache, open_cache
from trioetcd.client.recipes.fence import Fenced, HasToken
from trioetcd.client.recipes.line import LOCK, READER, Role, semaphore_role
from trioetcd.client.recipes.lock import DEFAULT_TTL
from trioetcd.client.recipes.settings import Settings, open_settings
from trioetcd.client.seams import ClientSeams
from trioetcd.client.transport.known_cluster import KnownCluster
from trioetcd.client.transport.urls import User, addresses_and_user
from trioetcd.client.values import Data, Value, to_bytes
from trioetcd.client.watch import Batch
from trioetcd.process import forks
from trioetcd.process.statements import Statement, tracked_exit
from trioetcd.wire.http1.proxy import check_proxy, with_proxy
from trioetcd.wire.net.network import RealNetwork
from trioetcd.wire.support.unentered import Usage

# The results of these methods hold nothing in the store, so a forked child can make them again.
STATELESS_RECIPES = {"queue", "priority_queue", "barrier", "double_barrier", "schedule_control"}


class Opened(Proxy):
    """The handwritten part of `Client`: its lifetime, and the methods that differ from Trio's."""

    def __init__(
        self,
        begin: Callable[[], Portal],
        end: Callable[[Loop[Any]], None] = lambda _: None,
        view: Callable[[], Any] | None = None,
    ) -> None:
        """`begin` returns a portal to a running loop, and `close` calls `end` with that loop.

        `view` returns the Trio client to use, such as a namespace, instead of the loop's own.
        """
        self._wrap_value = blocking
        self._view = view
        self._client: Any = None  # the Trio client, in the loop of `_begun`
        self._begin = begin
        self._end = end
        self._begun: Portal | None = None  # from the latest `begin`, perhaps in the parent process
        self._is_closing = False  # `close` has begun; jobs may still make calls during their grace
        self._is_closed = False

    @property
    def _portal(self) -> Portal:  # type: ignore[override]
        """The way to this process's loop.  The first use in each process starts that loop."""
        begun = self._begun
        if begun is None or begun.loop.is_foreign or self._is_closed:
            forks.process_flag()  # which replaces the parent's lock
            with reopening.switch_lock:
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
        _ = self._portal  # which sets `_client`
        return self._client

    def namespace(self, prefix: Data) -> Self:
        """A client whose keys are all stored below `prefix`.  It shares this client's connections.

        Closing it leaves this client open.
        """
        name = to_bytes(prefix)
        return type(self)(lambda: self._portal, view=lambda: self._target.namespace(name))

    def with_timeout(self, seconds: float | timedelta | None) -> Self:
        """A client with another `timeout`, or with none.  It shares this client's connections."""
        trio_client.timeout_seconds(seconds)
        return type(self)(lambda: self._portal, view=lambda: self._target.with_timeout(seconds))

    def lock(
        self, name: Data, *, ttl: float | timedelta = DEFAULT_TTL, wait: float | timedelta = inf
    ) -> Lock:
        """A lock, for `with` or for `acquire` and `release`.  See `trioetcd.Client.lock`."""
        return self.leadership(name, ttl=ttl, wait=wait)

    def read_lock(
        self, name: Data, *, ttl: float | timedelta = DEFAULT_TTL, wait: float | timedelta = inf
    ) -> Lock:
        """The shared side of a read-write lock.  See `trioetcd.Client.read_lock`."""
        return self._lock(
            lambda wait: self._target.read_lock(name, ttl=ttl, wait=wait), wait, READER
        )

    def write_lock(
        self, name: Data, *, ttl: float | timedelta = DEFAULT_TTL, wait: float | timedelta = inf
    ) -> Lock:
        """The exclusive side of a read-write lock.  See `trioetcd.Client.write_lock`."""
        return self._lock(lambda wait: self._target.write_lock(name, ttl=ttl, wait=wait), wait)

    def semaphore(
        self,
        name: Data,
        size: int,
        *,
        ttl: float | timedelta = DEFAULT_TTL,
        wait: float | timedelta = inf,
    ) -> Lock:
        """A lock for up to `size` holders at a time.  See `trioetcd.Client.semaphore`."""
        role = semaphore_role(size)  # raises ValueError
        return self._lock(
            lambda wait: self._target.semaphore(name, size, ttl=ttl, wait=wait), wait, role
        )

    def leadership(
        self,
        name: Data,
        value: Value = b"",
        *,
        ttl: float | timedelta = DEFAULT_TTL,
        wait: float | timedelta = inf,
    ) -> Lock:
        """A lock whose `value` others can see.  See `trioetcd.Client.leadership`."""
        return self._lock(
            lambda wait: self._target.leadership(name, value, ttl=ttl, wait=wait), wait
        )

    def fenced_by(self, lock: HasToken) -> Fenced:
        """The keys, with writes that need `lock`.  See `trioetcd.Client.fenced_by`."""
        # This runs on the caller's thread, where a shared `Lock` can tell whose hold is meant.
        fenced: Fenced = blocking(self._portal, self._target.fenced_by(lock))
        return fenced

    def _lock(
        self,
        new_manager: Callable[[float | timedelta], Any],
        wait: float | timedelta,
        role: Role = LOCK,
    ) -> Lock:
        def new_block(wait: float | timedelta) -> Block:
            manager = new_manager(wait)
            manager._mark_used()  # `Lock` is entering it, even if a signal comes first
            return Block(blocking, self._portal, manager)

        return Lock(new_block, wait, role)

    def cache(self, prefix: Data, *, wait: float | timedelta = 0) -> Startable[Cache]:
        """`with`: a copy of all keys with this prefix.  See `trioetcd.Client.cache`.

        In a forked child its first use waits up to a second for the current keys.  Until they
        arrive it has its parent's, and a growing `staleness`.
        """

        return self._copy(
            prefix, CACHE, lambda client, old: open_cache(client, prefix, old, wait=wait)
        )

    def settings[T](
        self, prefix: Data, kind: type[T], *, wait: float | timedelta = 0, fallback: T | None = None
    ) -> Startable[Settings[T]]:
        """`with`: the keys with this prefix as one object.  See `trioetcd.Client.settings`.

        In a forked child it behaves like a `cache`; while the keys are invalid it has its parent's.
        """

        opened = partial(open_settings, wait=wait, fallback=fallback)
        return self._copy(prefix, SETTINGS, lambda client, old: opened(client, prefix, kind, old))

    def _copy(self, prefix: Data, usage: Usage, opened: Callable[[Any, Any], Any]) -> CopyBlock:
        """`opened` gets the Trio client, and in a forked child the parent's cache or settings."""

        def new_block(parent: Any) -> StartableBlock:
            client, what = self._target, f"the copy of {prefix!r}"
            manager = blocks.Startable(
                what, usage, partial(opened, client, parent), client._lasting
            )
            return StartableBlock(blocking, self._portal, manager)

        return CopyBlock(usage, new_block)

    def watch_callback(
        self,
        callback: Callable[[Batch], object],
        key: Data | None = None,
        *,
        on_error: Callable[[Exception], object] | None = None,
        **options: Unpack[WatchOptions],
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
    """Like `blocking_method`, plus an embedded member's fast reads and reopening after a fork."""
    method = blocking_method(function)
    if function in DIRECT_READS:
        return with_direct_path(function, method)
    if function.__name__ not in STATELESS_RECIPES:
        return method

    @wraps(method)
    def make_for_any_process(client: Opened, *arguments: Any, **named: Any) -> Reopened:
        recipe: Reopened = method(client, *arguments, **named)
        recipe._reopen = partial(method, client, *arguments, **named)
        return recipe

    return make_for_any_process


Client: Any = proxy_class(trio_client.Client, Opened, _client_method, blocking_doc)
for _name, _function in inspect.getmembers(Opened, inspect.isfunction):
    if _function.__qualname__ == f"Opened.{_name}":
        _function.__qualname__ = f"Client.{_name}"  # for Python's errors about wrong arguments


def open_client(*urls: str | Sequence[str], allow_plain: bool = False, **options: Any) -> Any:
    """Return a blocking client of the cluster at these URLs.

    The arguments are the same as for `trioetcd.open_client`.  Any thread may use the client, with
    or without a `with` block.  It connects at its first call, and a process that is forked later
    gets connections of its own.

    Raises:
        BadURL: a URL is malformed, or uses `http` although `tls` is set without `allow_plain`.  It
            is also raised if all URLs need a proxy and `HTTPS_PROXY` is unusable.
    """
    refuse_foreign_arguments(urls, options)
    urls = tuple(map(copy, urls))  # the client opens later, and again in a forked child
    user = User(options.get("user", ""), options.get("password", ""))
    has_tls = options.get("tls") is not None
    addresses, _ = addresses_and_user(urls, user, has_tls=has_tls, allow_plain=allow_plain)
    check_proxy(with_proxy(RealNetwork(), os.environ), addresses)
    opening.check_option_types(options.get("sync_endpoints", False), options.get("tls"))
    if options.get("sync_endpoints"):  # a forked child needs the URLs that its parent has learned
        seams = options.get("_seams") or ClientSeams()
        options["_seams"] = replace(seams, known_cluster=KnownCluster(addresses))
    opened = partial(opening.open_client, *urls, allow_plain=allow_plain, **options)
    trio_client.timeout_seconds(options.get("timeout"))
    opening.endpoints_factory(options.get("tracing", False))
    opened()  # raises TypeError for a wrong argument

    def begin() -> Portal:
        portal = Portal(Loop(opened()))  # first, so that no exception leaves the loop running
        portal.loop.start()
        return portal

    return Client(begin, Loop.stop)


open_client.__signature__ = blocking_signature(opening.open_client).replace(  # type: ignore[attr-defined]
    return_annotation="Client"
)


def proxy_named(name: str) -> Any:
    """The blocking class for a class in `trioetcd.client`: its proxy, if it needs one."""
    kind = getattr(trioetcd.client, name)
    return proxy_of(kind) or kind
