"""Records how long the expensive test cases take, in `tests/costs.txt`.

    python -m tests.costs            records the last run of test.sh or slow-tests.sh
    python -m tests.costs FILE...    records other runs, from their files (see tests/timing.py)

The file lists only the cases that take about a second or more. A cheap case and a new case need
no entry, because CI runs both every time. Entries of cases that no longer exist are removed.
"""

import subprocess
import sys
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

COSTS = "tests/costs.txt"
LAST_RUN = "build/last-run.tsv"
EXPENSIVE_SECONDS = 1
NOISE = 1.5  # a measurement within this factor of an entry leaves the entry as it is
HEADER = """\
# The wall seconds of each expensive case, written by `python -m tests.costs`.
# A ~ marks an estimate from similar cases, which the first measurement replaces.
"""


class Cost(NamedTuple):
    seconds: int
    is_estimate: bool = False

    def __str__(self) -> str:
        return f"{'~' * self.is_estimate}{self.seconds}"


def read_costs(root: Path) -> dict[str, Cost]:
    """Return the recorded costs by the IDs of their cases."""
    costs, file, path = {}, "", root / COSTS
    for line in path.read_text("utf-8").splitlines() if path.exists() else ():
        if line.startswith(" "):
            seconds, name = line.split(maxsplit=1)
            costs[f"{file}::{name}"] = Cost(int(seconds.lstrip("~")), seconds.startswith("~"))
        elif not line.startswith("#"):
            file = line
    return costs


def write_costs(root: Path, costs: dict[str, Cost]) -> None:
    lines = []
    for file, cases in groupby(sorted(costs), file_of):
        lines.append(f"{file}\n")
        lines += (f" {costs[case]!s:>4} {case.partition('::')[2]}\n" for case in cases)
    (root / COSTS).write_text(HEADER + "".join(lines), "utf-8")


def file_of(case: str) -> str:
    return case.partition("::")[0]


def merge(costs: dict[str, Cost], run: Iterable[str]) -> None:
    """Update `costs` from the lines of a run. A case that has not passed may have ended early."""
    for line in run:
        _, outcome, wall, _, case = line.split("\t")
        seconds, old = float(wall), costs.get(case)
        is_noise = old and not old.is_estimate and 1 / NOISE <= seconds / old.seconds <= NOISE
        if outcome != "passed" or is_noise:
            continue
        if seconds >= EXPENSIVE_SECONDS:
            costs[case] = Cost(round(seconds))
        elif old:
            del costs[case]


def _existing_cases() -> set[str]:
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-m", ""]
    done = subprocess.run(command, capture_output=True, encoding="utf-8")
    if done.returncode:
        sys.exit(f"{done.stdout}{done.stderr}Nothing is recorded: the tests cannot be collected.")
    return set(done.stdout.splitlines())


def main(runs: list[str]) -> None:
    if not all(Path(run).is_file() for run in runs):
        sys.exit(f"{__doc__}\nExpected the files of runs, but got: {' '.join(runs)}")
    before = read_costs(Path())
    costs = dict(before)
    for run in runs:
        merge(costs, Path(run).read_text("utf-8").splitlines())
    # A file that is skipped for a missing package has no cases here, and keeps its entries.
    cases = _existing_cases()
    files = set(map(file_of, cases))
    for case in costs.keys() - cases:
        if file_of(case) in files or not Path(file_of(case)).exists():
            del costs[case]
    write_costs(Path(), costs)
    changed = {case for case, _ in before.items() ^ costs.items()}
    print(f"{COSTS} has {len(costs)} cases. Added, changed or removed: {len(changed)}.")


if __name__ == "__main__":
    main(sys.argv[1:] or [LAST_RUN])
