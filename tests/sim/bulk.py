"""Simulations in bulk: thousands of keys, many calls on one connection, hundreds of watches.

    outcome = simulate_bulk(48213, Bulk(members=3))

A run has rounds.  In each, clients make a few kinds of calls in large numbers and nearly at once,
beside faults.  Then all writes stop, and every watch must soon have reported everything.  In the
end no client that died may have left anything behind: compaction removes what it should, and long
lists are answered.  Every list must be exact, and the checks of `final_checks` must pass.
"""

import random
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace

import trio

from tests.sim.checks.final_checks import Findings, check_members, final_events, hashes
from tests.sim.checks.history import Event, Range, WatchRecord
from tests.sim.checks.serializability import FIRST_REVISION, Log, check_replay, log_of
from tests.sim.checks.violations import Violation
from tests.sim.checks.watches import check_watch
from tests.sim.cluster import Cluster, run_cluster, simple_settings, until
from tests.sim.faults import FAULTS
from tests.sim.faults.injector import FaultInjector
from tests.sim.simulation import Outcome
from tests.sim.workloads.bulk_clients import ALL, LONE, BulkClients, key
from tests.sim.workloads.client import Client
from tests.sim.workloads.listings import check_listings, list_ranges
from tests.sim.workloads.watch_streams import watch_all
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.testing.trace import Trace
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks

RECOVERY_SECONDS = 15.0  # after a fault, for all to serve
CATCH_UP_SECONDS = 10.0  # after the last write, for every watch to report it
FREED_SECONDS = 60.0  # for what a dead client held: a list that it does not take ends after 30 s
TURN_SECONDS = 0.0002  # that members' event loops are busy, on average, where they are
STREAMS = 2  # of watches
FIRST_CHECKER = 900  # the number of the first client that looks at the result


@dataclass(frozen=True, kw_only=True)
class Bulk:
    """The size of a run.  Of the tuples, the seed chooses one value for each run."""

    members: int = 1
    keys: tuple[int, ...] = (300, 1100, 3000)  # one of them
    clients: int = 3
    watches: tuple[int, ...] = (10, 300)  # on each of two streams, one of them
    rounds: int = 3
    actions: int = 8  # in a round
    kinds: tuple[str, ...] = ()  # of actions, see `BulkClients`; all, if none is named
    seconds: float = 0.3  # within which they begin, at most
    faults: tuple[str, ...] = ("move-leader",)  # names in FAULTS
    fault_interval: float | None = 0.3  # seconds between them, on average; None: none
    inline_steps: bool | None = None  # None: the seed decides
    fast_path: bool | None = None  # likewise


def simulate_bulk(seed: int, bulk: Bulk | None = None, trace: Trace | None = None) -> Outcome:
    """Run a seed.

    Raises:
        Violation: a promise was broken.
        Exception: a member failed without a fault.
    """
    world = _World(seed, bulk or Bulk(), trace or Trace())
    run_cluster(seed, world.play, world.settings, world.trace)
    return world.outcome


