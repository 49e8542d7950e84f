"""Measure etcd as Kubernetes' API server sees it: trioetcd against Go etcd, over TLS, fsync on.

    micromamba create -y -p /tmp/k8s -c conda-forge kubernetes-server
    python scripts/bench/kubernetes.py /tmp/k8s/bin                # one member
    python scripts/bench/kubernetes.py /tmp/k8s/bin --members 3    # clusters

Each server has an API server of its own.  Workers create ConfigMaps of 4 KiB through it, then
update, read and delete them, one server after the other in each round.  Prints medians of the calls
per second that the workers saw, of the mean wait for etcd that the API server reports
(`etcd_request_duration_seconds`), and of the CPU time that a call cost etcd's members, with
ratios to the faster Go server: above 1 trioetcd is faster.  `--inside` adds how much of the wait
passes inside a member, from reading the call to its answer; to measure that slows all servers.
"""

import argparse
import http.client
import json
import shutil
import signal
import statistics
import sys
import time
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import count, product
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT))

from scripts.bench.compare import Server, commands, find_etcd35, ratio, scratch_directory  # noqa: E402
from scripts.bench.tls import OBJECT_BYTES, security  # noqa: E402
from tests.interop.kubernetes import TOKEN, Plane, unverified  # noqa: E402
from trioetcd.cli.ctl.prometheus import parse  # noqa: E402

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
CALLS = ("create", "update", "get", "delete")  # as etcd_request_duration_seconds names them
METHODS = {"create": "POST", "update": "PUT", "get": "GET", "delete": "DELETE"}
HANDLING = "grpc_server_handling_seconds"


class Worker:
    """A client with a connection of its own, and the objects that it has created."""

    def __init__(self, port: int, name: str) -> None:
        self._connection = http.client.HTTPSConnection("127.0.0.1", port, context=unverified())
        self._name = name
        self._objects: list[dict[str, Any]] = []

    def run(self, call: str, seconds: float) -> int:
        """Make calls for so long, and return their number; `delete` deletes all, and no more."""
        end, done = time.monotonic() + seconds, 0
        if call == "delete":
            for one in self._objects:
                self._call("DELETE", one)
            done, self._objects = len(self._objects), []
            return done
        while time.monotonic() < end:
            if call == "create":
                self._objects.append(self._call("POST", self._new(done)))
            else:
                place = done % len(self._objects)
                self._objects[place]["data"]["number"] = str(time.monotonic_ns())  # a change
                self._objects[place] = self._call(METHODS[call], self._objects[place])
            done += 1
        return done

    def _new(self, number: int) -> dict[str, Any]:
        name = f"{self._name}-{number}"
        return {"metadata": {"name": name}, "data": {"text": "v" * OBJECT_BYTES}}

    def _call(self, method: str, one: dict[str, Any]) -> dict[str, Any]:
        path = CONFIG_MAPS if method == "POST" else f"{CONFIG_MAPS}/{one['metadata']['name']}"
        body = json.dumps(one) if method in ("POST", "PUT") else None
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        self._connection.request(method, path, body, headers)
        response = self._connection.getresponse()
        answer: dict[str, Any] = json.loads(response.read())
        if response.status >= 300:
            raise SystemExit(f"{method} {path}: {answer}")
        return answer


@dataclass
class Measured:
    """Figures of one server's calls, a value for each round."""

    rate: list[float] = field(default_factory=list)  # calls per second
    wait: list[float] = field(default_factory=list)  # ms that the API server waited for etcd
    leader: list[float] = field(default_factory=list)  # CPU time per call, µs
    follower: list[float] = field(default_factory=list)
    inside: list[float] = field(default_factory=list)  # ms of the wait; 0 if it is not measured

    def medians(self) -> list[float]:
        return [statistics.median(one) for one in vars(self).values()]


