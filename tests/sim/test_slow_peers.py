"""Members start, join, agree on a version and get snapshots, however slow their links and disks."""

from dataclasses import replace
from itertools import permutations

import pytest
import trio

from tests.sim.cluster import Cluster, run_cluster, run_scenario, simple_settings, timeouts
from tests.sim.member import FaultyMember
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.errors import StartError
from trioetcd.testing.network import Route

pytestmark = pytest.mark.slow

SLOW_LINKS = [(5, 1.5), (50, 20)]  # election timeout and round trip, in seconds
SHORT_LOG = Retention(snapshot_count=5, catchup_entries=1)


async def fill(cluster: Cluster, member: FaultyMember, value: bytes = b"") -> None:
    """Put more keys than the short log keeps."""
    async with cluster.connect(member) as connection:
        for number in range(12):
            await connection.call("KV/Put", key=b"%d" % number, value=value)


@pytest.mark.parametrize(("election_timeout", "round_trip"), SLOW_LINKS)
def test_a_new_cluster_forms_and_keeps_its_connections(election_timeout, round_trip):
    async def play(cluster: Cluster) -> None:
        cluster.slow_links(round_trip)
        await cluster.until_serving(20 * election_timeout)
        await trio.sleep(5 * election_timeout)
        for member in cluster.members:
            parts = member.node.parts
            assert parts.membership.version == "3.6.0"
            for traffic in parts.links.traffic.members.values():
                assert traffic.disconnections == 0

    settings = [replace(usual, **timeouts(election_timeout)) for usual in simple_settings(3)]
    run_cluster(1, play, lambda rng: settings)


@pytest.mark.parametrize(("election_timeout", "round_trip"), SLOW_LINKS)
def test_a_learner_joins_by_a_snapshot_and_is_promoted(election_timeout, round_trip):
    async def play(cluster: Cluster) -> None:
        leader = await cluster.leader()
        follower = next(member for member in cluster.members if member is not leader)
        await fill(cluster, leader)
        settings = simple_settings(3)[2]
        new = cluster.add(replace(settings, joins=True, **timeouts(election_timeout)))
        cluster.slow_links(round_trip)
        await trio.sleep(5)  # until the connections count as healthy
        async with cluster.connect(follower) as connection:
            urls = settings.peer_urls
            added = await connection.call("Cluster/MemberAdd", peerURLs=urls, isLearner=True)
            new.boot()
            await cluster.until_serving(20 * election_timeout)
            promoted = await connection.call("Cluster/MemberPromote", ID=added.member.ID)
        assert [member.isLearner for member in promoted.members] == [False] * 3
        sent = leader.node.parts.links.traffic.of(added.member.ID).snapshots_sent
        assert (sent.succeeded, sent.failed) == (1, 0)

    settings = {"retention": SHORT_LOG, "strict_reconfig_check": False}
    run_scenario(2, play, 2, **settings, **timeouts(election_timeout))


@pytest.mark.parametrize(("election_timeout", "round_trip"), SLOW_LINKS)
def test_a_member_that_lost_its_disk_is_refused_under_its_old_id(election_timeout, round_trip):
    async def play(cluster: Cluster) -> None:
        await trio.sleep(election_timeout)  # until every member knows that the others have run
        cluster.slow_links(round_trip)
        member = cluster.members[0]
        member.kill()
        await member.ended()
        member.replace_disk(member.settings)
        member.boot()
        with trio.fail_after(5 * election_timeout):
            await member.ended()
        failure, member.failure = member.failure, None
        assert isinstance(failure, StartError)
        assert "already been bootstrapped" in str(failure)

    run_scenario(3, play, auto_repair=False, **timeouts(election_timeout))


@pytest.mark.parametrize(("election_timeout", "round_trip"), SLOW_LINKS)
def test_a_member_that_lost_its_disk_is_healed(election_timeout, round_trip):
    async def play(cluster: Cluster) -> None:
        cluster.slow_links(round_trip)
        member = cluster.members[0]
        member.kill()
        await member.ended()
        member.replace_disk(member.settings)
        member.boot()
        await trio.sleep(40 * election_timeout)
        assert member.node.parts.healer.healings == 1

    run_scenario(3, play, **timeouts(election_timeout))


@pytest.mark.parametrize(
    ("value_bytes", "bytes_per_second", "retention"),
    [
        (100_000, 100_000, SHORT_LOG),
        (200_000, 400_000, Retention()),
        (800_000, 125_000, SHORT_LOG),
        (800_000, 125_000, Retention()),
    ],
    ids=["snapshot", "log", "snapshot of more than a window", "log of more than a window"],
)
def test_a_member_catches_up_over_a_narrow_link(value_bytes, bytes_per_second, retention):
    async def play(cluster: Cluster) -> None:
        leader = await cluster.leader()
        behind = next(member for member in cluster.members if member is not leader)
        behind.kill()
        await behind.ended()
        await fill(cluster, leader, bytes(value_bytes))
        for source, target in permutations((leader, behind)):
            route = Route(bytes_per_second=bytes_per_second)
            cluster.network.change(source.name, target.name, route)
        behind.boot()
        await cluster.until_serving(120)
        async with cluster.connect(behind) as connection:
            last = await connection.call("KV/Range", key=b"11", serializable=True)
        assert last.kvs[0].value == bytes(value_bytes)

    run_scenario(4, play, retention=retention, heartbeat_interval=0.2)
