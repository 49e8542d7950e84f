"""Compares trioetcd's verdicts on generated certificate chains with those of real etcd releases.

    TRIOETCD_EXTRA_ETCD=/path/to/3.6/etcd python scripts/soak/certificates.py --count 5000

Each chain is tried on the client port, on the peer port, and as a server that the member dials.
It prints each seed for which trioetcd agrees with no release, and exits with status 1 if there is
one.  etcd 3.5.1 is always asked, and the verdicts of 3.6.14 on the first 100 chains are recorded.
Beyond these, the intended differences from 3.5.1 are printed too, unless 3.6 or later is given.
"""

import argparse
import sys
import tempfile
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT))

from tests.wire.certificates.generator import generate  # noqa: E402
from tests.wire.certificates.verdicts import ETCD_36, RELEASES, Verdict, verdicts_of  # noqa: E402

BATCH = 200  # chains for one start of each server


def ask(kinds: list[str], seeds: range) -> dict[str, list[Verdict]]:
    samples = [generate(seed) for seed in seeds]
    with tempfile.TemporaryDirectory() as folder:
        return {kind: verdicts_of(kind, samples, Path(folder, kind)) for kind in kinds}


def compare(seeds: range) -> int:
    """Return the number of chains whose verdict differs from that of every release."""
    outcomes: Counter[str] = Counter()
    for start in range(0, len(seeds), BATCH):
        batch = seeds[start : start + BATCH]
        verdicts = ask(["trioetcd", *RELEASES], batch)
        for seed, ours, *theirs in zip(batch, *verdicts.values(), strict=True):
            known = theirs + ETCD_36[seed : seed + 1]
            if all(mine in others for mine, *others in zip(ours, *known, strict=True)):
                outcomes["accepted" if any(ours) else "rejected"] += 1
            else:
                outcomes["different"] += 1
                shown = ", ".join(
                    f"{kind} {one}" for kind, one in zip(RELEASES, theirs, strict=True)
                )
                print(f"seed {seed}: trioetcd {ours}, {shown}", flush=True)
    print(", ".join(f"{count} {outcome}" for outcome, count in sorted(outcomes.items())))
    return outcomes["different"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=1000, help="the number of chains")
    parser.add_argument(
        "--record",
        choices=RELEASES,
        help="print this release's verdicts, for tests/wire/certificates/verdicts.py",
    )
    arguments = parser.parse_args()
    seeds = range(arguments.first, arguments.first + arguments.count)
    if arguments.record:
        print(*ask([arguments.record], seeds)[arguments.record])
        return 0
    return 1 if compare(seeds) else 0


if __name__ == "__main__":
    sys.exit(main())
