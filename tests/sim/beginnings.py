"""Features that change how a cluster comes into being.  Clients write from the first moment."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import trio

from tests.sim.cluster import Cluster, until, within
from tests.sim.feature import Feature, Settings
from tests.sim.member import FaultyMember
from tests.sim.workloads.probes import expect_writes

START_TIMEOUTS = 40  # election timeouts within which all members must serve
RESTART_SECONDS = 0.3
WRITES = 2  # through each member, as soon as it serves


class RoughStart(Feature):
    """Members first start at different times, cut off, or with a power loss.  A use is a boot."""

    chance = 0.1

    async def start(self, cluster: Cluster) -> None:
        async with _starting(cluster) as nursery:
            for member in cluster.voters:
                nursery.start_soon(self._start_member, cluster, member)
            if self._rng.random() < 0.5:
                names = [member.name for member in cluster.voters]
                cluster.network.cut([self._rng.choice(names)], names)
                await trio.sleep(self._rng.uniform(0, 4))
                cluster.network.heal()

    async def _start_member(self, cluster: Cluster, member: FaultyMember) -> None:
        await trio.sleep(self._rng.choice((0.0, 0.1, 3.0)) * self._rng.random())
        if self._rng.random() < 0.4:
            member.next_boot_loses_power_after = self._rng.randrange(30)
        while member.node is None:
            cluster.check()
            if not member.is_up:
                await trio.sleep(RESTART_SECONDS if member.boots else 0)
                member.boot()
                self.uses += 1
            await member.changed.wait()
        await member.repair()
        await expect_writes(cluster, [member], WRITES, "after its first startup")


class Growth(RoughStart):
    """The first member begins alone, and the others join it."""

    chance, voters = 0.08, 3
    excludes = ("rough-start", "founders", "no-client-urls")

    def configure(self, members: Settings) -> Settings:
        first, *others = members
        alone = replace(first, initial_cluster={first.name: first.peer_urls}, joinable=True)
        return [
            alone,
            *(replace(one, initial_cluster={}, join=first.client_urls) for one in others),
        ]

    async def start(self, cluster: Cluster) -> None:
        first, *others = cluster.voters
        async with _starting(cluster) as nursery:
            await self._start_member(cluster, first)
            await self._while_alone(first)
            for member in others:
                nursery.start_soon(self._start_member, cluster, member)
        # A voter that has not stored the promotions does not count on the new members.
        index = first.node.parts.rows.applied_index
        await until(lambda: all(member.has_stored(index) for member in cluster.voters))
        # As the manual advises, so that a member that loses its volume does not bootstrap again.
        for member in cluster.members:
            urls = [one.settings.client_urls[0] for one in cluster.voters if one is not member]
            member.settings = replace(member.settings, join=tuple(urls))

    async def _while_alone(self, first: FaultyMember) -> None:
        """Called before the second member starts."""


@asynccontextmanager
async def _starting(cluster: Cluster) -> AsyncIterator[trio.Nursery]:
    """A nursery whose tasks must end in time.  Raises Stall."""
    seconds = START_TIMEOUTS * cluster.members[0].settings.election_timeout
    with within(seconds, "the first startup"):
        async with trio.open_nursery() as nursery:
            yield nursery
