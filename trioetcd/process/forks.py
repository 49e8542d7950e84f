"""Notices that the process is a forked child, also if Python's fork handlers have not run.

Servers such as uWSGI fork from C.  So whatever belongs to one process keeps its `ProcessFlag`,
and looks at it before each use.  State without such an owner is reset by a handler, which runs at
the fork if Python knows of it, and otherwise when the child first uses the library.
"""

import os
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Protocol

import trio

from trioetcd.process.gevent_support import native
from trioetcd.wire.support.portability import os_processes

MAX_IDLE_THREADS = 100  # that the parent may have left in Trio's cache
THREAD_START_SECONDS = 0.02  # after which such a thread counts as the parent's


class ProcessFlag(Protocol):
    """`flag[0]` is 1 in the process that made the flag, and 0 in its children.

    On Linux it is a byte of memory, since `os.getpid` can cost ten times as much as a cached read.
    """

    def __getitem__(self, index: int, /) -> int: ...
    def __setitem__(self, index: int, value: int, /) -> None: ...


class _ProcessID:
    """The flag on other systems."""

    def __getitem__(self, _: int) -> int:
        return self._pid == os.getpid()

    def __setitem__(self, _: int, value: int) -> None:
        self._pid = os.getpid() if value else None


def _new_flag() -> ProcessFlag:
    flag: ProcessFlag = _ProcessID()
    with suppress(OSError):
        flag = os_processes.memory_wiped_on_fork()
    flag[0] = 1
    return flag


def after_fork(handler: Callable[[], object]) -> None:
    """Call `handler` in each child, before `process_flag` returns there."""
    _handlers.append(handler)


def process_flag() -> ProcessFlag:
    """The flag of this process.  Call it before you use or add to state that a handler resets."""
    if not _flag[0]:
        _become_child(_use_up_idle_threads)
    return _flag


def _become_child(*further_handlers: Callable[[], object]) -> None:
    global _flag
    # No lock of the parent will do, because one of its threads may have held it at the fork.
    # `setdefault` is atomic, so threads that get here together all use the first one's pair.
    candidate = native("RLock")(), deque([*further_handlers, *_handlers])
    lock, pending = _first_uses.setdefault(os.getpid(), candidate)
    with lock:  # a handler may get here again, through the program's code
        while pending:
            pending.popleft()()
        if not _flag[0]:
            _flag = _new_flag()


def _use_up_idle_threads() -> None:
    """Trio would give work, such as a DNS lookup, to worker threads that only the parent has.

    Its own fork handler has not run.  But it forgets each thread that never finishes its work.
    """
    for _ in range(MAX_IDLE_THREADS):
        has_run = native("allocate_lock")()
        has_run.acquire()
        trio.lowlevel.start_thread_soon(has_run.release, lambda _: None)
        if has_run.acquire(timeout=THREAD_START_SECONDS):
            return


def _after_pythons_fork() -> None:
    _flag[0] = 0
    _first_uses.clear()
    _become_child()


_flag = _new_flag()
_handlers: list[Callable[[], object]] = []
# By process id: a lock, and the handlers that have not run yet.
_first_uses: dict[int, tuple[AbstractContextManager[object], deque[Callable[[], object]]]] = {}
os_processes.after_fork(_after_pythons_fork)
