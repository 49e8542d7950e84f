"""Runs Trio tasks for asyncio code, in the thread of its event loop.

If the loop runs inside Trio (trio-asyncio), they are tasks of that Trio.  Otherwise Trio runs as a
guest (`trio.lowlevel.start_guest_run`), which starts with the first task and ends with the last.  A
thread has one Trio but may have many loops, one after the other: the running loop executes Trio's
steps.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from typing import Any, TypeVar

import trio

from trioetcd.client.bridge.interrupts import Undisturbed
from trioetcd.trio_internals import forget_run
from trioetcd.wire.support import portability

T = TypeVar("T")


def in_trio(function: Callable[[], Awaitable[T]], on_loss: Callable[[], object]) -> Answer[T]:
    """Run an async function in a Trio task, called from asyncio.

    If the loop is closed before the task has ended, `on_loss` is called and the task is cancelled
    as soon as another loop of the thread needs Trio.
    """
    answer: Answer[T] = Answer(asyncio.get_running_loop(), on_loss)
    with Undisturbed():
        if not trio.lowlevel.in_trio_run():
            Guest().begin()
        guest = _guest.get()
        if guest is None:
            trio.lowlevel.spawn_system_task(answer.run, function, context=copy_context())
        else:
            guest.run(answer, function)
    return answer


async def in_loop(loop: asyncio.AbstractEventLoop, function: Callable[[], Awaitable[T]]) -> T:
    """Run an async function in an asyncio task, called from Trio."""
    ended = trio.Event()
    tasks: list[asyncio.Future[T]] = []

    async def run() -> T:
        return await function()  # in the task, which also catches what the call itself raises

    def begin() -> None:
        try:
            tasks.append(loop.create_task(run()))
        except Exception as error:  # of the loop's task factory
            tasks.append(loop.create_future())
            tasks[0].set_exception(error)
        tasks[0].add_done_callback(lambda _: ended.set())

    loop.call_soon(begin)
    try:
        await ended.wait()
    except trio.Cancelled:
        if not loop.is_closed():
            loop.call_soon(lambda: tasks[0].cancel())
            with trio.CancelScope(shield=True):
                await ended.wait()
        raise
    return tasks[0].result()


async def in_thread(function: Callable[[], T]) -> T:
    """Like `asyncio.to_thread`, but a cancelled call waits for the function, as Trio's does."""
    running = asyncio.get_running_loop().run_in_executor(None, copy_context().run, function)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.wait([running])
        raise


class Answer(asyncio.Future[T]):
    """A future for the outcome of a Trio task.

    Cancelling it cancels the task; it counts as cancelled only when the task has ended.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, on_loss: Callable[[], object]) -> None:
        super().__init__(loop=loop)
        self.on_loss = on_loss
        self._scope = trio.CancelScope()
        self._cancel_requested = False

    def cancel(self, msg: Any | None = None) -> bool:
        if self.done():
            return False
        self._cancel_requested = True
        with Undisturbed():
            self._scope.cancel()
        return True

    async def run(self, function: Callable[[], Awaitable[T]]) -> None:
        """Run the function, in the Trio task."""
        try:
            with self._scope:
                result = await function()
                self.end(self.set_result, result)
            self.end(super().cancel)
        except trio.Cancelled:
            self.end(self.set_exception, RuntimeError("Trio has ended"))
            raise
        except BaseException as error:
            self.end(self.set_exception, error)

    def end(self, how: Callable[..., object], *arguments: object) -> None:
        """Set the outcome, unless there is one, or the loop is closed."""
        if self.done() or self.get_loop().is_closed():
            return
        if self._cancel_requested:
            super().cancel()
        else:
            how(*arguments)


class Guest:
    """A guest run of Trio in a thread, shared by the asyncio loops of that thread."""

    def __init__(self) -> None:
        self._answers = set[Answer[Any]]()  # of running tasks
        self._is_unneeded = trio.Event()
        self._step: Callable[[], object] | None = None  # Trio's next step
        # Loops that have that step scheduled.
        self._is_scheduled: dict[asyncio.AbstractEventLoop, bool] = {}

    def begin(self) -> None:
        """Start Trio.  Call it in an `Undisturbed` block, so that Trio does not handle Ctrl-C."""
        trio.lowlevel.start_guest_run(
            self._is_unneeded.wait,
            run_sync_soon_threadsafe=self._wake,
            run_sync_soon_not_threadsafe=self._set_next_step,
            done_callback=self._ended,
            host_uses_signal_set_wakeup_fd=True,
        )
        _guest.set(self)
        _running_guests.add(self)

    def run(self, answer: Answer[T], function: Callable[[], Awaitable[T]]) -> None:
        """Start the task of `answer`."""
        self._answers.add(answer)
        trio.lowlevel.spawn_system_task(self._run, answer, function, context=copy_context())
        if answer.get_loop() not in self._is_scheduled:
            self._abandon_closed_loops()
            self._is_scheduled[answer.get_loop()] = False
            self._schedule_step()

    async def _run(self, answer: Answer[T], function: Callable[[], Awaitable[T]]) -> None:
        try:
            await answer.run(function)
        finally:
            self._answers.discard(answer)
            if not self._answers:
                self._is_unneeded.set()

    def _abandon_closed_loops(self) -> None:
        for loop in [loop for loop in self._is_scheduled if loop.is_closed()]:
            del self._is_scheduled[loop]
        for answer in self._answers:
            if answer.get_loop().is_closed():
                answer.on_loss()
                answer.cancel()

    def _ended(self, how: Any) -> None:
        _running_guests.discard(self)
        try:
            how.unwrap()
        except BaseException as error:  # Trio has crashed: fail all waiting tasks
            for answer in self._answers:
                answer.end(answer.set_exception, error)

    # -- Steps

    def _set_next_step(self, step: Callable[[], object]) -> None:
        """Called by Trio after a step, with the next one."""
        self._step = step

    def _wake(self, step: Callable[[], object]) -> None:
        """Trio has something to do again.  Called on the thread in which it waits for events."""
        self._step = step
        self._schedule_step(from_thread=True)

    def _schedule_step(self, *, from_thread: bool = False) -> None:
        """Schedule the next step on all loops: any of them may run next, or never again."""
        for loop, is_scheduled in list(self._is_scheduled.items()):
            if self._step is not None and not is_scheduled:
                self._is_scheduled[loop] = True
                call_soon = loop.call_soon_threadsafe if from_thread else loop.call_soon
                with suppress(RuntimeError):  # the loop is closed
                    call_soon(self._run_step, loop)

    def _run_step(self, loop: asyncio.AbstractEventLoop) -> None:
        with Undisturbed():
            self._is_scheduled[loop] = False
            while self._step is not None:
                step, self._step = self._step, None
                step()
                if self._answers:
                    break  # Trio's last steps run at once, since the loop may be closed next
            self._schedule_step()


_guest = trio.lowlevel.RunVar[Guest | None]("guest", None)
_running_guests = set[
    Guest
]()  # referenced here, or Python would finalize a run whose thread has ended


def _after_fork() -> None:
    """A forked child must not use its parent's Trio, and may start its own."""
    if _running_guests:
        forget_run()


portability.after_fork(_after_fork)
