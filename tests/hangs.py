"""A pytest plugin that shows where a test hangs, and ends a test that its timeout cannot end.

Shortly before a test's timeout, a thread prints the stacks of all threads, Trio tasks and asyncio
tasks. It has to come first, because pytest-timeout's exception unwinds those stacks.

That exception does not end every test: a supervisor may restart the task that gets it, and a
cleanup may hang too. The thread then prints the stacks again, and ends the process. It writes to
the real standard error, because pytest shows captured output only for tests that end.
"""

import _thread
import asyncio
import gc
import os
import sys
import threading
import traceback
from collections.abc import Iterator
from types import FrameType

import pytest
import pytest_timeout
import trio

# Both are fractions of the test's timeout.
REPORT_AFTER = 0.9
EXIT_AFTER = 1.2
MIN_CLEANUP_SECONDS = 10  # between the two, for tests with a short timeout

_STDERR = pytest.StashKey[int]()  # a file descriptor
_RUNNING = pytest.StashKey[_thread.LockType]()  # held until the test's teardown has ended


def pytest_configure(config):
    config.stash[_STDERR] = stderr = os.dup(2)
    config.add_cleanup(lambda: os.close(stderr))


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item, settings):
    item.stash[_RUNNING] = running = _thread.allocate_lock()
    running.acquire()
    # `threading` does not list such a thread, so tests that look for leaked threads ignore it.
    _thread.start_new_thread(_watch, (item, running, settings.timeout))
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    try:
        return (yield)
    finally:
        if running := item.stash.get(_RUNNING, None):
            running.release()


def _watch(item: pytest.Item, running: _thread.LockType, timeout: float) -> None:
    def still_runs_after(seconds: float) -> bool:
        return not running.acquire(timeout=seconds) and not pytest_timeout.is_debugging()

    if not still_runs_after(timeout * REPORT_AFTER):
        return
    _report(item, f"is about to reach its timeout of {timeout:g} seconds")
    if still_runs_after(max(timeout * (EXIT_AFTER - REPORT_AFTER), MIN_CLEANUP_SECONDS)):
        try:
            _report(item, "has outlasted its timeout, so its process exits")
        finally:
            os._exit(1)


def _report(item: pytest.Item, event: str) -> None:
    text = f"\n== {item.nodeid} {event}\n"
    for title, frames in _stacks():
        text += f"-- {title}\n" + "".join(traceback.StackSummary.extract(frames).format())
    with open(item.config.stash[_STDERR], "wb", closefd=False) as stderr:
        stderr.write(text.encode("utf-8", "replace"))


def _stacks() -> Iterator[tuple[str, list[tuple[FrameType, int]]]]:
    """Yield a title and the frames, outermost first, of each other thread and unfinished task."""
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    for ident, frame in sys._current_frames().items():
        if ident != _thread.get_ident():
            yield f"Thread {names.get(ident, ident)}", list(traceback.walk_stack(frame))[::-1]
    # Only the garbage collector knows the tasks of all event loops in all threads.
    gc.unfreeze()
    for task in gc.get_objects():
        if type(task) is trio.lowlevel.Task and getattr(task.coro, "cr_frame", None):
            yield f"Trio task {task.name}", list(task.iter_await_frames())
        elif issubclass(type(task), asyncio.Task) and not task.done():
            yield f"asyncio task {task.get_name()}", list(_await_frames(task.get_coro()))


def _await_frames(coroutine) -> Iterator[tuple[FrameType, int]]:
    """asyncio's own `Task.get_stack` has only the outermost frame."""
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame, frame.f_lineno
        coroutine = coroutine.cr_await
