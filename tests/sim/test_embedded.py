"""A sample of the simulation of embedded members; `python -m tests.sim.embedded` runs more."""

import pytest

from tests.sim.embedded import run

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(2))
def test_there_is_one_cluster_and_one_run_for_each_period(seed, seed_offset):
    assert len(run(seed + seed_offset).marks) == 1
