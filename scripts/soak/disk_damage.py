#!/usr/bin/env python3
"""Start simulated members on damaged disks, in every combination; see tests/sim/damage/sweep.py.

    python scripts/soak/disk_damage.py --faults 1             # three members, all cases
    python scripts/soak/disk_damage.py --faults 2 --jobs 8
    python scripts/soak/disk_damage.py --faults 2 --skip 6500 # continue an interrupted run
    python scripts/soak/disk_damage.py --members 5 --sample 1000
    python scripts/soak/disk_damage.py --faults 2 --case 4711 # one again, line by line

Prints the cases that break a promise; exits 1 if there are any.  A case takes about a CPU second.
"""

import argparse
import multiprocessing
import random
import sys
from collections import Counter, defaultdict
from itertools import count
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.sim.damage import sweep
from trioetcd.actors.kernel import describe
from trioetcd.testing.trace import Trace

REPORT_EVERY = 100  # cases


def judge(numbered: tuple[int, sweep.Case]) -> str:
    number, case = numbered
    try:
        return "healed" if sweep.run(case) else "waiting"
    except Exception as error:
        print(f"case {number}: {case}: {describe(error)[:500]}", flush=True)
        return "failed"


def in_rounds(cases: list[sweep.Case], rng: random.Random) -> list[tuple[int, sweep.Case]]:
    """The cases with their numbers, so that a short run covers much.

    Each round has every combination of faults once, each with another order of starting.
    """
    numbered = list(enumerate(cases))
    rng.shuffle(numbered)
    rounds: defaultdict[tuple[sweep.Fault, ...], count[int]] = defaultdict(count)
    return sorted(numbered, key=lambda one: next(rounds[one[1].faults]))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--faults", type=int, default=1, choices=(1, 2))
    parser.add_argument("--sample", type=int, help="so many random cases instead of all")
    parser.add_argument("--case", type=int, help="only this one, with its trace")
    parser.add_argument("--skip", type=int, default=0, help="cases that an earlier run has done")
    parser.add_argument("--jobs", type=int, default=1, help="processes")
    parser.add_argument("--seed", type=int, default=0, help="of the sample and the order")
    arguments = parser.parse_args()
    rng = random.Random(arguments.seed)
    if arguments.sample:
        cases = [sweep.sample(arguments.members, rng) for _ in range(arguments.sample)]
    else:
        cases = sweep.cases(arguments.members, arguments.faults)
    if arguments.case is not None:
        sweep.run(cases[arguments.case], Trace(print))
        return 0
    numbered, outcomes = in_rounds(cases, rng)[arguments.skip :], Counter[str]()
    with multiprocessing.Pool(arguments.jobs) as pool:
        judged = pool.imap(judge, numbered, chunksize=10)
        for done, outcome in enumerate(judged, arguments.skip + 1):
            outcomes[outcome] += 1
            if done % REPORT_EVERY == 0 or done == len(cases):
                print(f"{done} of {len(cases)}: {dict(outcomes)}", flush=True)
    return int("failed" in outcomes)


if __name__ == "__main__":
    sys.exit(main())
