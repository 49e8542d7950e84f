"""Makes `os.fork` wait until the library's threads are idle, as grpcio does.

A busy thread may hold the lock of a stream, a module, OpenSSL or the resolver.  Nothing resets such
a lock in a child, which would wait for it forever.  So the library works in *sections*.  A fork
waits for the sections of other threads, and new sections wait for the fork.  Each side announces
itself before it looks for the other, so they cannot miss each other.

The two sides take turns: a fork first lets the sections begin that have waited for an earlier fork.
A burst of forks leaves almost no gap, and would otherwise keep a client from renewing its leases.

A run of Trio is in a section between two of its waits for I/O.  The few threads without Trio, which
look names up or report a callback's error, open sections of their own.

A mutex would not do: sections run the program's log handlers, which have locks of their own, and
may be stuck or fork.  Sections therefore never wait for each other, and every wait is bounded.
"""

import logging  # noqa: F401 - its fork handler takes a lock, so it must be registered before ours
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache

import trio

from trioetcd.wire.support.gevent_patches import native
from trioetcd.wire.support.portability import os_processes

WAIT_SECONDS = 2.0  # after which a section or a fork counts as stuck, and is ignored
POLL_SECONDS = 0.001

# What is under way, with the id of its native thread.
_sections: dict[object, int] = {}
_forks: dict[object, int] = {}
_delayed: dict[object, int] = {}  # sections that a fork has kept from beginning


@contextmanager
def delaying_forks() -> Iterator[None]:
    """Run the block as a section.  It must not await."""
    _register_handlers()
    section = object()
    try:
        _begin(section, native("get_ident")())
        yield
    finally:
        _sections.pop(section, None)


@contextmanager
def delaying_forks_while_busy() -> Iterator[None]:
    """During the block, the current run of Trio is in a section unless it waits for I/O."""
    _register_handlers()
    if (run := _busy_run.get()) is None:
        _busy_run.set(run := _BusyRun())
    try:
        run.blocks += 1
        if run.blocks == 1:
            trio.lowlevel.add_instrument(run)
            run.after_io_wait(0)
        yield
    finally:
        run.blocks -= 1
        if not run.blocks:
            run.before_io_wait(0)
            with suppress(RuntimeError, KeyError):  # an abandoned run is being finalized
                trio.lowlevel.remove_instrument(run)


class _BusyRun(trio.abc.Instrument):
    def __init__(self) -> None:
        self.blocks = 0  # of `delaying_forks_while_busy`
        self._thread = native("get_ident")()

    def after_io_wait(self, timeout: float) -> None:
        _begin(self, self._thread)

    def before_io_wait(self, timeout: float) -> None:
        _sections.pop(self, None)


_busy_run = trio.lowlevel.RunVar[_BusyRun | None]("busy run", None)


def _begin(section: object, thread: int) -> None:
    """Announce a section, and withdraw it for as long as another thread forks.

    Only a thread's sole section waits.  A nested one must not: the fork waits for the outer one.
    """
    _sections[section] = thread
    try:
        while _forks and _of_others(_forks) and [*_sections.copy().values()].count(thread) == 1:
            _delayed[section] = thread
            _sections.pop(section, None)
            _wait_for_others(_forks)
            _sections[section] = thread
    finally:
        _delayed.pop(section, None)


def _of_others(running: dict[object, int]) -> list[object]:
    own = native("get_ident")()
    return [one for one, thread in running.copy().items() if thread != own]


def _wait_for_others(running: dict[object, int]) -> None:
    """Wait for what other threads have under way, and forget whatever is stuck."""
    if not _wait_until(lambda: not _of_others(running)):
        for stuck in _of_others(running):
            running.pop(stuck, None)


def _wait_until(is_done: Callable[[], bool]) -> bool:
    """Return False after WAIT_SECONDS."""
    deadline = os_processes.steady_seconds() + WAIT_SECONDS
    pause = native("allocate_lock")()  # gevent's `time.sleep` would run other greenlets
    pause.acquire()
    while not is_done():
        if os_processes.steady_seconds() >= deadline:
            return False
        pause.acquire(timeout=POLL_SECONDS)
    return True


@cache
def _register_handlers() -> None:
    """At the first use, and not at the import, because the latest handler runs first.

    Other handlers, such as loguru's, take locks that a section may need in order to end.
    """
    os_processes.around_fork(_before_fork, _in_parent)


def _before_fork() -> None:
    thread = native("get_ident")()
    _wait_for_others(_delayed)
    _forks[thread] = thread
    _wait_for_others(_sections)


def _in_parent() -> None:
    _forks.pop(native("get_ident")(), None)


def _in_child() -> None:
    _forks.clear()
    _sections.clear()
    _delayed.clear()


os_processes.after_fork(_in_child)
