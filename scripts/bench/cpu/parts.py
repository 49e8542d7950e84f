"""Where the CPU time of a call goes: a table with a row per part and a column per shape.

    python scripts/bench/cpu/parts.py put:1x1 update:10x1
    python scripts/bench/cpu/parts.py --members 3 --tls all update:1x1  # leader and one follower
    python scripts/bench/cpu/parts.py --functions 10 txn:10x10  # and the functions behind it
    python scripts/bench/cpu/parts.py --kubernetes /tmp/k8s/bin workers:10  # an API server's writes

Servers and calls are those of bench.py, and the CPU time per call is measured as there, after
a warm-up.  `sampler.py` runs the members and tells how the time of their event loops is
divided among the parts in `part_table.py`; their other threads have a row of their own.  What
the kernel does for a part is in its row, and is given in sum below.  Go's etcd 3.5.1 takes its
turns in the same run, undivided.

There are about 250 samples per second of CPU time: with the usual seconds a row of 5 % is
right within a fifth of itself.  A sample takes 3 µs, so they slow members down by less than 1 %:
calls per second with and without them do not differ by more than they do between two runs.
"""

import argparse
import os
import statistics
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT))

from scripts.bench.compare import SHAPES  # noqa: E402
from scripts.bench.cpu.part_table import PARTS, REST  # noqa: E402
from scripts.bench.cpu.sampler import read_samples  # noqa: E402
from scripts.bench.kubernetes import Contender  # noqa: E402
from scripts.bench.servers import Server, find_etcd35, scratch_directory  # noqa: E402
from scripts.bench.tls import Cost, processor_seconds, security  # noqa: E402
from scripts.bench.workloads import measure_calls  # noqa: E402

GO = "go-3.5.1"
THREADS = "other threads: database's commit, long syncs"
CALLS = [shape for shape in SHAPES if not shape.startswith("watch:")]
WORKERS = ["workers:1", "workers:10"]  # of bench/kubernetes.py, who create and update
LEAST_SHARE = 0.02  # of a column's time, for a row of its own
GO_SHARE = 0.3  # of our seconds: a total needs no samples

type Turn = Callable[[str, float], None]
"""Makes the calls of a shape for so many seconds, and notes their cost among the figures."""


@dataclass
class Usage:
    """What some processes have used while they answered calls."""

    calls: int = 0
    loop_seconds: float = 0.0  # CPU time of the event loops
    thread_seconds: float = 0.0  # of all other threads
    kernel_seconds: float = 0.0  # of both, in system calls
    samples: Counter[tuple[str, str]] = field(default_factory=Counter)

    def add(self, other: Usage, sign: int = 1) -> None:
        self.calls += sign * other.calls
        self.loop_seconds += sign * other.loop_seconds
        self.thread_seconds += sign * other.thread_seconds
        self.kernel_seconds += sign * other.kernel_seconds
        for place, count in other.samples.items():
            self.samples[place] += sign * count

    @property
    def total(self) -> float:
        """Microseconds per call."""
        return 1e6 * (self.loop_seconds + self.thread_seconds) / self.calls

    @property
    def kernel(self) -> float:
        """Microseconds per call."""
        return 1e6 * self.kernel_seconds / self.calls

    @property
    def parts(self) -> dict[str, float]:
        """Microseconds per call of each part; they add up to the total."""
        per_sample = 1e6 * self.loop_seconds / self.calls / max(self.samples.total(), 1)
        found = dict.fromkeys(PARTS, 0.0)
        for (part, _), count in self.samples.items():
            found[part] += count * per_sample
        return found | {THREADS: 1e6 * self.thread_seconds / self.calls}


def usage_of(folder: Path, process: int) -> Usage:
    """What a process has used since it started."""
    loop = int(Path(f"/proc/{process}/task/{process}/schedstat").read_text().split()[0]) / 1e9
    kernel_ticks = int(Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[12])
    return Usage(
        loop_seconds=loop,
        thread_seconds=processor_seconds(process) - loop,
        kernel_seconds=kernel_ticks / os.sysconf("SC_CLK_TCK"),
        samples=read_samples(folder, process),
    )


@dataclass
class SampledServer(Server):
    """A cluster of ours whose members are sampled while bench.py's code measures calls."""

    used: dict[str, Usage] = field(default_factory=dict)  # by "leader" and "follower"

    def cost(self) -> Cost:
        return SampledCost(self)

    def end_shape(self) -> dict[str, Usage]:
        """Return what was used, and begin anew."""
        used, self.used = self.used, {}
        return used


class SampledCost(Cost):
    """Begins with the calls, as every `Cost`, and ends with `per_call`."""

    def __init__(self, server: SampledServer) -> None:
        leader, *others = sorted(
            (process.pid for process in server.processes),
            key=lambda process: process != server.processes[server.leader].pid,
        )
        super().__init__(leader, others)
        self._server = server
        self._before = {process: usage_of(server.home, process) for process in (leader, *others)}

    def per_call(self, calls: int) -> tuple[float, float]:
        for number, (process, before) in enumerate(self._before.items()):
            used = usage_of(self._server.home, process)
            used.add(before, -1)
            used.calls = calls
            self._server.used.setdefault("follower" if number else "leader", Usage()).add(used)
        return super().per_call(calls)


