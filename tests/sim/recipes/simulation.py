"""Simulation of programs that use recipes on a cluster, under faults of both.

    outcome = simulate_recipes(7)
    outcome = simulate_recipes(7, RecipeScenario(recipes=("lock",), faults=("client-pause",)))

Three programs each have a real client, which several tasks share (`program.py`).  The seed chooses
their recipes (`workloads`) and the faults (`faults.py`).  A run has three phases:

1. The programs work in bursts while faults strike.  A recipe must keep its guarantee, and may raise
   only the errors that a fault explains.
2. The faults end.  All work must finish, and so must one more burst.
3. The programs exit, and must leave no key under a lease behind.

The models know the recipes only by their public methods and documented keys.  They compare what the
programs were told with the true history of the store (`store.py`).
"""

import logging
import random
import warnings
from dataclasses import dataclass, replace
from functools import partial
from unittest.mock import patch

import trio
import trio.testing

from tests.seams import open_client
from tests.sim.clock import SimulatedClock
from tests.sim.cluster import Cluster, run_cluster, simple_settings, until
from tests.sim.recipes.faults import (
    CONSTANT,
    EPISODES,
    NEED_THREE_MEMBERS,
    run_constant_faults,
    run_episode,
)
from tests.sim.recipes.program import AsyncioProgram, Program, StepCounter, Trouble, ungrouped
from tests.sim.recipes.store import NAMESPACE
from tests.sim.recipes.violations import LeftBehind, Stuck
from tests.sim.recipes.workloads import RECIPES
from tests.sim.recipes.workloads.base import Workload
from tests.sim.recipes.world import TTL, World
from tests.sim.simulation import Outcome
from trioetcd.client.errors import log
from trioetcd.testing.trace import Trace
from trioetcd.wire.support.tasks import background_tasks

FINISH_SECONDS = 8 * TTL  # for all work, once no fault strikes
# Too short for a block's lease to expire, and long enough for the lease of a queue's waiting line.
EXIT_SECONDS = TTL / 2

trio.testing.MockClock.register(SimulatedClock)  # so that recipes use it as their wall clock


@dataclass(frozen=True, kw_only=True)
class RecipeScenario:
    """The seed chooses each field that is None."""

    members: int | None = None
    recipes: tuple[str, ...] | None = None  # names in RECIPES
    faults: tuple[str, ...] | None = None  # names in RECIPE_FAULTS
    asyncio: bool | None = None  # whether one of the programs uses the asyncio client
    size: int = 2  # the number of recipes, if the seed chooses them

    def decided(self, seed: int) -> RecipeScenario:
        rng = random.Random(f"recipes {seed}")
        constant = [name for name in CONSTANT if rng.random() < 0.5]
        episodes = rng.choices(
            list(EPISODES), (3, 5, 3, 2, 1, 1, 3, 1), k=rng.choice((0, 1, 1, 1, 2, 2, 2))
        )
        if self.members == 1:
            episodes = [name for name in episodes if name not in NEED_THREE_MEMBERS]
        needs_three = NEED_THREE_MEMBERS.intersection(self.faults or episodes)
        drawn = RecipeScenario(
            members=3 if needs_three or rng.random() < 0.05 else 1,
            recipes=tuple(rng.sample(list(RECIPES), self.size)),
            faults=(*constant, *episodes),
            asyncio=rng.random() < 0.4,
        )
        return replace(drawn, **{name: one for name, one in vars(self).items() if one is not None})


def simulate_recipes(
    seed: int, scenario: RecipeScenario | None = None, trace: Trace | None = None
) -> Outcome:
    """Run a seed.  The outcome's features are the recipes.  Raises Violation."""
    scenario, trace = (scenario or RecipeScenario()).decided(seed), trace or Trace()
    settings = [replace(one, heartbeat_interval=0.2) for one in simple_settings(scenario.members)]
    outcome = Outcome(seed)
    try:
        with (
            ungrouped(),
            warnings.catch_warnings(action="ignore", category=RuntimeWarning),
            patch.object(log, "disabled", True),
            patch.object(logging.getLogger("asyncio"), "disabled", True),
        ):
            run_cluster(seed, partial(_play, scenario, outcome), lambda _: settings, trace)
    except Exception as error:
        error.add_note(f"seed {seed} of {scenario}")
        raise
    return outcome


async def _play(scenario: RecipeScenario, outcome: Outcome, cluster: Cluster) -> None:
    cluster.trace.note("world", str(scenario))
    await cluster.until_serving(FINISH_SECONDS)
    if "cancellation" in scenario.faults:
        trio.lowlevel.add_instrument(StepCounter())
    urls = [f"http://{member.address}" for member in cluster.members]
    async with (
        open_client(*urls, network=cluster.network.host("admin"), rng=cluster.generator()) as admin,
        background_tasks() as nursery,
    ):
        world = World(cluster, admin.namespace(NAMESPACE), scenario.faults, nursery)
        kinds = [Program, Program, AsyncioProgram if scenario.asyncio else Program]
        world.rng.shuffle(kinds)
        world.programs = [kind(world, f"app{number}") for number, kind in enumerate(kinds)]
        workloads = [RECIPES[name](world, name) for name in scenario.recipes]
        await _run_programs(world, workloads, [one for one in scenario.faults if one in EPISODES])
        await _check_exit(world)
    outcome.features = {one.name: one.uses for one in workloads}
    outcome.operations = sum(outcome.features.values())
    outcome.faults, outcome.digest = world.effects, cluster.trace.digest
    outcome.revision, outcome.seconds = world.store.revision, trio.current_time()


async def _run_programs(world: World, workloads: list[Workload], episodes: list[str]) -> None:
    async with background_tasks(partial(run_constant_faults, world)) as nursery:
        for program in world.programs:
            nursery.start_soon(program.run, *(partial(one.run, program) for one in workloads))
        await trio.sleep(1)  # recipes wait through an outage only after a first response
        if not episodes or world.rng.random() < 0.3:
            await world.burst()
        for name in episodes:
            await run_episode(world, name)
        await trio.sleep(1)
        world.cluster.trace.note("world", "ends all faults")
        world.is_calm = True
        await _finish(workloads)
        await world.burst()
        await trio.sleep(0.1)
        await _finish(workloads)
        for workload in workloads:
            await workload.check()
        world.cluster.trace.note("world", "ends the programs")


async def _finish(workloads: list[Workload]) -> None:
    def unfinished() -> list[str]:
        return [f"{one.name}: {what}" for one in workloads for what in one.unfinished()]

    await until(lambda: not unfinished(), FINISH_SECONDS)
    if left := unfinished():
        raise Stuck(f"after {FINISH_SECONDS} s without faults, {'; '.join(left)}")


async def _check_exit(world: World) -> None:
    def leased() -> list[bytes]:
        return [key for key, one in world.store.now().items() if one.lease]

    # A program that could not revoke a lease leaves it to expire.
    since = trio.current_time() - TTL
    may_linger = any(one.had(Trouble.OUT_OF_TOUCH, since) for one in world.programs)
    await until(lambda: not leased(), 2 * TTL if may_linger else EXIT_SECONDS)
    if keys := leased():
        raise LeftBehind(f"all programs have exited, and {keys} still exist")
