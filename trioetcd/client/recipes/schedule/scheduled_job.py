"""Runs a function on a schedule, in the background, for as long as its client is open."""

from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from datetime import timedelta
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from trioetcd.client.background.caller import JobFunction
from trioetcd.client.background.claiming import Paused, Stopped, next_claim
from trioetcd.client.background.work import BackgroundJob, BackgroundJobs, CutOff, Work
from trioetcd.client.errors import log
from trioetcd.client.recipes.causes import log_failure

if TYPE_CHECKING:
    from trioetcd.client.recipes.schedule.runs import Schedule


class ScheduledJob(BackgroundJob):
    """A job from `Client.run_on_schedule`.  It keeps running even if you discard this object."""


def start_scheduled_job(
    jobs: BackgroundJobs,
    schedule: Schedule,
    function: JobFunction,
    grace: float | timedelta,
    time_limit: float,
) -> ScheduledJob:
    """Raises ValueError if the name has another function already, and warns if it has this one."""
    key = schedule._endpoints.prefix + schedule._keys.last
    name = f"the scheduled job {schedule._name!r}"
    if jobs.is_repeated(key, function, name):
        log.warning(
            "this client has two scheduled jobs named %r, and each run goes to only one of "
            "them: give different jobs different names",
            schedule._name,
        )
    main = partial(_run_all, schedule, time_limit)
    return ScheduledJob(jobs.start(name, function, main, grace=grace, key=key))


async def _run_all(schedule: Schedule, time_limit: float, work: Work) -> None:
    tracer, waiting = schedule._endpoints.tracer, partial(_waiting, work)
    schedule._has_time_limit = time_limit < inf
    while True:
        try:
            async with AsyncExitStack() as stack:
                run = await next_claim(work, stack, partial(schedule._run, waiting))
                with tracer.job_function("schedule", schedule._full_name, work.caller.original):
                    await work.call(run, time_limit=time_limit)
        except Stopped, CutOff:
            return
        except Exception:
            log_failure(log, "%s has failed", work.name)


@contextmanager
def _waiting(work: Work) -> Iterator[None]:
    """Let a stop or pause prevent a claim.  A claim under way completes, and is given back."""
    with work.until_stopped():
        yield
    if work.is_stopping:
        raise Stopped
    if work.is_paused:
        raise Paused