def main() -> None:
    options = parse_arguments()
    columns: dict[str, Usage] = {}
    others: dict[str, float] = {}
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(scratch_directory(options.directory)))
        spoken, etcd = security(options.tls, scratch), find_etcd35()
        home = scratch / "trioetcd"
        command = [options.python, "-m", "scripts.bench.cpu.sampler", str(home), "serve"]
        ours = SampledServer("trioetcd", command, home, options.members, spoken)
        servers: list[Server] = [ours]
        if etcd is not None:
            servers.append(Server(GO, [etcd], scratch / GO, options.members, spoken))
        turns = [start(server, options, stack) for server in servers]
        for shape in options.shapes:
            measure_in_turns(servers, turns, shape, options)
            for whose, used in ours.end_shape().items():
                name = shape if options.members == 1 else f"{shape} {whose}"
                columns[name] = used
                if etcd is not None:
                    others[name] = statistics.mean(servers[1].figures[f"{shape} {whose}"])
    print("\n".join(table(columns, others)))
    for name, used in columns.items():
        if options.functions:
            print(f"\n{name}, % of the event loop's time:")
            print("\n".join(functions(used, options.functions)))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument(
        "shapes",
        nargs="+",
        choices=CALLS + WORKERS,
        metavar="SHAPE",
        help=", ".join(CALLS + WORKERS),
    )
    parser.add_argument("--members", type=int, default=1, help="of each server")
    parser.add_argument("--tls", choices=("clients", "all"), help="who speaks it; all: members too")
    parser.add_argument("--turns", type=int, default=2, help="per shape, of each server")
    parser.add_argument("--seconds", type=float, default=4.0, help="per turn")
    parser.add_argument("--warm-up", type=float, default=1.0, help="seconds per shape")
    parser.add_argument("--functions", type=int, default=0, help="show so many of each shape")
    parser.add_argument("--python", default=sys.executable, help="the Python that runs the members")
    parser.add_argument("--directory", default=str(ROOT), help="disk to measure on")
    parser.add_argument("--generator", default="h2load", help="what sends calls, e.g. grpcload")
    parser.add_argument("--kubernetes", type=Path, help="the folder with kube-apiserver")
    options = parser.parse_args()
    if any((shape in WORKERS) != bool(options.kubernetes) for shape in options.shapes):
        parser.error(f"--kubernetes goes with {' and '.join(WORKERS)}, and only with them")
    if options.kubernetes:
        options.tls = "all"
    return options


def start(server: Server, options: argparse.Namespace, stack: ExitStack) -> Turn:
    """Start a server, and with --kubernetes the API server in front of it."""
    server.home.mkdir()
    stack.callback(server.stop)

    def call(shape: str, seconds: float) -> None:
        run = argparse.Namespace(rounds=1, seconds=seconds, generator=options.generator)
        measure_calls([server], shape, run)

    def write_objects(shape: str, seconds: float) -> None:
        contender.figures.clear()
        contender.measure(int(shape.partition(":")[2]), seconds / 2, ("create", "update"))
        for measured in contender.figures.values():
            server.note(f"{shape} leader", *measured.leader)
            server.note(f"{shape} follower", *measured.follower)

    if not options.kubernetes:
        server.start()
        return call
    contender = Contender(server, options.kubernetes.absolute())
    stack.callback(contender.stop)
    contender.wait()
    return write_objects


def measure_in_turns(
    servers: list[Server], turns: list[Turn], shape: str, options: argparse.Namespace
) -> None:
    """Fill `SampledServer.used` and the servers' figures, without the warm-up."""
    for server, turn in zip(servers, turns, strict=True):
        turn(shape, options.warm_up)
        server.figures.clear()
        if isinstance(server, SampledServer):
            server.end_shape()
    for _ in range(options.turns):
        for server, turn in zip(servers, turns, strict=True):
            turn(shape, options.seconds * (1 if isinstance(server, SampledServer) else GO_SHARE))


def table(columns: dict[str, Usage], others: dict[str, float]) -> Iterator[str]:
    """Markdown; `others` are the totals of Go's etcd, by column, if it was there."""

    def row(name: str, figures: Iterable[float]) -> str:
        return f"| {name} | " + " | ".join(f"{figure:,.0f}" for figure in figures) + " |"

    yield f"| µs of CPU time per call | {' | '.join(columns)} |"
    yield "|---" * (len(columns) + 1) + "|"
    totals = [used.total for used in columns.values()]
    rest = [0.0] * len(columns)
    divided = [used.parts for used in columns.values()]
    for part in (*PARTS, THREADS):
        figures = [parts[part] for parts in divided]
        shares = [figure / total for figure, total in zip(figures, totals, strict=True)]
        if part != REST and max(shares) >= LEAST_SHARE:
            yield row(part, figures)
        else:
            rest = [sum(pair) for pair in zip(rest, figures, strict=True)]
    yield row(REST, rest)
    yield row("**all**", totals)
    yield row("of it in the kernel", [used.kernel for used in columns.values()])
    if others:
        yield row("all, Go's etcd 3.5.1", others.values())


def functions(used: Usage, most: int) -> Iterator[str]:
    """The functions in which most time went, a line each."""
    counted: Counter[str] = Counter()
    for (_, function), count in used.samples.items():
        counted[function] += count
    for function, count in (+counted).most_common(most):  # those that were seen at all
        yield f"{100 * count / used.samples.total():5.1f}  {function}"


if __name__ == "__main__":
    main()
