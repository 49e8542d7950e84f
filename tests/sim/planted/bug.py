"""A planted bug, and the search for a seed that notices it."""

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from tests.sim.checks.violations import Violation

ROOT = Path(__file__).resolve().parents[3]
COPIED = ("actors", "wire", "trioetcd", "tests", "scripts")
MAX_SEEDS = 200  # within which the default simulation must notice each bug

_FAILURE = re.compile(r"^seed (\d+): (\w+): (.*)", re.MULTILINE)
_SUMMARY = re.compile(r"^\d+ seeds in ", re.MULTILINE)


class Edit(NamedTuple):
    """The replacement of a text that occurs exactly once in a file."""

    path: str  # relative to the repository
    old: str
    new: str


@dataclass(frozen=True)
class Bug:
    """A mistake in the product, and the violation that the simulation must report for it."""

    name: str
    shows_as: type[Violation]
    edits: Sequence[Edit]
    # Options of scripts/simulate.py with which a few seeds are enough.  The slow test uses them.
    focus: str = ""

    def sources(self) -> dict[str, str]:
        """The edited files by path.  Raises ValueError if an edit does not fit the source."""
        sources = {edit.path: (ROOT / edit.path).read_text("utf-8") for edit in self.edits}
        for path, old, new in self.edits:
            if (count := sources[path].count(old)) != 1:
                raise ValueError(f"{self.name}: {path} contains {old!r} {count} times, not once")
            sources[path] = sources[path].replace(old, new)
        return sources


class Failure(NamedTuple):
    """A seed that has failed."""

    seed: int
    kind: str  # the name of the exception's class
    message: str


class Search(NamedTuple):
    """What the simulation has reported with a bug."""

    noticed: Failure | None  # the first failure of the kind that the bug declares
    others: list[Failure]  # earlier failures of other kinds, which do not count


def search(bug: Bug, seeds: range, options: Sequence[str] = ()) -> Search:
    """Run scripts/simulate.py with the bug, until a seed shows it as the violation that it is."""
    kind = bug.shows_as.__name__
    limits = [f"--first={seeds.start}", f"--seeds={len(seeds)}", f"--until={kind}"]
    with planted(bug) as simulate:
        ran = subprocess.run(
            [*simulate, *limits, *options], capture_output=True, text=True, check=False
        )
    if not _SUMMARY.search(ran.stdout):
        raise RuntimeError(f"the simulation does not run with {bug.name}:\n{ran.stderr}")
    failures = [Failure(int(seed), *rest) for seed, *rest in _FAILURE.findall(ran.stdout)]
    if failures and failures[-1].kind == kind:
        return Search(failures[-1], failures[:-1])
    return Search(None, failures)


@contextmanager
def planted(bug: Bug) -> Iterator[list[str]]:
    """Plant the bug in a scratch copy of the source, and yield the command that simulates it."""
    with tempfile.TemporaryDirectory(prefix="trioetcd-planted-") as directory:
        copy = Path(directory)
        for folder in COPIED:
            shutil.copytree(ROOT / folder, copy / folder, symlinks=True)
        for path, source in bug.sources().items():
            (copy / path).write_text(source, "utf-8")
        yield [sys.executable, str(copy / "scripts" / "simulate.py")]
