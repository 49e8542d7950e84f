"""Each period of a schedule runs at most once, never early, and never during another run."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

import trio

from tests.sim.recipes.program import Program, Trouble
from tests.sim.recipes.violations import LostJob, RepeatedJob, WrongJob
from tests.sim.recipes.workloads.base import JobFailed, Workload
from tests.sim.recipes.workloads.exclusion import Exclusion, Holder
from tests.sim.recipes.world import BEAT_SECONDS, TTL, World

EVERY = BEAT_SECONDS


@dataclass
class Period:
    """A period that has run."""

    due: float
    missed: int
    previous_finished: bool
    began: float
    ended: float = 0.0
    has_finished: bool = False


class Schedule(Workload):
    """One program uses `run_on_schedule`, and the others have loops of their own."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._exclusion = Exclusion(name)
        self._periods: dict[float, Period] = {}
        # With a single worker, no other hides that it has stopped.
        self._workers = self.rng.sample(world.programs, self.rng.choice((1, 2, 3, 3)))
        # The seconds by which the clocks are behind.  The first worker's clock is right.
        self._lags = {one: self.rng.choice((0, 0, 0.3, 1.5 * EVERY)) for one in self._workers[1:]}

    def _clock(self, program: Program) -> float:
        return max(0, trio.current_time() - self._lags.get(program, 0))

    def _options(self, program: Program) -> dict[str, object]:
        return {"every": EVERY, "ttl": TTL, "clock": partial(self._clock, program)}

    async def run(self, program: Program) -> None:
        if program not in self._workers:
            return
        if program is self.world.programs[-1]:
            job = partial(self._in_background, program)
            program.client.run_on_schedule(self.name, job, **self._options(program))
        else:
            await program.together(*[partial(self._loop, program)] * self.tasks_of(program))

    async def _loop(self, program: Program) -> None:
        periods = program.client.schedule(self.name, **self._options(program))

        async def next_run() -> None:
            with self.through_outages(program, "the loop"):
                async with await anext(periods) as run:
                    await self._job(program, run)

        await self.endlessly(program, next_run, 1)

    async def _in_background(self, program: Program, run) -> None:
        with self.world.reporting():  # the client only logs a job's errors
            await self._job(program, run)

    async def _job(self, program: Program, run) -> None:
        self.uses += 1
        now = trio.current_time()
        if run.due in self._periods:
            raise RepeatedJob(f"schedule: {program.name} runs the period {run.due} again")
        if run.due % EVERY or run.due > self._clock(program):
            raise WrongJob(f"schedule: {program.name} runs the period {run.due} at {now}")
        period = self._periods[run.due] = Period(run.due, run.missed, run.previous_finished, now)
        is_long = not self.world.is_calm and self.rng.random() < 0.15
        try:
            holder = Holder(program, run.lease.id, run.token)
            await self._exclusion.work(holder, self.rng.uniform(1, 2.5) * EVERY * is_long)
        finally:
            period.ended = trio.current_time()
        if self.rng.random() < 0.2:
            raise JobFailed
        period.has_finished = True

    def unfinished(self) -> Iterator[str]:
        if trio.current_time() // EVERY * EVERY not in self._periods:
            yield "the current period has not run"

    async def check(self) -> None:
        for before, after in pairwise(self._periods[due] for due in sorted(self._periods)):
            skipped = round((after.due - before.due) / EVERY) - 1
            is_next = after.missed == skipped  # no period between them was claimed
            if after.missed > skipped or after.previous_finished > (
                is_next and before.has_finished
            ):
                raise WrongJob(f"schedule: {after} follows {before}")
            if any(one.had(Trouble.ANY, before.due, after.began) for one in self._workers):
                continue
            if not is_next or (skipped and after.due > before.ended + EVERY / 2):
                raise LostJob(f"schedule: without a fault, {after} follows {before}")
            if after.previous_finished != before.has_finished:
                raise WrongJob(f"schedule: without a fault, {after} follows {before}")
