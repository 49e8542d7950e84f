"""The files with which a run resumes: its results, and what is slow to compute."""

import hashlib
import json
from collections.abc import Iterable
from pathlib import Path

from tests.mutation.areas import ROOT

STATE = ROOT / "build" / "mutation"


def cache_path(inputs: Iterable[Path]) -> Path:
    """Where to keep something that is computed from the contents of these files."""
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in inputs))
    return STATE / f"{digest.hexdigest()[:16]}.json"


def save(path: Path, value: object) -> None:
    unfinished = path.with_suffix(".tmp")
    unfinished.write_text(json.dumps(value))
    unfinished.replace(path)


class Results:
    """For each mutant that a run has tried, the test that caught it, or None if it survived."""

    def __init__(self, run: str) -> None:
        self._path = STATE / f"{run}.jsonl"
        self._path.touch()
        self.killers = dict(map(json.loads, self._path.read_text().splitlines()))

    def add(self, name: str, killer: str | None) -> None:
        self.killers[name] = killer
        with self._path.open("a") as file:
            print(json.dumps([name, killer]), file=file)


def earlier_killers() -> dict[str, str]:
    """The tests that have caught mutants in any run."""
    runs = (Results(path.stem) for path in sorted(STATE.glob("*.jsonl")))
    return {name: killer for run in runs for name, killer in run.killers.items() if killer}
