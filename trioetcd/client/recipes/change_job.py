"""Calls a function in the background for the changes of a cache or of settings."""

from collections.abc import AsyncIterator, Callable
from datetime import timedelta
from functools import partial

from trioetcd.client.background.caller import JobCaller, JobFunction
from trioetcd.client.background.work import BackgroundJob, CutOff, Work
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import log, shown
from trioetcd.client.recipes.causes import log_failure


def start_change_job(
    client: BaseClient,
    prefix: bytes,
    changes: AsyncIterator[object],
    is_open: Callable[[], bool],
    function: JobFunction | JobCaller,
    grace: float | timedelta,
) -> BackgroundJob:
    """The job ends with `changes`, and drops those that remain once `is_open` is false."""
    caller = function if isinstance(function, JobCaller) else JobCaller(function)
    caller.offer_argument()
    name = f"the callback for changes of {shown(prefix)!r}"
    main = partial(_call_for_each, client, changes, is_open)
    return BackgroundJob(client._jobs.start(name, caller, main, grace=grace))


async def _call_for_each(
    client: BaseClient, changes: AsyncIterator[object], is_open: Callable[[], bool], work: Work
) -> None:
    while True:
        with work.until_stopped():
            change = await anext(changes, None)
        if work.is_stopping or change is None or not is_open():
            return
        try:
            with client._endpoints.tracer.outside_spans():
                await work.call(change, has_claim=False)
        except CutOff:
            return
        except Exception:
            log_failure(log, "%s has failed", work.name)
