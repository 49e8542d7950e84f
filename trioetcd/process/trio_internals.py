"""The only module that uses Trio's private names, for four things that have no public interface.

Trio shuffles ready tasks on purpose.  For its own tests and for Hypothesis it can sort them first,
and its generator can be seeded.  Scopes with the same deadline, and tasks that one cancellation
wakes, would still be ordered by memory address; `repeatable` orders them by creation.

freezegun stops Trio's default clock; `keep_clock_running` replaces the clock of a run.

A forked child inherits the thread-local state of its parent's guest run; `forget_run` clears it.

Under gevent Trio needs the original `select`, threads and locks; `bypass_gevent` gives them to it.
Source: trio/_core/_run.py (unrolled_run, Deadlines, CancelStatus, _hypothesis_plugin_setup).
"""

from __future__ import annotations

import heapq
import random
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from typing import Any

import trio
from trio._core import _run, _thread_cache
from trio._core._entry_queue import EntryQueue

from trioetcd.process.gevent_support import (
    NativeThread,
    is_patched,
    native,
    native_select,
    refuse_eventlet,
)
from trioetcd.wire.support import portability
from trioetcd.wire.support.portability import steady_seconds

_init_entry_queue = EntryQueue.__init__


class SteadyClock(trio.abc.Clock):
    """A clock for Trio that freezegun neither stops nor moves."""

    def __init__(self, offset: float = 0.0) -> None:
        self._offset = offset

    def start_clock(self) -> None:
        """The system's clock is already running."""

    def current_time(self) -> float:
        return steady_seconds() + self._offset

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - self.current_time()


def keep_clock_running() -> None:
    """In a program that uses freezegun, let a `SteadyClock` continue the run's default clock."""
    if "freezegun" in sys.modules and type(trio.lowlevel.current_clock()) is _run.SystemClock:
        _run.GLOBAL_RUN_CONTEXT.runner.clock = SteadyClock(trio.current_time() - steady_seconds())


def forget_run() -> None:
    """In a forked child: drop the parent's Trio run, so that this thread can start its own."""
    _run.GLOBAL_RUN_CONTEXT.__dict__.clear()


def bypass_gevent() -> None:
    """Make Trio use what gevent has replaced, if anything.  Call it before each run of Trio.

    Raises:
        RuntimeError: eventlet has patched the process.
    """
    refuse_eventlet()
    if not is_patched():
        return
    io_manager = vars(_run)["TheIOManager"]  # for epoll, kqueue or Windows
    for module in (sys.modules[io_manager.__module__], portability):  # the latter serves ports
        vars(module).update(select=native_select())
    vars(_thread_cache).update(Thread=NativeThread, Lock=native("allocate_lock"))
    EntryQueue.__init__ = _init_with_native_lock  # type: ignore[method-assign, assignment]


def _init_with_native_lock(queue: EntryQueue) -> None:
    """Replace the lock of `TrioToken.run_sync_soon`, which native threads share."""
    _init_entry_queue(queue, lock=native("RLock")())


@contextmanager
def repeatable(seed: int) -> Iterator[None]:
    """`with`: `trio.run` does the same for the same seed, if nothing runs on threads.

    Raises:
        RuntimeError: this release of Trio schedules in another way.
    """
    run: Any = _run
    with ExitStack() as stack:
        try:
            for patched in _ordered_scheduling(run):
                stack.enter_context(patched)
        except AttributeError as error:
            raise RuntimeError(f"a seed cannot repeat a run of Trio {trio.__version__}") from error
        run._r.seed(seed)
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
