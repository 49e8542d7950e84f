"""The source of earlier releases, which is unpacked and compiled once for all tests of a run."""

import compileall
import fcntl
from pathlib import Path

import pytest

from tests.promises.history import LAST_RELEASE, unpack


class Sources:
    """The folder with the source of each release, by commit."""

    def __init__(self, home: Path) -> None:
        self._home = home

    def __getitem__(self, commit: str) -> Path:
        source = self._home / f"release-{commit}"
        with open(source.with_suffix(".lock"), "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # another worker may be unpacking the same release
            if not source.exists():
                unpack(commit, source, "actors", "trioetcd", "wire")
                compileall.compile_dir(source, quiet=1)  # instead of in each of many processes
        return source


@pytest.fixture(scope="session")
def sources(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Sources:
    """With pytest-xdist, the workers share the parent of their temporary folders."""
    own = tmp_path_factory.getbasetemp()
    return Sources(own.parent if hasattr(request.config, "workerinput") else own)


@pytest.fixture(scope="session")
def last_release(sources: Sources) -> str:
    """The kind of a member of the last release."""
    return f"trioetcd:{sources[LAST_RELEASE]}"
