"""The installation steps of the README and of the tutorial work in one clone, in either order."""

import os
import subprocess
import sys

import pytest

from tests.architecture.source import ROOT
from tests.docs.blocks import chapters
from tests.prerequisites import require_program

NEEDED = (
    "actors",
    "docs",
    "scripts",
    "trioetcd",
    "wire",
    "deploy",
    "CHANGELOG.md",
    "LICENSE",
    "README.md",
    "pyproject.toml",
)
CHECK = ". .venv/bin/activate && python -c 'import ssl' && trioetcd ctl version"


def first_block(page: str) -> str:
    return chapters(ROOT / page)[0][0].code


@pytest.mark.slow
@pytest.mark.core("readme-first")
@pytest.mark.parametrize("order", [1, -1], ids=["readme-first", "tutorial-first"])
def test_the_readme_and_the_tutorial_share_their_environment(order, tmp_path):
    """The script is given the tests' Python, and the tutorial takes the one in PATH."""
    subprocess.run([require_program("cp"), "-a", *NEEDED, tmp_path], cwd=ROOT, check=True)
    path = [one for one in os.get_exec_path() if not one.startswith(sys.prefix)]
    environ = {**os.environ, "PATH": os.pathsep.join(path), "PYTHON": sys._base_executable}
    readme = first_block("README.md").replace(".sh", ".sh --help", 1)  # it takes no port then
    for step in [readme, first_block("docs/tutorial.md")][::order]:
        command = [require_program("bash"), "-ec", f"{step}\n{CHECK}"]
        done = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
    assert "Creating .venv" not in done.stdout
