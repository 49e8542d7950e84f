"""Compare trioetcd with etcd under realistic loads, on a filled store and with etcd's Go client.

    python scripts/bench.py realistic                       # all loads
    python scripts/bench.py realistic --baseline COMMIT     # with a column for that commit
    python scripts/bench.py realistic --members 1 locks kubernetes@500 puts puts:user
    python scripts/bench.py realistic --tls clients gets:300 gets:300:own locks:3000:own
    python scripts/bench.py realistic --members 3 failover failover-leader
    python scripts/bench.py realistic --deployments zones,regions,loopback ycsb-a@300
    python scripts/bench.py realistic --round-trip 10 --sync-delay 1 ycsb-a@300

A load is a workload of workloads.go, or `idle`.  It runs at full speed, unless `@RATE` gives the
operations a second.  `:CALLERS` replaces the workload's number of callers.  They share at most ten
clients, unless `:own` gives each caller its own; a client has one connection to each member.  With
`:user`, the clients have logged in.  Write these parts in this order.  The servers get each load in
turn, and the others are suspended meanwhile, because their background work would take CPU time.

`failover` kills a follower that has 1,000 clients, and `failover-leader` kills such a leader.  Both
take as long as the clients need to recover (failover.go).

Members in `zones` have a round trip of 2 ms, and members in `regions` one of 30 ms.  In both, each
sync takes 2 ms more, as on a cloud disk.
"""

import argparse
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path

from scripts.bench.realistic.deployment import (
    DEPLOYMENTS,
    LOOPBACK,
    Deployment,
    delaying_syncs,
    relaying,
)
from scripts.bench.realistic.driver import (
    FAILOVERS,
    IDLE,
    Driver,
    Figures,
    Load,
    add_user,
    authenticating,
    measuring_cpu,
)
from scripts.bench.realistic.tables import table
from scripts.bench.servers import (
    Server,
    add_server_options,
    commands,
    compared,
    scratch_directory,
)
from scripts.bench.tls import security

WORKLOADS = ("ycsb-a", "ycsb-b", "ycsb-e", "ycsb-f", "kubernetes", "discovery", "locks")
WRITES = ("puts", "transactions")
RECONNECTING = ("past-watches", "prefix-watches", "connections", "keep-alives", "herd")
KNOWN = (*WORKLOADS, "gets", *WRITES, *RECONNECTING)
MIN_KEYS = 6000  # with fewer, the store has fewer nodes than the Kubernetes workload has callers
ORDINARY_RATE = 300  # operations a second
FULL_SPEED = [Load(name) for name in WORKLOADS]
DEFAULT_LOADS = {  # by the number of members
    3: [
        IDLE,
        *(Load(name, ORDINARY_RATE) for name in WORKLOADS),
        *FULL_SPEED,
        *map(Load, FAILOVERS),
    ],
    1: [
        Load("ycsb-a", ORDINARY_RATE),
        *FULL_SPEED,
        *(Load(name, has_user=user) for user in (False, True) for name in WRITES),
    ],
}
WARM_UP, WARM_UP_SECONDS = Load("ycsb-f"), 0.3
SETTLE_SECONDS, IDLE_SECONDS = 10, 20  # the scrub pauses for 10 s between passes
# A member commits its database up to a second after a write, which must not slow the next server.
COMMIT_SECONDS = 1.5


def main(arguments: list[str]) -> None:
    options, began = parse_arguments(arguments), time.monotonic()
    with scratch_directory(options.directory) as directory:
        scratch = Path(directory)
        driver = Driver.build(scratch, options.keys, security(options.tls, scratch))
        found = compared(options, scratch)
        for members in [options.members] if options.members else DEFAULT_LOADS:
            compare(found, members, scratch, driver, options)
    print(f"\nThe benchmark took {time.monotonic() - began:.0f} s.")


def compare(
    found: dict[str, list[str]],
    members: int,
    scratch: Path,
    driver: Driver,
    options: argparse.Namespace,
) -> None:
    """Measure clusters of one size in each deployment, and print the tables."""
    loads = options.loads or DEFAULT_LOADS[3 if members >= 3 else 1]
    for deployment in options.deployments:
        suffix = f"{members}-{deployment.name}"
        servers = [
            Server(name, command, scratch / f"{name}-{suffix}", members, driver.security)
            for name, command in found.items()
        ]
        tls = f", TLS for {options.tls}" if options.tls else ""
        print(f"\nMembers: {members}, keys: {options.keys:,}, {deployment}{tls}\n")
        with running(servers, deployment, driver):
            for row in table(servers, measure(servers, loads, driver, options)):
                print(row, flush=True)


