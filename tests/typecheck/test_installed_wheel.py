"""mypy and pyright find the mistakes in `programs.py`, and nothing else, with the built wheel."""

import inspect
import json
import re
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

import trioetcd
from tests.architecture.source import ROOT
from trioetcd.blocking.callback_watch import WatchOptions

pytestmark = pytest.mark.slow
PROGRAMS = Path(__file__).with_name("programs.py")
PYTHON = "environment/bin/python"
CHECKERS = {
    "mypy": ["--strict", "--python-executable", PYTHON],
    "basedpyright": ["--pythonpath", PYTHON],  # pyright, with its Node.js from PyPI
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A user's folder.  Its environment has the wheel and its dependencies, but not the source."""
    home, uv = tmp_path_factory.mktemp("project"), [sys.executable, "-m", "uv", "-q", "--no-cache"]
    build = ["build", "--wheel", "--no-build-isolation", "--python", sys.executable]
    subprocess.run([*uv, *build, "-o", home, ROOT], check=True)
    venv.create(home / "environment", symlinks=True)
    install = ["pip", "install", "--no-deps", "--python", home / PYTHON, *home.glob("*.whl")]
    subprocess.run([*uv, *install], check=True)
    [packages] = home.glob("environment/lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    (home / "pyrightconfig.json").write_text(json.dumps({"typeCheckingMode": "standard"}))
    shutil.copy(PROGRAMS, home)
    names = [
        f"print({module.__name__}.{name})"
        for module in (trioetcd, trioetcd.blocking, trioetcd.client, trioetcd.testing)
        for name in module.__all__
    ]
    (home / "lazy_names.py").write_text("\n".join(["import trioetcd", *names]))
    return home


@pytest.mark.parametrize("checker", CHECKERS)
def test_exactly_the_wrong_lines_are_reported(project, checker):
    command = [sys.executable, "-m", checker, *CHECKERS[checker], PROGRAMS.name, "lazy_names.py"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True)
    lines = enumerate(PROGRAMS.read_text().splitlines(), 1)
    marks = "# wrong", f"# wrong for {checker.removeprefix('based')}"
    wrong = {f"{PROGRAMS.name}:{number}" for number, line in lines if line.endswith(marks)}
    reported = set(re.findall(r"(\w+\.pyi?:\d+)[:\d -]+error:", done.stdout))
    assert reported ^ wrong == set(), done.stdout + done.stderr


def test_a_callback_watch_declares_all_options_of_a_watch():
    parameters = inspect.signature(trioetcd.Client.watch).parameters
    assert WatchOptions.__optional_keys__ == parameters.keys() - {"self", "key"}
