"""Keeps `os.fork` from copying a lock that one of the library's threads holds.

A thread that writes a log line holds the lock of the stream's buffer, one that imports holds the
module's lock, and one that looks a name up holds locks of the C library.  Nothing resets these in a
child, which would wait for them forever.  So such code runs in a *section*.  A fork waits for the
sections of other threads, and new sections wait for the fork.  Each side announces itself before it
looks for the other, so they cannot miss each other.

A mutex would not do: sections run the program's log handlers, which have locks of their own, and
may be stuck or fork.  Sections therefore never wait for each other, and every wait is bounded.

A log line is a section too, but no function of ours is wrapped around it, because handlers such as
the bridge to loguru take the caller of `logging` for the record's origin.  A filter announces the
line instead, and the fork sees on the thread's stack when the line has ended.

Fork handlers that were registered after ours run before it, and may take locks, as loguru's does.
A thread that waits for such a lock cannot finish before the fork.  So the fork does not wait for
a thread that is itself waiting for a lock.
"""

from __future__ import annotations

import logging  # its fork handler takes a lock, and runs after those that are registered later
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from trioetcd.wire.support import stacks
from trioetcd.wire.support.gevent_patches import native
from trioetcd.wire.support.portability import os_processes

WAIT_SECONDS = 2.0  # after which a section or a fork counts as stuck, and is ignored
LOCK_SECONDS = 0.05  # after which a thread that is acquiring a lock counts as waiting for it
POLL_SECONDS = 0.001

# What is under way, with the id of its native thread.
_sections: dict[object, int] = {}
_forks: dict[object, int] = {}
_logging_threads: set[int] = set()  # that have begun a line of ours, which may have ended since


@contextmanager
def delaying_forks() -> Iterator[None]:
    """Run the block as a section.  It must not await."""
    section, thread = object(), native("get_ident")()
    try:
        _sections[section] = thread
        while _must_wait(thread):
            _sections.pop(section, None)
            _wait_for_forks()
            _sections[section] = thread
        yield
    finally:
        _sections.pop(section, None)


def guarded_logger(name: str) -> logging.Logger:
    """The logger with this name, whose lines are sections from now on."""
    logger = logging.getLogger(name)
    logger.addFilter(_begin_line)
    return logger


def _begin_line(_: logging.LogRecord) -> bool:
    thread = native("get_ident")()
    _logging_threads.add(thread)
    while _must_wait(thread):
        _logging_threads.discard(thread)
        _wait_for_forks()
        _logging_threads.add(thread)
    return True


def _must_wait(thread: int) -> bool:
    """Whether the section that has just been announced has to let a fork go first.

    A nested section does not, because the fork waits for the outer one.
    """
    if not _of_other_threads(_forks):
        return False
    lines = _lines(stacks.stack_of(sys._getframe())) if thread in _logging_threads else []
    return len(lines) + [*_sections.copy().values()].count(thread) <= 1


def _lines(stack: list[FrameType]) -> list[FrameType]:
    """A frame for each log line that is under way.  It calls the filters, and then the handlers."""
    return [frame for frame in stack if frame.f_code.co_qualname == "Logger.handle"]


def _of_other_threads(running: dict[object, int]) -> list[object]:
    own = native("get_ident")()
    return [one for one, thread in running.copy().items() if thread != own]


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


def _wait_for_forks() -> None:
    forks = _of_other_threads(_forks)
    if not _wait_until(lambda: not any(fork in _forks for fork in forks)):
        for fork in forks:
            _forks.pop(fork, None)


class _BusyThreads:
    """The other threads that are in a section, as one fork sees them."""

    def __init__(self) -> None:
        self.threads = {*_sections.copy().values(), *_logging_threads.copy()}
        self.threads.discard(native("get_ident")())
        found = stacks.of_threads() if self.threads else {}
        # Later lines are the program's own, since ours wait for the fork.
        self._lines = {line for thread in self.threads for line in _lines(found.get(thread, []))}
        self._acquiring_since: dict[tuple[FrameType, int], float] = {}  # by frame and instruction

    def have_finished(self) -> bool:
        """Look again.  Threads that wait for a lock do not count, but stay under observation."""
        found = stacks.of_threads() if self.threads else {}
        busy = {thread: found.get(thread, []) for thread in self.threads}
        busy = {thread: stack for thread, stack in busy.items() if self._is_busy(thread, stack)}
        self.threads = set(busy)
        now = os_processes.steady_seconds()
        places = [(stack[0], stack[0].f_lasti) for stack in busy.values() if stack]
        self._acquiring_since = {
            place: self._acquiring_since.get(place, now)
            for place in places
            if stacks.acquires_lock(*place)
        }
        return len(busy) == sum(now - at >= LOCK_SECONDS for at in self._acquiring_since.values())

    def _is_busy(self, thread: int, stack: list[FrameType]) -> bool:
        is_logging = thread in _logging_threads and not self._lines.isdisjoint(stack)
        return is_logging or thread in _sections.copy().values()


def _wait_for_sections() -> None:
    busy = _BusyThreads()
    if not _wait_until(busy.have_finished):
        _logging_threads.difference_update(busy.threads)
        for section, thread in _sections.copy().items():
            if thread in busy.threads:
                _sections.pop(section, None)


def _before_fork() -> None:
    _forks[object()] = native("get_ident")()
    try:
        _wait_for_sections()
    except BaseException as error:  # from a signal handler; Python would ignore it here
        caller = sys._getframe().f_back
        if caller is None or sys.getprofile() is not None:
            raise
        _raise_after_fork(error, caller)
        _wait_for_sections()


def _raise_after_fork(error: BaseException, caller: FrameType) -> None:
    """Raise the error in the parent once `caller` has moved on, as if the signal had come then.

    A profile function is Python's only way to raise in code that has yet to run.
    """
    parent, position = os.getpid(), caller.f_lasti

    def on_event(*_: object) -> None:
        if caller.f_lasti != position:
            sys.setprofile(None)
            if os.getpid() == parent:
                raise error

    sys.setprofile(on_event)


def _in_parent() -> None:
    for fork, thread in _forks.copy().items():
        if thread == native("get_ident")():
            _forks.pop(fork, None)


def _in_child() -> None:
    _forks.clear()
    _sections.clear()
    _logging_threads.clear()


os_processes.around_fork(_before_fork, _in_parent)
os_processes.after_fork(_in_child)
