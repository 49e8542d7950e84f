"""Run a command on a machine that stutters: its processes stand still now and then.

    python scripts/soak/stutter.py .venv/bin/python -m pytest tests/wire
    python scripts/soak/stutter.py --most 0.5 --between 0.1 .venv/bin/python -m pytest tests/wire

For tests that fail once in many runs.  Where other processes compete for the CPUs, a process may
get none of them for some tenths of a second, at any moment; here it gets none all the time.
"""

import argparse
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

ALL_CHANCE = 0.3  # that all stand still at once, and not one alone


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--most", type=float, default=0.3, help="seconds that they stand still")
    parser.add_argument(
        "--between", type=float, default=0.5, help="seconds until the next time, in the mean"
    )
    parser.add_argument("command", nargs=argparse.REMAINDER)
    given = parser.parse_args()
    process = subprocess.Popen(given.command)
    while process.poll() is None:
        time.sleep(random.uniform(0, 2 * given.between))
        running = [process.pid, *descendants(process.pid)]
        chosen = running if random.random() < ALL_CHANCE else [random.choice(running)]
        stand_still(chosen, random.uniform(0, given.most))
    return process.returncode


def stand_still(processes: list[int], seconds: float) -> None:
    try:
        send(processes, signal.SIGSTOP)
        time.sleep(seconds)
    finally:
        send(processes, signal.SIGCONT)


def send(processes: list[int], number: signal.Signals) -> None:
    for one in processes:
        with suppress(ProcessLookupError):
            os.kill(one, number)


def descendants(of: int) -> Iterator[int]:
    """Except those that are stopped already: a test may have stopped them on purpose."""
    with suppress(OSError):
        for task in Path(f"/proc/{of}/task").iterdir():
            for child in map(int, (task / "children").read_text().split()):
                state = Path(f"/proc/{child}/stat").read_text().rpartition(")")[2].split()[0]
                if state not in "TtZ":
                    yield child
                yield from descendants(child)


if __name__ == "__main__":
    sys.exit(main())
