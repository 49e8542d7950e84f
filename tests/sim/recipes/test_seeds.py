"""A few of the seeds that `scripts/simulate.py --recipes` runs."""

import pytest

from tests.sim.recipes.faults import CONSTANT, EPISODES
from tests.sim.recipes.simulation import RecipeScenario, simulate_recipes
from tests.sim.recipes.workloads import RECIPES


@pytest.mark.quick(3)
@pytest.mark.parametrize("recipe", RECIPES)
def test_a_recipe_keeps_its_guarantee_when_requests_fail(recipe: str, seed_offset: int):
    scenario = RecipeScenario(members=1, recipes=(recipe,), faults=CONSTANT, asyncio=True)
    assert simulate_recipes(1 + seed_offset, scenario).features[recipe] > 0


@pytest.mark.slow
@pytest.mark.core(1)
@pytest.mark.parametrize(("seed", "fault"), list(enumerate(EPISODES)))
def test_all_recipes_keep_their_guarantees_in_an_episode(seed: int, fault: str, seed_offset: int):
    scenario = RecipeScenario(recipes=tuple(RECIPES), faults=(*CONSTANT, fault))
    outcome = simulate_recipes(seed + seed_offset, scenario)
    assert all(outcome.features.values())
    assert all(outcome.faults.values())


@pytest.mark.slow
def test_a_seed_repeats_its_run():
    scenario = RecipeScenario(members=1, recipes=tuple(RECIPES), faults=CONSTANT, asyncio=True)
    assert simulate_recipes(3, scenario) == simulate_recipes(3, scenario)
