"""Compare what a Python program pays for a call with our clients, grpcio and aetcd.

    python scripts/bench.py clients                     # about a minute
    python scripts/bench.py clients --baseline dc8c2036 # also the clients of that commit
    python scripts/bench.py clients get --rounds 40     # only the gets, more exactly

All clients call one Go server on loopback: the latest in TRIOETCD_EXTRA_ETCD, or else the installed
3.5.1.  It runs without fsync, which would hide the clients' share of a put.  `node.client()` calls
a member in its own process, with its data in memory.  So do "aio node" and "blocking node", whose
members run on another thread.  Values have 100 bytes.

The clients take short turns, because a machine is fast at one moment and slow at the next.  Times
are medians of the turns, and a ratio is the median of the rounds' ratios: above 1, ours is faster.
"""

import argparse
import os
import statistics
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from scripts.bench.clients import callers
from scripts.bench.servers import ROOT, Server, checkout, find_etcd35, scratch_directory
from tests.interop.etcd_programs import EXTRA
from trioetcd.actors.cluster.versions import parse_version

TASKS = 50


class Row(NamedTuple):
    """One of our clients, and the client that it is compared with."""

    operation: str
    client: str
    peer: str
    tasks: int = 1


class Load(NamedTuple):
    """What is measured in one turn."""

    caller: str
    operation: str
    tasks: int


def rows(operations: list[str]) -> list[Row]:
    found = []
    for operation in operations:
        found += [Row(operation, "Trio", "grpcio"), Row(operation, "blocking", "grpcio")]
        found.append(Row(operation, "asyncio", "aetcd"))
        if operation != callers.EVENT:
            found += [Row(operation, client, "aetcd", TASKS) for client in ("Trio", "asyncio")]
        found.append(Row(operation, "node.client()", "Trio"))
        if operation == callers.GET:
            found.append(Row(operation, "blocking node", "blocking"))
            found += [Row(operation, "aio node", "asyncio", tasks) for tasks in (1, TASKS)]
    return found


class Caller:
    """The process of one client, which stands still between its turns."""

    def __init__(self, name: str, address: str, source: Path) -> None:
        """`source` is the checkout whose trioetcd it imports."""
        self._name = name
        self._process = subprocess.Popen(
            [sys.executable, callers.__file__, name, address],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | {"PYTHONPATH": str(source)},
        )

    def __enter__(self) -> Caller:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.communicate()

    def take_turn(self, operation: str, tasks: int, seconds: float) -> tuple[float, float]:
        """Return the time and the client's CPU time per call, in microseconds."""
        assert self._process.stdin is not None
        print(operation, tasks, seconds, sep=",", file=self._process.stdin, flush=True)
        calls, took, cpu = map(float, self.read_line().split())
        return took / max(calls, 1) * 1e6, cpu / max(calls, 1) * 1e6

    def read_line(self) -> str:
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            raise SystemExit(f"the client {self._name} has failed")
        return line


def measure(
    processes: dict[str, Caller], loads: list[Load], options: argparse.Namespace
) -> dict[Load, list[tuple[float, float]]]:
    """The figures of each round, after one round that warms up."""
    figures: dict[Load, list[tuple[float, float]]] = {load: [] for load in loads}
    for number in range(options.rounds + 1):
        for load in loads if number % 2 else reversed(loads):
            turn = processes[load.caller].take_turn(load.operation, load.tasks, options.seconds)
            if number:
                figures[load].append(turn)
    return figures


def report(row: Row, figures: dict[Load, list[tuple[float, float]]], baseline: str) -> str:
    def of(caller: str) -> list[tuple[float, float]]:
        return figures[Load(caller, row.operation, row.tasks)]

    def medians(caller: str) -> str:
        return "".join(f"{statistics.median(one):>7.0f}" for one in zip(*of(caller), strict=True))

    def ratio(other: str) -> str:
        rounds = zip(of(row.client), of(other), strict=True)
        return f"{statistics.median(theirs[0] / ours[0] for ours, theirs in rounds):>8.2f}"

    name = row.client + (f", {row.tasks} tasks" if row.tasks > 1 else "")
    line = f"{row.operation:<13}{name:<19}{medians(row.client)}   {row.peer:<8}"
    line += medians(row.peer) + ratio(row.peer)
    earlier = f"{row.client} of {baseline}"
    return line + (f"   {medians(earlier)}{ratio(earlier)}" if baseline else "")


def main(arguments: list[str]) -> None:
    options = parse_arguments(arguments)
    chosen = rows(options.operations)
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(scratch_directory(str(ROOT))))
        server = Server("etcd", [options.etcd, "--unsafe-no-fsync"], scratch)
        stack.callback(server.stop)
        server.start()
        source = checkout(options.baseline, scratch) if options.baseline else None
        processes: dict[str, Caller] = {}
        loads: dict[Load, None] = {}
        for row in chosen:
            wanted = [(row.client, row.client, ROOT), (row.peer, row.peer, ROOT)]
            if source is not None:
                wanted.append((f"{row.client} of {options.baseline}", row.client, source))
            for title, name, tree in wanted:
                if title not in processes:
                    processes[title] = stack.enter_context(Caller(name, server.addresses[0], tree))
                    processes[title].read_line()  # it is ready
                loads[Load(title, row.operation, row.tasks)] = None
        figures = measure(processes, list(loads), options)
    print(f"Microseconds per call, and the client's CPU time in them; server: {options.etcd}")
    head = f"{'operation':<13}{'client':<19}   time    CPU   {'peer':<8}   time    CPU   ratio"
    print(head + (f"      time    CPU   ratio to {options.baseline}" if options.baseline else ""))
    for row in chosen:
        print(report(row, figures, options.baseline))


def parse_arguments(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench.py clients", description=__doc__.splitlines()[0])
    parser.add_argument("words", nargs="*", help="measure the operations whose names contain one")
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--seconds", type=float, default=0.15, help="of a turn")
    parser.add_argument("--baseline", default="", help="a commit whose clients are measured, too")
    options = parser.parse_args(arguments)
    known = callers.GET, callers.PUT, callers.EVENT
    options.operations = [one for one in known if any(w in one for w in options.words or [""])]
    if not options.operations:
        parser.error(f"the operations are {', '.join(known)}")
    latest = max(EXTRA, key=parse_version, default=None)
    options.etcd = find_etcd35() if latest is None else str(EXTRA[latest])
    if options.etcd is None:
        parser.error("there is no etcd: set TRIOETCD_EXTRA_ETCD")
    return options
