#!/usr/bin/env python3
"""Plant bugs in scratch copies of the source, and show which seed notices each first.

    python scripts/plant_bugs.py --jobs 4                # all bugs, with the default simulation
    python scripts/plant_bugs.py 'lease-*' --first 1000  # some of them, with other seeds
    python scripts/plant_bugs.py --focus                 # with the faults that suit each bug
    python scripts/plant_bugs.py double-vote --trace 17  # one seed with one bug, line by line

The bugs are listed in tests/sim/planted.  A bug counts as noticed only if a seed fails with the
kind of violation that the bug declares.  The exit status is 1 if a bug is not noticed.
"""

import argparse
import fnmatch
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.sim.planted import BUGS
from tests.sim.planted.bug import MAX_SEEDS, Bug, Search, planted, search


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("bugs", nargs="*", type=matching, help="names or patterns (default: all)")
    parser.add_argument("--seeds", type=int, default=MAX_SEEDS, help="at most, for each bug")
    parser.add_argument("--first", type=int, default=0, help="the first of them (default: 0)")
    parser.add_argument("--jobs", type=int, default=1, help="bugs that are tried at once")
    parser.add_argument("--focus", action="store_true", help="use each bug's own options")
    parser.add_argument("--messages", action="store_true", help="show each failure's message")
    parser.add_argument("--trace", type=int, metavar="SEED", help="show what happens in this seed")
    return parser.parse_args()


def matching(pattern: str) -> list[Bug]:
    if names := fnmatch.filter(BUGS, pattern):
        return [BUGS[name] for name in names]
    raise argparse.ArgumentTypeError(f"{pattern} matches none of {', '.join(BUGS)}")


def print_row(bug: str, seed: object, violation: str, others: str) -> None:
    width = max(map(len, BUGS))
    print(f"{bug:{width}}  {seed:>10}  {violation:18}  {others}".rstrip(), flush=True)


def report(bug: Bug, found: Search, *, messages: bool) -> None:
    kinds = Counter(failure.kind for failure in found.others)
    others = ", ".join(f"{count} {kind}" for kind, count in kinds.most_common())
    seed = found.noticed.seed if found.noticed else "MISSED"
    print_row(bug.name, seed, bug.shows_as.__name__, others)
    if messages:
        for failure in filter(None, [*found.others, found.noticed]):
            print(f"    seed {failure.seed}: {failure.kind}: {failure.message}", flush=True)


def main() -> int:
    options = arguments()
    bugs = [bug for matches in options.bugs for bug in matches] or list(BUGS.values())
    seeds = range(options.first, options.first + options.seeds)

    def focus(bug: Bug) -> list[str]:
        return bug.focus.split() if options.focus else []

    if options.trace is not None:
        if len(bugs) != 1:
            sys.exit("--trace needs exactly one bug")
        with planted(bugs[0]) as simulate:
            return subprocess.call(
                [*simulate, f"--seed={options.trace}", "--trace", *focus(bugs[0])]
            )
    print_row("bug", "first seed", "violation", "other failures before it")
    missed = 0
    with ThreadPoolExecutor(options.jobs) as pool:
        searches = pool.map(lambda bug: search(bug, seeds, focus(bug)), bugs)
        for bug, found in zip(bugs, searches, strict=True):
            report(bug, found, messages=options.messages)
            missed += found.noticed is None
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
