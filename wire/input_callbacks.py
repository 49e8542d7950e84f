"""Callbacks for input, which a member's process runs without a pass of Trio's loop.

To wake a task, and to let it wait again, takes Trio two dozen calls of Python and a system call.
That is a tenth of all that a member does for a lone write.  So a process that is a member and
nothing else may take a shortcut: where Trio waits for input, the callbacks are called, and the wait
goes on until Trio has something to do.

Trio has no public way to do this.  `_Shortcut` has all that is private to Trio, and is used only
with the releases in CHECKED_RELEASES, on Linux.  Otherwise the callbacks run in their tasks.
Source: Trio _core/_io_epoll.py (get_events), _core/_run.py (unrolled_run).
"""

from __future__ import annotations

import select
import sys
from collections.abc import Callable
from typing import Any

import trio

CHECKED_RELEASES = tuple(f"0.{minor}." for minor in range(29, 36))  # of Trio
LONGEST_WAIT = 86400.0  # seconds; Trio's value
MOST_FOLLOWING = 8  # functions after one callback; each may take a system call

_shortcut: trio.lowlevel.RunVar[_Shortcut | None] = trio.lowlevel.RunVar("shortcut", None)


async def call_on_input(descriptor: int, callback: Callable[[], object]) -> None:
    """Call `callback` again and again while `descriptor` has input, until cancelled.

    Other tasks have a turn between two calls.  None of them may wait for this descriptor.

    Raises:
        BaseException: `callback` has raised it.
    """
    shortcut = _shortcut.get()
    if shortcut is not None:
        await shortcut.serve(descriptor, callback)
    while True:
        await trio.lowlevel.wait_readable(descriptor)
        callback()


def take_shortcut() -> None:
    """Spare the passes of the loop from now on, if this Trio allows it.

    Only for a run of Trio that is the caller's own: instruments do not see the callbacks, and
    `wait_all_tasks_blocked` may never return while there is input.
    """
    if sys.platform == "linux" and trio.__version__.startswith(CHECKED_RELEASES):
        _shortcut.set(_Shortcut())


def has_shortcut() -> bool:
    return _shortcut.get() is not None


def after_input() -> Callable[[Callable[[], object]], bool]:
    """Return a function that has another one called when the present callback is done.

    It returns False instead outside of the shortcut's callbacks, and after MOST_FOLLOWING others.
    """
    shortcut = _shortcut.get()
    return _never if shortcut is None else shortcut.follow_with


def _never(_: object) -> bool:
    return False


class _Reader:
    """A task in `call_on_input`."""

    __slots__ = ("callback", "error", "task")

    def __init__(self, callback: Callable[[], object]) -> None:
        self.task = trio.lowlevel.current_task()
        self.callback = callback
        self.error: BaseException | None = None


class _Shortcut:
    """Stands in for the epoll object of a run of Trio.

    Invariant: the descriptors of `_readers` are in that epoll, and no task of Trio waits for them.
    """

    def __init__(self) -> None:
        self._context: Any = trio._core._run.GLOBAL_RUN_CONTEXT
        runner: Any = self._context.runner
        self._runnable = runner.runq
        self._next_deadline = runner.deadlines.next_deadline
        self._now = trio.lowlevel.current_clock().current_time
        self._readers: dict[int, _Reader] = {}
        self._following: list[Callable[[], object]] | None = None  # a list during a callback
        epoll = runner.io_manager._epoll
        self._poll, self.close = epoll.poll, epoll.close
        self.register, self.modify, self.unregister = epoll.register, epoll.modify, epoll.unregister
        runner.io_manager._epoll = self

    async def serve(self, descriptor: int, callback: Callable[[], object]) -> None:
        """Do as `call_on_input`."""
        self.register(descriptor, select.EPOLLIN)
        reader = self._readers[descriptor] = _Reader(callback)

        def abort(_: object) -> trio.lowlevel.Abort:
            self._remove(descriptor)
            return trio.lowlevel.Abort.SUCCEEDED

        try:
            await trio.lowlevel.wait_task_rescheduled(abort)
        finally:
            if reader.error is not None:  # it may have come after the cancellation
                raise reader.error

    def follow_with(self, function: Callable[[], object]) -> bool:
        """See `after_input`."""
        if self._following is None or len(self._following) > MOST_FOLLOWING:
            return False
        self._following.append(function)
        return True

    def _remove(self, descriptor: int) -> None:
        del self._readers[descriptor]
        self.unregister(descriptor)

    def poll(self, timeout: float, most: int) -> list[tuple[int, int]]:
        """Call callbacks until Trio has something to do; return the events that are Trio's.

        An event may be out of date by then, as in Trio's guest mode; Trio ignores such events.
        """
        readers, context = self._readers, self._context
        left: list[tuple[int, int]] = []
        while True:
            events = self._poll(timeout, most + len(readers))
            for event in events:
                reader = readers.get(event[0])
                if reader is None:
                    left.append(event)
                    continue
                context.task = reader.task  # as if it took a step
                functions = self._following = [reader.callback]
                for function in functions:
                    try:
                        function()
                    except BaseException as error:
                        self._fail(event[0], reader, error)
                self._following = None
                del context.task
            if left or not events or self._runnable:
                return left
            timeout = min(self._next_deadline() - self._now(), LONGEST_WAIT)
            if timeout <= 0:
                return left

    def _fail(self, descriptor: int, reader: _Reader, error: BaseException) -> None:
        reader.error = error
        if descriptor in self._readers:
            self._remove(descriptor)
            trio.lowlevel.reschedule(reader.task)
