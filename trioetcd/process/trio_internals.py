"""The only module that uses Trio's private names, for four things that have no public interface.

Each function imports the names that it needs, and only if the program uses its feature.  So with a
release of Trio that has changed them, only that feature fails.

Trio shuffles ready tasks on purpose.  For its own tests and for Hypothesis it can sort them first,
and its generator can be seeded.  Scopes with the same deadline, and tasks that one cancellation
wakes, would still be ordered by memory address; `repeatable` orders them by creation.

freezegun stops Trio's default clock; `keep_clock_running` replaces the clock of a run.

A forked child inherits the thread-local state of its parent's guest run; `forget_run` clears it.

Under gevent Trio needs the original `select`, threads and locks; `bypass_gevent` gives them to it.
Source: trio/_core/_run.py (unrolled_run, Deadlines, CancelStatus, _hypothesis_plugin_setup).
"""

import heapq
import inspect
import random
import sys
import threading
import warnings
from annotationlib import Format
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from itertools import count
from typing import Any

import trio

from trioetcd.process.clocks import SteadyClock
from trioetcd.process.gevent_support import (
    NativeThread,
    is_patched,
    native,
    native_select,
    refuse_eventlet,
)
from trioetcd.wire.support.portability import os_sockets
from trioetcd.wire.support.portability.os_processes import steady_seconds

NEWEST_TESTED = "0.35"  # the minor release of Trio


class UntestedTrio(RuntimeError):
    """The installed Trio lacks a private name that a feature needs."""


@contextmanager
def _needed_to(purpose: str) -> Iterator[None]:
    """`with`, around each use of private names.  Raises UntestedTrio."""
    try:
        yield
    except (ImportError, AttributeError, KeyError, TypeError) as error:
        raise UntestedTrio(
            f"trioetcd cannot {purpose} with Trio {trio.__version__}, whose internals have changed "
            f"({error!r}): upgrade trioetcd, or run `pip install 'trio=={NEWEST_TESTED}.*'`"
        ) from error


def _replace(owner: object, **values: object) -> None:
    """Set attributes.  Raises AttributeError for one that does not exist, and so has no effect."""
    for name, value in values.items():
        getattr(owner, name)
        setattr(owner, name, value)


def keep_clock_running() -> None:
    """In a program that uses freezegun, let a `SteadyClock` continue the run's default clock.

    A failure is only a warning, because most tests of such a program do not freeze the time.
    """
    if "freezegun" not in sys.modules:
        return
    try:
        with _needed_to("keep its timers running under freezegun"):
            from trio._core import _run

            if type(trio.lowlevel.current_clock()) is _run.SystemClock:
                clock = SteadyClock(trio.current_time() - steady_seconds())
                _replace(_run.GLOBAL_RUN_CONTEXT.runner, clock=clock)
    except UntestedTrio as error:
        warnings.warn(str(error), RuntimeWarning, stacklevel=2)


def forget_run() -> None:
    """In a forked child: drop the parent's Trio run, so that this thread can start its own.

    Raises:
        UntestedTrio: the run is still there.
    """
    with _needed_to("open an asyncio client in the forked child of a process that had one"):
        from trio._core import _run

        _run.GLOBAL_RUN_CONTEXT.__dict__.clear()


def bypass_gevent() -> None:
    """Make Trio use what gevent has replaced, if anything.  Call it before each run of Trio.

    Raises:
        RuntimeError: eventlet has patched the process, or the error is UntestedTrio.
    """
    refuse_eventlet()
    if not is_patched():
        return
    with _needed_to("run under gevent"):
        from trio._core import _run, _thread_cache

        io_manager = vars(_run)["TheIOManager"]  # for epoll, kqueue or Windows
        for module in (sys.modules[io_manager.__module__], os_sockets):  # the latter serves ports
            vars(module).update(select=native_select())
        _replace(_thread_cache, Thread=NativeThread, Lock=native("allocate_lock"))
        _use_native_lock_in_tokens()


@cache  # once is enough
def _use_native_lock_in_tokens() -> None:
    """Replace the lock of `TrioToken.run_sync_soon`, which native threads share."""
    from trio._core._entry_queue import EntryQueue

    def init_with_native_lock(queue: EntryQueue) -> None:
        init(queue, lock=native("RLock")())

    init = EntryQueue.__init__
    signature = inspect.signature(init, annotation_format=Format.FORWARDREF)
    signature.bind(None, lock=None)  # fails here, and not inside a run
    _replace(EntryQueue, __init__=init_with_native_lock)


@contextmanager
def repeatable(seed: int) -> Iterator[None]:
    """`with`: `trio.run` does the same for the same seed, if nothing runs on threads.

    Raises:
        UntestedTrio: this release of Trio schedules in another way.
    """
    with ExitStack() as stack:
        with _needed_to("repeat a simulation from its seed"):
            from trio._core import _run

            for patched in _ordered_scheduling(_run):
                stack.enter_context(patched)
            _run._r.seed(seed)
        yield


class _ThreadRandom(threading.local):
    """Trio's scheduler has one generator, from which a blocking client's thread would draw too."""

    def __init__(self) -> None:
        rng = random.Random()
        self.seed, self.shuffle = rng.seed, rng.shuffle
        self.random, self.uniform = rng.random, rng.uniform


def _ordered_scheduling(run: Any) -> Iterator[Any]:
    """Patches that make Trio process tasks, scopes and deadlines in the order of their creation."""
    from unittest.mock import patch  # slow to import, and only simulations need it

    yield patch.object(run, "_r", _ThreadRandom())
    numbers = count()
    status = run.CancelStatus
    make_status = status.__init__

    def ordered_status(status: Any, *args: Any, **more: Any) -> None:
        make_status(status, *args, **more)
        status._children, status._tasks = _Ordered(), _Ordered()

    def add(deadlines: Any, deadline: float, scope: Any) -> None:
        heapq.heappush(deadlines._heap, (deadline, next(numbers), scope))
        deadlines._active += 1

    yield patch.object(run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
    yield patch.object(status, "__init__", ordered_status)
    yield patch.object(status, "children", property(lambda self: tuple(self._children)))
    yield patch.object(status, "tasks", property(lambda self: tuple(self._tasks)))
    yield patch.object(run.Deadlines, "add", add)


class _Ordered(dict[Any, None]):
    """A set that is iterated in the order of insertion."""

    def add(self, member: Any) -> None:
        self[member] = None

    def remove(self, member: Any) -> None:
        del self[member]

    def discard(self, member: Any) -> None:
        self.pop(member, None)
