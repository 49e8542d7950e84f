"""Type checkers know what the examples use, as strict as they can be."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT

EXAMPLES = sorted(map(str, (ROOT / "examples").glob("*.py")))


def check(*command: str) -> None:
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


@pytest.mark.slow
def test_mypy_finds_nothing():
    check(sys.executable, "-m", "mypy", *EXAMPLES)


@pytest.mark.slow
def test_pyright_finds_nothing(tmp_path: Path):
    settings = {
        "include": EXAMPLES,
        "typeCheckingMode": "strict",
        "pythonVersion": "3.14",
    }
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(settings))
    pyright = str(Path(sys.executable).with_name("basedpyright"))
    check(pyright, "-p", str(tmp_path), "--pythonpath", sys.executable)
