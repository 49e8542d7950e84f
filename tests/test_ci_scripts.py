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
from tests.costs import LAST_RUN, Cost, merge, read_costs, write_costs
from tests.machines.cache import base_python
from tests.machines.stages import STAGES
from tests.platforms import windows_selection
from tests.prerequisites import require_program
from tests.shares import SHARE_SECONDS

pytestmark = pytest.mark.slow

PYTHONS = re.findall(r"Python :: (3\.\d+)", " ".join(PROJECT["classifiers"]))
# Appended to stages.sh. Only the main run of pytest stays real.
WITHOUT_DOWNLOADS = """
install_tools() { :; }
is_release() { [ "$2" = "$(cat build/release)" ]; }
use_python() { venv=.venv; echo "using Python $1"; }
newest_dependencies_tests() { :; }
on_python() { echo "in a copy with Python $*"; [ ! -e build/broken-copy ]; }
lowest_dependencies_tests() { echo "on the lowest versions"; [ ! -e build/broken ]; }
windows_tests() { echo "on Windows"; [ ! -e build/broken ]; }
arm_tests() { :; }
check_types_on() { :; }
nproc() { echo 0; }
"""
SETTINGS = """[pytest]
addopts = -p xdist -p pytest_timeout -p tests.retries -p tests.selection -p tests.timing
    -p tests.repeatability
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
        for folder in ("scripts", "tests", ".venv/bin", "build"):
            (home / folder).mkdir(parents=True)
        for script in ROOT.glob("scripts/*.sh"):
            shutil.copy(script, home / "scripts")
        with open(home / "scripts/stages.sh", "a") as stages:
            stages.write(WITHOUT_DOWNLOADS)
        shutil.copy(ROOT / ".gitignore", home)
        shutil.copytree(ROOT / ".ci", home / ".ci")
        (home / "build/release").write_text(PYTHONS[0])  # of the Python in .venv
        (home / "pytest.ini").write_text(SETTINGS)
        self.set_python('echo "python $*"')
        (home / ".venv/bin/pytest").touch(0o755)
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
@pytest.mark.core(2)
@pytest.mark.parametrize("number", range(20))
def test_late(number):
    wait_until(lambda: not is_first_run(f"late-{number}"), 0)

def test_punctual():
    assert is_first_run("punctual")
""")
    costs = {
        f"test_suite.py::test_late[{number}]": Cost(SHARE_SECONDS // 3) for number in range(20)
    }
    write_costs(repository.home, costs)
    printed = repository.run("scripts/slow-tests.sh")
    late = [path.name for path in repository.home.glob("build/late-*")]
    assert len(late) == 2 + 3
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


def test_consecutive_commits_take_turns_and_print_how_to_repeat_them(repository):
    def turn_in(printed: str) -> tuple[str, str, str]:
        assert "--sweep-seed" not in printed
        [environment] = re.findall(r"(?m)^on (.*)", printed)
        [python] = re.findall(r"using Python (.*)", printed)
        return re.search(r"python -m pytest .* --share=(\S+)", printed)[1], python, environment

    runs = []
    for _ in range(4):
        runs.append(repository.run("scripts/slow-tests.sh"))
        repository.commit()
    shares, pythons, environments = zip(*map(turn_in, runs), strict=True)
    assert shares == ("1", "2", "3", "4")
    assert list(pythons) == PYTHONS[::-1] * 2
    assert len(set(zip(pythons, environments, strict=True))) == 4
    assert "left out:   lowest-dependencies\n" in runs[0]
    repeated = repository.run(re.search("To repeat the run: (.*)", runs[0])[1])
    assert turn_in(repeated) == turn_in(runs[0])
    repository.run("scripts/slow-tests.sh --share 0", status=2)


@pytest.mark.parametrize("share", [1, 2, 3, 4])
@pytest.mark.parametrize("fault", ["broken", "broken-copy"])
def test_a_failure_in_another_environment_fails_ci(repository, share, fault):
    (repository.home / "build" / fault).touch()
    repository.run(f"scripts/slow-tests.sh --share {share}", status=1)


@pytest.mark.parametrize(
    ("command", "file"),
    [("slow-tests.sh", LAST_RUN), ("sweep.sh tests-1 tests-2", "build/sweeps/*/*.tsv")],
)
def test_a_run_leaves_the_times_from_which_costs_are_recorded(repository, command, file):
    repository.set_suite("@pytest.mark.parametrize('n', range(2))\ndef test_it(n): pass")
    cases = [f"test_suite.py::test_it[{number}]" for number in range(2)]
    write_costs(repository.home, dict.fromkeys(cases, Cost(100)))
    repository.commit()
    repository.run(f"scripts/{command}")
    costs = read_costs(repository.home)
    for path in repository.home.glob(file):
        merge(costs, path.read_text().splitlines())
    assert costs == {}


def test_a_part_that_exceeds_its_time_limit_fails_and_leaves_no_process(repository):
    # `run` returns only when no process has the output open.
    repository.set_python('case "$*" in *--part=1/*) sleep 600 | sleep 600;; esac')
    repository.run("env TRIOETCD_PART_LIMIT=2s scripts/sweep.sh tests-1", status=1)
    assert "tests-1: FAILED" in repository.run("scripts/sweep.sh --status", status=1)


COLLECTS = """
import shlex, sys, pytest
for arguments in sys.argv[1:]:
    assert pytest.main([*shlex.split(arguments), "--collect-only", "-n0"]) == 0
"""


def test_each_real_case_is_in_exactly_one_part_of_the_sweep(repository):
    """Each part's own arguments select from the real suite. The parts python-* add no arguments."""

    def cases(hash_seed: str, *selections: str) -> list[str]:
        command = [sys.executable, "-c", COLLECTS, *selections]
        variables = {**os.environ, "PYTHONHASHSEED": hash_seed}  # IDs must not depend on it
        printed = subprocess.check_output(command, cwd=ROOT, env=variables, text=True)
        return sorted(re.findall(r"(?m)^tests/\S+\.py::.*", printed))

    printed = repository.run("scripts/sweep.sh")
    parts = re.findall(r"python -m pytest (.* --part=.*) --missed-deadlines", printed)
    assert cases("1", "-q", *parts) == cases("2", "-q -m ''")


def test_the_files_that_pytest_does_not_collect_by_itself_are_in_a_part():
    runners = (
        "scripts/stages.sh",
        "tests/platforms/windows_selection.py",
        "tests/platforms/test_platforms.py",
    )
    text = "".join((ROOT / runner).read_text() for runner in runners)
    paths = [path for path in ROOT.glob("tests/**/*_tests.py") if path.name[:5] != "test_"]
    names = [path.name for path in paths if re.search(r"(?m)^(async )?def test_", path.read_text())]
    assert names
    assert [name for name in names if name not in text] == []


def test_the_paths_that_are_left_out_on_windows_exist():
    files = "\n".join(path.as_posix() for path in ROOT.glob("tests/**/*.py"))
    paths = [part for parts in windows_selection.NEEDS.values() for part in parts if "/" in part]
    assert paths
    assert [path for path in paths if path not in files] == []


def test_the_sweep_has_all_parts_of_the_tests_all_soak_scripts_and_a_new_seed(repository):
    printed, again = (repository.run("scripts/sweep.sh") for _ in range(2))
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
    repository.run(f"scripts/sweep.sh --seed 5 {part} arm", status=1)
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


@pytest.mark.parametrize("share", [1, 2])
def test_each_run_of_ci_has_the_quick_tests_on_every_python(repository, share):
    for name, command in {
        "cpython.sh": 'echo "$1"',
        "test.sh": 'echo "$PYTHON" >build/release; echo "with Python $PYTHON ./scripts/test.sh"',
    }.items():
        (repository.home / "scripts" / name).write_text(f"#!/bin/sh\n{command}\n")
    printed = repository.run(f".ci/run --share {share}")
    quick = re.findall(r"with Python (\S+) ./scripts/test.sh\n", printed)
    assert sorted(quick) == PYTHONS
    assert re.findall(r"using Python (.*)", printed) == quick[:1]


def test_the_sweep_tests_every_python_and_runs_the_slow_tests_on_that_of_the_image(repository):
    printed = repository.run("scripts/sweep.sh")
    assert re.findall(r"with Python (\S+) .*local-cluster.sh.*test.sh", printed) == PYTHONS
    image = base_python((ROOT / "deploy/Containerfile").read_text())
    assert re.findall(r"using Python (.*)", repository.run("scripts/sweep.sh tests-1")) == [image]


def test_the_workflows_run_all_parts_before_a_release(repository):
    sweeps, release = (
        yaml.safe_load((ROOT / ".github/workflows" / name).read_text())["jobs"]
        for name in ("sweeps.yml", "release.yml")
    )
    parts = repository.run("scripts/sweep.sh --list").split()
    assert sweeps["sweeps"]["strategy"]["matrix"]["part"] == parts
    assert release["sweeps"]["uses"].endswith("/sweeps.yml")
    assert "ci.yml" not in str(release)
    assert "sweeps" in release["image-and-chart"]["needs"]