class _World:
    cluster: Cluster
    clients: BulkClients

    def __init__(self, seed: int, bulk: Bulk, trace: Trace) -> None:
        self.outcome = Outcome(seed)
        self.bulk = bulk
        self.trace = trace

    def settings(self, rng: random.Random) -> list[NodeSettings]:
        retention = rng.choice((Retention(), Retention(snapshot_count=40, catchup_entries=10)))
        inline = self.bulk.inline_steps
        if inline is None:
            inline = self.outcome.seed % 2 == 0
        fast = self.outcome.seed % 3 != 2 if self.bulk.fast_path is None else self.bulk.fast_path
        return [
            replace(settings, retention=retention, _inline_steps=inline, _fast_path=fast)
            for settings in simple_settings(self.bulk.members)
        ]

    async def play(self, cluster: Cluster) -> None:
        self.cluster = cluster
        rng = self.rng = cluster.generator()
        await cluster.until_serving(RECOVERY_SECONDS)
        keys = rng.choice(self.bulk.keys)
        async with AsyncExitStack() as stack:
            numbers = range(1, self.bulk.clients + STREAMS + 1)
            clients = [await stack.enter_async_context(cluster.client(n)) for n in numbers]
            nursery = await stack.enter_async_context(trio.open_nursery())
            self.clients = BulkClients(cluster, clients[STREAMS:], keys, nursery)
            await self.clients.fill(clients[-1])
            for watcher in clients[:STREAMS]:
                nursery.start_soon(watch_all, watcher, self._watches(keys))
            for _ in range(self.bulk.rounds):
                await self._round()
                await self._watches_catch_up()
            await self._nothing_is_held(clients[-1])
            findings = await self._find()
            nursery.cancel_scope.cancel()
        self._check(findings)
        self.outcome.digest = self.trace.digest

    def _watches(self, keys: int) -> list[WatchRecord]:
        """Watches on one key, several keys or ranges, from the first revision or the present."""
        rng = self.rng
        is_same = rng.random() < 0.5
        many = [
            WatchRecord(0, LONE[0] if is_same else key(rng.randrange(keys)))
            for _ in range(rng.choice(self.bulk.watches))
        ]
        start = rng.choice((0, 0, 1))
        others = [WatchRecord(start, one) for one in LONE]
        return [
            *many,
            *others,
            WatchRecord(start, *ALL),
            WatchRecord(start, key(keys // 2), ALL[1]),
        ]

    # -- A round

    async def _round(self) -> None:
        bulk, rng = self.bulk, self.rng
        kinds = bulk.kinds or rng.sample(sorted(self.clients.kinds), rng.randrange(2, 5))
        within = rng.choice((0.0, 0.01, bulk.seconds))
        for member in self.cluster.members:
            member.turn_seconds = rng.choice((0.0, TURN_SECONDS, 5 * TURN_SECONDS))
        self.trace.note("world", f"begins a round of {kinds}")
        async with trio.open_nursery() as nursery:
            if bulk.members > 1 and bulk.fault_interval is not None and rng.random() < 0.7:
                nursery.start_soon(self._inject, bulk.fault_interval)
            for _ in range(rng.randrange(2, bulk.actions + 1)):
                nursery.start_soon(self.clients.act, rng.choice(kinds), within)
        for member in self.cluster.members:
            member.turn_seconds = 0.0

    async def _inject(self, pause: float) -> None:
        async with background_tasks() as nursery:
            injector = FaultInjector(self.cluster, nursery)
            with trio.move_on_after(self.bulk.seconds + 3 * pause):
                while True:
                    await trio.sleep(self.rng.expovariate(1 / pause))
                    name = self.rng.choice(self.bulk.faults)
                    injector.begin(name, FAULTS[name].cause)
            await injector.end(RECOVERY_SECONDS)
        self.outcome.faults.update(injector.effects)

    # -- A quiet time

    async def _watches_catch_up(self) -> None:
        """Wait until every watch is up to date, without writes that would wake the watchers."""
        self.trace.note("world", "is quiet")
        await until(lambda: not self._behind(), CATCH_UP_SECONDS)
        self.cluster.check()
        if behind := self._behind():
            raise Violation(f"{CATCH_UP_SECONDS} s after the last write: {behind}")

    def _behind(self) -> str:
        """The watches that have not reported everything."""
        observer = self.cluster.observer
        observer.look()
        for member in self.cluster.members:
            if member.node is None or member.node.parts.store.revision < observer.revision:
                return f"{member.name} has not applied everything"
        last: dict[bytes, int] = {}
        for revision in observer.log:
            last.update((event.key, revision) for event in observer.log[revision])
        late = [one for one in self._watchings() if one.next_revision <= _last(one, last)]
        late += [one for one in self._watchings() if not one.start_revision]
        if not late:
            return ""
        first = late[0]
        return (
            f"{len(late)} watches are behind; one of [{first.key!r}, {first.range_end!r}) is at "
            f"{first.next_revision - 1}, and {_last(first, last)} was the last change"
        )

    def _watchings(self) -> list[WatchRecord]:
        return [one for one in self.cluster.notes.watches if not one.is_over]

    # -- The end

    async def _nothing_is_held(self, client: Client) -> None:
        """Check that clients that died have left no reads behind."""
        await self.clients.fill(client)
        await self._watches_catch_up()
        revision = self.cluster.observer.revision
        self.clients.compacted = revision
        request = etcdserverpb.CompactionRequest(revision=revision).SerializeToString()
        try:
            await client.channel().unary("/etcdserverpb.KV/Compact", request, timeout=5)
        except EtcdError as error:
            raise Violation(f"no compaction: {error}") from error
        await until(lambda: not self._uncleaned(revision), FREED_SECONDS)
        if held := self._uncleaned(revision):
            raise Violation(f"{held} have removed nothing for {FREED_SECONDS} s")
        for number, member in enumerate(self.cluster.members):
            async with self.cluster.client(FIRST_CHECKER + number, member) as checker:
                listing = await list_ranges(checker, [Range(*ALL)])
                if listing.refusal is not None:
                    raise Violation(f"{member.name} answers no long list: {listing.refusal}")

    def _uncleaned(self, revision: int) -> list[str]:
        return [
            member.name
            for member in self.cluster.members
            if member.node and member.node.parts.store.finished_compaction < revision
        ]

    async def _find(self) -> Findings:
        events, found = [], []
        cluster = self.cluster
        for number, member in enumerate(cluster.members):
            async with cluster.client(FIRST_CHECKER + 10 + number, member) as client:
                found.append(await hashes(client))
                events.append(await final_events(client, *found[-1][:2]))
        cluster.observer.look()
        notes, outcome = cluster.notes, self.outcome
        outcome.seconds = trio.current_time()
        outcome.operations = len(notes.operations) + len(notes.listings)
        outcome.refusals = notes.refusals
        outcome.revision = found[0][0]
        return Findings(notes, cluster.observer.log, events, found)

    def _check(self, findings: Findings) -> None:
        """Raises Violation."""
        notes = findings.notes
        log = log_of(event for revision in sorted(findings.log) for event in findings.log[revision])
        check_members(findings)
        check_replay(notes.operations, log)
        check_listings(notes.listings, notes.operations, self.clients.compacted, log)
        changes: dict[bytes, dict[int, Sequence[Event]]] = {}
        for revision, events in log.items():
            for event in events:
                changes.setdefault(event.key, {})[revision] = (event,)
        for watching in notes.watches:
            watching.drop_fragments()
            own: Log = log if watching.range_end else changes.get(watching.key, {})
            check_watch(watching, own, None if watching.is_over else findings.revision)


def _last(watching: WatchRecord, last: dict[bytes, int]) -> int:
    """The last revision that changed what is watched; `last` is that of each key."""
    if not watching.range_end:
        return last.get(watching.key, 0)
    covered = (revision for one, revision in last.items() if watching.covers(one))
    return max(covered, default=FIRST_REVISION)
