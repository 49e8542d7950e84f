"""For scripts/bench.py: the CPU time of `version` and of the help, compared with `ctl get`.

`version` should take at most a third of the time of `ctl get`, and no help should take longer
than `ctl get`.
"""

import argparse
import resource
import subprocess
import sys
from collections.abc import Sequence

from trioetcd.testing import serve

LINES = (
    *("version", "--help", "serve --help", "gateway --help", "grpc-proxy --help"),
    *("ctl --help", "ctl get --help", "ctl ui --help", "ctl help snapshot restore"),
    *("util --help", "util backup restore --help"),
)


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="bench.py startup", description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="the fastest of these runs counts")
    runs = parser.parse_args(arguments).runs
    with serve() as server:
        get = _cpu_seconds(f"ctl get key --endpoints {server.url}", runs)
    print(f"{'command':<28}{'CPU ms':>8}{'ratio':>8}")
    _show("ctl get", get, get)
    for line in LINES:
        _show(line, _cpu_seconds(line, runs), get)


def _show(line: str, seconds: float, get: float) -> None:
    print(f"{line:<28}{1000 * seconds:>8.0f}{seconds / get:>8.2f}")


def _cpu_seconds(line: str, runs: int) -> float:
    times = []
    for _ in range(runs):
        before = _children_seconds()
        command = [sys.executable, "-m", "trioetcd", *line.split()]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        times.append(_children_seconds() - before)
    return min(times)


def _children_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
