"""Fuzzes trioetcd's own parsers. docs/internals/fuzzing.md explains the targets.

./scripts/fuzz.sh                            every target for ten minutes of CPU time
./scripts/fuzz.sh gateway --seconds 60       one target for another minute
./scripts/fuzz.sh gateway --replay FILE...   the inputs of findings, without the fuzzer
"""

import argparse
import json
import math
import multiprocessing
import os
import random
import sys
from pathlib import Path

from tests.fuzz import engine, targets


def main() -> int:
    options = parse_arguments()
    if options.replay:
        engine.set_limits()
        for path in options.replay:
            engine.check_within_limits(targets.load(options.targets[0]), path.read_bytes())
        return 0
    print(f"Seed {options.seed}. The totals include earlier runs in {options.folder}.", flush=True)
    passed = [fuzz(name, options) for name in options.targets or targets.NAMES]
    return 0 if all(passed) else 1


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "./scripts/fuzz.sh",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("targets", nargs="*", help=f"any of {', '.join(targets.NAMES)} (default: all)")
    add("--seconds", type=float, default=600, help="CPU time for each target (default: 600)")
    add(
        "--executions", type=int, default=math.inf, help="make a repeatable run of this many inputs"
    )
    add("--seed", type=int, default=random.randrange(1, 1 << 31), help="(default: random)")
    add("--folder", type=Path, default="build/fuzz", help="for all results (default: build/fuzz)")
    add("--replay", type=Path, nargs="+", metavar="FILE", help="only check these inputs")
    options = parser.parse_args()
    if unknown := set(options.targets) - set(targets.NAMES):
        parser.error(f"there is no target {min(unknown)}: choose from {', '.join(targets.NAMES)}")
    if not 0 < options.seed < 1 << 31:
        parser.error("--seed must be from 1 to 2147483647")
    if options.replay and len(options.targets) != 1:
        parser.error("--replay needs exactly one target")
    return options


def fuzz(name: str, options: argparse.Namespace) -> bool:
    """Run a target, print its totals and its findings, and return whether it has passed."""
    folder = options.folder / name
    folder.mkdir(parents=True, exist_ok=True)
    os.environ["PYTHONHASHSEED"] = "0"  # the order of a set influences the coverage
    arguments = name, folder, options.seed, options.seconds, options.executions
    process = multiprocessing.get_context("spawn").Process(target=engine.main, args=arguments)
    process.start()
    process.join()
    if process.exitcode:
        print(f"{name}: the fuzzer exited with status {process.exitcode}. Its output ends with:")
        print((folder / "log").read_text(errors="replace")[-3000:], flush=True)
        return False
    runs = [json.loads(line) for line in (folder / "ledger.jsonl").read_text().splitlines()]
    seconds, executions = (sum(run[key] for run in runs) for key in ("seconds", "executions"))
    findings = sorted((folder / "findings").glob("*.txt"))
    totals = f"{name}: {seconds:.0f} s, {executions:,} executions, {len(findings)} findings"
    print(totals, *findings, sep="\n  ", flush=True)
    return not findings


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:  # the fuzzer gets the signal too, and completes its ledger
        sys.exit(130)
