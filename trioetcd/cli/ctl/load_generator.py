"""Writes from many clients at once, and measures the writes, for `check`.

Source: etcd etcdctl/ctlv3/command/check.go, pkg/report/report.go.
"""

import math
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, nullcontext
from dataclasses import dataclass, field
from itertools import count

import trio

from trioetcd.cli.ctl.session import error_text
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.tasks import background_tasks, move_on_when

type Write = Callable[[int], Awaitable[object]]  # a function that gets the number of the write
type Open = Callable[[], AbstractAsyncContextManager[Write]]  # connects a writer
type Observer = Callable[[], AbstractAsyncContextManager[object]]

# Each one may log in, which takes a member a tenth of a second, and has to end within its timeout.
MAX_CONNECTING_WRITERS = 16


@dataclass
class Report:
    seconds: list[float] = field(default_factory=list)  # duration of each write that was answered
    errors: Counter[str] = field(default_factory=Counter)
    total: float = 0.0  # seconds from the first write to the last answer

    @property
    def rate(self) -> float:
        """Writes per second."""
        return len(self.seconds) / self.total if self.total else 0.0

    @property
    def slowest(self) -> float:
        return max(self.seconds, default=0.0)

    @property
    def deviation(self) -> float:
        """Standard deviation of the durations, in seconds."""
        if not self.seconds:
            return 0.0
        mean = math.fsum(self.seconds) / len(self.seconds)
        return math.sqrt(math.fsum((one - mean) ** 2 for one in self.seconds) / len(self.seconds))


class LoadGenerator:
    """A number of writers; each has one write under way at a time.

    A run has three phases.  All writers connect, and the first failure to do so ends the run.  Then
    the numbers of the writes go into a channel, from which any idle writer takes the next one.  At
    last the channel is closed, and the writers finish their writes.

    Each writer is opened in its own task, because Trio's work at a checkpoint grows with the number
    of cancel scopes around it.
    """

    def __init__(self, open_writer: Open, writers: int, observer: Observer = nullcontext) -> None:
        """The block of `observer` lasts from the first write to the last, with all writers open."""
        self.report = Report()
        self._open_writer = open_writer
        self._writers = writers
        self._observer = observer
        self._issued, self._to_write = trio.open_memory_channel[int](writers)
        self._connecting = trio.Semaphore(MAX_CONNECTING_WRITERS)
        # Each writer releases each of these once, and `_wait_for_all` acquires them.
        self._connected, self._finished = trio.Semaphore(0), trio.Semaphore(0)
        self._stopped = trio.Event()
        self._failure: Exception | None = None  # of a writer that could not connect

    async def run_for(self, seconds: float, rate: int) -> Report:
        """Write at a rate per second; writes that the writers are too slow for are left out."""

        async def issue_at_rate() -> None:
            due_at = trio.current_time()
            deadline = due_at + seconds
            for number in count():
                await trio.sleep_until(due_at)
                if trio.current_time() >= deadline:
                    return
                due_at += 1 / rate
                try:
                    self._issued.send_nowait(number)
                except trio.WouldBlock:
                    await self._issued.send(number)
                    due_at = max(due_at, trio.current_time())

        return await self._run(issue_at_rate)

    def stop(self) -> None:
        """Begin no more writes; those under way are finished."""
        self._stopped.set()

    async def run_all(self, writes: int) -> Report:
        """Make a number of writes, as fast as they are answered."""

        async def issue_all() -> None:
            for number in range(writes):
                await self._issued.send(number)

        return await self._run(issue_all)

    async def _run(self, issue: Callable[[], Awaitable[None]]) -> Report:
        async with background_tasks(*[self._write_each] * self._writers):
            async with move_on_when(self._stopped):
                await self._wait_for_all(self._connected)
            if self._failure is not None:
                raise self._failure
            if not self._stopped.is_set():
                await self._measure(issue)
        return self.report

    async def _measure(self, issue: Callable[[], Awaitable[None]]) -> None:
        async with self._observer():
            began = trio.current_time()
            async with self._issued, move_on_when(self._stopped):
                await issue()
            await self._wait_for_all(self._finished)
            self.report.total = trio.current_time() - began

    async def _wait_for_all(self, writers: trio.Semaphore) -> None:
        for _ in range(self._writers):
            await writers.acquire()

    async def _write_each(self) -> None:
        async with AsyncExitStack() as connection:
            try:
                async with self._connecting:
                    write = await connection.enter_async_context(self._open_writer())
            except Exception as error:
                self._failure = self._failure or error
                self.stop()
                return
            self._connected.release()
            async for number in self._to_write:
                await self._time(write, number)
            self._finished.release()
            await trio.sleep_forever()  # the connection stays open for the observer

    async def _time(self, write: Write, number: int) -> None:
        began = trio.current_time()
        try:
            await write(number)
        except EtcdError as error:
            self.report.errors[error_text(error)] += 1
        else:
            self.report.seconds.append(trio.current_time() - began)
