"""Mutate the code whose mistakes lose data or let someone in, and list what no quick test notices.

    python -m tests.mutation --sample 200 --seed 7   # a sample from all areas
    python -m tests.mutation raft                    # all mutants of one area
    python -m tests.mutation raft --match Follower._append
    python -m tests.mutation raft --run monday       # repeat this command to resume the run

The exit status is 1 if a mutant survives, and 3 if the time has run out.
"""

import argparse
import hashlib
import json
import math
import sys
import time
from collections import Counter
from pathlib import Path

from tests.mutation.areas import AREAS, ROOT, UNMUTATED, Area
from tests.mutation.mutant import Mutant, by_name
from tests.mutation.runner import FORK, Runner
from tests.mutation.state import STATE, Results, cache_path, save

OUTCOMES = "caught", "equivalent", "survived", "untried"
type Selection = dict[Area, dict[str, Mutant]]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m tests.mutation",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    names = [area.name for area in AREAS]
    parser.add_argument("areas", nargs="*", default=names, help=", ".join(names))
    parser.add_argument("--sample", type=int, help="the number of mutants (default: all)")
    parser.add_argument("--seed", type=int, default=0, help="of the sample (default: 0)")
    parser.add_argument("--match", default="", help="only mutants with this text in their name")
    parser.add_argument("--run", default=str(time.time_ns()), help="a name for resuming the run")
    parser.add_argument("--seconds", type=float, default=math.inf, help="stop after this time")
    parser.add_argument("--budget", type=float, default=math.inf, help="CPU seconds for a mutant")
    options = parser.parse_args()
    if unknown := set(options.areas) - set(names):
        parser.error(f"there is no area {min(unknown)}; choose from {', '.join(names)}")
    return options


def mutants_in(area: Area) -> dict[str, Mutant]:
    mutants = {}
    for path in area.sources:
        cached = cache_path([path, *map(Path(__file__).with_name, ["operators.py", "mutant.py"])])
        if not cached.exists():
            from tests.mutation.operators import mutants_of  # slow, and enlarges every child

            source = path.read_text(encoding="utf-8")
            save(cached, by_name(mutants_of(str(path.relative_to(ROOT)), source), source))
        mutants |= {name: Mutant(*row) for name, row in json.loads(cached.read_text()).items()}
    return {name: mutant for name, mutant in mutants.items() if not name.startswith(UNMUTATED)}


def select(options: argparse.Namespace) -> Selection:
    """The sample is drawn by a hash of each name, so most of it stays when the source changes."""
    everything = {area: mutants_in(area) for area in AREAS if area.name in options.areas}
    for area, mutants in everything.items():
        for name in sorted(area.equivalents - mutants.keys()):
            print(f"{area.name}.txt lists a mutant that does not exist: {name}")
    names = [name for mutants in everything.values() for name in mutants if options.match in name]
    if not names:
        sys.exit(f"no mutant has {options.match!r} in its name")
    names.sort(key=lambda name: hashlib.sha256(f"{options.seed} {name}".encode()).digest())
    chosen = set(names[: options.sample])
    return {
        area: {name: mutant for name, mutant in mutants.items() if name in chosen}
        for area, mutants in everything.items()
    }


def run(selection: Selection, results: Results, deadline: float, budget: float) -> None:
    for area, mutants in selection.items():
        settled = area.equivalents | results.killers.keys()
        untried = {name: mutant for name, mutant in mutants.items() if name not in settled}
        if untried and time.monotonic() < deadline:
            print(f"{area.name}: trying {len(untried)} mutants", flush=True)
            process = FORK.Process(target=Runner(area, untried, results, deadline, budget).main)
            process.start()
            process.join()
            if process.exitcode:
                sys.exit(2)


def report(selection: Selection, results: Results) -> int:
    rows = {}
    for area, mutants in selection.items():
        counts = rows[area.name] = Counter()
        equivalents = area.equivalents
        for name, mutant in mutants.items():
            if results.killers.get(name):
                counts["caught"] += 1
            elif name in equivalents:
                counts["equivalent"] += 1
            elif name in results.killers:
                counts["survived"] += 1
                print(f"{mutant.path}:{mutant.last_line}: {name}")
            else:
                counts["untried"] += 1
    total = rows["total"] = sum(rows.values(), Counter())
    print(f"{'area':12}", *(f"{outcome:>10}" for outcome in OUTCOMES))
    for name, counts in rows.items():
        print(f"{name:12}", *(f"{counts[outcome]:10}" for outcome in OUTCOMES))
    return 3 if total["untried"] else 1 if total["survived"] else 0


def main() -> int:
    options = arguments()
    deadline = time.monotonic() + options.seconds
    STATE.mkdir(parents=True, exist_ok=True)
    selection = select(options)
    run(selection, Results(options.run), deadline, options.budget)
    return report(selection, Results(options.run))


if __name__ == "__main__":
    sys.exit(main())
