"""Items per second that worker processes drain from a backlog, compared with Dramatiq on Redis.

    python -m scripts.bench.clients.queues

Both servers sync every write, and each job appends one byte to a file.  The comparison needs
`redis-server` and `pip install 'dramatiq[redis]'`.  Dramatiq is under the LGPL, so no extra of
trioetcd installs it.
"""

import argparse
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from importlib.util import find_spec
from pathlib import Path
from statistics import median

from scripts.bench.servers import scratch_directory
from tests.free_port import free_port

WAIT_SECONDS = 120.0  # for a server to start, or for the workers to reach a count
POLL_SECONDS = 0.005
JOB = """
def work(job=None):
    with open("done", "ab") as file:
        file.write(b"x")
"""
DRAMATIQ = """
import dramatiq
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(host="127.0.0.1", port={port}, middleware=[]))
put = dramatiq.actor(work).send
"""
TRIOETCD = """
import signal, trio, trioetcd

async def main():
    async def in_loop(job):
        work()

    async with trioetcd.open_client("http://127.0.0.1:{port}") as client:
        client.queue("jobs").run_worker(in_loop, {concurrency})
        await trio.sleep_forever()

def run_async():
    trio.run(main)

def run_threads():
    jobs.run_worker(work, {concurrency})
    signal.pause()

jobs = trioetcd.blocking.open_client("http://127.0.0.1:{port}").queue("jobs")
put = jobs.put
"""
SYSTEMS = ("dramatiq", "async", "threads")


def commands(system: str, port: int, options: argparse.Namespace) -> list[list[str]]:
    """The command of the server, followed by those of the workers."""
    python = sys.executable
    if system == "dramatiq":
        redis = f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always"
        sizes = f"--processes={options.processes}", f"--threads={options.concurrency}"
        return [redis.split(), [python, "-m", "dramatiq", "program", *sizes]]
    server = [
        *([options.etcd] if options.etcd else [python, "-m", "trioetcd", "serve"]),
        f"--listen-client-urls=http://127.0.0.1:{port}",
        f"--advertise-client-urls=http://127.0.0.1:{port}",
        f"--listen-peer-urls=http://127.0.0.1:{free_port()}",
    ]
    worker = [python, "-c", f"import program; program.run_{system}()"]
    return [server, *[worker] * options.processes]


def drain_rate(system: str, options: argparse.Namespace) -> float:
    """Measure from 10 % to 90 % of the backlog, which leaves out the start of the processes."""
    port, items = free_port(), options.items
    server, *workers = commands(system, port, options)
    program = JOB + (DRAMATIQ if system == "dramatiq" else TRIOETCD)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(scratch_directory(options.directory)))
        (folder / "program.py").write_text(program.format(port=port, **vars(options)))
        (done := folder / "done").touch()
        stack.enter_context(running(server, folder))
        time_when(lambda: is_listening(port), folder)
        fill = f"import program\nfor _ in range({items}): program.put('x')"
        subprocess.run([sys.executable, "-c", fill], cwd=folder, check=True)
        for worker in workers:
            stack.enter_context(running(worker, folder))
        began = time_when(lambda: done.stat().st_size >= 0.1 * items, folder)
        ended = time_when(lambda: done.stat().st_size >= 0.9 * items, folder)
        time_when(lambda: done.stat().st_size == items, folder)
    return 0.8 * items / (ended - began)


@contextmanager
def running(command: list[str], folder: Path) -> Iterator[None]:
    with (
        open(folder / "log", "ab") as log,
        subprocess.Popen(command, cwd=folder, stdout=log, stderr=log) as process,
    ):
        try:
            yield
        finally:
            process.terminate()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def time_when(condition: Callable[[], bool], folder: Path) -> float:
    deadline = time.perf_counter() + WAIT_SECONDS
    while not condition():
        if time.perf_counter() > deadline:
            raise SystemExit(f"the run is stuck:\n{(folder / 'log').read_text()}")
        time.sleep(POLL_SECONDS)
    return time.perf_counter()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--items", type=int, default=10_000)
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--concurrency", type=int, default=8, help="jobs at a time in each process")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument(
        "--etcd", type=os.path.abspath, help="a program of Go's etcd, as the server"
    )
    parser.add_argument("--directory", default=".", help="where the servers store their data")
    options = parser.parse_args()
    if "dramatiq" in options.only and not (find_spec("dramatiq") and shutil.which("redis-server")):
        parser.error("install redis-server and 'dramatiq[redis]', or pass --only async threads")
    rates: dict[str, list[float]] = {system: [] for system in options.only}
    for _ in range(options.rounds):
        for system, found in rates.items():
            found.append(drain_rate(system, options))
    for system, found in rates.items():
        line = (
            f"{system:9}{median(found):6.0f} items a second ({min(found):.0f} to {max(found):.0f})"
        )
        if system != "dramatiq" and "dramatiq" in rates:
            line += f", {median(found) / median(rates['dramatiq']):.2f} of Dramatiq"
        print(line)


if __name__ == "__main__":
    main()
