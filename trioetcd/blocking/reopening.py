"""Proxies that keep working in a forked child.

Servers such as gunicorn import an application once, and then fork their workers:

    emails = client.queue("emails")  # in the parent
    emails.put("hello")  # in a worker

The worker inherits `emails`, but not the Trio thread behind it, so the call could never finish.
Before each use, such a proxy therefore checks whether it is still in the process that made it.  If
not, it repeats the call that made it, here `client.queue("emails")`, and uses the new object.

A cache and settings need more, because they are kept up to date only inside a `with` block, which
the parent has entered.  `CopyBlock` enters a new block on behalf of the child.

Locks and leases are never reopened, since two processes would then believe that they hold them.
"""

from collections.abc import Callable, Iterator
from functools import partial
from threading import RLock
from types import TracebackType
from typing import Any

from trioetcd.blocking.blocks import Block
from trioetcd.blocking.proxy import Proxy, as_async
from trioetcd.blocking.startable import Startable, StartableBlock
from trioetcd.client.background.lasting import Stoppable
from trioetcd.client.bridge import limits
from trioetcd.client.bridge.proxies import Mapped
from trioetcd.client.bridge.thread import Portal
from trioetcd.process import forks
from trioetcd.process.statements import Statement, tracked_exit
from trioetcd.wire.support.unentered import Usage


class Reopened(Proxy):
    """A proxy that calls `_reopen`, if that is set, at its first use in a forked child."""

    _reopen: Callable[[], Reopened] | None = None

    def __init__(self, portal: Portal, target: Any) -> None:
        # One assignment replaces both, so no thread mixes the objects of two processes.  It is a
        # plain pair, because each read of a cache uses it.
        self._opened = portal, target

    @property
    def _is_inherited(self) -> bool:
        """Whether the portal and the target are still those of the parent process."""
        portal, _ = self._opened
        return portal.loop.is_foreign

    def _own(self) -> tuple[Portal, Any]:
        """The portal and the target, which are reopened first if necessary."""
        # The same as `_is_inherited`, whose call would add a tenth to a read of a cache.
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
    """The proxy of a cache or of settings, which answer reads from a local copy of the keys."""

    def _property(self, name: str) -> Any:
        """Only `staleness` needs the loop, for Trio's clock."""
        return super()._property(name) if name == "staleness" else self._attribute(name)


class Collection(Mapped, LocalCopy):
    """The proxy of a cache, which also supports `[]`, `in`, `len` and iteration."""

    def __iter__(self) -> Iterator[Any]:
        items: tuple[Any, ...] = self._portal.run(as_async(tuple, self._target))
        return iter(items)


class CopyBlock(Startable[Any]):
    """The context manager of a `LocalCopy`.  Each process that uses the copy enters it once."""

    def __init__(self, usage: Usage, block: Callable[[Any], StartableBlock]) -> None:
        """`block` makes a new block.  It gets the parent's target in a child, and else None."""
        self._usage = usage
        self._new_block = block
        self._block: Block
        self._first: LocalCopy  # the proxy that the program has
        self._latest: LocalCopy  # the value of `_block`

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
        """Enter a new block in this process, unless another thread has, and return its value.

        Entering waits for the network, so it holds no lock.  If threads race, the first one wins.
        """
        if self._block._portal.loop.is_foreign:
            _, inherited = self._latest._opened
            block = self._new_block(inherited)
            copy = block.__enter__()
            limits.leave(block)  # the calling thread is not in this block
            with switch_lock:
                if self._block._portal.loop.is_foreign:
                    self._latest = copy
                    self._block, block = block, self._block
            block.__exit__(None, None, None)  # the parent's, or that of a thread that was too late
        return self._latest

    def start(self) -> Any:
        copy: LocalCopy = self._new_block(None).start()
        copy._reopen = partial(self._start_again, copy)
        return copy

    def _start_again(self, copy: LocalCopy) -> LocalCopy:
        """Like `_reopen`, for a copy from `start`.  One that the parent has stopped stays so."""
        inherited: Stoppable
        _, inherited = copy._opened
        assert inherited._lasting is not None
        if copy._is_inherited and not inherited._lasting.is_stopped:
            own = self._new_block(inherited).start()
            with switch_lock:
                if copy._is_inherited:
                    copy._opened = own._opened
                    return copy
            own.stop()
        return copy


# Held while a client or a proxy switches to the objects of this process.
switch_lock = RLock()


def _after_fork() -> None:
    """A thread of the parent may have held the lock; it does not exist in the child."""
    global switch_lock
    switch_lock = RLock()


forks.after_fork(_after_fork)
