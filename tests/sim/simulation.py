"""Simulation of a whole cluster with clients and faults, in one process and from one seed.

The members are real: every actor, the log's bytes, HTTP/2 between them and to the clients.  The
five seams are simulated: Trio's clock jumps, network and disks are in memory, work for threads is
done in place and takes simulated time, and all random numbers come from the seed.  So a seed
repeats its run.  A member can also be paused while the others continue (see `process`).

    outcome = simulate(48213, Scenario(members=3))

The seed also decides whether authentication is enabled, whether actors run inline steps, and
whether the members use real files and LMDB (see `real_storage`).  The run must keep etcd's promises
(see `final_checks`), and once the faults have stopped every kind of call must succeed (see
`liveness`).
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from unittest.mock import patch

import trio

from tests.sim.checks.final_checks import (
    LEASED_RANGE,
    LOCK_RANGE,
    Findings,
    check_findings,
    final_events,
    hashes,
)
from tests.sim.checks.history import Put, WatchRecord
from tests.sim.checks.linearizability import Violation
from tests.sim.checks.liveness import check_liveness
from tests.sim.cluster import LOOK_SECONDS, Cluster, replica_settings, run_cluster, simple_settings
from tests.sim.faults import FaultInjector
from tests.sim.member import FaultyMember
from tests.sim.workloads.admin import WORKER, add_users, change_permissions, maintain
from tests.sim.workloads.client import KEYS, Client
from tests.sim.workloads.locks import use_lock
from tests.sim.workloads.rpc import ROOT, enable_auth
from trioetcd.actors.apply import actor as apply
from trioetcd.actors.mvcc import incremental_txn, store
from trioetcd.actors.mvcc import txn as comparisons
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.testing.network import Route
from trioetcd.testing.trace import Trace

RECOVERY_SECONDS = 10.0  # after the last fault, for all to serve, and then to write everywhere
REPLACEMENT_SECONDS = 40.0  # for the replacement of a member to be completed
SETTLE_SECONDS = 20.0  # at most, for each: leases to expire, all to apply, watches to catch up
RETRY_SECONDS = 0.2
STRAGGLER_SECONDS = 1.0  # for requests whose clients are gone
TURN_SECONDS = 0.003  # that a checkpoint takes, so that others run
FAR = Route(delay=0.15)
FIRST_CHECKER = 900  # the number of the first client that looks at the result


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """Size, length and faults of a simulation.  Times in simulated seconds."""

    members: int = 3
    replicas: int = 0  # in addition; they have clients and faults like the members
    clients: int = 5
    watchers: int = 2
    holders: int = 1  # of leases
    workers: int = 2  # that take turns at a lock
    seconds: float = 10.0
    pause: float = 0.05  # on average between a client's operations
    fault_interval: float | None = 1.0  # on average between faults; None: none
    # None: the seed decides.
    auth: bool | None = None
    real_storage: bool | None = None
    inline_steps: bool | None = None
    fast_path: bool | None = None

    def decided(self, seed: int) -> Scenario:
        """The scenario with what was left to the seed."""
        rng = random.Random(seed)
        chances = {"auth": 0.3, "real_storage": 0.4, "inline_steps": 0.5, "fast_path": 0.7}
        drawn = {name: rng.random() < chance for name, chance in chances.items()}
        return replace(self, **{name: drawn[name] for name in drawn if getattr(self, name) is None})


@dataclass
class Outcome:
    seed: int
    digest: str = ""  # the same for the same seed, else something is not simulated
    operations: int = 0
    revision: int = 0
    seconds: float = 0.0  # simulated
    faults: dict[str, int] = field(default_factory=dict)
    refusals: dict[str, int] = field(default_factory=dict)


def simulate(seed: int, scenario: Scenario | None = None, trace: Trace | None = None) -> Outcome:
    """Run a seed.

    Raises:
        Violation: a promise was broken.
        Exception: a member failed without a fault.
    """
    scenario = (scenario or Scenario()).decided(seed)
    world = _Simulation(seed, scenario, trace or Trace())
    with small_steps() if seed % 2 else nullcontext():
        run_cluster(
            seed, world.play, world.settings, world.trace, real_storage=bool(scenario.real_storage)
        )
    return world.outcome


@contextmanager
def small_steps() -> Iterator[None]:
    """Limit each step to one key, where a thousand are usual, so that long work takes many steps
    and meets everything else.
    """

    async def turn() -> None:
        await trio.sleep(TURN_SECONDS)

    with (
        patch.object(trio.lowlevel, "checkpoint", turn),
        patch.object(apply, "SLICE_KEYS", 0),
        patch.object(comparisons, "SLICE_KEYS", 1),
        patch.object(incremental_txn, "SLICE_OPERATIONS", 1),
        patch.object(store, "DELETED_KEYS", 1),
    ):
        yield


class _Simulation:
    cluster: Cluster

    def __init__(self, seed: int, scenario: Scenario, trace: Trace) -> None:
        self.outcome = Outcome(seed)
        self.scenario = scenario
        self.trace = trace
        self.checkers = 0

    async def play(self, cluster: Cluster) -> None:
        self.cluster = cluster
        if self.scenario.auth:
            await self._enable_auth()
        async with trio.open_nursery() as watchers:
            async with trio.open_nursery() as writers:
                await self._run_with_faults(writers, watchers)
                writers.cancel_scope.cancel()
            findings = await self._settle()
            watchers.cancel_scope.cancel()
        check_findings(findings)
        await check_liveness(cluster, cluster.rng.choice(cluster.members))
        self.outcome.digest = self.trace.digest

    async def _enable_auth(self) -> None:
        cluster = self.cluster
        await cluster.until_serving(RECOVERY_SECONDS)
        async with cluster.connect(await cluster.leader()) as connection:
            await add_users(connection)
            await enable_auth(connection)
        cluster.user = WORKER

    def settings(self, rng: random.Random) -> list[NodeSettings]:
        heartbeat = rng.choice((0.1, 0.2))
        pre_vote = rng.random() < 0.7
        retention = rng.choice((Retention(), Retention(snapshot_count=40, catchup_entries=10)))
        voters = [
            replace(
                settings,
                heartbeat_interval=heartbeat,
                election_timeout=10 * heartbeat,
                pre_vote=pre_vote,
                joinable=self.scenario.replicas > 0,
                bcrypt_cost=4,
                inline_steps=bool(self.scenario.inline_steps),
                fast_path=bool(self.scenario.fast_path),
                retention=retention,
                lease_checkpoints=rng.random() < 0.5,
                watch_progress_interval=3.0,
                strict_reconfig_check=False,  # no cluster here is healthy for five seconds
                # An alarm would be false, and end all writes.
                check_initially=rng.random() < 0.5,
                corrupt_check_interval=rng.choice((0.0, 0.5)),
                compact_hash_check_interval=rng.choice((0.0, 0.5)),
            )
            for settings in simple_settings(self.scenario.members)
        ]
        root = {"join_user": ROOT[0], "join_password": ROOT[1]} if self.scenario.auth else {}
        names = (f"r{number}" for number in range(1, self.scenario.replicas + 1))
        return voters + [replica_settings(name, voters, **root) for name in names]

    # -- With faults

    async def _run_with_faults(self, writers: trio.Nursery, watchers: trio.Nursery) -> None:
        """Run clients and faults together, until the time is up and every fault has ended."""
        scenario, cluster = self.scenario, self.cluster
        names = self._start_clients(writers, watchers)
        await self.cluster.until_serving(RECOVERY_SECONDS)
        for replica in [one for one in cluster.members if one.settings.replica]:
            # If that voter leads, writes are acknowledged well before the replica has them.
            cluster.network.change(cluster.rng.choice(cluster.voters).name, replica.name, FAR)
        if scenario.fault_interval is None:
            await trio.sleep(scenario.seconds)
            return
        with trio.move_on_after(scenario.seconds + REPLACEMENT_SECONDS) as waiting:
            async with trio.open_nursery() as replacements:
                injector = FaultInjector(
                    cluster.members,
                    names,
                    cluster.network,
                    cluster.generator(),
                    self.trace,
                    replacements,
                    operator=ROOT if scenario.auth else None,
                )
                with trio.move_on_after(scenario.seconds):
                    await injector.run(scenario.fault_interval)
                self.outcome.faults = injector.counts
                self.trace.note("world", "calms down")
                cluster.network.calm()
                for member in cluster.members:
                    if member.name not in injector.busy:
                        await member.repair()
                    else:  # or a new member may never catch up
                        member.slow_disk(0.0)
        if waiting.cancelled_caught:
            raise Violation(f"no member could be replaced for {REPLACEMENT_SECONDS} s")
        for member in cluster.members:
            await member.repair()
        await cluster.until_serving(RECOVERY_SECONDS)

    def _start_clients(self, writers: trio.Nursery, watchers: trio.Nursery) -> list[str]:
        scenario = self.scenario
        kinds = ["work"] * scenario.clients + ["watch"] * scenario.watchers
        kinds += ["hold"] * scenario.holders + ["turn"] * scenario.workers
        kinds += ["maintain", "permissions"] if scenario.auth else ["maintain"]
        for number, kind in enumerate(kinds, 1):
            nursery = watchers if kind == "watch" else writers
            nursery.start_soon(self._client, number, kind)
        return [f"client{number}" for number in range(1, len(kinds) + 1)]

    async def _client(self, number: int, kind: str) -> None:
        if kind == "turn":
            await self._take_turns(f"client{number}")
            return
        async with self.cluster.client(number) as client:
            if kind == "work":
                await client.work(self.scenario.pause, lambda: self.cluster.observer.revision)
            elif kind == "watch":
                await client.watch(self._something_to_watch(client))
            elif kind == "hold":
                await client.hold_leases()
            elif kind == "maintain":
                client.user = client.user and ROOT
                await maintain(client, self.cluster.notes.backups)
            else:
                async with self.cluster.client(number) as guest:
                    await change_permissions(client, guest)

    async def _take_turns(self, name: str) -> None:
        cluster = self.cluster
        urls = [f"http://{member.address}" for member in cluster.members]
        host, notes = cluster.network.host(name), cluster.notes
        await use_lock(
            name, host, urls, cluster.generator(), notes.lock_ownerships, notes.trace, cluster.user
        )

    def _something_to_watch(self, client: Client) -> WatchRecord:
        if client.rng.random() < 0.5:
            return WatchRecord(1, b"\0", b"\0")
        if client.rng.random() < 0.5:
            return WatchRecord(1, client.rng.choice(KEYS))
        return WatchRecord(1, KEYS[0], KEYS[3])

    # -- After the faults

    async def _settle(self) -> Findings:
        """Wait until all is written, leases have expired and watches are up to date."""
        await trio.sleep(STRAGGLER_SECONDS)
        self.cluster.user = self.cluster.user and ROOT
        await self._write_everywhere()
        stores = [one.node.parts.store for one in self.cluster.members if one.node]
        await until(lambda: not any(map(_has_leased, stores)))
        await until(lambda: len({store.revision for store in stores}) == 1)
        findings = await self._find()
        await until(lambda: findings.are_watches_current)
        self.cluster.check()
        if {store.revision for store in stores} != {findings.revision}:
            raise Violation(
                f"something was written after {findings.revision}, when no client wrote"
            )
        return findings

    async def _write_everywhere(self) -> None:
        """Write at every member, which must succeed soon without faults."""
        with trio.move_on_after(RECOVERY_SECONDS) as waiting:
            for member in self.cluster.members:
                async with self._checker(member) as client:
                    operation = None
                    while operation is None or not operation.is_known:
                        operation = await client.do(Put(KEYS[0], client.value()))
                        await trio.sleep(RETRY_SECONDS)
        if waiting.cancelled_caught:
            raise Violation(f"{member.name} takes no writes {RECOVERY_SECONDS} s after it serves")

    def _checker(self, member: FaultyMember) -> AbstractAsyncContextManager[Client]:
        """A client of one member only."""
        self.checkers += 1
        return self.cluster.client(FIRST_CHECKER + self.checkers, member)

    async def _find(self) -> Findings:
        events, found = [], []
        for member in self.cluster.members:
            async with self._checker(member) as client:
                found.append(await hashes(client))
                events.append(await final_events(client, *found[-1][:2]))
        self.outcome.seconds = trio.current_time()
        self.outcome.operations = len(self.cluster.notes.operations)
        self.outcome.refusals = self.cluster.notes.refusals
        self.outcome.revision = found[0][0]
        self.cluster.observer.look()
        return Findings(self.cluster.notes, self.cluster.observer.log, events, found)


def _has_leased(store: Store) -> bool:
    return any(store.index.count(*keys) for keys in (LEASED_RANGE, LOCK_RANGE))


async def until(condition: Callable[[], bool], seconds: float = SETTLE_SECONDS) -> None:
    """Wait for a condition or the end of its time; the final checks then report what is wrong."""
    with trio.move_on_after(seconds):
        while not condition():  # noqa: ASYNC110 - no event tells
            await trio.sleep(LOOK_SECONDS)
