"""The worker of `Queue.run_worker`: one task that claims items, and one task for each job.

All claims of a worker share one lease.  The worker claims only as many items as it can start at
once, so no item waits for a busy worker, and a crash costs only the running items an attempt.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf

import trio

from trioetcd.client.background.work import BackgroundJob, CutOff, Work
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import log, shown
from trioetcd.client.lease import TRY_AGAIN, Lease
from trioetcd.client.recipes.leased_keys import until_deleted
from trioetcd.client.recipes.queue.claims import Claim, Job
from trioetcd.client.recipes.queue.consumer import Consumer
from trioetcd.client.recipes.queue.keys import QueueKeys, claim_key
from trioetcd.client.recipes.queue.refusals import explanation
from trioetcd.wire.errors import EtcdError, LeaseNotFound
from trioetcd.wire.support.tasks import background_tasks

RETRY_SECONDS = 1.0  # after a refusal or a lost lease
SHORT_JOB_SECONDS = 0.01  # below which a job costs about as much as the requests for it
GUARD_SECONDS = 0.5  # before the claim of a running job is watched
REVOKED = "it was revoked, or has expired"
REPORT_SECONDS = 60.0  # before an error of the same kind is logged again


class Worker(BackgroundJob):
    """A worker from `Queue.run_worker`.  It keeps running even if you discard this object."""


class Dispatcher:
    """Keeps the job slots of one worker busy, through any failure."""

    def __init__(
        self,
        client: BaseClient,
        keys: QueueKeys,
        consumer: Consumer,
        work: Work,
        ttl: float,
        time_limit: float,
    ) -> None:
        self._client = client
        self._keys = keys
        self._consumer = consumer
        self._outcomes = consumer.outcomes
        self._work = work
        self._ttl = ttl
        self._time_limit = time_limit
        self._running: dict[Claim, Job] = {}
        self._has_short_jobs = False  # judged by the last job that has ended since the last claim
        self._job_started = trio.lowlevel.ParkingLot()
        self._waiting = trio.CancelScope()  # cancelled when a job ends or the worker stops
        self._granting = trio.CancelScope()  # cancelled when the worker stops
        self._reported_at: dict[type, float] = {}

    async def run(self) -> None:
        """Return once the worker has stopped, and the outcomes of its jobs are written."""
        work = self._work
        work.on_overrun = self._uncount_running
        async with trio.open_nursery() as nursery:
            while not work.is_stopping and not work.lifetime.is_closed:
                has_ended, self._granting = trio.Event(), trio.CancelScope()
                nursery.start_soon(self._use_one_lease, has_ended)
                with work.until_stopped():
                    await has_ended.wait()
                    await trio.sleep(RETRY_SECONDS)
            self._granting.cancel()
            self._waiting.cancel()
        await self._send_outcomes()

    async def _use_one_lease(self, has_ended: trio.Event) -> None:
        """The event is set as soon as claiming ends, since a job's thread may take much longer."""
        try:
            with self._granting:
                async with self._client.lease(self._ttl) as lease:
                    self._granting = trio.CancelScope()  # so that a stop lets the jobs finish
                    await self._run_jobs(lease, has_ended)
        except EtcdError as error:
            self._report(error)
        has_ended.set()

    async def _run_jobs(self, lease: Lease, has_ended: trio.Event) -> None:
        guard = partial(self._notice_revocation, lease)
        async with background_tasks(guard), trio.open_nursery() as jobs:
            try:
                await self._claim_until_stopped(lease, jobs)
                await self._finish_running()
            finally:
                if lease.lost_because:  # the server may still know the claims of finished jobs
                    await self._consumer.leave_quickly()
                has_ended.set()

    async def _claim_until_stopped(self, lease: Lease, jobs: trio.Nursery) -> None:
        while not self._work.is_stopping:
            self._waiting = trio.CancelScope()
            try:
                await self._fill_slots(lease, jobs)
            except LeaseNotFound:
                lease.lose(REVOKED)
            except EtcdError as error:
                self._report(error)
                with self._work.until_stopped():
                    await trio.sleep(RETRY_SECONDS)

    async def _fill_slots(self, lease: Lease, jobs: trio.Nursery) -> None:
        """Start jobs in the free slots, or wait until that may be possible."""
        wanted = self._wanted()
        if not wanted:
            with self._waiting:
                await trio.sleep_forever()
            return
        with self._work.until_stopped():
            items = await self._consumer.look(wanted)
        self._report_lost_jobs()
        if self._work.is_stopping:
            return
        if not items:
            with self._waiting:
                await self._consumer.wait()
            return
        looks_ahead = self._has_short_jobs and len(items) == wanted
        self._has_short_jobs = False
        claimed = await self._consumer.claim(items, lease, looks_ahead=looks_ahead)
        self._start(claimed, jobs)
        if claimed and looks_ahead:
            await self._gather([claim for claim, _ in claimed])

    def _wanted(self) -> int:
        return min(self._work.concurrency - len(self._running), self._consumer.batch_size)

    async def _gather(self, claims: list[Claim]) -> None:
        """Give short jobs a moment to end, so that one transaction replaces all of them."""
        with trio.move_on_after(SHORT_JOB_SECONDS):
            while any(claim in self._running for claim in claims):
                with trio.CancelScope() as self._waiting:
                    await trio.sleep_forever()
        if not self._wanted():
            await self._consumer.leave()

    def _start(self, claimed: list[tuple[Claim, Job]], jobs: trio.Nursery) -> None:
        unstarted = deque[Claim]()
        for claim, job in claimed:
            if self._work.is_stopping or job.is_lost:
                self._outcomes.hand_back(claim)
            else:
                self._running[claim] = job
                unstarted.append(claim)
                jobs.start_soon(self._run_job, unstarted)
        self._job_started.unpark_all()

    async def _notice_revocation(self, lease: Lease) -> None:
        """Cancel the jobs as soon as their lease is revoked, and not only at its next renewal.

        It is enough to watch one claim, and only one whose job takes a while.
        """
        while True:
            await trio.sleep(GUARD_SECONDS)
            job = next((job for job in self._running.values() if job.lease is lease), None)
            if job is None:
                await self._job_started.park()
                continue
            with suppress(*TRY_AGAIN):
                claim = claim_key(job.key)
                await until_deleted(self._client._endpoints, claim, job.token, job.token)
                if job in self._running.values() and not await self._client.keep_alive_once(lease):
                    lease.lose(REVOKED)

    async def _finish_running(self) -> None:
        """Leave the line, and write each outcome as soon as its job has ended."""
        await self._consumer.leave_quickly()
        while self._running:
            with trio.CancelScope() as self._waiting:
                if not self._outcomes:
                    await trio.sleep_forever()
            await self._send_outcomes()
        await self._send_outcomes()

    async def _run_job(self, unstarted: deque[Claim]) -> None:
        """Run the first of these jobs.  They begin in order, although Trio's tasks do not."""
        claim = unstarted.popleft()
        job, began = self._running[claim], trio.current_time()
        label = f"item {shown(job.key)!r}, attempt {job.attempt}"
        try:
            await self._work.call(job, label, self._time_limit)
        except CutOff:
            self._outcomes.hand_back(claim)
        except Exception as error:
            log.exception("a job of the queue %r has failed (%s)", shown(self._keys.name), label)
            await self._until_accepted(partial(self._consumer.fail, claim, job, error))
        else:
            if not job.is_lost:  # otherwise the function may have given up
                self._outcomes.acknowledge(job)
        finally:
            del self._running[claim]
            self._has_short_jobs = trio.current_time() - began < SHORT_JOB_SECONDS
            self._waiting.cancel()

    async def _uncount_running(self) -> None:
        """Prepare for an exit while threads still run.  Their claims will expire with the lease."""
        for claim in self._running:
            self._outcomes.hand_back(claim, keeps_claim=True)
        await self._send_outcomes()

    async def _send_outcomes(self) -> None:
        if self._outcomes:
            await self._until_accepted(self._consumer.leave)
        self._report_lost_jobs()

    async def _until_accepted(self, write: Callable[[], Awaitable[None]]) -> None:
        """Repeat a write that releases claims, which would otherwise live as long as the worker."""
        while not self._work.lifetime.is_closed:
            try:
                return await write()
            except EtcdError as error:
                self._report(error)
            await trio.sleep(RETRY_SECONDS)
        await trio.lowlevel.checkpoint()

    def _report(self, error: EtcdError) -> None:
        now = trio.current_time()
        if now >= self._reported_at.get(type(error), -inf) + REPORT_SECONDS:
            self._reported_at[type(error)] = now
            text = explanation(error, self._keys, self._client._endpoints.prefix)
            log.warning("%s keeps trying after an error: %s", self._work.name, text)

    def _report_lost_jobs(self) -> None:
        while self._outcomes.lost_jobs:
            log.warning(
                "the job of the item %r has finished without its claim, so it may run again",
                shown(self._outcomes.lost_jobs.pop().key),
            )
