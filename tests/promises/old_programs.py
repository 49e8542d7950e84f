"""Runs the programs of an earlier release, with that release's expectations, on today's package.

A program that fails here shows a break, unless CHANGELOG.md lists it as deliberate.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.architecture.source import ROOT
from tests.polling import assert_in_time
from tests.promises.history import unpack
from tests.retries import ONLY_DEADLINES_MISSED

OF_THE_RELEASE = ("README.md", "docs", "examples", "tests/examples", "tests/docs")
OF_TODAY = (".venv", "scripts", "trioetcd", "actors", "wire", "conftest.py", "pyproject.toml")
# Support modules that the tests of earlier releases import, and that have moved since.
MOVED = {"tests/interop/etcd_process.py": "from tests.interop.processes import etcd_process\n"}
# By release: a page, the output that it shows, and the output that the upgrade page announces.
DELIBERATE = {
    "dc8c2036": [
        (
            "docs/library/recipes.md",
            "the value of 'limits/connections' is no valid int",
            "Limits.connections: the value of 'limits/connections' is not a valid int: "
            "expected a whole number",
        )
    ],
}


def run_tests_of(release: str, clone: Path, *arguments: str) -> int:
    """Run pytest in a clone that has the release's programs.  Returns how many tests passed."""
    replaced = shutil.ignore_patterns("examples", "docs", "__pycache__")
    shutil.copytree(ROOT / "tests", clone / "tests", ignore=replaced)
    unpack(release, clone, *OF_THE_RELEASE)
    for path, source in MOVED.items():
        (clone / path).write_text(source)
    for name in OF_TODAY:
        (clone / name).symlink_to(ROOT / name)
    for page, shown, printed in DELIBERATE.get(release, ()):
        text = (clone / page).read_text()
        assert text.count(shown) == 1
        (clone / page).write_text(text.replace(shown, printed))
    return run_pytest(clone, "--all-realtime", *arguments)


def run_pytest(clone: Path, *arguments: str) -> int:
    """Return how many tests passed.  Raises NotInTime if all failures are missed deadlines."""
    with tempfile.TemporaryDirectory() as short_path:  # for Unix sockets
        options = ["-q", "-m", "", "--tb=short", f"--basetemp={short_path}"]
        options += [f"--missed-deadlines={clone}/late"]
        command = [sys.executable, "-m", "pytest", *options, *arguments]
        done = subprocess.run(command, cwd=clone, capture_output=True, text=True)
    assert_in_time(done.returncode != ONLY_DEADLINES_MISSED, done.stdout + done.stderr)
    assert done.returncode == 0, (
        f"{done.stdout}{done.stderr}\nThese are an earlier release's tests, in {clone}. See "
        '"The last release\'s tests" in CONTRIBUTING.md.'
    )
    return sum(map(int, re.findall(r"(\d+) passed", done.stdout.splitlines()[-1])))
