"""A job that runs once per period, on one of any number of workers.

    async for period in client.schedule("jobs/report", every=3600):
        async with period as run: ...

`NAME/last` records the last period that was claimed, and only ever moves forward.  A worker claims
a period in one transaction, before the job begins, so no period is run twice.  `NAME/running`
exists under that worker's lease, and keeps the next run from overlapping.  Clocks only decide when
a worker tries.
"""

from __future__ import annotations

import json
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta, tzinfo
from typing import NamedTuple, Self, TypeVar

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.errors import LeaseLost, MaybeApplied, NotApplied, log, shown
from trioetcd.client.lease import Lease, lease_seconds
from trioetcd.client.recipes.blocks import BlockSequence
from trioetcd.client.recipes.clock import MILLISECONDS, wall_clock
from trioetcd.client.recipes.lock import Locks, ends_term
from trioetcd.client.recipes.timetable import timetable
from trioetcd.client.transport.calls import retry_forever
from trioetcd.client.txn import Txn, delete, get, key, put
from trioetcd.client.values import Data, KeyValue, to_bytes
from trioetcd.wire.errors import LeaseNotFound, NoAnswer

MAX_SLEEP_SECONDS = 60.0  # then a worker looks again: its clock may have been set meanwhile
CLOCK_TOLERANCE_SECONDS = 60.0  # by which the last run may lie in the future without a warning
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Run:
    """One run of a scheduled job, which this worker has claimed."""

    due: float  # The beginning of the run's period, in seconds since 1970 (UTC).
    missed: int  # The number of periods that were skipped since the previous run.
    # False if the previous run raised an exception, or if its worker died or lost its lease.
    previous_finished: bool
    token: int  # A fencing token, which increases from run to run.
    # A key that exists while this worker has the run.  Its `create_revision` is `token`.
    key: bytes
    lease: Lease  # The lease to which `key` is attached.


class _Record(NamedTuple):
    """The value of `NAME/last`."""

    due: int  # milliseconds since 1970
    finished: bool

    def encode(self) -> str:
        return json.dumps({"due": self.due / MILLISECONDS, "finished": self.finished})

    @classmethod
    def decode(cls, kv: KeyValue) -> _Record:
        """Raises ValueError."""
        try:
            fields = json.loads(kv.value)
            return cls(round(float(fields["due"]) * MILLISECONDS), fields["finished"] is True)
        except (ValueError, TypeError, KeyError, OverflowError) as error:
            raise ValueError(
                f"the key {shown(kv.key)!r} is not the record of a schedule: delete it, or give "
                "the schedule another name"
            ) from error


