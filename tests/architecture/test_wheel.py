"""What an installation gains: one package, whichever way it is built."""

from __future__ import annotations

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.architecture.source import PACKAGES, ROOT, module_name, sources

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from the source distribution, as an index has it."""
    home = tmp_path_factory.mktemp("wheel")
    subprocess.run(
        [sys.executable, "-m", "uv", "build", "--no-build-isolation", "-q", "-o", home, ROOT],
        check=True,
    )
    [found] = home.glob("*.whl")
    return found


def test_a_wheel_installs_trioetcd_alone(wheel: Path):
    names = zipfile.ZipFile(wheel).namelist()
    folders = {name.split("/")[0] for name in names}
    assert {folder for folder in folders if not folder.endswith(".dist-info")} == {"trioetcd"}


def test_a_wheel_has_every_module(wheel: Path):
    names = set(zipfile.ZipFile(wheel).namelist())
    modules = {module_name(path).replace(".", "/") for path in sources(*PACKAGES)}
    assert {m for m in modules if not names & {f"{m}.py", f"{m}/__init__.py"}} == set()
    assert "trioetcd/py.typed" in names
