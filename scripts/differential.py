"""Compare trioetcd with Go's etcd under the same random traffic.

    python scripts/differential.py                      # 100,000 calls
    python scripts/differential.py --calls 5000 --seed 7
    python scripts/differential.py --people --calls 20000   # with users, roles and permissions
    python scripts/differential.py --proxy              # trioetcd behind its gRPC proxy

It runs against 3.5.1 and each release in TRIOETCD_EXTRA_ETCD.  Prints what was called, every
mismatch, and which of the differences in tests/interop/differential/rules.py occurred.  Exits with
1 if there was a mismatch.
"""

import argparse
import random
import sys
import tempfile
from contextlib import closing, nullcontext
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.interop.differential.compare import Report
from tests.interop.differential.people import People
from tests.interop.differential.run import REFERENCES, Differential, proxy_of, servers
from tests.interop.differential.scenes import SCENES

BETWEEN_SCENES = 10_000  # calls


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--calls", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--people", action="store_true", help="calls of users, all of them")
    parser.add_argument("--proxy", action="store_true", help="call through `trioetcd grpc-proxy`")
    parser.add_argument("--etcd", choices=REFERENCES, action="append", help="default: each")
    options = parser.parse_args()
    mismatches = 0
    for kind in options.etcd or REFERENCES:
        print(f"{kind}, seed {options.seed}", flush=True)
        flags = ["--bcrypt-cost=4"] if options.people else []
        run = run_people if options.people else run_traffic
        with (
            tempfile.TemporaryDirectory() as home,
            servers(Path(home), kind, flags) as addresses,
            proxy_of(Path(home), addresses) if options.proxy else nullcontext("") as proxy,
        ):
            report = run(addresses, options.calls, options.seed, proxy)
        print(report)
        mismatches += report.mismatch_count
    return 1 if mismatches else 0


def run_traffic(addresses: dict[str, str], calls: int, seed: int, proxy: str) -> Report:
    with closing(Differential(addresses, seed, proxy)) as differential:
        while differential.report.calls < calls:
            differential.run(min(BETWEEN_SCENES, calls))
            for scene in SCENES:
                scene(differential)
            print(differential.report.headline, flush=True)
        return differential.report


def run_people(addresses: dict[str, str], calls: int, seed: int, proxy: str) -> Report:
    with closing(People(addresses, seed, proxy)) as people:
        return people.run(calls)


if __name__ == "__main__":
    sys.exit(main())
