"""Runs the managers' scenarios: `python -m tests.managers [--server KIND] [PATTERN ...]`.

Each scenario runs with and without peer TLS.  To compare with a release of Go's etcd, name its
program in TRIOETCD_EXTRA_ETCD, and pass for example `--server etcd-3.7.1`.
"""

import argparse
import sys
import tempfile
import time
from itertools import product
from pathlib import Path

import trio

from tests.interop.processes import KINDS
from tests.managers.processes import create_certs, replay
from tests.managers.scenarios import SCENARIOS, schemes_of
from tests.managers.simulated import simulate
from trioetcd.testing.trace import Trace

type Case = tuple[str, str]  # the name of a scenario, and the scheme of its peer URLs


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("patterns", nargs="*", help="parts of scenario names (default: all)")
    parser.add_argument("--server", choices=KINDS, help="run real processes, not the simulator")
    parser.add_argument("--scheme", choices=("http", "https"), help="default: both")
    parser.add_argument("--jobs", type=int, default=3, help="concurrent scenarios with --server")
    parser.add_argument("--seeds", type=int, nargs="+", default=[1], help="for the simulator")
    parser.add_argument("--trace", action="store_true", help="print the simulation, or the logs")
    return parser.parse_args()


def report(title: str, began: float, error: Exception | None) -> None:
    outcome = "ok" if error is None else f"FAILED: {type(error).__name__}: {error}"
    print(f"{title} ({time.monotonic() - began:.0f} s): {outcome}", flush=True)


def run_simulations(cases: list[Case], options: argparse.Namespace) -> list[Exception]:
    failures = []
    for (name, scheme), seed in product(cases, options.seeds):
        began, failure = time.monotonic(), None
        try:
            simulate(SCENARIOS[name], scheme, seed, Trace(print) if options.trace else None)
        except Exception as error:
            failures.append(failure := error)
        report(f"{name} with {scheme}, seed {seed}", began, failure)
    return failures


async def run_processes(cases: list[Case], options: argparse.Namespace) -> list[Exception]:
    failures, jobs = [], trio.CapacityLimiter(options.jobs)

    async def run(name: str, scheme: str) -> None:
        async with jobs:
            began, failure = time.monotonic(), None
            try:
                home = Path(folder, name, scheme)
                await replay(SCENARIOS[name], options.server, scheme, home, certs)
            except Exception as error:
                failures.append(failure := error)
            report(f"{name} with {scheme}", began, failure)
            if options.trace:
                print(*getattr(failure, "__notes__", ()), sep="\n")

    with tempfile.TemporaryDirectory(prefix="trioetcd-managers-") as folder:
        certs = create_certs(Path(folder, "certs"))
        async with trio.open_nursery() as nursery:
            for case in cases:
                nursery.start_soon(run, *case)
    return failures


def main() -> None:
    options = arguments()
    cases = [
        (name, scheme)
        for name in SCENARIOS
        for scheme in schemes_of(name)
        if any(part in name for part in options.patterns or [""])
        and options.scheme in (None, scheme)
    ]
    if not cases:
        sys.exit(f"no scenario matches; their names are {', '.join(SCENARIOS)}")
    if options.server:
        failures = trio.run(run_processes, cases, options)
    else:
        failures = run_simulations(cases, options)
    print(f"{len(failures)} failed")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
