"""Count passes of Trio's loop, bytecodes and system calls for one put and one linearizable get.

Three members get calls at so low a rate that nothing is batched.  What they do without calls is
subtracted.  Unlike times, the counts hardly depend on the machine.  Needs strace.
"""

import argparse
import json
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.bench.realistic.driver import Driver, Figures, Load, Meter
from scripts.bench.servers import ROOT, Server, checkout, scratch_directory

KEYS, RATE = 1000, 20
# Heartbeats, commits of the database and the scrub happen by the clock, and not for each call.
FLAGS = [
    "--heartbeat-interval=1000",
    "--election-timeout=5000",
    "--backend-batch-interval=1h",
    "--scrub-interval=0",
]
ROLES = ("leader", "follower", "other follower")
COUNTS = ("passes", "bytecodes", "system calls")
POLL_SECONDS = 0.01
MEMORY = "/dev/shm"  # for the data: a busy disk would make members sync in another way


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("bench.py counts", description=__doc__)
    parser.add_argument("--commit", help="count this commit instead of the working tree")
    parser.add_argument("--seconds", type=float, default=10.0, help="of each measurement")
    options = parser.parse_args(arguments)
    with scratch_directory(str(ROOT)) as build, scratch_directory(MEMORY) as directory:
        driver = Driver.build(Path(build), KEYS)
        tree = checkout(options.commit, Path(build)) if options.commit else ROOT
        member = [sys.executable, str(Path(__file__).with_name("counted_member.py")), directory]
        command = ["env", f"PYTHONPATH={tree}", *member, "serve", *FLAGS]
        server = Server("trioetcd", command, Path(directory), members=3)
        try:
            server.start()
            driver.fill(server)
            time.sleep(options.seconds)  # until the work of the startup is over
            print_counts(server, driver, options.seconds)
        finally:
            server.stop()


def print_counts(server: Server, driver: Driver, seconds: float) -> None:
    meters = counting_steps, counting_system_calls
    idle = {meter: per_idle_second(meter, server, seconds) for meter in meters}
    print("| Call | Member | Passes | Bytecodes | System calls |\n|---|---|---|---|---|")
    for call in ("put", "get"):
        for offset, called in enumerate(ROLES[:2]):
            address = server.addresses[(server.leader + offset) % server.members]
            each: Figures = {}
            for meter in meters:
                found = driver.run_at([address], Load(f"{call}s", RATE), seconds, meter(server))
                took = found["operations"] / found["rate"]
                for name, background in idle[meter].items():
                    each[name] = (found[name] - background * took) / found["operations"]
            for role in ROLES:
                cells = " | ".join(f"{max(0, each[f'{role} {name}']):,.1f}" for name in COUNTS)
                print(f"| A {call} to the {called} | {role} | {cells} |", flush=True)


def per_idle_second(meter: Callable[[Server], Meter], server: Server, seconds: float) -> Figures:
    with meter(server) as figures:
        time.sleep(seconds)
    return {name: count / seconds for name, count in figures.items()}


def _by_role(server: Server) -> dict[str, subprocess.Popen[bytes]]:
    processes = server.processes[server.leader :] + server.processes[: server.leader]
    return dict(zip(ROLES, processes, strict=True))


@contextmanager
def counting_steps(server: Server) -> Iterator[Figures]:
    """Count passes and bytecodes; see counted_member.py."""

    def toggle() -> Figures:
        counts = {}
        for role, process in _by_role(server).items():
            process.send_signal(signal.SIGUSR1)
            path = server.home / f"{process.pid}.json"
            while not path.exists():
                if process.poll() is not None:
                    raise SystemExit(f"the {role} has exited")
                time.sleep(POLL_SECONDS)
            counts |= {f"{role} {name}": n for name, n in json.loads(path.read_text()).items()}
            path.unlink()
        return counts

    figures: Figures = {}
    before = toggle()
    yield figures
    figures.update({name: count - before[name] for name, count in toggle().items()})


@contextmanager
def counting_system_calls(server: Server) -> Iterator[Figures]:
    """Count the system calls of all threads."""
    figures: Figures = {}
    tracers = {}
    for role, process in _by_role(server).items():
        command = ["strace", "-f", f"--output={server.home / role}", f"--attach={process.pid}"]
        tracers[role] = tracer = subprocess.Popen(command, stderr=subprocess.PIPE)
        assert tracer.stderr is not None
        if b"attached" not in (line := tracer.stderr.readline()):
            raise SystemExit(line.decode())
    yield figures
    for role, tracer in tracers.items():
        tracer.terminate()
        tracer.communicate()
        calls = re.findall(rb"^\d+ +\w+\(", (server.home / role).read_bytes(), re.MULTILINE)
        figures[f"{role} system calls"] = len(calls)
