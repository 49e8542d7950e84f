"""Interface for blocking work, and its implementations with threads.

A seed cannot replay what threads do to the schedule. So blocking work (an fsync, a database commit,
a password hash) goes through an `Executor` that is passed in: real threads in a server,
`InlineExecutor` in the simulator.
"""

import queue
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Protocol

import outcome
import trio


class Executor(Protocol):
    """Runs functions that block."""

    async def run[T](self, function: Callable[..., T], *args: object) -> T:
        """Return what `function(*args)` returns, computed without blocking the event loop.

        A cancelled caller waits until the function has finished: it cannot be stopped half way, and
        it uses what belongs to its caller.
        """
        ...


class StillRunning(Exception):
    """A function has not returned in time.  The caller must await `finish()` for its result."""

    def __init__(self, finish: Callable[[], Awaitable[Any]]) -> None:
        self.finish = finish


class TimedExecutor(Executor, Protocol):
    """An executor for which the event loop can also wait, which costs much less than `run`."""

    def run_within[T](self, seconds: float, function: Callable[[], T]) -> T:
        """Return what `function()` returns, and block the event loop for at most `seconds`.

        Raises:
            StillRunning: the function continues on the executor's thread.
        """
        ...


class InlineExecutor:
    """Runs the function at once on the event loop, for the simulator, which has no threads."""

    async def run[T](self, function: Callable[..., T], *args: object) -> T:
        await trio.lowlevel.checkpoint()
        return function(*args)

    def run_within[T](self, seconds: float, function: Callable[[], T]) -> T:
        return function()


class ThreadExecutor:
    """Trio's thread cache, with at most `threads` at once."""

    def __init__(self, threads: int) -> None:
        self._limiter = trio.CapacityLimiter(threads)

    async def run[T](self, function: Callable[..., T], *args: object) -> T:
        return await trio.to_thread.run_sync(function, *args, limiter=self._limiter)


class AbandoningExecutor:
    """Like `ThreadExecutor`, for calls that may never return, such as those to a dead file server.

    Unlike with other executors, a cancelled caller does not wait.  Its thread continues, counts
    against `threads` until it has finished, and does not keep the process from exiting.
    """

    def __init__(self, threads: int) -> None:
        self._limiter = trio.CapacityLimiter(threads)

    async def run[T](self, function: Callable[..., T], *args: object) -> T:
        return await trio.to_thread.run_sync(
            function, *args, limiter=self._limiter, abandon_on_cancel=True
        )


LEAVE_SECONDS = 5.0


class DedicatedThread:
    """One thread, fed by a queue; results come in the order of the calls.

    A call takes about half as long as with `ThreadExecutor`, because no thread has to be found. Use
    it with `async with`. Its end waits for queued functions, but for LEAVE_SECONDS at most, as a
    disk may never answer.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None

    async def __aenter__(self) -> DedicatedThread:
        self._token = trio.lowlevel.current_trio_token()
        self._thread = threading.Thread(target=self._work, name=self._name, daemon=True)
        self._thread.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        ended = trio.Event()
        self._jobs.put(lambda: self._call_in_trio(ended.set))
        self._jobs.put(None)
        with trio.move_on_after(LEAVE_SECONDS, shield=True):
            await ended.wait()
            assert self._thread is not None
            self._thread.join()  # its queue is empty

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()

    def _call_in_trio(self, function: Callable[..., object], *args: object) -> None:
        with suppress(trio.RunFinishedError):  # the disk has answered after the end of the run
            self._token.run_sync_soon(function, *args)

    async def run[T](self, function: Callable[..., T], *args: object) -> T:
        task = trio.lowlevel.current_task()

        def job() -> None:
            result = outcome.capture(function, *args)
            self._call_in_trio(trio.lowlevel.reschedule, task, outcome.Value(result))

        await trio.lowlevel.checkpoint_if_cancelled()
        self._jobs.put(job)
        result: outcome.Outcome[T] = await trio.lowlevel.wait_task_rescheduled(_cannot_abort)
        return result.unwrap()

    def run_within[T](self, seconds: float, function: Callable[[], T]) -> T:
        """See `TimedExecutor`."""
        results: queue.SimpleQueue[outcome.Outcome[T]] = queue.SimpleQueue()
        self._jobs.put(lambda: results.put(outcome.capture(function)))
        try:
            result = results.get(timeout=seconds)
        except queue.Empty:
            # Jobs run in order, so the next job finds the result.
            raise StillRunning(lambda: self.run(lambda: results.get().unwrap())) from None
        return result.unwrap()


def _cannot_abort(_: object) -> trio.lowlevel.Abort:
    return trio.lowlevel.Abort.FAILED
