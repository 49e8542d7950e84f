"""The Markdown tables of docs/performance.md and of the README, from the servers' figures."""

from __future__ import annotations

import statistics
from collections.abc import Iterator

from scripts.bench.compare import ratio
from scripts.bench.realistic.driver import IDLE, Load
from scripts.bench.servers import Server

SUMMARY = {  # the title of each row, and its figure
    "Kubernetes: throughput": "kubernetes rate",
    "Service discovery: throughput": "discovery rate",
    "Locks: throughput": "locks rate",
    "Half gets and half puts (YCSB A): throughput": "ycsb-a rate",
    "Mostly gets (YCSB B): throughput": "ycsb-b rate",
    "300 calls a second: median latency of a put": "ycsb-a@300 put median",
    "300 calls a second: median latency of a get": "ycsb-a@300 get median",
    "300 calls a second: CPU time": "ycsb-a@300 cpu",
}


def summary(clusters: list[list[Server]]) -> Iterator[str]:
    """Yield the ratios of the last server to the first, for clusters of three and of one."""
    yield "| Workload | Three members | One member |"
    yield "|---|---|---|"
    for title, name in SUMMARY.items():
        cells = [
            f"{ratio(ours.figures[name], etcd.figures[name]):.2f} \N{MULTIPLICATION SIGN}"
            if name in ours.figures
            else "not measured"
            for etcd, *_, ours in clusters
        ]
        yield f"| {title} | {' | '.join(cells)} |"


def table(servers: list[Server], loads: list[Load]) -> Iterator[str]:
    """Yield Markdown: the median of the rounds, and in brackets its ratio to the first server."""
    yield f"| Load | Figure | {' | '.join(server.name for server in servers)} |"
    yield "|---" * (2 + len(servers)) + "|"
    for load in loads:
        for title, name, factor, form in _rows_of(load):
            rounds = [server.figures[f"{load} {name}"] for server in servers]
            cells = [format(factor * statistics.median(own), form) for own in rounds]
            for at, own in enumerate(rounds[1:], 1):
                cells[at] += f" ({ratio(own, rounds[0]):.2f})"
            yield f"| {load} | {title} | {' | '.join(cells)} |"
        if load.has_user and not load.rate and Load(load.workload) in loads:
            shares = [
                ratio(server.figures[f"{load} rate"], server.figures[f"{load.workload} rate"])
                for server in servers
            ]
            cells = [f"{share:.2f}" for share in shares]
            yield f"| {load} | Share of the rate without users | {' | '.join(cells)} |"


def _rows_of(load: Load) -> list[tuple[str, str, float, str]]:
    """The title of each row, the name of its figure, and the figure's factor and format."""
    cpu = "CPU, % of a core", "cpu", 100, ".1f"
    if load == IDLE:
        return [cpu]
    if not load.rate:
        return [("Operations a second", "rate", 1, ",.0f")]
    medians = [("Median, ms", "all median")]
    if load.workload == "ycsb-a":  # the median of both would lie in the gap between them
        medians = [("Median of a put, ms", "put median"), ("Median of a get, ms", "get median")]
    latencies = [*medians, ("99th percentile, ms", "all p99")]
    return [cpu, *((title, name, 1000, ".2f") for title, name in latencies)]
