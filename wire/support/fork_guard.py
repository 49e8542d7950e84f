"""Keeps `os.fork` from copying a lock that one of the library's threads holds.

A thread that writes a log line holds the lock of the stream's buffer, and one that imports holds
the module's lock.  Python resets neither in a child, which would wait for them forever.  So such
code runs in a *section*.  A fork waits for the sections of other threads, and new sections wait for
the fork.  Each side announces itself before it looks for the other, so they cannot miss each other.

A mutex would not do: sections run the program's log handlers, which have locks of their own, and
may be stuck or fork.  Sections therefore never wait for each other, and every wait is bounded.
"""

from __future__ import annotations

import logging  # its fork handler takes a lock, and runs after those that are registered later
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from trioetcd.wire.support import portability
from trioetcd.wire.support.gevent_patches import native

WAIT_SECONDS = 2.0  # after which a section or a fork counts as stuck, and is ignored
POLL_SECONDS = 0.001

# What is under way, with the id of its native thread.
_sections: dict[object, int] = {}
_forks: dict[object, int] = {}


@contextmanager
def delaying_forks() -> Iterator[None]:
    """Run the block as a section.  It must not await."""
    section, thread = object(), native("get_ident")()
    is_nested = thread in _sections.copy().values()  # a fork waits for the outer section
    try:
        _sections[section] = thread
        while not is_nested and _of_other_threads(_forks):
            _sections.pop(section, None)
            _wait_for(_forks)
            _sections[section] = thread
        yield
    finally:
        _sections.pop(section, None)


def guarded_logger(name: str) -> logging.Logger:
    """The logger with this name, which from now on calls its handlers in a section."""
    logger = logging.getLogger(name)

    def handle(record: logging.LogRecord) -> None:
        with delaying_forks():
            type(logger).handle(logger, record)

    logger.handle = handle  # type: ignore[method-assign]
    return logger


def _of_other_threads(running: dict[object, int]) -> list[object]:
    own = native("get_ident")()
    return [one for one, thread in running.copy().items() if thread != own]


def _wait_for(running: dict[object, int]) -> None:
    deadline = portability.steady_seconds() + WAIT_SECONDS
    pause = native("allocate_lock")()  # gevent's `time.sleep` would run other greenlets
    pause.acquire()
    for one in _of_other_threads(running):
        while one in running and portability.steady_seconds() < deadline:
            pause.acquire(timeout=POLL_SECONDS)
        if one in running and portability.steady_seconds() >= deadline:
            running.pop(one, None)


def _before_fork() -> None:
    _forks[object()] = native("get_ident")()
    try:
        _wait_for(_sections)
    except BaseException as error:  # from a signal handler; Python would ignore it here
        caller = sys._getframe().f_back
        if caller is None or sys.getprofile() is not None:
            raise
        _raise_after_fork(error, caller)
        _wait_for(_sections)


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


portability.around_fork(_before_fork, _in_parent)
portability.after_fork(_in_child)
