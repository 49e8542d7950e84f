"""Runs an asyncio program inside a simulation: a Trio task steps its loop, on Trio's clock."""

import asyncio
import selectors
import sys
from collections.abc import Awaitable, Callable, Coroutine
from itertools import count
from math import inf
from typing import Any

import sniffio
import trio

from trioetcd import aio
from trioetcd.client.bridge.guest import in_loop
from trioetcd.wire.support.tasks import outer_nursery

POLL_SECONDS = 1.0  # between looks at sockets where Trio cannot wait for the selector: Windows


async def run_in_asyncio[T](program: Callable[[Any], Awaitable[T]], cluster: object) -> T:
    """From Trio: await `program` in an asyncio task, with an asyncio proxy of the cluster."""
    proxy = aio.proxy_of_async_methods(cluster)
    loop = _SteppedLoop()
    _hash_by_creation(loop)
    try:
        async with outer_nursery() as nursery:
            nursery.start_soon(loop.run_in_trio)
            try:
                return await in_loop(loop, lambda: program(proxy))
            finally:
                with trio.CancelScope(shield=True):
                    await in_loop(loop, _cancel_other_tasks)
    finally:
        loop.close()


async def _cancel_other_tasks() -> None:
    """What `asyncio.run` does after its program."""
    others = sorted(asyncio.all_tasks() - {asyncio.current_task()}, key=hash)
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()


class _Selector(selectors.DefaultSelector):
    """A selector that never waits, and records for how long the loop wanted to."""

    def __init__(self, on_select: Callable[[], None]) -> None:
        super().__init__()
        self.idle_seconds = 0.0
        self._on_select = on_select

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        events = super().select(0)
        self.idle_seconds = 0.0 if events else inf if timeout is None else timeout
        self._on_select()
        return events


class _SteppedLoop(asyncio.SelectorEventLoop):
    """An event loop that runs one iteration at a time, and leaves the waiting to Trio."""

    def __init__(self) -> None:
        self._polled = _Selector(self._begin_iteration)
        self._idle = trio.CancelScope()  # cancelled when there is a new callback or timer
        self._trio_clock = trio.lowlevel.current_clock()
        super().__init__(self._polled)
        # After simulated months a nanosecond is lost in rounding, and timers would never be due.
        self._clock_resolution = 1e-6

    def time(self) -> float:
        return self._trio_clock.current_time()

    def call_soon(self, *arguments: Any, **named: Any) -> asyncio.Handle:  # type: ignore[override]
        self._idle.cancel()
        return super().call_soon(*arguments, **named)

    def call_at(self, *arguments: Any, **named: Any) -> asyncio.TimerHandle:  # type: ignore[override]
        self._idle.cancel()
        return super().call_at(*arguments, **named)

    def _begin_iteration(self) -> None:
        self.stop()  # after this iteration
        _tell_trio_asyncio(self)  # not earlier: `run_forever` refuses a loop that runs

    async def run_in_trio(self) -> None:
        while True:
            self._idle = trio.CancelScope()
            library, sniffio.thread_local.name = sniffio.thread_local.name, "asyncio"
            try:
                self.run_forever()
            except SystemExit:
                continue  # the task that raised it has it as its result
            finally:
                sniffio.thread_local.name = library
                _tell_trio_asyncio(None)
            self._idle.deadline = self.time() + self._polled.idle_seconds
            with self._idle:
                if hasattr(self._polled, "fileno"):  # threads wake the loop through a socket
                    await trio.lowlevel.wait_readable(self._polled.fileno())
                else:
                    await trio.sleep(POLL_SECONDS)


def _tell_trio_asyncio(running: asyncio.AbstractEventLoop | None) -> None:
    """Once it is imported, `trio_asyncio` answers `asyncio.get_running_loop` in Trio's tasks."""
    if trio_asyncio := sys.modules.get("trio_asyncio"):
        trio_asyncio.current_loop.set(running)


def _hash_by_creation(loop: Any) -> None:
    """Make sets of tasks and futures iterate in the same order in every run.

    `TaskGroup`, `wait` and `as_completed` keep such sets, which are otherwise ordered by address.
    """
    numbers = count()

    class Numbered:
        _number: int | None = None

        def __hash__(self) -> int:
            if self._number is None:  # `Task.__init__` already adds the task to a set
                self._number = next(numbers)
            return self._number

    class Task(Numbered, asyncio.Task[Any]): ...

    class Future(Numbered, asyncio.Future[Any]): ...

    def create_task(_: object, coroutine: Coroutine[Any, Any, Any], **options: Any) -> Task:
        return Task(coroutine, loop=loop, **options)

    loop.set_task_factory(create_task)
    loop.create_future = lambda: Future(loop=loop)
