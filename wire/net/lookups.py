"""DNS lookups that outlast the connection attempts that need them.

If the first DNS server is silent, every lookup takes five seconds, which is longer than most
attempts to connect.  So a lookup runs in a task of its own, all callers share it, and its result is
kept for the next attempt.  This is not a cache that saves queries: as long as DNS responds quickly,
callers get its current answer.
"""

from collections.abc import Awaitable, Callable
from copy import copy
from typing import NamedTuple

import trio

FRESH_SECONDS = 0.05  # for which a result is used without a new lookup: the steps of one attempt
SLOW_SECONDS = 0.2  # after which callers stop waiting for a lookup, if there is a previous result
KEEP_SECONDS = 30.0  # for which a result can stand in for a slow lookup; CoreDNS caches as long


class _Running(NamedTuple):
    began: float
    done: trio.Event


class SharedLookups[T]:
    """Runs at most one lookup at a time for each name.  An instance belongs to one Trio run."""

    def __init__(self, resolve: Callable[[str], Awaitable[T]]) -> None:
        self._resolve = resolve
        self._running: dict[str, _Running] = {}
        self._results: dict[str, tuple[float, T | Exception]] = {}  # with the time of arrival

    async def get(self, name: str) -> T:
        """Return what `resolve` returns, or raise its error.  Cancelling does not stop it."""
        await trio.lowlevel.checkpoint()
        now = trio.current_time()
        self._forget_results(before=now - KEEP_SECONDS)
        known = self._results.get(name)
        if known is not None and now - known[0] > FRESH_SECONDS:
            running = self._start(name)
            with trio.move_on_at(running.began + SLOW_SECONDS):
                await running.done.wait()
        while (known := self._results.get(name, known)) is None:
            await self._start(name).done.wait()
        _, result = known
        if isinstance(result, Exception):
            raise copy(result)  # a shared exception would collect the tracebacks of all callers
        return result

    def _forget_results(self, before: float) -> None:
        self._results = {name: one for name, one in self._results.items() if one[0] >= before}

    def _start(self, name: str) -> _Running:
        if name not in self._running:
            # No caller's nursery lasts long enough.  Trio cancels the task when the run ends.
            trio.lowlevel.spawn_system_task(self._run, name, name=f"lookup {name}")
            self._running[name] = _Running(trio.current_time(), trio.Event())
        return self._running[name]

    async def _run(self, name: str) -> None:
        result: T | Exception
        try:
            result = await self._resolve(name)
        except Exception as error:
            result = error
        self._results[name] = trio.current_time(), result
        self._running.pop(name).done.set()


def shared_in_run[T](resolve: Callable[[str], Awaitable[T]]) -> Callable[[str], Awaitable[T]]:
    """Decorate a lookup function, so that all its callers in a Trio run use one `SharedLookups`."""
    current = trio.lowlevel.RunVar[SharedLookups[T]]("lookups")

    async def get(name: str) -> T:
        try:
            lookups = current.get()
        except LookupError:
            current.set(lookups := SharedLookups(resolve))
        return await lookups.get(name)

    return get
