"""Every fuzz target runs briefly with a fixed seed, and the fuzzer notices what it should."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.fuzz import targets
from tests.fuzz.planted import BUGS
from tests.prerequisites import require_module

EXECUTIONS = {  # about two seconds each
    "backups": 10_000,
    "certificates": 3000,
    "gateway": 8000,
    "http2": 800,
    "log_segments": 2000,
    "peer_messages": 10_000,
    "protobuf": 20_000,
    "settings": 5000,
    "snapshots": 6000,
}


def python(*arguments: object) -> subprocess.CompletedProcess[str]:
    """Run the Python that has atheris. scripts/stages.sh names it, because ours may be too new."""
    if not (program := os.environ.get("TRIOETCD_FUZZ_PYTHON")):
        require_module("atheris")
    command = [program or sys.executable, *map(str, arguments)]
    environment = os.environ | {"PYTHONHASHSEED": "0"}
    return subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, errors="replace"
    )


def fuzz(name: str, executions: int, folder: Path) -> dict[str, float]:
    """Require a run without findings, and return its line of the ledger."""
    run = python(
        "-m", "tests.fuzz", name, "--seed=1", f"--executions={executions}", f"--folder={folder}"
    )
    findings = [
        f"{path.with_suffix('.txt').read_text()}The input: {path.read_bytes()!r}"
        for path in folder.glob("*/findings/*.input")
    ]
    assert run.returncode == 0, "\n".join([run.stdout, run.stderr, *findings])
    return json.loads((folder / name / "ledger.jsonl").read_text())


@pytest.mark.parametrize("name", targets.NAMES)
def test_the_seeds_pass_and_are_always_the_same(name: str):
    target = targets.load(name)
    seeds = list(target.seeds())
    assert seeds == list(target.seeds())
    for seed in seeds:
        target.check(seed)
    assert set(target.MODULES) <= sys.modules.keys()


@pytest.mark.slow
@pytest.mark.parametrize("name", targets.NAMES)
def test_a_short_run_has_no_findings(name: str, tmp_path: Path):
    assert fuzz(name, EXECUTIONS[name], tmp_path)["executions"] == EXECUTIONS[name]
    assert len(os.listdir(tmp_path / name / "corpus")) > 20  # so the instrumentation works


@pytest.mark.slow
def test_the_same_seed_gives_the_same_inputs(tmp_path: Path):
    first, second = (fuzz("snapshots", 2000, tmp_path / name) for name in ("a", "b"))
    assert first["digest"] == second["digest"]


@pytest.mark.slow
@pytest.mark.core(1)
@pytest.mark.parametrize("name", BUGS)
def test_the_fuzzer_finds_a_planted_bug(name: str, tmp_path: Path):
    run = python("-m", "tests.fuzz.planted", name, tmp_path)
    assert run.returncode == 0, run.stderr
    finding, *_ = tmp_path.glob("findings/*.input")
    targets.load(BUGS[name].target).check(finding.read_bytes())  # it passes without the bug


GREEDY_TARGET = """
import pathlib, re, sys
from tests.fuzz import engine

MODULES = ["tests.fuzz.inputs"]

def seeds():
    return [b"time", b"memory", b"neither"]

def check(data):
    engine.retyped(data + b" ", engine.random.Random(0))  # libFuzzer needs some coverage
    if data == b"time":
        re.fullmatch("(a+)+b", "a" * 100)
    if data == b"memory":
        b"x" * 2 * engine.MAX_GROWTH_BYTES

engine.MAX_CPU_SECONDS = 1
engine.Run(sys.modules[__name__], pathlib.Path(sys.argv[1]), 1, 60, 2).start()
"""


@pytest.mark.slow
def test_too_much_time_or_memory_is_a_finding_and_the_run_continues(tmp_path: Path):
    run = python("-c", GREEDY_TARGET, tmp_path)
    assert run.returncode == 0, run.stderr
    found = {path.stem: path.read_bytes() for path in tmp_path.glob("findings/*.input")}
    assert found == {"TooSlow-anywhere": b"time", "MemoryError-anywhere": b"memory"}
