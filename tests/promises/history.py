"""The released commits, and their files from git's history."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.architecture.source import ROOT
from tests.prerequisites import missing

# 0.1.0 to 0.10.0
RELEASES = (
    "61845ce",
    "b1729a42",
    "5515ef75",
    "dc8c2036",
    "a2ae131c",
    "868cae57",
    "0629bc0c",
    "d3fb55cd",
    "0ae74e2e",
    "d318782b",
)


def unpack(commit: str, folder: Path, *paths: str) -> None:
    git = shutil.which("git") or missing(f"git, and its history with commit {commit}")
    archive = subprocess.run([git, "archive", commit, *paths], cwd=ROOT, capture_output=True)
    if archive.returncode:
        missing(f"commit {commit}; fetch the whole history: {archive.stderr.decode()}")
    folder.mkdir(exist_ok=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
