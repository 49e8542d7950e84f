"""Calls the functions of background work, such as queue workers, for the asyncio client.

Trio claims an item, and the function then runs in an asyncio task.  When the program ends, such a
job should still get its grace period, although asyncio cancels all tasks and closes its loop.  So
both events begin the work's shutdown instead: `shut_down` stops the claims and starts the grace
period, and `cut_off` ends that period at once.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from trioetcd.client.background.caller import JobCaller, JobFunction, await_job
from trioetcd.client.background.work import CutOff, Work
from trioetcd.client.base import BaseClient
from trioetcd.client.bridge.guest import host_trio, in_loop, in_trio, is_paused
from trioetcd.client.bridge.held_block import lease_of
from trioetcd.client.bridge.proxies import target_of
from trioetcd.process.django_connections import await_in_asyncio

CLOSE_SECONDS = 1.0  # in which a program that has cancelled all tasks also closes its client


class AsyncioCaller(JobCaller):
    """Runs an async function in a task of the loop that has started the work."""

    def __init__(self, function: JobFunction, wrap: Callable[[Any], Any]) -> None:
        """`wrap` makes the asyncio version of the function's argument."""
        super().__init__(function)
        self._wrap = wrap
        self.loop = asyncio.get_running_loop()
        self._work: Work
        self._has_begun_shutdown = False  # in `_cancel`, which each of the work's tasks may call

    def attach(self, work: Work) -> None:
        """Tie the work to the running loop, which the client may outlive, as a fixture's does."""
        self._work = work
        self._loop_end = self._end_with_loop()
        _run_at_once(anext(self._loop_end))  # the first step registers it with the loop
        host_trio()

    async def _end_with_loop(self) -> AsyncGenerator[None]:
        """A loop that ends closes its async generators.  A task would show up in `all_tasks`."""
        try:
            yield
        finally:
            if not self._work.ended.is_set() and self.loop.is_running():
                self._work.shut_down()
                await in_trio(self._work.ended.wait, self._work.cut_off)

    def close(self) -> None:
        with suppress(RuntimeError):  # the loop is closing the generator
            _run_at_once(self._loop_end.aclose())

    async def call(self, argument: Any) -> None:
        if self.loop.is_closed():
            self._work.cut_off()
            raise CutOff("the job's event loop is closed")
        await super().call(self._wrap(argument))

    async def _await(self, function: Callable[[], Awaitable[object]], argument: Any) -> None:
        job = partial(await_job, partial(await_in_asyncio, function), asyncio.CancelledError)
        try:
            await in_loop(self.loop, job, self._protect, lease_of(target_of(argument)), is_job=True)
        except Exception as error:
            # asyncio's own handler is not wrapped, and raises a second Ctrl-C in the running code.
            if self._work.closing.is_set() and isinstance(error.__cause__, KeyboardInterrupt):
                self._work.cut_off()
                raise CutOff("Ctrl-C has interrupted the job") from error
            raise
        except (asyncio.CancelledError, KeyboardInterrupt, SystemExit, BaseExceptionGroup) as error:
            # The program has ended the task.  That is a shutdown if the work stops soon, and
            # otherwise a failure of the job.
            with trio.move_on_after(CLOSE_SECONDS):
                await self._work.stopping.wait()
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
        if not is_paused(self.loop):
            return cancel(msg)
        if not self._work.closing.is_set():
            self._has_begun_shutdown = True
            self._work.shut_down()
        elif not self._has_begun_shutdown:  # a signal has interrupted the client's close
            self._work.cut_off()
        return False


def end_jobs_in_their_loops(client: BaseClient) -> None:
    """Cut off the jobs of loops that are paused, as between tests that share a loop."""

    async def wait_for(work: Work) -> None:
        await in_trio(work.ended.wait, work.cut_off)

    for work in tuple(client._jobs.works):
        work.cut_off()
        if isinstance(work.caller, AsyncioCaller) and not work.caller.loop.is_closed():
            work.caller.loop.run_until_complete(wait_for(work))


def _run_at_once(step: Awaitable[object]) -> None:
    """Take a step of an async generator that does not wait."""
    next(step.__await__(), None)
