"""Simulation of a whole cluster with clients and faults, in one process and from one seed.

The members are real: every actor, the log's bytes, HTTP/2 between them and to the clients.  The
five seams are simulated: Trio's clock jumps, network and disks are in memory, work for threads is
done in place and takes simulated time, and all random numbers come from the seed.  So a seed
repeats its run.

    outcome = simulate(48213)
    outcome = simulate(48213, Scenario(features=("backup",), faults=("full-disk", "kill")))

The seed chooses features and faults (`scenario.py`).  A run has three phases:

1. Faults come and go while clients work.  Nothing has to succeed.
2. A majority is spared and all other faults stay.  Writes must commit (`checks/availability.py`).
3. All faults end.  Every member must recover, and what clients were told must keep etcd's promises
   (`checks/final_checks.py`) and those of each feature (`features.py`).
"""

import random
from collections import Counter
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass, field, replace

import trio

from tests.sim.checks.auditor import Auditor
from tests.sim.checks.availability import check_availability
from tests.sim.checks.final_checks import (
    Findings,
    check_contents,
    check_findings,
    final_events,
    hashes,
)
from tests.sim.checks.violations import UnrequestedWrite
from tests.sim.cluster import Cluster, run_cluster, simple_settings, until, within
from tests.sim.faults import FAULTS
from tests.sim.faults.injector import WARNING_SECONDS, FaultInjector
from tests.sim.features import FEATURES
from tests.sim.scenario import Scenario
from tests.sim.workloads.client import Client
from tests.sim.workloads.probes import Prober
from tests.sim.workloads.rpc import ROOT
from tests.sim.workloads.standing_leases import StandingLeases
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.testing.trace import Trace
from trioetcd.wire.support.tasks import background_tasks

RECOVERY_TIMEOUTS = 20  # election timeouts for each step of the recovery after the last fault
CALLERS = 3  # tasks that read and write concurrently
LEASE_CHANCE = 0.12  # that a call moves a key to another lease
BURST_CALLS = 2  # of each caller when a fault is imminent
REPEAT_SECONDS = 2.5  # of a scenario's length, for each fault that occurs again
AFTERMATH_SECONDS = 3.0  # at most, between the last fault and the second phase
STRAGGLER_SECONDS = 0.5  # for requests whose clients are gone


@dataclass
class Outcome:
    seed: int
    digest: str = ""  # the same for the same seed, else something is not simulated
    operations: int = 0
    revision: int = 0
    seconds: float = 0.0  # simulated
    # For each chosen feature, its uses; for each chosen fault, how often it took effect.
    features: dict[str, int] = field(default_factory=dict)
    faults: Counter[str] = field(default_factory=Counter)
    refusals: dict[str, int] = field(default_factory=dict)


def simulate(seed: int, scenario: Scenario | None = None, trace: Trace | None = None) -> Outcome:
    """Run a seed.

    Raises:
        Violation: a promise was broken.
        Exception: a member failed without a fault.
    """
    scenario = (scenario or Scenario()).decided(seed)
    with ExitStack() as cleanup:
        world = _Simulation(seed, scenario, cleanup)
        settings, is_real = world.settings(), "real-storage" in scenario.features
        try:
            run_cluster(
                seed, world.play, lambda _: settings, trace, real_storage=is_real, boot=False
            )
        except ExceptionGroup as group:
            error = world.auditor.explain(first_error(group))
        else:
            return world.outcome
    error.add_note(f"seed {seed} of {scenario}")
    raise error


def first_error(error: Exception) -> Exception:
    return first_error(error.exceptions[0]) if isinstance(error, ExceptionGroup) else error


