"""Runs a function on a schedule, in the background, for as long as its client is open."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeAlias

import trio

from trioetcd.client.errors import log

if TYPE_CHECKING:
    from trioetcd.client.recipes.schedule import Run, Schedule

RETRY_SECONDS = 1.0  # between attempts to reach the schedule's keys
JobFunction: TypeAlias = Callable[[], object] | Callable[[Any], object]


class JobStopped(Exception):
    """The job was stopped, or its client closed, while it waited for a run."""


class JobRunner:
    """Provides the runs of a schedule through any failure.  It is used in Trio's thread."""

    def __init__(self, schedule: Schedule) -> None:
        self.name = schedule._name
        self.lifetime = schedule._endpoints.lifetime
        self.is_stopped = False
        self._schedule = schedule
        self._token = trio.lowlevel.current_trio_token()
        self._waiting = trio.CancelScope()

    def stop(self) -> None:
        """Begin no further run.  Any thread may call it."""
        self.is_stopped = True
        if not self.lifetime.has_ended:
            with suppress(trio.RunFinishedError):
                self._token.run_sync_soon(self._cancel_wait)

    def _cancel_wait(self) -> None:
        self._waiting.cancel()

    @asynccontextmanager
    async def next_run(self) -> AsyncIterator[Run]:
        """Wait for a run, and log whatever its block raises.  Raises JobStopped."""
        with trio.CancelScope() as self._waiting:
            try:
                async with AsyncExitStack() as stack:
                    run = await self._enter(stack)
                    self._waiting = trio.CancelScope()  # so that `stop` lets this run finish
                    yield run
            except JobStopped:
                raise
            except Exception:
                log.exception("the scheduled job %r has failed", self.name)
            return
        raise JobStopped

    async def _enter(self, stack: AsyncExitStack) -> Run:
        reported: set[type] = set()
        while not self.is_stopped and not self.lifetime.is_closed:
            try:
                return await stack.enter_async_context(self._schedule._run())
            except Exception as error:
                if type(error) not in reported and not self.lifetime.is_closed:
                    reported.add(type(error))
                    log.warning(
                        "the scheduled job %r cannot run yet, and keeps trying: %s",
                        *(self.name, error),
                    )
            await trio.sleep(RETRY_SECONDS)
        raise JobStopped


class ScheduledJob:
    """A job from `Client.run_on_schedule`.  It keeps running even if you discard this object."""

    def __init__(self, runner: JobRunner) -> None:
        self._runner = runner

    @property
    def is_running(self) -> bool:
        """Whether the job is active in this process.

        It is false after `stop`, after the client has closed, and in a forked child.
        """
        return not self._runner.is_stopped and not self._runner.lifetime.has_ended

    def stop(self) -> None:
        """Start no further runs in this process.  A run in progress continues in the background."""
        self._runner.stop()


class BackgroundJobs:
    """The tasks of a client's scheduled jobs."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._tasks: dict[trio.CancelScope, trio.Event] = {}  # the event is set at the task's end
        self._runners: dict[bytes, JobRunner] = {}  # the latest one for each schedule's key

    def new_runner(self, schedule: Schedule) -> JobRunner:
        """Warns if the name has a job already, as after copying a line for another function."""
        key = schedule._endpoints.prefix + schedule._last
        if key in self._runners and not self._runners[key].is_stopped:
            log.warning(
                "this client has two scheduled jobs named %r, and each run goes to only one of "
                "them: give different jobs different names",
                schedule._name,
            )
        self._runners = {name: one for name, one in self._runners.items() if not one.is_stopped}
        runner = self._runners[key] = JobRunner(schedule)
        return runner

    def start(self, schedule: Schedule, call: Callable[[Run], Awaitable[object]]) -> ScheduledJob:
        """Raises RuntimeError if the client is closed, or belongs to the parent process."""
        lifetime = schedule._endpoints.lifetime
        lifetime.require_own_process()
        if lifetime.is_closed:
            raise RuntimeError("the client is closed")
        runner, scope = self.new_runner(schedule), trio.CancelScope()
        self._nursery.start_soon(self._run, runner, call, scope)
        self._tasks[scope] = trio.Event()
        return ScheduledJob(runner)

    async def _run(
        self, runner: JobRunner, call: Callable[[Run], Awaitable[object]], scope: trio.CancelScope
    ) -> None:
        try:
            with scope, suppress(JobStopped):
                while True:
                    async with runner.next_run() as run:
                        await call(run)
        finally:
            self._tasks.pop(scope).set()

    async def aclose(self) -> None:
        """Cancel the jobs and wait for them, while the client can still release their runs."""
        for scope in self._tasks:
            scope.cancel()
        for ended in tuple(self._tasks.values()):
            with trio.CancelScope(shield=True):
                await ended.wait()


def with_run_argument(function: Callable[..., object]) -> Callable[[Any], object]:
    """Adapt a job's function, which gets the run only if it requires an argument.

    Raises:
        TypeError: the function cannot be a job.
    """
    if not callable(function):
        raise TypeError(f"pass the job's function without calling it, not {function!r}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a job's function must not use `yield`: its body would never run")
    # A decorator may hide the parameters of the function that it wraps, or supply its arguments.
    if _accepts(function, 0) or not _accepts(function, 1, follow_wrapped=False):
        if _accepts(function, 0, follow_wrapped=False):
            return lambda _: function()
    elif _accepts(function, 1):
        return function
    raise TypeError(
        "a job's function must take one argument (the run) or none: bind other arguments with "
        "`functools.partial`"
    )


def _accepts(function: Callable[..., object], count: int, *, follow_wrapped: bool = True) -> bool:
    try:
        inspect.signature(function, follow_wrapped=follow_wrapped).bind(*range(count))
    except TypeError:
        return False
    except ValueError:  # a built-in function without a signature
        return count == 0
    return True


def async_job(
    function: JobFunction, to_thread: Callable[..., Awaitable[Any]]
) -> Callable[[Any], Awaitable[None]]:
    """Adapt a job's function for an event loop, which a plain function must not block."""
    call = with_run_argument(function)

    async def job(run: Any) -> None:
        with exit_as_error():
            if inspect.iscoroutinefunction(function):
                result = call(run)
            else:  # in a list, since Trio refuses a coroutine as a thread's result
                [result] = await to_thread(lambda: [call(run)])
            if inspect.isawaitable(result):
                await result

    return job


@contextmanager
def exit_as_error() -> Iterator[None]:
    """Let `sys.exit` end only the run, since jobs are often the main functions of scripts."""
    try:
        yield
    except SystemExit as error:
        if error.code:
            raise RuntimeError(f"the job called sys.exit({error.code!r})") from error
