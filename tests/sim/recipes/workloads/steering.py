"""A schedule obeys `pause`, `run_now` and `max_lateness`, and its records tell the truth.

The model orders runs and calls by revisions.  A run's revision is that of its claim, which puts the
key `run.key` under the run's lease.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from math import inf

import trio

from tests.sim.recipes.program import AsyncioProgram, Program, Trouble
from tests.sim.recipes.violations import LostJob, RepeatedJob, WrongJob
from tests.sim.recipes.workloads.base import JobFailed, Workload
from tests.sim.recipes.workloads.exclusion import Exclusion, Holder
from tests.sim.recipes.world import BEAT_SECONDS, TTL, World

EVERY = BEAT_SECONDS
MAX_LATENESS = 0.6
CLAIM_SECONDS = 0.03  # about as long as a worker takes to claim a period
WITHDRAW_SECONDS = 1.5  # to claim a period and to give it back, even if requests are lost
START_SECONDS = 0.05  # from the decision to run a job until its function begins
SERVE_SECONDS = 4 * EVERY  # within which a request is served once the faults have ended
LOSES_RECORDS = Trouble.OUT_OF_TOUCH | Trouble.REVOKED | Trouble.FULL


@dataclass
class Call:
    """A call of the operator.  One that has not returned may take effect at any later time."""

    method: str
    time: float
    began: int  # the store's revision
    returned: float = inf  # likewise


@dataclass
class Execution:
    """A run as its function saw it."""

    due: float
    is_requested: bool
    claimed: int  # the revision
    error: str  # which the function raises if it fails
    outcome: str = "running"


class Steering(Workload):
    """One task is the operator, and makes one call at a time."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._exclusion = Exclusion(name)
        self._calls: list[Call] = []
        self._runs: list[Execution] = []
        self._operator = self.rng.choice(world.programs)
        self._workers = self.rng.sample(world.programs, self.rng.choice((1, 2)))
        self._max_lateness = self.rng.choice((None, MAX_LATENESS))
        self._last_resume: Call | None = None  # after the faults

    async def run(self, program: Program) -> None:
        tasks = [partial(self._work, program)] if program in self._workers else []
        if program is self._operator:
            tasks.append(partial(self.in_bursts, program, partial(self._operate, program), 1))
        await program.together(*tasks)

    async def _operate(self, program: Program) -> None:
        control = program.client.schedule_control(self.name)
        while not self._runs and await control.status() is None:
            await program.sleep(0.5)
        is_last = self.world.is_calm
        method = "resume" if is_last else self.rng.choice(("pause", "resume", "run_now", "run_now"))
        await program.sleep(self.rng.choice((0, self.rng.uniform(0, 2 * MAX_LATENESS))))
        call = Call(method, trio.current_time(), self.store.revision)
        self._calls.append(call)
        program.note(f"{self.name}: calls {method}")
        await getattr(control, method)()
        call.returned = self.store.revision
        if is_last:
            self._last_resume = call

    async def _work(self, program: Program) -> None:
        periods = program.client.schedule(
            self.name, every=EVERY, ttl=TTL, max_lateness=self._max_lateness
        )

        async def next_run() -> None:
            with self.through_outages(program, "the loop"), self._deadline(program):
                async with await anext(periods) as run:
                    await self._job(program, run)

        await self.endlessly(program, next_run, 1)

    @contextmanager
    def _deadline(self, program: Program) -> Iterator[None]:
        """Often cancel a worker while it claims a period, which random cancellations rarely hit."""
        if not self.world.has_fault("cancellation") or isinstance(program, AsyncioProgram):
            yield
            return
        next_period = (trio.current_time() // EVERY + 1) * EVERY if self._runs else 0
        delay = self.rng.choice((inf, CLAIM_SECONDS, self.rng.uniform(0, CLAIM_SECONDS)))
        scope, running = trio.CancelScope(), self.name.encode() + b"/running"

        async def cancel() -> None:
            await trio.sleep_until(inf if delay == inf else next_period)
            with trio.move_on_after(delay):  # or as soon as the claim is stored
                while not self.store.now(running):  # noqa: ASYNC110
                    await trio.sleep(CLAIM_SECONDS / 100)
            if not self.world.is_calm:
                self.world.note_fault("cancellation", program.name)
                with program.suffering(Trouble.CANCELLED):
                    scope.cancel()

        self.world.nursery.start_soon(cancel)
        with scope:
            yield

    async def _job(self, program: Program, run) -> None:
        self.uses += 1
        [claim] = [one for one in self.store.puts(run.key) if one.lease == run.lease.id]
        execution = Execution(run.due, run.is_requested, claim.revision, f"<{claim.revision}>")
        if not run.is_requested:
            self._check_period(program, execution)
        self._runs.append(execution)
        try:
            await self._exclusion.work(Holder(program, run.lease.id, run.token))
        finally:
            execution.outcome = "interrupted"
        execution.outcome = self.rng.choice(("succeeded", "succeeded", "failed"))
        if execution.outcome == "failed":
            raise JobFailed(execution.error)

    def _check_period(self, program: Program, run: Execution) -> None:
        if any(other.due == run.due for other in self._runs if not other.is_requested):
            raise RepeatedJob(f"steering: the period {run.due} runs again")
        is_late = trio.current_time() > run.due + (self._max_lateness or inf) + START_SECONDS
        if is_late and not program.had(Trouble.PAUSED, run.due):
            raise WrongJob(f"steering: {run} begins at {trio.current_time()}")
        if self._was_paused(run.claimed):
            raise WrongJob(f"steering: {run} was claimed during a pause")

    def _was_paused(self, revision: int) -> bool:
        """Whether the schedule was certainly paused just before this revision."""
        is_paused = False
        for call in self._calls:
            if call.method == "pause" and call.returned < revision:
                is_paused = True
            elif call.method == "resume" and call.began < revision:
                if call.returned == inf:
                    return False
                is_paused = False
        return is_paused

    def _troubled(self, trouble: Trouble, since: float, until: float = inf) -> bool:
        return any(worker.had(trouble, since, until) for worker in self._workers)

    def _unserved(self) -> list[Call]:
        """A fault of a worker may end a run before its function begins."""
        return [
            call
            for call in self._calls
            if call.method == "run_now"
            and call.returned < inf
            and not any(run.is_requested and run.claimed > call.began for run in self._runs)
            and not self._troubled(Trouble.ANY, call.time)
        ]

    def unfinished(self) -> Iterator[str]:
        yield from super().unfinished()
        if any(trio.current_time() < call.time + SERVE_SECONDS for call in self._unserved()):
            yield "a request is waiting"
        may_pause_later = any(one.method == "pause" and one.returned == inf for one in self._calls)
        resume = None if may_pause_later else self._last_resume
        if resume and not any(run.due > resume.time - EVERY for run in self._runs):
            yield "no period has run since the schedule was resumed"

    async def check(self) -> None:
        if unserved := self._unserved():
            raise LostJob(f"steering: no run has served {unserved}")
        self._check_requested_runs()
        await self._check_records()

    def _check_requested_runs(self) -> None:
        """Each needs a request of its own, which the previous one cannot have served already."""
        requests = [call for call in self._calls if call.method == "run_now"]
        claims = sorted(run.claimed for run in self._runs if run.is_requested)
        for previous, claimed in pairwise([0, *claims]):
            causes = [one for one in requests if one.began < claimed and one.returned >= previous]
            if not causes:
                raise RepeatedJob(f"steering: no request explains the run at {claimed} of {claims}")
            requests.remove(min(causes, key=lambda call: call.returned))

    async def _check_records(self) -> None:
        begun = list(self._runs)
        held = {one.revision for one in self.store.now().values() if one.lease}
        released = [run for run in begun if run.claimed not in held]
        status = await self.world.admin.schedule_control(self.name).status()
        recorded = {(record.due, record.is_requested) for record in status.runs}
        for run in begun[-2:]:
            if (run.due, run.is_requested) not in recorded and not self._troubled(
                Trouble.FULL, run.due
            ):
                raise WrongJob(f"steering: {run} is missing from {status.runs}")
        runs = {(run.due, run.is_requested): run for run in self._runs}
        for record in status.runs:
            if not record.worker and self._troubled(Trouble.FULL, record.due):
                continue  # records give way to runs under a quota
            self._check_record(record, runs.get((record.due, record.is_requested)), released)

    def _check_record(self, record, run: Execution | None, released: list[Execution]) -> None:
        match record.outcome:
            case "succeeded":
                is_true = run is not None and run.outcome == "succeeded"
            case "failed":
                is_true = run is not None and run.outcome == "failed"
                is_true = is_true and (run.error in record.error or "quota" in record.error)
            case "skipped" if record.is_requested:
                raise LostJob(f"steering: a requested run has become {record}")
            case "skipped":
                is_true = run is None and self._max_lateness
            case "interrupted" if record.duration is None:
                until = inf if run else record.started + WITHDRAW_SECONDS
                if not self._troubled(LOSES_RECORDS, record.started, until):
                    raise LostJob(f"steering: a healthy worker has abandoned {record}")
                is_true = True
            case "interrupted":
                is_true = self._troubled(Trouble.ANY, record.started)
            case _:
                is_true = record.outcome == "running" and run not in released
        if not is_true:
            raise WrongJob(f"steering: {run} is recorded as {record}")
