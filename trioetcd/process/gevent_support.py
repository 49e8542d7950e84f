"""Lets trioetcd work in a process that gevent has monkey-patched, and refuses what cannot work.

gevent turns threads into greenlets and removes `select.epoll` and `select.kqueue`, but Trio blocks
in one of them.  So Trio and its worker threads run on native threads, and greenlets wait for them
through their hub.  gevent is never imported here: a patched process has loaded it.
"""

import select
import sys
from collections import deque
from collections.abc import Callable
from importlib import import_module
from math import inf
from types import SimpleNamespace
from typing import Any

from trioetcd.wire.support.gevent_patches import is_patched as is_patched
from trioetcd.wire.support.gevent_patches import native as native

JOIN_POLL_SECONDS = 0.002


def refuse_eventlet() -> None:
    """Raise RuntimeError if eventlet has replaced what Trio needs."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and any(map(patcher.is_monkey_patched, ("select", "thread"))):
        raise RuntimeError(
            "trioetcd does not support eventlet's monkey patching of `select` and threads: use "
            "gevent or ordinary threads instead"
        )


def refuse_data_directory(data_dir: object) -> None:
    """Raise RuntimeError for a member that would hang, because its disk threads were greenlets."""
    if data_dir is not None and is_patched():
        raise RuntimeError(
            "a member with a data directory needs real threads, which gevent has replaced: "
            "keep its data in memory, or run `trioetcd serve` and connect to it with a client"
        )


def current_greenlet() -> object:
    return sys.modules["gevent"].getcurrent()


def native_select() -> SimpleNamespace:
    """A copy of the module `select`, as it was before the patch."""
    return SimpleNamespace(**vars(select) | sys.modules["gevent.monkey"].saved.get("select", {}))


def import_trio() -> None:
    """Import Trio with the names that gevent has removed: on macOS it needs them at import."""
    if not is_patched() or "trio" in sys.modules:
        return
    original = vars(native_select())
    removed = original.keys() - vars(select).keys()
    vars(select).update({name: original[name] for name in removed})
    try:
        import_module("trio")
    finally:
        for name in removed:
            delattr(select, name)


class NativeThread:
    """A thread of the operating system, with the needed part of `threading.Thread`'s interface."""

    ident = None  # Trio then leaves the thread's name in the operating system alone

    def __init__(self, *, target: Callable[[], object], name: str, **_: object) -> None:
        self.name = name
        self._target = target
        self._is_alive = False

    def start(self) -> None:
        self._is_alive = True
        native("start_new_thread")(self._run, ())

    def _run(self) -> None:
        hub = sys.modules["gevent"].get_hub()  # patched sockets need one in their thread
        try:
            self._target()
        finally:
            hub.destroy()
            self._is_alive = False

    def is_alive(self) -> bool:
        return self._is_alive

    def join(self, timeout: float = inf) -> None:
        """Wait for the thread's end while other greenlets run."""
        while self._is_alive and timeout > 0:
            sys.modules["gevent"].sleep(JOIN_POLL_SECONDS)
            timeout -= JOIN_POLL_SECONDS


class GreenletQueue[T]:
    """A queue that any native thread fills, and that one greenlet reads without blocking others."""

    def __init__(self) -> None:
        self._items = deque[T]()
        self._lock = native("allocate_lock")()
        self._wakeup: Any = None  # the hub's thread-safe watcher, while the greenlet waits

    def put(self, item: T) -> None:
        self._items.append(item)
        with self._lock:
            if self._wakeup is not None:
                self._wakeup.send()

    def get(self) -> T:
        while not self._items:
            self._wait()
        return self._items.popleft()

    def _wait(self) -> None:
        hub = sys.modules["gevent"].get_hub()
        waiter = sys.modules["gevent.hub"].Waiter()
        with hub.loop.async_() as wakeup:
            wakeup.start(waiter.switch, None)
            self._wakeup = wakeup
            try:
                if not self._items:
                    waiter.get()
            finally:
                with self._lock:  # a closed watcher must not be signalled
                    self._wakeup = None
                wakeup.stop()