class Schedule:
    """The endless iterator of `Client.schedule`.  Entering an item waits for this worker's run."""

    def __init__(
        self,
        client: BaseClient,
        locks: Locks,
        name: Data,
        every: float | timedelta | None,
        offset: float | timedelta,
        ttl: float,
        clock: Callable[[], float] | None,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
    ) -> None:
        self._times = timetable(every, offset, cron, timezone)
        self._client = client
        self._endpoints = client._endpoints
        self._locks = locks
        self._name = shown(to_bytes(name))
        self._last, self._running = to_bytes(name) + b"/last", to_bytes(name) + b"/running"
        self._ttl = lease_seconds(ttl)
        self._clock = clock or wall_clock
        # A new cron schedule skips the times before this one; an interval begins at once.
        self._not_before = None if cron is None else self._now()
        self._has_begun = False  # a server has answered once; later outages are waited out
        self._blocks = BlockSequence(f"a run of {self._name!r}", client._nursery)
        self._warned_of = 0  # the `due` of a record from the future

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> AbstractAsyncContextManager[Run]:
        await trio.lowlevel.checkpoint()
        return self._blocks.next(self._run)

    @asynccontextmanager
    async def _run(self) -> AsyncIterator[Run]:
        run: Run | None = None
        try:
            async with AsyncExitStack() as stack:
                run = await self._next_run(stack)
                async with self._locks.guard(run.key, run.token, run.lease):
                    yield run
                await self._finish(run)
        except Exception as error:
            if run is None or not ends_term(error):
                raise
            log.warning(
                "a run of %r was interrupted, and will not be retried: %r", self._name, error
            )

    async def _next_run(self, stack: AsyncExitStack) -> Run:
        """Wait until this worker has claimed a run; its lease is left on the `stack`."""
        while True:
            last, due = await self._wait_until_due()
            with suppress(LeaseLost, LeaseNotFound, NoAnswer):
                async with AsyncExitStack() as attempt:
                    lease = await attempt.enter_async_context(self._client.lease(self._ttl))
                    if (run := await self._claim(last, due, lease)) is not None:
                        stack.push_async_exit(attempt.pop_all())
                        return run
            await self._pause()

    async def _wait_until_due(self) -> tuple[KeyValue | None, int]:
        """Wait until the current period has no run, and no earlier run continues.

        Returns the record of the last run, and the beginning of the period.
        """
        while True:
            state = await self._read()
            last = state.get(self._last)
            now = self._now()
            due = self._times.latest(now)
            if last is None and self._not_before is not None and due < self._not_before:
                await self._record_start(due)
            elif last is not None and (last_due := _Record.decode(last).due) >= due:
                self._warn_of_clocks(last_due, now)
                remaining = (self._times.following(now) - now) / MILLISECONDS
                await trio.sleep(min(remaining, MAX_SLEEP_SECONDS))
            elif state.get(self._running) is not None:
                after = state.revision + 1
                watch = self._client.watch(self._running, start_revision=after, relist=True)
                with trio.move_on_after(MAX_SLEEP_SECONDS):  # a restored store has lower revisions
                    await watch.once()
            else:
                return last, due

    def _now(self) -> int:
        return int(self._clock() * MILLISECONDS)

    async def _record_start(self, skipped: int) -> None:
        """Record a new schedule, so that its first run is made up for if no worker is up then."""
        record = _Record(skipped, finished=True).encode()
        try:
            await self._client.txn(when=[key(self._last).is_absent], then=[put(self._last, record)])
        except NoAnswer:
            await self._pause()

    async def _read(self) -> Txn:
        def read() -> Awaitable[Txn]:
            return self._client.txn(then=[get(self._last), get(self._running)])

        state = await (retry_forever(self._endpoints, read) if self._has_begun else read())
        self._has_begun = True
        return state

    def _warn_of_clocks(self, last_due: int, now: int) -> None:
        ahead = (last_due - now) / MILLISECONDS
        if ahead > CLOCK_TOLERANCE_SECONDS and last_due != self._warned_of:
            self._warned_of = last_due
            warnings.warn(
                f"the last run of {self._name!r} is recorded {ahead:.0f} s in the future, so this "
                "worker will not run the job until then: either this worker's clock is wrong, or "
                "the previous worker's clock was.  Correct the clock; if it was the previous "
                f"worker's, also delete {shown(self._last)!r}",
                RuntimeWarning,
                stacklevel=2,
            )

    async def _claim(self, last: KeyValue | None, due: int, lease: Lease) -> Run | None:
        """None if another worker was faster.  Can be repeated: the lease tells whose claim won."""
        state = await self._until_answered(
            lambda: self._client.txn(
                when=[
                    key(self._last).mod_revision == (0 if last is None else last.mod_revision),
                    key(self._running).is_absent,
                ],
                then=[
                    put(self._last, _Record(due, finished=False).encode()),
                    put(self._running, b"", lease=lease),
                    get(self._running),
                ],
                otherwise=[get(self._running)],
            )
        )
        running = state.get(self._running)
        if running is None or running.lease_id != lease.id:
            return None
        before = _Record(due - 1, finished=True) if last is None else _Record.decode(last)
        missed = self._times.count_between(before.due, due)
        token = running.create_revision
        return Run(due / MILLISECONDS, missed, before.finished, token, self._running, lease)

    async def _finish(self, run: Run) -> None:
        record = _Record(round(run.due * MILLISECONDS), finished=True)
        await self._until_answered(
            lambda: self._client.txn(
                when=[key(run.key).create_revision == run.token],
                then=[put(self._last, record.encode()), delete(run.key)],
            )
        )

    async def _until_answered(self, write: Callable[[], Awaitable[T]]) -> T:
        """Repeat a conditional write; the loss of the lease around the call ends the attempts."""
        while True:
            with suppress(NotApplied, MaybeApplied):
                return await write()
            await self._pause()

    async def _pause(self) -> None:
        await trio.sleep(self._endpoints.retry.pause(0, self._endpoints.rng))
