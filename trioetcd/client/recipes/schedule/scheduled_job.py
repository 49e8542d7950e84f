"""Runs a function on a schedule, in the background, for as long as its client is open."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from math import inf
from typing import TYPE_CHECKING

import trio

from trioetcd.client.background.caller import JobFunction
from trioetcd.client.background.work import BackgroundJob, BackgroundJobs, CutOff, Work
from trioetcd.client.errors import log
from trioetcd.client.recipes.causes import log_failure

if TYPE_CHECKING:
    from datetime import timedelta

    from trioetcd.client.recipes.schedule.runs import Run, Schedule

RETRY_SECONDS = 1.0  # between attempts to reach the schedule's keys


class ScheduledJob(BackgroundJob):
    """A job from `Client.run_on_schedule`.  It keeps running even if you discard this object."""


class _Stopped(Exception):
    """The job was stopped, or its client closed, while it waited for a run."""


def start_scheduled_job(
    jobs: BackgroundJobs,
    schedule: Schedule,
    function: JobFunction,
    grace: float | timedelta,
    time_limit: float,
) -> ScheduledJob:
    """Warns if the name has a job already, as after copying a line for another function."""
    key = schedule._endpoints.prefix + schedule._keys.last
    if any(other == key and not work.is_stopping for work, other in jobs.works.items()):
        log.warning(
            "this client has two scheduled jobs named %r, and each run goes to only one of "
            "them: give different jobs different names",
            schedule._name,
        )
    name, main = f"the scheduled job {schedule._name!r}", partial(_run_all, schedule, time_limit)
    return ScheduledJob(jobs.start(name, function, main, grace=grace, key=key))


async def _run_all(schedule: Schedule, time_limit: float, work: Work) -> None:
    tracer = schedule._endpoints.tracer
    schedule._has_time_limit = time_limit < inf
    while True:
        try:
            async with AsyncExitStack() as stack:
                run = await _next_run(schedule, work, stack)
                with tracer.job_function("schedule", schedule._full_name, work.caller.original):
                    await work.call(run, time_limit=time_limit)
        except (_Stopped, CutOff):
            return
        except Exception:
            log_failure(log, "%s has failed", work.name)


async def _next_run(schedule: Schedule, work: Work, stack: AsyncExitStack) -> Run:
    """Claim a run through any failure, and leave its block on the `stack`.  Raises _Stopped."""
    reported: set[type] = set()
    while not work.is_stopping and not work.lifetime.is_closed:
        try:
            return await stack.enter_async_context(schedule._run(partial(_waiting, work)))
        except _Stopped:
            break
        except Exception as error:
            if type(error) not in reported and not work.lifetime.is_closed:
                reported.add(type(error))
                log.warning("%s cannot run yet, and keeps trying: %s", work.name, error)
        with work.until_stopped():
            await trio.sleep(RETRY_SECONDS)
    if not work.is_stopping:
        log.error("%s has ended, because its client's embedded member has stopped", work.name)
    raise _Stopped


@contextmanager
def _waiting(work: Work) -> Iterator[None]:
    """Let a stop end the wait for a period.  A claim under way completes, and is given back."""
    with work.until_stopped():
        yield
    if work.is_stopping:
        raise _Stopped
