"""Seeds of whole clusters under faults, a few of the thousands that `scripts/simulate.py` runs."""

from __future__ import annotations

import pytest

from tests.sim.simulation import Scenario, simulate

SECONDS = 3.0
SEEDS = {1: range(40), 3: range(1000, 1030)}  # by the number of members


@pytest.mark.parametrize(
    ("members", "seed"), [(members, seed) for members in SEEDS for seed in SEEDS[members]]
)
def test_members_keep_their_promises_under_faults(members: int, seed: int):
    try:
        simulate(seed, Scenario(members=members, seconds=SECONDS))
    except Exception as error:
        error.add_note(
            f"python scripts/simulate.py --members {members} --seconds {SECONDS} --seed {seed}"
        )
        raise
