"""A short fault run on real `serve` processes; `scripts/chaos.py` has the long ones."""

import random
from pathlib import Path

import pytest

from tests.sim.checks.linearizability import Violation
from tests.system.cases import FAULTS, delay_a_follower, inject, until_snapshot
from tests.system.cluster import cluster_of
from tests.system.load import load_on

SMALL_LOG = ["--snapshot-count=100", "--snapshot-catchup-entries=50"]


@pytest.mark.core
async def test_the_history_is_linearizable_under_faults(tmp_path: Path):
    async with (
        cluster_of("trioetcd", tmp_path, flags=SMALL_LOG) as cluster,
        load_on(cluster, seed=1) as load,
    ):
        await inject(FAULTS, cluster, load)
        await until_snapshot("kill", cluster, load, random.Random(1))
        await load.judge()


async def test_the_fault_run_catches_a_planted_stale_read(tmp_path: Path):
    async with (
        cluster_of("module:tests.system.stale_reads", tmp_path) as cluster,
        load_on(cluster, seed=1, holders=0) as load,
    ):
        await inject([delay_a_follower], cluster, load)
        with pytest.raises(Violation, match="had been seen before it was called"):
            await load.judge()
