"""The scripts of CI and of the sweep, in a small repository whose suite has a few tests."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.architecture.dependencies import PROJECT
from tests.architecture.source import ROOT
from tests.machines.stages import STAGES
from tests.prerequisites import require_program

pytestmark = pytest.mark.slow

# Appended to stages.sh. Only the main run of pytest stays real.
WITHOUT_DOWNLOADS = """
install_tools() { :; }
pypy_tests() { [ ! -e build/broken ]; }
newest_python_tests() { :; }
on_python() { echo "on Python $*"; }
lowest_dependencies_tests() { :; }
windows_tests() { :; }
arm_tests() { :; }
check_types_on() { :; }
nproc() { echo 0; }
"""
SETTINGS = """[pytest]
addopts = -p xdist -p pytest_timeout -p tests.retries -p tests.selection -p tests.timing
filterwarnings = ignore::pytest.PytestUnknownMarkWarning
"""
PRELUDE = """
import pathlib, time, pytest
from tests.polling import wait_until

pytestmark = pytest.mark.realtime

def is_first_run(name):
    path = pathlib.Path("build", name)
    with path.open("a") as file:
        file.write("run ")
    return path.read_text() == "run "
"""


class Repository:
    def __init__(self, home: Path) -> None:
        self.home = home
        for folder in ("scripts", ".venv/bin", "build"):
            (home / folder).mkdir(parents=True)
        for script in ROOT.glob("scripts/*.sh"):
            shutil.copy(script, home / "scripts")
        with open(home / "scripts/stages.sh", "a") as stages:
            stages.write(WITHOUT_DOWNLOADS)
        shutil.copy(ROOT / ".gitignore", home)
        (home / "pytest.ini").write_text(SETTINGS)
        self.set_python('echo "python $*"')
        self._git("init")
        self.commit()

    def set_python(self, command: str) -> None:
        python = self.home / ".venv/bin/python"
        python.write_text(f"#!/bin/sh\n{command}\n")
        python.chmod(0o755)

    def set_suite(self, source: str) -> None:
        self.set_python(f'exec "{sys.executable}" "$@"')
        (self.home / "test_suite.py").write_text(PRELUDE + source)

    def runs(self, name: str) -> int:
        return (self.home / "build" / name).read_text().count("run")

    def commit(self) -> None:
        self._git("add", ".")
        self._git("commit", "--allow-empty", "-m", "a commit")

    def run(self, command: str, status: int = 0) -> str:
        variables = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(ROOT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        }
        done = subprocess.run(
            command.split(), cwd=self.home, env=variables, capture_output=True, text=True
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def _git(self, *words: str) -> None:
        git = [require_program("git"), "-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run([*git, *words], cwd=self.home, env={}, check=True, capture_output=True)


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return Repository(tmp_path)


def test_a_write_that_is_lost_only_in_the_first_run_fails_ci(repository):
    repository.set_suite("""
from trioetcd.blocking import open_node

def test_write():
    with open_node() as node, node.client() as client:
        client.put("key", "acknowledged")
        if is_first_run("write"):
            client.delete("key")
        assert client.text("key") == "acknowledged"
""")
    assert "assert '' == 'acknowledged'" in repository.run("scripts/slow-tests.sh", status=1)
    assert repository.runs("write") == 1


def test_each_late_test_gets_a_second_run_and_is_named(repository):
    repository.set_suite("""
@pytest.mark.sweep(1)
@pytest.mark.parametrize("number", range(100))
def test_late(number):
    wait_until(lambda: not is_first_run(f"late-{number}"), 0)

def test_punctual():
    assert is_first_run("punctual")
""")
    printed = repository.run("scripts/slow-tests.sh")
    late = [path.name for path in repository.home.glob("build/late-*")]
    assert len(late) > 1
    assert set(map(repository.runs, late)) == {2}
    named = re.findall(r"Retried .* passed: test_suite.py::test_late\[(\d+)\]", printed)
    assert {f"late-{number}" for number in named} == set(late)


def test_a_test_that_hangs_twice_fails_ci(repository):
    repository.set_suite("""
@pytest.fixture
def counted():
    is_first_run("hangs")

@pytest.mark.timeout(0.5, func_only=True)
def test_hangs(counted):
    time.sleep(600)