class Contender:
    """An etcd and the API server in front of it."""

    def __init__(self, etcd: Server, programs: Path, *, inside: bool = False) -> None:
        """Start both; the API server is ready only after `wait`."""
        self.name = etcd.name
        self.figures: dict[tuple[str, int], Measured] = {}
        self._etcd = etcd
        self._measures_inside = inside
        self._names = (f"worker-{number}" for number in count())
        if inside:
            etcd.command = [*etcd.command, "--metrics=extensive"]
        etcd.start()
        home = etcd.home / "kubernetes"
        home.mkdir()
        for theirs, ours in (("ca", "ca"), ("etcd", "cert"), ("etcd-key", "key")):
            (home / f"{theirs}.pem").symlink_to(etcd.security.folder / f"{ours}.pem")
        self._plane = Plane(programs, home, etcd.addresses)
        self._plane.start_server()

    def stop(self) -> None:
        self._plane.kill()

    def wait(self) -> None:
        self._plane.until("the API server is ready", lambda: self._plane.ask("/readyz") == b"ok")

    def _handled(self) -> dict[str, float]:
        """Sum and count of the seconds that all members have taken for the API server's calls."""
        totals = {"sum": 0.0, "count": 0.0}
        for address in self._etcd.addresses if self._measures_inside else ():
            with urllib.request.urlopen(f"https://{address}/metrics", context=unverified()) as page:
                samples = parse(page.read().decode())
            for part, method in product(totals, ("Txn", "Range")):
                totals[part] += samples.number(f"{HANDLING}_{part}", grpc_method=method)
        return totals

    def measure(self, workers: int, seconds: float, calls: Sequence[str] = CALLS) -> None:
        """One round: each call for so many seconds, and as long as it takes to delete all."""
        clients = [Worker(self._plane.port, next(self._names)) for _ in range(workers)]
        with ThreadPoolExecutor(workers) as pool:
            for call in calls:
                handled = self._handled()
                before, cost = self._plane.waits().get(call, [0.0, 0.0]), self._etcd.cost()
                began = time.monotonic()
                done = sum(pool.map(Worker.run, clients, [call] * workers, [seconds] * workers))
                took = time.monotonic() - began
                leader, follower = cost.per_call(done)
                waited, asked = self._plane.waits()[call]
                measured = self.figures.setdefault((call, workers), Measured())
                measured.rate.append(done / took)
                measured.wait.append(1000 * (waited - before[0]) / (asked - before[1]))
                measured.leader.append(leader)
                measured.follower.append(follower)
                more = {name: total - handled[name] for name, total in self._handled().items()}
                measured.inside.append(1000 * more["sum"] / max(more["count"], 1))


def main() -> None:
    options = parse_arguments()
    contenders: list[Contender] = []
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(scratch_directory(options.directory)))
        spoken = security("all", scratch)
        for name, command in commands(options).items():
            (scratch / name).mkdir()
            etcd = Server(name, command, scratch / name, options.members, spoken)
            stack.callback(etcd.stop)
            contenders.append(Contender(etcd, options.programs.absolute(), inside=options.inside))
            stack.callback(contenders[-1].stop)
        for contender in contenders:
            contender.wait()
        try:
            for _ in range(options.rounds):
                for workers in options.workers:
                    for contender in contenders:
                        contender.measure(workers, options.seconds)
        finally:  # a run that is ended early shows what it has
            for line in table(contenders, options.workers):
                print(line, flush=True)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("programs", type=Path, help="the folder with kube-apiserver")
    parser.add_argument("--members", type=int, default=1, help="of each server")
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 10])
    parser.add_argument("--inside", action="store_true", help="also the time inside the members")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.0, help="for each kind of call")
    parser.add_argument("--directory", default=str(ROOT), help="disk to measure on")
    parser.add_argument("--etcd-3.4", dest="etcd34", default=shutil.which("etcd", path="/usr/bin"))
    parser.add_argument("--etcd-3.5", dest="etcd35", default=find_etcd35())
    parser.add_argument("--only", help="comma separated names of servers to run")
    return parser.parse_args()


def table(contenders: list[Contender], workers: list[int]) -> Iterator[str]:
    """Medians, and ratios to the faster Go server of calls per second and of the wait for etcd."""
    yield " | ".join(["calls/s; wait, ms; CPU time, µs", *(c.name for c in contenders)])
    for number in workers:
        for call in CALLS:
            if not all((call, number) in one.figures for one in contenders):
                continue
            rows = {one.name: one.figures[call, number].medians() for one in contenders}
            cells = [f"{call} × {number}"]
            for rate, wait, leader, follower, inside in rows.values():
                part = f" ({inside:.2f} inside)" if inside else ""
                cells.append(f"{rate:,.0f}; {wait:.2f}{part}; {leader:,.0f} + {follower:,.0f}")
            yield " | ".join([*cells, *ratios(contenders, (call, number))])


def ratios(contenders: list[Contender], row: tuple[str, int]) -> Iterator[str]:
    """For each trioetcd, medians of its ratios to the faster Go server in the same round."""
    go = [one.figures[row] for one in contenders if one.name.startswith("go")]
    rates = [max(each) for each in zip(*(one.rate for one in go), strict=False)]
    waits = [min(each) for each in zip(*(one.wait for one in go), strict=False)]
    for one in contenders:
        if go and not one.name.startswith("go"):
            ours = one.figures[row]
            yield f"{one.name} {ratio(ours.rate, rates):.2f}; {ratio(waits, ours.wait):.2f}"


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    main()
