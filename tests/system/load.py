"""Clients at work while a cluster is hurt, and what must be true of what they were told."""

import itertools
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from tests.polling import NotInTime, until
from tests.sim.checks.final_checks import (
    Findings,
    check_findings,
    final_events,
    hashes,
)
from tests.sim.checks.history import Operation, WatchRecord, WriteResult
from tests.sim.checks.serializability import log_of
from tests.sim.checks.violations import Violation
from tests.sim.workloads.client import LEASED, Client, ClientRecords, open_client
from tests.system.cluster import PATIENCE, Cluster
from trioetcd.testing.trace import Trace
from trioetcd.wire.net.network import RealNetwork

CLIENTS = 6
WATCHERS = 2
HOLDERS = 8  # of leases, each of one at a time
MEAN_PAUSE = 0.01  # seconds between a client's operations
TOLD_SECONDS = 30.0  # for watches to catch up
JUDGE = 1000  # numbers of clients that only look


class Load:
    """What clients were told so far."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.notes = ClientRecords(Trace())
        self._workers: list[trio.CancelScope] = []
        self._cluster = cluster
        self._seed = seed

    @property
    def done(self) -> list[Operation]:
        return [one for one in self.notes.operations if one.is_known]

    def longest_gap(self, since: float, before: float) -> float:
        """The longest time without any operation that succeeded."""
        times = sorted(one.returned for one in self.done if since <= one.returned <= before)
        marks = [since, *times, before]
        return max(later - sooner for sooner, later in itertools.pairwise(marks))

    async def resumed(self, since: float, within: float) -> float:
        """Seconds from `since` until a write succeeded that was begun after it."""
        with trio.move_on_after(within):
            while True:
                for one in reversed(self.notes.operations[-500:]):
                    if one.called >= since and isinstance(one.result, WriteResult):
                        return one.returned - since
                await trio.sleep(0.005)
        raise NotInTime(f"no write succeeded within {within:g} s")

    async def progress(self, operations: int) -> None:
        """Wait until so many more operations have succeeded, a write among them."""
        since = trio.current_time()

        async def are_done() -> bool:
            done = [one for one in self.done if one.called >= since]
            has_write = any(isinstance(one.result, WriteResult) for one in done)
            return has_write and len(done) >= operations

        await until(are_done, PATIENCE, f"{operations} operations succeed")

    async def judge(self) -> None:
        """End the work; then all members are the same, and all that was told is true.

        Raises:
            Violation, NotInTime
        """
        for worker in self._workers:
            worker.cancel()
        try:
            check_findings(await self._final_findings())
            self._cluster.check_logs()
        except Violation:
            self._cluster.has_failed_check = True
            raise

    async def _final_findings(self) -> Findings:
        findings: Findings | None = None

        async def final() -> bool:
            """Nothing came while we looked: what clients have given up may still be done."""
            nonlocal findings
            await self._cluster.alike()
            findings = await self._gather()
            return (
                findings.are_watches_current and self._is_final(findings) and has_run_out(findings)
            )

        await self._cluster.alike()  # outside of `until`, whose timeout would hide a divergence
        try:
            await until(final, TOLD_SECONDS, "every lease expires, and every watch has all events")
        except NotInTime:
            # What is still missing now counts as lost, since a second run would hide a loss.
            await self._cluster.alike()
            findings = await self._gather()
        assert findings is not None
        return findings

    async def _gather(self) -> Findings:
        events, found = [], []
        for number, member in enumerate(self._cluster.running):
            async with self._client(JUDGE + number, [member.name]) as client:
                found.append(await hashes(client))
                revision, compacted, _ = found[-1]
                events.append(await final_events(client, revision, compacted))
        return Findings(self.notes, log_of(events[0]), events, found)

    def _is_final(self, findings: Findings) -> bool:
        told = (
            event.revision
            for watching in self.notes.watches
            for delivery in watching.deliveries
            for event in delivery.events
        )
        return len(set(findings.hashes)) == 1 and max(told, default=0) <= findings.revision

    async def _work(self, number: int, names: list[str]) -> None:
        with trio.CancelScope() as scope:
            self._workers.append(scope)
            async with self._client(number, names) as client:
                await client.work(MEAN_PAUSE, lambda: 0)  # nothing is compacted

    async def _watch(self, number: int, names: list[str]) -> None:
        async with self._client(number, names) as client:
            await client.watch(WatchRecord(1, b"key/", b"lease0"))

    async def _hold(self, number: int, names: list[str]) -> None:
        with trio.CancelScope() as scope:
            self._workers.append(scope)
            async with self._client(number, names) as client:
                await client.hold_leases()

    @asynccontextmanager
    async def _client(self, number: int, names: list[str]) -> AsyncIterator[Client]:
        network = RealNetwork(reuse_port=False, reuse_address=False)
        addresses = [self._cluster.members[name].address for name in names]
        rng = random.Random(self._seed * 10_000 + number)
        async with open_client(number, network, addresses, rng, self.notes) as client:
            yield client


@asynccontextmanager
async def load_on(cluster: Cluster, seed: int, holders: int = HOLDERS) -> AsyncIterator[Load]:
    """Clients that read, write, watch and hold leases until the block is left."""
    load = Load(cluster, seed)
    names = list(cluster.members)
    roles = [load._work] * CLIENTS + [load._watch] * WATCHERS + [load._hold] * holders
    async with trio.open_nursery() as nursery:
        for number, role in enumerate(roles):
            nursery.start_soon(role, number, names)
        yield load
        nursery.cancel_scope.cancel()


def has_run_out(findings: Findings) -> bool:
    """Whether nothing hangs on a lease any more."""
    last = {event.key: event.value for events in findings.log.values() for event in events}
    return not any(value is not None for key, value in last.items() if key.startswith(LEASED))
