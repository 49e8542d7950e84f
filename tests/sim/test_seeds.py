"""Seeds of whole clusters under faults, a few of the thousands that `scripts/simulate.py` runs.

`python scripts/simulate.py --seed N --trace` shows what happens in one of them.
"""

import pytest

from tests.sim.checks import auditor
from tests.sim.checks.quorums import Quorums
from tests.sim.checks.violations import UnsafeElection
from tests.sim.faults import FAULTS
from tests.sim.features import FEATURES
from tests.sim.scenario import Scenario
from tests.sim.simulation import simulate

FIRST_SEEDS = 4
QUICK_SEED = 1  # the shortest one of them
MAX_SEEDS = 100  # within which everything must have taken effect


@pytest.mark.core
@pytest.mark.parametrize(
    "seed",
    [
        seed if seed == QUICK_SEED else pytest.param(seed, marks=pytest.mark.slow)
        for seed in range(FIRST_SEEDS)
    ],
)
def test_a_cluster_keeps_its_promises_under_faults(seed: int, seed_offset: int):
    seed += seed_offset
    outcome = simulate(seed)
    assert outcome.revision > 2
    assert outcome.faults.keys() >= set(Scenario().decided(seed).faults)


@pytest.mark.quick(2)
@pytest.mark.core(2)
@pytest.mark.parametrize("seed", range(8))
def test_a_single_member_keeps_its_promises_when_it_loses_power(seed: int, seed_offset: int):
    scenario = Scenario(members=1, faults=("power-loss", "torn-write"), seconds=1.0, pause=0.2)
    assert simulate(seed + seed_offset, scenario).faults.total() > 0


@pytest.mark.slow
def test_a_run_does_not_continue_for_ever_after_a_finding(monkeypatch: pytest.MonkeyPatch):
    steps = 0

    def find_fault(quorums: Quorums, *_) -> None:
        nonlocal steps
        steps += 1
        quorums._report(UnsafeElection("planted"))

    monkeypatch.setattr(Quorums, "check_step", find_fault)
    monkeypatch.setattr(auditor, "MAX_STEPS_AFTER_FINDING", 100)
    with pytest.raises(UnsafeElection, match="planted"):
        simulate(QUICK_SEED, Scenario(members=3, features=(), faults=("kill",)))
    assert 50 < steps < 200


@pytest.mark.slow
@pytest.mark.timeout(1500)  # dozens of seeds, each of which can take seconds
def test_every_feature_and_every_fault_takes_effect(seed_offset: int):
    """Run the seeds that choose something which has had no effect yet."""
    missing, runs = {*FEATURES, *FAULTS}, 0
    for seed in range(seed_offset + FIRST_SEEDS, seed_offset + 100 * MAX_SEEDS):
        scenario = Scenario().decided(seed)
        if missing.intersection(scenario.features + scenario.faults):
            outcome, runs = simulate(seed), runs + 1
            missing -= {
                name for name, count in {**outcome.features, **outcome.faults}.items() if count
            }
        if not missing or runs == MAX_SEEDS:
            break
    assert missing == set()


def test_every_feature_and_every_fault_is_in_one_to_fifty_percent_of_the_seeds():
    scenarios = [Scenario().decided(seed) for seed in range(5000)]  # fewer would measure noise
    for name in [*FEATURES, *FAULTS]:
        assert 50 < sum(name in one.features + one.faults for one in scenarios) < 2500, name
