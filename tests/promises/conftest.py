"""Earlier releases, which are unpacked or installed once for all tests of a run."""

import compileall
import fcntl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.prerequisites import missing, require_program
from tests.promises.history import LAST_RELEASE, LAST_RELEASE_PYTHON, ROOT, unpack


class Sources:
    """The folder with the source of each release, by commit.  It runs with today's libraries."""

    def __init__(self, home: Path) -> None:
        self._home = home

    def __getitem__(self, commit: str) -> Path:
        with _locked(self._home / f"release-{commit}") as source:
            if not source.exists():
                unpack(commit, source, "actors", "trioetcd", "wire")
                compileall.compile_dir(source, quiet=1)  # instead of in each of many processes
        return source


@pytest.fixture(scope="session")
def sources(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Sources:
    return Sources(_shared_folder(request.config, tmp_path_factory))


@pytest.fixture(scope="session")
def last_release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The kind of a member of the last release, which has its own Python and its own libraries."""
    with _locked(_shared_folder(request.config, tmp_path_factory) / "last-release") as environment:
        if not (environment / "bin/trioetcd").exists():
            _install_last_release(environment, tmp_path_factory.mktemp("checkout"))
    return f"installed:{environment}"


def _install_last_release(environment: Path, checkout: Path) -> None:
    """Install the package in a new virtual environment, with the versions in its own lock."""
    uv = require_program("uv")
    find_python = [ROOT / "scripts/cpython.sh", LAST_RELEASE_PYTHON]
    python = subprocess.run(find_python, capture_output=True, text=True)
    if python.returncode:
        missing(f"Python {LAST_RELEASE_PYTHON}: {python.stderr}")
    unpack(LAST_RELEASE, checkout)
    lock = "scripts/requirements.txt"
    options = [f"--constraints={lock}", f"--build-constraints={lock}", "--compile-bytecode"]
    for words in (
        ["venv", "--clear", f"--python={python.stdout.strip()}", environment],
        ["pip", "install", f"--python={environment}", *options, "."],
    ):
        subprocess.run([uv, "--quiet", *words], cwd=checkout, check=True)


def _shared_folder(config: pytest.Config, factory: pytest.TempPathFactory) -> Path:
    """With pytest-xdist, the workers share the parent of their temporary folders."""
    own = factory.getbasetemp()
    return own.parent if hasattr(config, "workerinput") else own


@contextmanager
def _locked(folder: Path) -> Iterator[Path]:
    """Wait for any other worker that is filling the same folder."""
    with open(folder.with_suffix(".lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder
