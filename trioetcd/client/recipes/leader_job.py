"""Runs a function in the background during each term in which this process leads.

The terms are those of `Client.terms`, so the election is shared with every other kind of candidate.
"""

from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import timedelta
from itertools import chain, repeat

import trio

from trioetcd.client.background.caller import JobFunction
from trioetcd.client.background.claiming import Stopped, next_claim
from trioetcd.client.background.work import BackgroundJob, BackgroundJobs, CutOff, Work
from trioetcd.client.errors import log, shown
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.causes import log_failure
from trioetcd.client.recipes.lock import Terms
from trioetcd.client.values import to_bytes
from trioetcd.wire.support.tasks import background_tasks

PAUSE_SECONDS = 1.0  # between terms, so that a function that ends at once does not flood the store
# A function that outlasts its leadership is reported after the first pause, which then grows.
# The first pause leaves a function that polls `is_lost` the time to notice.
REPORT_SECONDS = 5.0, 15.0, 30.0, 60.0


def start_leader_job(
    jobs: BackgroundJobs, terms: Terms, function: JobFunction, grace: float | timedelta
) -> BackgroundJob:
    """Raises ValueError if the name has another function already, and warns if it has this one."""
    name = to_bytes(terms._name)
    key = terms._endpoints.prefix + name + b"/"
    what = f"the leader job {shown(name)!r}"
    if jobs.is_repeated(key, function, what):
        log.warning(
            "this client has two leader jobs named %r, and only one of them runs at a time: give "
            "different jobs different names",
            shown(name),
        )

    async def main(work: Work) -> None:
        await _Candidate(terms, work).run()

    return BackgroundJob(jobs.start(what, function, main, grace=grace, key=key))


class _Candidate:
    def __init__(self, terms: Terms, work: Work) -> None:
        self._terms = terms
        self._work = work
        self._is_leading = False  # from the election until the leadership has been released

    async def run(self) -> None:
        async with background_tasks() as nursery:
            nursery.start_soon(self._end_at_stop, nursery.cancel_scope)
            while not self._work.is_stopping:
                try:
                    await self._serve_term(nursery)
                except Stopped, CutOff:
                    return
                except Exception:
                    log_failure(log, "%s has failed", self._work.name)
                self._is_leading = False
                with self._work.until_stopped():
                    await trio.sleep(PAUSE_SECONDS)

    async def _end_at_stop(self, everything: trio.CancelScope) -> None:
        """`until_stopped` cannot do this, since a term's block outlasts the wait for it."""
        await self._work.stopping.wait()
        if self._is_leading:
            self._work.shut_down()  # unlike a worker's, its function may never end by itself
        else:
            everything.cancel()

    async def _serve_term(self, nursery: trio.Nursery) -> None:
        work = self._work
        async with AsyncExitStack() as stack:
            hold = await next_claim(work, stack, self._terms._term)
            self._is_leading = True
            if not work.is_stopping and not work.is_paused:
                # A leader's function has no end of its own, so it has to learn of the stop.
                reporting = trio.CancelScope()
                stack.callback(reporting.cancel)
                nursery.start_soon(self._report_overrun, hold.lease, reporting)
                with self._terms._endpoints.tracer.outside_spans():
                    await work.call(replace(hold, _work=work))

    async def _report_overrun(self, lease: Lease, until_returned: trio.CancelScope) -> None:
        """Runs outside the term's block, which a loss cancels."""
        with until_returned:
            await lease._wait_lost()
            lost_at = trio.current_time()
            for seconds in chain(REPORT_SECONDS, repeat(REPORT_SECONDS[-1])):
                await trio.sleep(seconds)
                log.error(
                    "%s lost its leadership %.0f s ago, but its function is still running, "
                    "perhaps beside the new leader.  Let it check `is_lost`, or pause with "
                    "`wait_lost`.  The cause: %s",
                    *(self._work.name, trio.current_time() - lost_at, lease._loss()),
                )