""")
    assert "failed: test_suite.py::test_hangs" in repository.run("scripts/slow-tests.sh", status=1)
    assert repository.runs("hangs") == 2


def test_consecutive_commits_take_all_shares_and_print_how_to_repeat_them(repository):
    def share_in(printed: str) -> str:
        assert "--sweep-seed" not in printed
        return re.search(r"python -m pytest .* --share=(\S+)", printed)[1]

    first = repository.run("scripts/slow-tests.sh")
    shares, count = {share_in(first)}, int(share_in(first).partition("/")[2])
    for _ in range(count - 1):
        repository.commit()
        shares.add(share_in(repository.run("scripts/slow-tests.sh")))
    assert shares == {f"{number + 1}/{count}" for number in range(count)}
    repeated = repository.run(re.search("To repeat the run: (.*)", first)[1])
    assert share_in(repeated) == share_in(first)
    repository.run(f"scripts/slow-tests.sh --share {count + 1}", status=2)


def test_a_failure_in_another_environment_fails_ci(repository):
    (repository.home / "build/broken").touch()
    repository.run("scripts/slow-tests.sh", status=1)


def test_the_sweep_has_all_parts_of_the_tests_all_soak_scripts_and_a_new_seed(repository):
    printed, again = (repository.run("scripts/slow-tests.sh --sweeps") for _ in range(2))
    parts = re.findall(r"--part=(\S+)", printed)
    assert parts == [f"{number + 1}/{len(parts)}" for number in range(len(parts))]
    scripts = [path.stem for path in ROOT.glob("scripts/soak/*.py")]
    assert sorted(re.findall(r"scripts\.soak\.(\w+)", printed)) == sorted(scripts)
    assert re.findall(r"-m tests\.machines (\w+)", printed) == list(STAGES)
    [seed] = set(re.findall(r"--sweep-seed=(\d+)", printed))
    assert f"./scripts/sweep.sh --seed {seed} tests-1" in printed
    assert f"--sweep-seed={seed} " not in again


@pytest.mark.parametrize("part", ["tests-1", "soak-1"])
def test_a_pass_with_another_seed_does_not_make_up_for_a_failure(repository, part):
    repository.set_python("exit 1")
    repository.run(f"scripts/sweep.sh --seed 5 {part} pypy", status=1)
    repository.set_python("exit 0")
    repository.run("scripts/sweep.sh")
    assert f"{part}: FAILED" in repository.run("scripts/sweep.sh --status", status=1)


def test_a_release_needs_all_parts_on_one_unchanged_commit(repository):
    *others, last = repository.run("scripts/sweep.sh --list").split()
    repository.run(f"scripts/sweep.sh {' '.join(others)}")
    (repository.home / "change").touch()
    repository.run(f"scripts/sweep.sh {last}")
    (repository.home / "change").unlink()
    assert f"{last}: NOT RUN" in repository.run("scripts/sweep.sh --status", status=1)
    repository.run(f"scripts/sweep.sh {last}")
    repository.run("scripts/sweep.sh --status")
    repository.commit()
    repository.run("scripts/sweep.sh --status", status=1)


def test_ci_tests_the_newest_python_and_the_sweep_tests_all(repository):
    pythons = re.findall(r"Python :: (3\.\d+)", " ".join(PROJECT["classifiers"]))
    assert f"on Python {pythons[-1]} ./scripts/test.sh\n" in repository.run("scripts/slow-tests.sh")
    printed = repository.run("scripts/sweep.sh")
    assert re.findall(r"on Python (\S+) .*local-cluster.sh.*test.sh", printed) == pythons
    image = re.findall(r"FROM python:([\d.]+)", (ROOT / "deploy/Containerfile").read_text())
    assert re.findall(r"on Python (\S+) .* tests/(?:server|sim/planted) ", printed) == image


def test_the_workflows_run_all_parts_before_a_release(repository):
    sweeps, release = (
        yaml.safe_load((ROOT / ".github/workflows" / name).read_text())["jobs"]
        for name in ("sweeps.yml", "release.yml")
    )
    parts = repository.run("scripts/sweep.sh --list").split()
    assert sweeps["sweeps"]["strategy"]["matrix"]["part"] == parts
    assert release["sweeps"]["uses"].endswith("/sweeps.yml")
    assert "sweeps" in release["image-and-chart"]["needs"]
