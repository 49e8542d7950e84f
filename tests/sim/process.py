"""Processes that can be paused while others continue, though all share one Trio run.

A real process is paused by SIGSTOP, by a move of its virtual machine, by a long garbage collection,
or by a call that blocks its event loop, as for a disk.  None of its tasks runs then, but its system
still accepts connections and receives bytes.  When it resumes it finds all of that at once, and its
clock is far ahead.

So everything that would wake one of its tasks, deadlines included, is kept until it resumes.  Tasks
that were woken for the same turn of the event loop still run, as the end of a turn that took so
long.  They see the later time on the clock, and the network uses it when they send.
Source: trio/_core/_run.py (Runner.reschedule, Deadlines.expire, unrolled_run).
"""

import heapq
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from typing import Any
from unittest.mock import patch

import outcome
import trio
from trio._core import _run

from trioetcd.testing.machine import Process

current_process: ContextVar[PausableProcess] = ContextVar("process")
_still: dict[PausableProcess, None] = {}


class PausableProcess(Process):
    """A process that can be paused: the task that enters it, and all that it starts.

    Invariant: while it is in `_still` nothing wakes its tasks.
    """

    def __init__(self, turn_seconds: Callable[[], float] = lambda: 0.0) -> None:
        """`turn_seconds` is asked whenever a task is woken: so long its event loop is busy yet."""
        self._turn_seconds = turn_seconds
        self._until = 0.0  # it is paused until then
        self._behind: float | None = None  # on a thread: how far its clock is behind
        self.has_ended = False
        self._woken: list[trio.lowlevel.Task] = []
        self._overdue: dict[trio.CancelScope, float] = {}

    def enter(self) -> None:
        current_process.set(self)

    def pause(self, seconds: float) -> None:
        """Pause it, or prolong its pause.  A process whose last tasks end is not paused."""
        if self.has_ended or seconds <= 0:
            return
        self._until = max(self._until, trio.current_time()) + seconds
        if self not in _still:
            _still[self] = None
            trio.lowlevel.spawn_system_task(self._wait)

    @property
    def is_paused(self) -> bool:
        return self in _still

    async def resumed(self) -> None:
        """Wait until it is not paused.  Called by tasks of other processes."""
        while self in _still and trio.current_time() < self._until:  # noqa: ASYNC110
            await trio.sleep_until(self._until)

    async def _wait(self) -> None:
        await self.resumed()
        self._go_on()

    def _go_on(self) -> None:
        if self in _still:
            del _still[self]
            runner: Any = _run.GLOBAL_RUN_CONTEXT.runner
            runner.runq.extend(self._woken)
            for scope, deadline in self._overdue.items():
                heapq.heappush(runner.deadlines._heap, (deadline, id(scope), scope))
            self._woken.clear()
            self._overdue.clear()

    def end(self) -> None:
        """Kill it, also during a pause."""
        self.has_ended = True
        self._until = 0.0
        self._go_on()

    # -- Calls that take time

    def block(self, seconds: float) -> None:
        """Called by work that takes so long; on the event loop it pauses the process."""
        if self._behind is None:
            self.pause(seconds)
        else:
            self._behind -= seconds

    def on_thread[T](
        self, seconds: float, function: Callable[..., T], *args: object
    ) -> outcome.Outcome[T]:
        """Run work that a thread began so long ago.  Each blocking call advances its clock."""
        self._behind = seconds
        result = outcome.capture(function, *args)
        self._behind = None
        return result

    def clock(self, now: float) -> float:
        """The time that the process sees."""
        return max(now, self._until) - (self._behind or 0.0)


@contextmanager
def processes() -> Iterator[None]:
    """`with`: make Trio's scheduler respect the pauses of processes."""
    run: Any = _run
    reschedule = run.Runner.reschedule
    expire, prune = run.Deadlines.expire, run.Deadlines._prune

    def wake(runner: Any, task: trio.lowlevel.Task, *value: Any) -> None:
        process = task.context.get(current_process)
        if process is not None and process not in _still and (busy := process._turn_seconds()):
            process.pause(busy)
        reschedule(runner, task, *value)
        if process in _still:
            process._woken.append(runner.runq.pop())

    def pass_deadlines(deadlines: Any, now: float) -> bool:
        if _still:
            _set_aside(deadlines, now)
        return bool(expire(deadlines, now))

    def prune_if_complete(deadlines: Any) -> None:
        """Trio checks its count of deadlines here, which includes those that are set aside."""
        if not any(process._overdue for process in _still):
            prune(deadlines)

    _still.clear()
    with ExitStack() as stack:
        for patched in (
            patch.object(run.Runner, "reschedule", wake),
            patch.object(run.Deadlines, "expire", pass_deadlines),
            patch.object(run.Deadlines, "_prune", prune_if_complete),
        ):
            stack.enter_context(patched)
        yield


def _set_aside(deadlines: Any, now: float) -> None:
    """Set aside the expired deadlines of paused processes."""
    others = []
    while deadlines._heap and deadlines._heap[0][0] <= now:
        entry = deadline, _, scope = heapq.heappop(deadlines._heap)
        process = (
            _process_of(scope._cancel_status) if deadline == scope._registered_deadline else None
        )
        if process not in _still:
            others.append(entry)
        else:
            process._overdue[scope] = deadline
    for entry in others:
        heapq.heappush(deadlines._heap, entry)


def _process_of(status: Any) -> PausableProcess | None:
    """The process of a scope.  Every open scope has a task in it or in an inner one."""
    while not status._tasks:
        status = next(iter(status._children))
    task: trio.lowlevel.Task = next(iter(status._tasks))
    return task.context.get(current_process)
