"""Features that put a recovered cluster through one last trial.

Each needs the cluster for itself, either because it sets the history back, or because its promise
holds only if there is no other fault.  A seed therefore has at most one of them.
"""

import random
from dataclasses import replace

import trio

from tests.sim.beginnings import Growth
from tests.sim.checks.violations import LostWrite, Stall
from tests.sim.cluster import Cluster, changed, until, within
from tests.sim.damage.images import Image
from tests.sim.faults.processes import keep_starving
from tests.sim.faults.volumes import recorded_log_end, rolled_back
from tests.sim.feature import Feature, Settings
from tests.sim.member import FaultyMember
from tests.sim.workloads.client import HOUR
from tests.sim.workloads.probes import expect_writes, write_through
from trioetcd.actors.apply import actor as apply
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.tasks import background_tasks

RECOVERY_SECONDS = 20.0


class Ending(Feature):
    """A use is a trial that the cluster has passed."""

    chance, voters = 0.03, 3
    # Only simulated disks can be copied, and the times assume the default election timeout.
    excludes = ("real-storage", "high-latency")

    async def check(self, cluster: Cluster) -> None:
        cluster.trace.note("world", f"ends with {type(self).__name__}")
        await self._run(cluster)
        self.uses = 1

    async def _run(self, cluster: Cluster) -> None:
        raise NotImplementedError


# -- Copies of a member


class FirstMemberRollback(Ending, Growth):
    """The first member returns to a copy from when it was alone.  It must rejoin the others."""

    excludes = (*Ending.excludes, *Growth.excludes, "growth")
    CONTACT_SECONDS = 4.0  # until the others reach it, it cannot know of them

    async def _while_alone(self, first: FaultyMember) -> None:
        await trio.sleep(self._rng.uniform(0, 2))
        self._copy, self._settings = Image.of(first), first.settings
        self._id = first.node.member_id

    async def check(self, cluster: Cluster) -> None:
        self.uses = 0
        if cluster.voters[0].node.member_id == self._id:  # no member contacts one that was removed
            await super().check(cluster)

    async def _run(self, cluster: Cluster) -> None:
        first, *others = cluster.voters
        cluster.observer.stop()
        await _kill(first)
        await expect_writes(cluster, others, 1, "without the first member")
        self._rng.choice((self._copy, rolled_back(first, self._copy))).install(first)
        first.settings = self._settings
        first.boot()
        await trio.sleep(self.CONTACT_SECONDS)
        await expect_writes(cluster, [first], 1, "after its rollback")


class ClusterRollback(Ending):
    """All members return to copies of different ages.  They must continue from the latest copy."""

    excludes = (*Ending.excludes, "replicas")

    async def _run(self, cluster: Cluster) -> None:
        copies, ends = {}, {}
        for member in self._rng.sample(cluster.members, len(cluster.members)):
            await expect_writes(cluster, [member], 1, "before its copy")
            copies[member], ends[member] = (
                Image.of(member),
                member.node.parts.storage.log_writer.end,
            )
            latest = member.node.parts.store.revision
        await expect_writes(cluster, [member], 2, "after the copies")
        await until(lambda: all(recorded_log_end(one) > end for one, end in ends.items()))
        cluster.observer.stop()
        await _kill(*copies)
        async with background_tasks() as nursery:
            nursery.start_soon(_break_connections, cluster, self._rng)
            for member in cluster.members:
                rolled_back(member, copies[member]).install(member)
                member.boot()
                await trio.sleep(self._rng.uniform(0, 0.5))
        await cluster.until_serving(RECOVERY_SECONDS)
        revision = (await cluster.leader()).node.parts.store.revision
        if revision < latest:
            raise LostWrite(f"the cluster continues from {revision}; the latest copy has {latest}")


async def _break_connections(cluster: Cluster, rng: random.Random) -> None:
    """Reset half of the new connections, as a proxy does while the member behind it starts."""
    network = cluster.network
    while True:
        await changed(lambda: network.counters.connections)
        if network._pipes and rng.random() < 0.5:
            next(reversed(network._pipes)).give_up()


