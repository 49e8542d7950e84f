"""The Markdown tables of docs/performance.md, from the servers' figures."""

import statistics
from collections.abc import Iterable, Iterator
from dataclasses import replace

from scripts.bench.compare import ratio
from scripts.bench.realistic.driver import FAILOVERS, IDLE, Load
from scripts.bench.servers import Server


def table(servers: list[Server], loads: Iterable[Load]) -> Iterator[str]:
    """Yield Markdown: the median of the rounds, and in brackets its ratio to the first server.

    Each load's rows are yielded before the next load is taken from `loads`.
    """
    yield f"| Load | Figure | {' | '.join(server.name for server in servers)} |"
    yield "|---" * (2 + len(servers)) + "|"
    for load in loads:
        for title, name, factor, form in _rows_of(load):
            rounds = [server.figures[f"{load} {name}"] for server in servers]
            cells = [format(factor * statistics.median(own), form) for own in rounds]
            for at, own in enumerate(rounds[1:], 1):
                cells[at] += f" ({ratio(own, rounds[0]):.2f})"
            yield f"| {load} | {title} | {' | '.join(cells)} |"
        if load.workload in FAILOVERS:
            cells = [f"{sum(server.figures[f'{load} leases lost']):.0f}" for server in servers]
            yield f"| {load} | Leases lost in all rounds | {' | '.join(cells)} |"
        anonymous = replace(load, has_user=False)
        if load.has_user and not load.rate and f"{anonymous} rate" in servers[0].figures:
            shares = [
                ratio(server.figures[f"{load} rate"], server.figures[f"{anonymous} rate"])
                for server in servers
            ]
            cells = [f"{share:.2f}" for share in shares]
            yield f"| {load} | Share of the rate without users | {' | '.join(cells)} |"


def _rows_of(load: Load) -> list[tuple[str, str, float, str]]:
    """The title of each row, the name of its figure, and the figure's factor and format."""
    cpu = "CPU, % of a core", "cpu", 100, ".1f"
    if load == IDLE:
        return [cpu]
    if load.workload in FAILOVERS:
        return [
            ("Until all watches have caught up, s", "caught up", 1, ".2f"),
            ("CPU time of the other members, s", "cpu time", 1, ".2f"),
            ("Memory of another member, MiB", "memory", 2**-20, ".0f"),
            ("Median of a bystander's get, ms", "get median", 1000, ".1f"),
            ("99th percentile of a bystander's get, ms", "get p99", 1000, ".1f"),
        ]
    if not load.rate:
        return [("Operations a second", "rate", 1, ",.0f")]
    medians = [("Median, ms", "all median")]
    if load.workload == "ycsb-a":  # the median of both would lie in the gap between them
        medians = [("Median of a put, ms", "put median"), ("Median of a get, ms", "get median")]
    latencies = [*medians, ("99th percentile, ms", "all p99")]
    return [cpu, *((title, name, 1000, ".2f") for title, name in latencies)]
