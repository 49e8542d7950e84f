"""Calls the functions of scheduled jobs and queue workers for the asyncio client."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import trio

from trioetcd.client.background.caller import JobCaller, JobFunction, OrdinaryErrors
from trioetcd.client.background.work import CutOff, Work
from trioetcd.client.bridge.guest import in_loop, is_paused

CLOSE_SECONDS = 1.0  # in which a program that has cancelled all tasks also closes its client


class AsyncioCaller(JobCaller):
    """Runs an async function in a task of the loop that has started the work."""

    work: Work

    def __init__(self, function: JobFunction, wrap: Callable[[Any], Any]) -> None:
        """`wrap` makes the asyncio version of the function's argument."""
        super().__init__(function)
        self._wrap = wrap
        self._loop = asyncio.get_running_loop()

    async def call(self, argument: Any) -> None:
        if self._loop.is_closed():
            self.work.cut_off()
            raise CutOff("the job's event loop is closed")
        await super().call(self._wrap(argument))

    async def _await(self, function: Callable[[], Awaitable[object]]) -> None:
        async def run() -> None:
            with OrdinaryErrors(asyncio.CancelledError, KeyboardInterrupt):
                await function()

        try:
            await in_loop(self._loop, run, self._protect)
        except Exception:
            raise
        except (asyncio.CancelledError, KeyboardInterrupt, SystemExit, BaseExceptionGroup) as error:
            with trio.move_on_after(CLOSE_SECONDS):
                await self.work.stopping.wait()
                raise CutOff("the program has interrupted the job's task") from error
            raise RuntimeError("the job's task was cancelled") from error

    def _protect(self, task: asyncio.Task[Any]) -> None:
        """Give the task its grace period when `asyncio.run` ends, as it does after `sys.exit`.

        `asyncio.run` then cancels all tasks while the loop is paused, and waits for them.  A
        subclass of Task would bypass the loop's task factory, so the method is replaced instead.
        """
        task.cancel = partial(self._cancel, task.cancel)  # type: ignore[method-assign]
        task.add_done_callback(lambda _: delattr(task, "cancel"))

    def _cancel(self, cancel: Callable[[Any], bool], msg: Any = None) -> bool:
        if not is_paused(self._loop):
            return cancel(msg)
        self.work.shut_down()
        return False
