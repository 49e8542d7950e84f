"""A test under a mock clock takes the same course in every run."""

import os
import re
import subprocess
import sys

import pytest

from tests.architecture.source import ROOT

SUITE = """
import trio
from tests.seams import open_node
from trioetcd import NodeSettings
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


SEEDED = """
import random, pytest, trio
from hypothesis import given, strategies

async def test_quick(autojump_clock, seed_offset):
    print("\\ndrawn quick", seed_offset, random.Random().random(), trio._core._run._r.random())

@pytest.mark.slow
async def test_slow(autojump_clock, seed_offset):
    print("\\ndrawn simulator", seed_offset)
    print("drawn scheduler", trio._core._run._r.random())

@pytest.mark.slow
def test_examples():
    examples = []
    given(strategies.integers())(lambda number: examples.append(number))()
    print("\\ndrawn hypothesis", examples)
"""


@pytest.mark.slow
def test_the_sweeps_seed_is_printed_and_varies_all_but_the_quick_tests(tmp_path):
    (tmp_path / "test_suite.py").write_text(SEEDED)

    def drawn(seed: int) -> dict[str, str]:
        options = ["-qs", "-p", "conftest", "-o", "trio_mode=true", f"--sweep-seed={seed}"]
        command = [sys.executable, "-m", "pytest", *options, str(tmp_path)]
        printed = subprocess.check_output(command, cwd=ROOT, text=True)
        assert (f"--sweep-seed={seed}" in printed) == bool(seed)
        return dict(re.findall(r"drawn (\w+) (.*)", printed))

    fixed, varied = drawn(0), drawn(7)
    assert drawn(7) == varied
    differing = {name for name in fixed if fixed[name] != varied[name]}
    assert differing == {"scheduler", "simulator", "hypothesis"}


SAMPLED = """
import pytest

@pytest.mark.quick(1)
@pytest.mark.parametrize("seed", range(3))
def test_case(seed, seed_offset):
    assert seed_offset == 7
"""


@pytest.mark.slow
def test_a_case_that_is_repeated_alone_keeps_the_sweeps_seed(tmp_path):
    (suite := tmp_path / "test_suite.py").write_text(SAMPLED)
    options = ["-q", "-p", "conftest", "--sweep-seed=7", f"{suite}::test_case[2]"]
    assert subprocess.run([sys.executable, "-m", "pytest", *options], cwd=ROOT).returncode == 0