def parse_arguments(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "bench.py realistic",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("loads", nargs="*", type=Load.parse, help=" ".join(KNOWN + FAILOVERS))
    parser.add_argument("--members", type=int, help="default: three, and then one")
    parser.add_argument("--keys", type=int, default=200_000, help="with 600 bytes on average")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.0, help="of each run")
    parser.add_argument(
        "--deployments", type=parse_deployments, metavar="NAMES", help=",".join(DEPLOYMENTS)
    )
    parser.add_argument(
        "--round-trip", type=float, default=0, metavar="MS", help="added between the members"
    )
    parser.add_argument(
        "--sync-delay", type=float, default=0, metavar="MS", help="added to each sync, by strace"
    )
    parser.add_argument("--tls", choices=("clients", "all"), default="", help="all: members too")
    add_server_options(parser)
    parser.set_defaults(etcd35=None)  # it responds before its sync
    options = parser.parse_args(arguments)
    if options.keys < MIN_KEYS:
        parser.error(f"--keys must be at least {MIN_KEYS}")
    for load in options.loads:
        if load.workload in FAILOVERS:
            if load != Load(load.workload) or (options.members or 0) < 3:
                parser.error(f"{load.workload} needs --members 3 or more, and no rate or user")
        elif load.workload == "herd" and load.rate:
            parser.error("a herd connects at once, so it has no rate")
        elif load != IDLE and load.workload not in KNOWN:
            parser.error(f"there is no workload {load.workload}")
    if min(options.round_trip, options.sync_delay) < 0:
        parser.error("a delay cannot be negative")
    options.deployments = options.deployments or []
    if options.round_trip or options.sync_delay:
        options.deployments.append(Deployment("custom", options.round_trip, options.sync_delay))
    options.deployments = options.deployments or [LOOPBACK]
    options.only = options.only or ",".join(commands(options))
    return options


def parse_deployments(names: str) -> list[Deployment]:
    try:
        return [DEPLOYMENTS[name] for name in names.split(",")]
    except KeyError as unknown:
        raise argparse.ArgumentTypeError(f"there is no deployment {unknown.args[0]}") from None


@contextmanager
def running(servers: list[Server], deployment: Deployment, driver: Driver) -> Iterator[None]:
    """Start and fill the servers, and remove them after the block."""
    with ExitStack() as stack:
        for server in servers:
            server.home.mkdir()
            if deployment.sync_delay:
                server.command = [*delaying_syncs(deployment.sync_delay), *server.command]
            if deployment.round_trip:
                routes = server.route_through_relay()
                stack.enter_context(relaying(routes, deployment.round_trip, server.home))
            stack.callback(server.forget)
            server.start()
            driver.fill(server)
        yield


def measure(
    servers: list[Server], loads: list[Load], driver: Driver, options: argparse.Namespace
) -> Iterator[Load]:
    """Note the figures of the loads in the servers, and yield each load when it is complete."""
    if IDLE in loads:
        measure_idle(servers)
        yield IDLE
    for server in servers:
        driver.run(server, WARM_UP, WARM_UP_SECONDS)
        if any(load.has_user for load in loads):
            add_user(server)
    for compared_loads in side_by_side(loads):
        measure_in_turn(servers, compared_loads, driver, options)
        yield from compared_loads


def side_by_side(loads: list[Load]) -> list[list[Load]]:
    """Group the loads that differ only in the user or the clients, to run in the same rounds."""
    groups: dict[Load, list[Load]] = {}
    for load in loads:
        if load != IDLE:
            groups.setdefault(replace(load, has_user=False, has_own_clients=False), []).append(load)
    return list(groups.values())


def measure_idle(servers: list[Server]) -> None:
    """Measure all servers at once, since they hardly disturb each other."""
    time.sleep(SETTLE_SECONDS)
    with ExitStack() as stack:
        found = [stack.enter_context(measuring_cpu(server.processes)) for server in servers]
        time.sleep(IDLE_SECONDS)
    for server, figures in zip(servers, found, strict=True):
        note(server, IDLE, figures)


def measure_in_turn(
    servers: list[Server], loads: list[Load], driver: Driver, options: argparse.Namespace
) -> None:
    runs = [(server, load) for server in servers for load in loads]
    current = None
    for number in range(options.rounds):
        for server, load in runs[::-1] if number % 2 else runs:
            if server is not current:
                switch_to(current := server, servers)
            with authenticating(server) if load.has_user else nullcontext():
                note(server, load, driver.run(server, load, options.seconds))


def switch_to(server: Server, servers: list[Server]) -> None:
    """Let only this server run.  It may need an election after it was suspended."""
    server.resume()
    time.sleep(COMMIT_SECONDS)
    for other in servers:
        if other is not server:
            other.suspend()
    server.wait_until_ready()


def note(server: Server, load: Load, figures: Figures) -> None:
    for name, figure in figures.items():
        server.note(f"{load} {name}", figure)