class MemberRunsTwice(Ending):
    """A member's old machine returns after the member has moved, or has recovered on a new disk.

    Each machine reaches half of the other voters.  Only the side of the new one may commit.
    """

    chance = 0.05
    excludes = (*Ending.excludes, "founders")
    SPLIT_SECONDS = 12.0  # enough for the other side to drop its links and elect a leader

    async def _run(self, cluster: Cluster) -> None:
        member, *others = self._rng.sample(cluster.voters, len(cluster.voters))
        member_id = member.node.member_id
        await _kill(member)
        twin = cluster.add(replace(member.settings, name=f"{member.name}-twin"))
        twin.settings = member.settings
        Image.of(member).install(twin)
        await expect_writes(cluster, others, 1, f"without {member.name}")
        if self._rng.random() < 0.6:
            old, new = member, twin
            twin.settings = replace(twin.settings, peer_urls=(f"http://{twin.name}:2380",))
            async with cluster.new_client(*others, patient=True) as client:
                urls = twin.settings.peer_urls
                await client.rpc("Cluster/MemberUpdate", ID=member_id, peerURLs=urls)
        else:
            old, new = twin, member
            member.replace_disk(member.settings)
        new.boot()
        for one in (new, *others):
            await expect_writes(cluster, [one], 1, "with the new machine")
        await self._split(cluster, [old, *others[1::2]], [new, *others[::2]])

    async def _split(
        self, cluster: Cluster, old: list[FaultyMember], new: list[FaultyMember]
    ) -> None:
        cluster.network.cut([one.name for one in old], [one.name for one in new])
        old[0].may_fail = True  # it may exit when the others refuse it
        cluster.observer.stop()
        old[0].boot()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write_through, cluster, old, 1, self.SPLIT_SECONDS)
            await expect_writes(cluster, new, 1, "while the old machine runs")


async def _kill(*members: FaultyMember) -> None:
    for member in members:
        member.kill()
    for member in members:
        await member.ended()


# -- Trouble that must not become an outage


class HungFollower(Ending):
    """A follower's disk hangs.  It must still pass on the renewals of leases."""

    RENEWAL_SECONDS = 0.5

    async def _run(self, cluster: Cluster) -> None:
        leader = await cluster.leader()
        follower = self._rng.choice([one for one in cluster.voters if one is not leader])
        await expect_writes(cluster, [follower], 4, "before its disk hangs")
        async with cluster.new_client(follower, patient=True) as client:
            lease = (await client.rpc("Lease/LeaseGrant", TTL=int(HOUR))).ID
            client.patience = (self.RENEWAL_SECONDS,)
            follower.hang_disk(2.0)
            for _ in range(3):
                await expect_writes(cluster, [leader], 1, "while a follower's disk hangs")
                await trio.sleep(self.RENEWAL_SECONDS)
                try:
                    await client.renew(lease)
                except EtcdError as error:
                    raise Stall(f"a hung disk stops renewals at {follower.name}: {error}") from None


class HungLeader(Ending):
    """The leader's database hangs until its buffers are full.  The others must keep writing."""

    chance = 0.02

    def configure(self, members: Settings) -> Settings:
        self._patch(apply, "UNFLUSHED_BYTES", apply.UNFLUSHED_BYTES)  # restores it after the run
        return members

    async def _run(self, cluster: Cluster) -> None:
        leader = await cluster.leader()
        core = leader.node.parts.core
        core.config = replace(core.config, max_unapplied_bytes=1000)
        apply.UNFLUSHED_BYTES = 0
        leader.hang_database(HOUR)
        others = [one for one in cluster.voters if one is not leader]
        await expect_writes(cluster, others, 20, "while the leader's database hangs")


class Starvation(Ending):
    """All members are short of CPU.  They must keep their links, and writes must continue."""

    chance = 0.02
    # Without pre-votes, any pause beyond the election timeout deposes the leader.
    excludes = (*Ending.excludes, "no-pre-vote", "small-steps", "auth")
    SECONDS = 30.0

    async def _run(self, cluster: Cluster) -> None:
        leader = await cluster.leader()
        async with cluster.new_client(leader, patient=True) as client, background_tasks() as tasks:
            for member in cluster.voters:
                tasks.start_soon(keep_starving, member, self._rng)
            await trio.sleep(self.SECONDS / 2)  # the links that earlier faults have broken time out
            before, end = _dropped_links(cluster), trio.current_time() + self.SECONDS
            while trio.current_time() < end:
                with within(self.SECONDS, "a write to starved members"):
                    await client.write_until_acknowledged()
                await trio.sleep(1)
            if dropped := _dropped_links(cluster) - before:
                raise Stall(f"starved members have dropped {dropped} links")


def _dropped_links(cluster: Cluster) -> int:
    books = [member.node.parts.links.traffic for member in cluster.voters]
    return sum(traffic.disconnections for book in books for traffic in book.members.values())
