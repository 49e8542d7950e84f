"""A test under a mock clock takes the same course in every run."""

import os
import subprocess
import sys

import pytest

from tests.architecture.source import ROOT

SUITE = """
import trio
from trioetcd import NodeSettings, open_node
from trioetcd.wire.net.memory_network import MemoryNetwork

class Steps(trio.abc.Instrument):
    def before_task_step(self, task):
        print("step", trio.current_time(), task.name)

async def test_join(autojump_clock):
    trio.lowlevel.add_instrument(Steps())
    network, url = MemoryNetwork(), "http://127.0.0.1:2379"
    second = NodeSettings(name="b", peer_urls=("http://127.0.0.1:7001",), join=(url,))
    async with (
        open_node(NodeSettings(name="a", joinable=True), network=network, listen=[url]),
        open_node(second, network=network),
    ):
        await trio.sleep(1)
"""


@pytest.mark.slow
def test_the_seed_decides_when_each_task_of_a_cluster_runs(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE)

    def steps(seed: int) -> list[str]:
        options = ["-qs", "-p", "tests.repeatability", "-o", "trio_mode=true", str(tmp_path)]
        printed = subprocess.check_output(
            [sys.executable, "-m", "pytest", *options],
            cwd=ROOT,
            env=os.environ | {"TRIOETCD_SCHEDULER_SEED": str(seed)},
            text=True,
        )
        return [line for line in printed.splitlines() if line.startswith("step")]

    assert steps(1) == steps(1) != steps(2)
