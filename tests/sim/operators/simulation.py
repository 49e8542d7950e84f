"""Simulation of an operator who looks after two clusters: production, and a copy for staging.

Each step applies a random procedure to one of the two.  There are no other faults, so the checks
can be strict:

- The cluster that is left alone serves every write meanwhile.  None of its members exits, refuses
  clients, recovers or sees an election.
- After the step, all members of both clusters serve.
- Each cluster has all of its acknowledged writes, and none that the other one has made since.
- No member with a quorum exits or gives up its data for a side without a leader (`sides.py`).
- All of that still holds if the members restart in any order, between or during the procedures.
"""

import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio

from tests.sim.cluster import Cluster, run_cluster
from tests.sim.operators.procedures import (
    PROCEDURES,
    Operator,
    list_each_other,
    machine_of,
    settings_at,
)
from tests.sim.operators.sides import watch_sides
from tests.sim.operators.site import Site
from tests.sim.simulation import Outcome, first_error
from trioetcd.testing.trace import Trace
from trioetcd.wire.support.tasks import background_tasks

COPIES = {"clone": 3, "forced-clone": 3, "restored-clone": 2}  # ways to make staging, with weights
STEP_SECONDS = 2.5  # after each procedure, in which its consequences can reach the other cluster
MAX_STRAYS = 3  # that keep running
TLS_SHARE = 0.3  # of the seeds begin with peer TLS


@dataclass(frozen=True, kw_only=True)
class OperatorScenario:
    members: int | None = None  # of production at first; None: the seed chooses
    scheme: str | None = None  # of its peer URLs, likewise
    procedures: tuple[str, ...] = (*COPIES, *PROCEDURES)  # from which the seed chooses
    steps: int = 7
    restart_share: float = 0.25  # see `Operator.finish_step`


def simulate_operators(
    seed: int, scenario: OperatorScenario | None = None, trace: Trace | None = None
) -> Outcome:
    """Run a seed.  Raises Violation, or the error with which a member has failed."""
    scenario = scenario or OperatorScenario()
    rng = random.Random(f"operators {seed}")
    scheme = scenario.scheme or ("https" if rng.random() < TLS_SHARE else "http")
    size = scenario.members or rng.choice((1, 1, 2, 3, 3))
    world = _Simulation(Outcome(seed), scenario)
    try:
        run_production(seed, size, world.play, trace, scheme)
    except Exception as error:
        steps = ", ".join(world.steps)
        error.add_note(f"seed {seed} of the operators, {size} members with {scheme}: {steps}")
        raise
    return world.outcome


def run_production(
    seed: int,
    size: int,
    play: Callable[[Operator, Site], Awaitable[None]],
    trace: Trace | None = None,
    scheme: str = "http",
) -> None:
    """Run `play` once a cluster of this size serves.  Raises the first error without its group."""

    async def start(cluster: Cluster) -> None:
        cluster.observer.stop()  # it expects a single cluster
        machines = [machine_of(member) for member in cluster.members]
        list_each_other(machines)
        for machine in machines:
            machine.start()
        production = Site("production", cluster, machines)
        await production.check()
        await play(Operator(cluster), production)

    settings = [settings_at(f"m{number}", scheme) for number in range(1, size + 1)]
    try:
        run_cluster(seed, start, lambda _: settings, trace, boot=False)
    except ExceptionGroup as group:
        raise first_error(group) from None


class _Simulation:
    _operator: Operator
    _production: Site
    _staging: Site  # without machines while there is none

    def __init__(self, outcome: Outcome, scenario: OperatorScenario) -> None:
        self.outcome = outcome
        self.steps: list[str] = []
        self._scenario = scenario
        self._used: Counter[str] = Counter()

    async def play(self, operator: Operator, production: Site) -> None:
        self._operator, self._production, cluster = operator, production, production.cluster
        self._staging = Site("staging", cluster, [])
        operator.restart_share = self._scenario.restart_share
        for _ in range(self._scenario.steps):
            await self._step()
            for site in (self._production, self._staging):
                await operator.finish_step(site)
                await site.check()
            cluster.check()
            for stray in self._operator.strays[:-MAX_STRAYS]:
                await stray.stop()
        self.outcome.features, self.outcome.seconds = dict(self._used), trio.current_time()
        self.outcome.operations = len(self._production.attempted | self._staging.attempted)
        self.outcome.digest = cluster.trace.digest

    async def _step(self) -> None:
        sites = self._staging, self._production
        touched, untouched = sites if self._operator.rng.random() < 0.6 else sites[::-1]
        async with background_tasks() as nursery:
            if untouched.machines:
                nursery.start_soon(untouched.watch)
            nursery.start_soon(watch_sides, touched)
            await (self._operate(touched) if touched.machines else self._make_staging())
            await trio.sleep(STEP_SECONDS)

    async def _operate(self, site: Site) -> None:
        weights = {name: one.weight for name, one in PROCEDURES.items() if one.applies_to(site)}
        if name := self._choose(weights, site):
            await PROCEDURES[name].run(self._operator, site)

    async def _make_staging(self) -> None:
        operator, source = self._operator, self._production
        way, name = self._choose(COPIES, self._staging), f"staging{len(self.steps)}"
        copies_settings = operator.rng.random() < 0.4
        if way == "restored-clone":
            self._staging = await operator.restore_elsewhere(
                source, name, keeps_urls=copies_settings
            )
        elif way:
            forces = way == "forced-clone"
            self._staging = await operator.clone(
                source, name, forces=forces, keeps_url=copies_settings
            )

    def _choose(self, weights: dict[str, int], site: Site) -> str:
        names = [name for name in weights if name in self._scenario.procedures]
        if not names:
            return ""
        [name] = self._operator.rng.choices(names, [weights[one] for one in names])
        self._used[name] += 1
        self.steps.append(f"{name} in {site.name}")
        site.cluster.trace.note("operator", self.steps[-1])
        return name