class _Simulation:
    cluster: Cluster
    auditor: Auditor
    patience: float  # RECOVERY_TIMEOUTS, in seconds

    def __init__(self, seed: int, scenario: Scenario, cleanup: ExitStack) -> None:
        self.outcome = Outcome(seed)
        self.scenario = scenario
        self.leases = StandingLeases()
        self.rng = random.Random(f"simulation {seed}")
        self.features = {
            name: FEATURES[name](random.Random(f"{name} {seed}"), cleanup)
            for name in sorted(scenario.features, key=list(FEATURES).index)
        }

    def settings(self) -> list[NodeSettings]:
        members = [
            replace(
                settings,
                heartbeat_interval=0.2,
                bcrypt_cost=4,
                watch_progress_interval=3.0,
                strict_reconfig_check=False,  # no cluster here is healthy for five seconds
            )
            for settings in simple_settings(self.scenario.members)
        ]
        for feature in self.features.values():
            members = feature.configure(members)
        return members

    async def play(self, cluster: Cluster) -> None:
        self.cluster, self.auditor = cluster, Auditor(cluster)
        self.patience = RECOVERY_TIMEOUTS * cluster.members[0].settings.election_timeout
        cluster.trace.note("world", str(self.scenario))
        with self.auditor.looking_inside():
            await self._start()
            injector = await self._run_and_recover()
        for name, feature in self.features.items():
            await feature.check(cluster)
            self.outcome.features[name] = feature.uses
        self._report(injector)

    async def _start(self) -> None:
        cluster = self.cluster
        for feature in self.features.values():
            await feature.start(cluster)
        for member in cluster.members:
            if not member.is_up:
                member.boot()
        await cluster.until_serving(self.patience)
        for feature in self.features.values():
            await feature.prepare(cluster)

    async def _run_and_recover(self) -> FaultInjector:
        async with background_tasks() as nursery:
            injector = FaultInjector(self.cluster, nursery)
            for feature in self.features.values():
                nursery.start_soon(feature.watch, self.cluster)
            await self._run_with_faults(injector)
            self.cluster.trace.note("world", "ends all faults")
            await injector.end(2 * self.patience)
            check_findings(await self._settle())
        return injector

    def _report(self, injector: FaultInjector) -> None:
        outcome, cluster = self.outcome, self.cluster
        outcome.digest = cluster.trace.digest
        outcome.operations = len(cluster.notes.operations)
        outcome.revision = cluster.observer.revision
        outcome.seconds = trio.current_time()
        outcome.faults = injector.effects
        outcome.refusals = cluster.notes.refusals

    # -- With faults

    async def _run_with_faults(self, injector: FaultInjector) -> None:
        async with self.cluster.new_client() as client, background_tasks() as nursery:
            with within(self.patience, "granting leases before any fault"):
                await self.leases.grant(client)
            prober = Prober(self.cluster, client, self.auditor.acknowledgements, self.leases)
            nursery.start_soon(prober.run)
            for _ in range(CALLERS):
                nursery.start_soon(self._read_and_write, client, injector)
            for feature in self.features.values():
                nursery.start_soon(feature.work, self.cluster)
            await self._cause_faults(injector)
            await check_availability(self.cluster, injector)

    async def _cause_faults(self, injector: FaultInjector) -> None:
        names, seconds, began = self.scenario.faults, self.scenario.seconds, trio.current_time()
        if not names:
            await trio.sleep(seconds)
            return
        again = self.rng.choices(names, k=int(seconds / REPEAT_SECONDS))
        for at, name in sorted((self.rng.uniform(0, seconds), name) for name in [*names, *again]):
            await trio.sleep_until(began + at)
            injector.begin(name, FAULTS[name].cause)
        await injector.until_in_place()
        await trio.sleep(self.rng.triangular(0, AFTERMATH_SECONDS, 0))

    async def _read_and_write(self, client: Client, injector: FaultInjector) -> None:
        while True:
            with trio.move_on_after(client.rng.expovariate(1 / self.scenario.pause)) as pause:
                await injector.imminent.wait()
            for _ in range(1 if pause.cancelled_caught else BURST_CALLS):
                await trio.sleep(client.rng.uniform(0, WARNING_SECONDS / BURST_CALLS))
                if client.rng.random() < LEASE_CHANCE:
                    await self.leases.move_key(client)
                else:
                    await client.do(client.choose())

    # -- After the faults

    async def _settle(self) -> Findings:
        """Wait until all is written, leases have expired and watches are up to date."""
        cluster = self.cluster
        await trio.sleep(STRAGGLER_SECONDS)
        cluster.user = cluster.user and ROOT
        async with AsyncExitStack() as stack:
            clients = []
            for member in cluster.members:
                clients.append(await stack.enter_async_context(cluster.new_client(member)))
                with within(self.patience, f"a write at {member.name} after the last fault"):
                    await clients[-1].write_until_acknowledged()
            with within(self.patience, "revoking leases after the last fault"):
                await self.leases.revoke_rest(self.rng.choice(clients))
            await until(self._is_idle, self.patience)
            findings = await self._find(clients)
            for client, (last, compacted, _) in zip(clients, findings.hashes, strict=True):
                at = self.rng.choice((last, self.rng.randint(max(compacted, 1), last)))
                await check_contents(client, at, cluster.observer.events_at(at))
        await until(lambda: findings.are_watches_current, self.patience)
        cluster.check()
        if max(revision for revision, _ in self._revisions()) != findings.revision:
            raise UnrequestedWrite(f"something was written after {findings.revision} by no client")
        return findings

    def _is_idle(self) -> bool:
        observer = self.cluster.observer
        observer.look()
        events = observer.events_at(observer.revision).values()
        return len(self._revisions()) == 1 and not any(event.lease for event in events)

    def _revisions(self) -> set[tuple[int, int]]:
        """The members' current and compacted revisions."""
        stores = [member.node.parts.store for member in self.cluster.serving]
        return {(store.revision, store.compact_revision) for store in stores}

    async def _find(self, clients: list[Client]) -> Findings:
        """Ask each member for its hash and its events; again if auto-reclaim compacts meanwhile."""
        while True:
            before, events, found = self._revisions(), [], []
            for client in clients:
                client.patience = (self.patience,)
                found.append(await hashes(client))
                events.append(await final_events(client, *found[-1][:2]))
            if self._revisions() == before:
                self.cluster.observer.look()
                return Findings(self.cluster.notes, self.cluster.observer.log, events, found)
