"""Read replicas: what they serve, how they come and go, and that no voter depends on them."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from copy import deepcopy
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from tests.sim import cluster as simulated
from tests.sim.checks.liveness import check_liveness
from tests.sim.cluster import Cluster, replica_settings
from tests.sim.member import FaultyMember
from tests.sim.simulation import Scenario, simulate, until
from tests.sim.test_join import joining, kill, outcome, roles, writing
from tests.sim.test_scenarios import library
from trioetcd import NodeSettings, open_node
from trioetcd.actors.backend.buckets import MEMBERS, MEMBERS_REMOVED
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.cluster import change_checks, join_checks
from trioetcd.actors.cluster.origin import Origin
from trioetcd.actors.cluster.versions import QUOTAS
from trioetcd.actors.kernel import InlineWorker
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.actors.wal import tail
from trioetcd.actors.wal.disk import Space
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.server.healing.origins import Origins
from trioetcd.server.node import join_request
from trioetcd.server.node.node import Node, StartError
from trioetcd.server.node.storage import departure
from trioetcd.server.node.storage.log_damage import Paths
from trioetcd.server.peer import snapshots
from trioetcd.server.peer.protocol import STANDING
from trioetcd.testing.network import Route
from trioetcd.testing.trace import TraceLog
from trioetcd.wire.errors import EtcdError, NoLeader, NotSupportedForLearner
from trioetcd.wire.http import HTTPRequest

SHORT_LOG = Retention(snapshot_count=20, catchup_entries=5)

run_scenario = partial(
    simulated.run_scenario, 1, joinable=True, strict_reconfig_check=False, heartbeat_interval=0.2
)


def settings_of(cluster: Cluster, name: str, **more) -> NodeSettings:
    return replica_settings(name, [one.settings for one in cluster.voters], **more)


async def replicas(cluster: Cluster, *names: str, **more) -> list[FaultyMember]:
    """Start replicas together, and wait until they serve."""
    added = [cluster.add(settings_of(cluster, name, **more)) for name in names]
    for one in added:
        one.boot()
    assert [await outcome(one) for one in added] == [""] * len(names)
    return added


@asynccontextmanager
async def embedded(
    cluster: Cluster, name: str, port: int = 2380, disk: MemoryDisk | None = None, **more
) -> AsyncIterator[Node]:
    """A replica inside an application, in memory unless it is given a `disk`."""
    urls = {"peer_urls": (f"http://app:{port}",), "client_urls": NodeSettings.client_urls}
    async with open_node(
        settings_of(cluster, name, **urls, **more),
        log=TraceLog(cluster.trace, name),
        rng=cluster.generator(),
        network=cluster.network.host("app"),
        password_worker=InlineWorker(),
        disk=disk,
    ) as node:
        yield node


async def page(member: FaultyMember, path: str) -> tuple[int, str]:
    response = await member.node.web.handle(HTTPRequest("GET", path, ()))
    return response.status, response.body.decode()


async def metric(member: FaultyMember, name: str) -> float:
    [value] = re.findall(rf"^{name}\S* (\S+)$", (await page(member, "/metrics"))[1], re.M)
    return float(value)


async def put(cluster: Cluster, count: int, size: int = 0) -> None:
    async with library(cluster, await cluster.leader()) as client:
        for number in range(count):
            await client.put(f"key/{number}", bytes(size))


def slow(cluster: Cluster, member: FaultyMember, route: Route) -> None:
    for voter in cluster.voters:
        cluster.network.change(voter.name, member.name, route)


@pytest.mark.parametrize(("members", "seed"), [(1, 0), (3, 3)])
def test_clusters_with_replicas_keep_their_promises_under_faults(members: int, seed: int):
    simulate(seed, Scenario(members=members, replicas=2, clients=3, workers=1, seconds=2.0))


def test_a_replica_serves_every_call_until_it_is_promoted_and_afterwards():
    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        await check_liveness(cluster, replica)
        own = replica.node.member_id
        await kill(replica)
        replica.settings = replace(replica.settings, replica=False)  # its id decides
        assert await outcome(replica) == ""
        async with library(cluster, replica) as client:
            assert [one.id for one in await client.cluster.members() if one.is_replica] == [own]
            await client.cluster.promote(own)
        assert await roles(cluster) == ["m1", "m2", "m3", "r1"]
        await (await cluster.leader()).node.parts.raft.transfer_leadership(own)
        await check_liveness(cluster, replica)

    run_scenario(play)


@pytest.mark.parametrize(
    ("lack", "reason"),
    [("life", "in sync with leader"), ("disk", "data directory"), ("port", "client URL")],
)
def test_a_replica_that_would_cost_the_quorum_is_not_promoted(lack: str, reason: str):
    async def play(cluster: Cluster) -> None:
        async with AsyncExitStack() as stack:
            client = await stack.enter_async_context(library(cluster, cluster.voters[0]))
            if lack == "port":
                own = (await stack.enter_async_context(embedded(cluster, "app"))).member_id
            else:
                more = {"data_dir": None} if lack == "disk" else {}
                [replica] = await replicas(cluster, "r1", **more)
                own = replica.node.member_id
                if lack == "life":
                    await kill(replica)
            with pytest.raises(EtcdError, match=reason):
                await client.cluster.promote(own)
            await client.put("a", "1")

    run_scenario(play, members=1, data_dir=None if lack == "port" else Path("data"))


def test_sixteen_replicas_join_at_once_and_leave_the_place_of_a_learner_free():
    async def play(cluster: Cluster) -> None:
        added = await replicas(cluster, *(f"r{number}" for number in range(16)))
        assert added[0].node.parts.links.peers_without_replicas == [
            cluster.voters[0].node.member_id
        ]
        await until(lambda: len(added[0].node.parts.links.peers) == 1)
        assert len(added[0].node.parts.links.peers) == 1
        async with library(cluster, added[0]) as client:
            await client.cluster.add("http://learner:2380", learner=True)

    run_scenario(play, members=1)


def test_an_ordinary_learner_still_refuses_clients():
    async def play(cluster: Cluster) -> None:
        await replicas(cluster, "r1")
        async with library(cluster, cluster.voters[0]) as client:
            await client.cluster.add("http://m2:2380", learner=True)
        # As from `member add`, which does not list replicas.
        first = {"m1": ("http://m1:2380",), "m2": ("http://m2:2380",)}
        learner = cluster.add(joining("m2", join=(), joins=True, initial_cluster=first))
        assert await outcome(learner) == ""
        async with cluster.connect(learner) as connection:
            with pytest.raises(NotSupportedForLearner):
                await connection.call("KV/Put", key=b"a")

    run_scenario(play, members=1)


def test_a_sole_voter_reads_nothing_older_than_its_replica_has_acknowledged():
    async def play(cluster: Cluster) -> None:
        status = cluster.voters[0].node.parts.raft.status
        assert status.reads_open
        async with embedded(cluster, "app"):
            assert not status.reads_open  # the replica may apply an entry first
        await trio.sleep(1)
        assert status.reads_open

    run_scenario(play, members=1)


def test_a_replica_far_from_the_leader_reads_every_acknowledged_write_without_asking_it():
    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        leader = await cluster.leader()
        cluster.network.change(leader.name, "r1", Route(delay=0.2))
        async with library(cluster, leader) as writer, library(cluster, replica) as reader:
            for value in "abc":
                await writer.put("a", value)
                assert (await reader.get("a")).text == value
            began = trio.current_time()
            await reader.get("a")
            assert trio.current_time() - began < 0.1

    run_scenario(play)


def test_a_replica_that_is_cut_off_says_so_and_serves_serializable_reads():
    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        leader = await cluster.leader()
        await trio.sleep(1)
        assert await metric(replica, "trioetcd_replica_lag_seconds") < 0.5
        async with cluster.connect(replica) as connection:
            connection.metadata = ((b"hasleader", b"true"),)
            async with connection.stream("Watch/Watch", {"create_request": {"key": b"a"}}) as watch:
                await watch.next()
                cluster.network.cut(["r1"], [one.name for one in cluster.voters])
                await put(cluster, 7)
                with pytest.raises(NoLeader), trio.fail_after(6):
                    await watch.next()
            with pytest.raises(NoLeader):
                await connection.call("KV/Range", key=b"a")
            connection.metadata = ()
            await connection.call("KV/Range", key=b"a", serializable=True)
        assert (await page(replica, "/readyz"))[0] == 503
        assert await metric(replica, "trioetcd_replica_lag_seconds") > 3
        assert await metric(leader, "trioetcd_replica_lag_entries") == 7
        cluster.network.heal()
        await trio.sleep(4)
        assert (await page(replica, "/readyz"))[0] == 200
        assert await metric(replica, "trioetcd_replica_lag_seconds") < 0.5

    run_scenario(play)


# -- The voters never depend on a replica


def test_dead_replicas_block_no_join_no_quota_and_no_change_of_the_version():
    async def play(cluster: Cluster) -> None:
        for replica in await replicas(cluster, "r1", "r2"):
            replica.lose_power()
        [first] = cluster.voters
        await kill(first)  # so that it has never heard of the replicas' releases
        first.settings = replace(first.settings, release="3.7.0")
        assert await outcome(first) == ""
        began = trio.current_time()
        async with library(cluster, first) as client:
            await client.maintenance.set_quota("a/", max_keys=1)
        assert await outcome(cluster.add(joining("m2", release="3.7.0"))) == ""
        assert trio.current_time() - began < 2
        await until(lambda: first.node.parts.membership.version == "3.7.0")
        assert first.node.parts.membership.version == "3.7.0"
        assert await roles(cluster) == ["m1", "m2", "r1*", "r2*"]

    run_scenario(play, members=1)


def test_a_replica_with_a_small_quota_or_other_data_raises_no_alarm():
    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1", quota_bytes=1000)
        async with library(cluster, replica) as client:
            for _ in range(3):
                await client.put("a", bytes(100_000))
                await trio.sleep(1)

            async def other_hash(request: bytes) -> bytes:
                raise AssertionError("the leader has asked a replica for its hash")

            replica.node.services.maintenance._compute = other_hash
            await trio.sleep(2)
            assert await client.maintenance.alarms() == []
        assert cluster.voters[0].node.parts.store.compact_revision <= 0

    run_scenario(play, members=1, corrupt_check_interval=0.5, auto_reclaim=True)


def test_a_replica_repairs_and_heals_itself_without_a_new_connection_between_voters():
    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        links = (await cluster.leader()).node.parts.links
        parts = replica.node.parts
        await trio.sleep(2)
        streams = [links.link(peer).bulk._stream for peer in links.peers_without_replicas]
        async with writing(cluster, 0.2):
            assert replica.flip_bit(MEMBERS)
            parts.backend.suspect()
            await until(lambda: parts.repair.repairs == 1)
            parts.raft.abstain("a test says so")
            await until(lambda: parts.healer.healings == 1)
            await trio.sleep(2)
        assert (parts.repair.repairs, parts.healer.healings) == (1, 1)
        assert streams == [links.link(peer).bulk._stream for peer in links.peers_without_replicas]

    run_scenario(play)


def test_a_replica_of_an_earlier_history_does_not_stop_a_new_cluster():
    async def play(cluster: Cluster) -> None:
        await replicas(cluster, "r1")
        [voter] = cluster.voters
        await kill(voter)
        cluster.network.cut(["r1"], ["m1"])
        voter.replace_disk(voter.settings)
        assert await outcome(voter) == ""
        cluster.observer._members = []
        cluster.network.heal()
        await trio.sleep(5)
        await put(cluster, 1)
        assert not voter.node.parts.origins.foreign

    run_scenario(play, members=1)


def test_the_leader_keeps_no_log_for_a_slow_snapshot_and_sends_the_rest_from_its_disk():
    async def play(cluster: Cluster) -> None:
        await put(cluster, 40, 10_000)
        parts = cluster.voters[0].node.parts
        replica = cluster.add(settings_of(cluster, "r1"))
        slow(cluster, replica, Route(bytes_per_second=100_000))
        replica.boot()
        async with writing(cluster):
            while replica.node is None:
                assert parts.core.log.applied - parts.core.log.offset < 35
                assert trio.current_time() < 30
                await trio.sleep(0.1)
        sent = parts.links.traffic.of(replica.node.member_id).snapshots_sent
        assert (sent.succeeded, sent.failed) == (1, 0)
        assert sent.durations.total_seconds > 3

    run_scenario(play, members=1, retention=SHORT_LOG)


def test_a_replica_overtakes_a_log_that_the_leader_drops_quickly(monkeypatch):
    monkeypatch.setattr(tail, "SLICE_BYTES", 1)  # the log grows while it is read

    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        parts = cluster.voters[0].node.parts
        cluster.network.cut(["r1"], ["m1"])
        await put(cluster, 30)
        assert replica.node.parts.core.log.last_index < parts.core.log.offset
        cluster.network.heal()
        slow(cluster, replica, Route(delay=0.03))
        lags = []
        async with library(cluster, cluster.voters[0]) as client:
            for _ in range(150):
                await client.put("a", "")
                await trio.sleep(0.02)
                lags.append(parts.core.log.committed - replica.node.parts.core.log.committed)
        assert max(lags[-30:]) < 5

    run_scenario(play, members=1, retention=Retention(snapshot_count=6, catchup_entries=4))


def test_entries_from_disk_reach_a_replica_that_is_further_than_the_leader_knows(monkeypatch):
    monkeypatch.setattr(tail, "SLICE_BYTES", 2000)  # more slices than are sent ahead

    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        parts, own = cluster.voters[0].node.parts, replica.node.member_id
        assert parts.core.status().peers[own].match < replica.node.parts.core.log.committed
        await kill(replica)
        await put(cluster, 30, 600)
        slow(cluster, replica, Route(delay=0.05, bytes_per_second=20_000))
        with trio.fail_after(5):
            assert await outcome(replica) == ""
        assert parts.links.traffic.of(own).snapshots_sent.succeeded == 0

    run_scenario(play, members=1, retention=SHORT_LOG)


def test_a_healed_replica_on_a_narrow_link_catches_up_without_a_pause(monkeypatch):
    monkeypatch.setattr(tail, "SLICE_BYTES", 500)

    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        leading, parts = cluster.voters[0].node.parts, replica.node.parts
        await put(cluster, 1, 10_000)
        slow(cluster, replica, Route(delay=0.05, bytes_per_second=20_000))
        parts.raft.abstain("a test says so")
        await until(lambda: leading.links.traffic.of(parts.member_id).snapshots_sent.under_way, 5)
        await trio.sleep(0.4)  # the entries below come after the snapshot's index
        await put(cluster, 50, 100)
        await until(lambda: parts.core.log.committed == leading.core.log.committed, 4)
        assert parts.core.log.committed == leading.core.log.committed
        assert parts.healer.healings == 1

    run_scenario(play, members=1, retention=SHORT_LOG)


def test_replicas_get_snapshots_one_after_the_other_and_after_a_voter(monkeypatch):
    monkeypatch.setattr(snapshots, "BYTES_PER_SECOND", 1 << 20)

    async def play(cluster: Cluster) -> None:
        leader = await cluster.leader()
        voter = next(one for one in cluster.voters if one is not leader)
        voter_id, traffic = voter.node.member_id, leader.node.parts.links.traffic.members
        await kill(voter)
        leader.node.parts.snapshotter.drop_log()
        await put(cluster, 3, 1_000_000)
        await put(cluster, 50)
        finished: dict[int, None] = {}

        async def watch() -> None:
            while True:
                sent = {peer: one.snapshots_sent for peer, one in traffic.items()}
                busy = [peer for peer in sent if sent[peer].under_way and peer != voter_id]
                assert len(busy) <= 1
                if busy and not voter.is_up:
                    voter.boot()  # it begins later, and is served first
                finished.update({peer: None for peer in sent if sent[peer].succeeded})
                await trio.sleep(0.05)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            await replicas(cluster, "r1", "r2")
            nursery.cancel_scope.cancel()
        assert (next(iter(finished)), len(finished)) == (voter_id, 3)

    run_scenario(play, retention=SHORT_LOG)


def test_frozen_and_far_replicas_delay_no_write():
    async def play(cluster: Cluster) -> None:
        frozen, far = await replicas(cluster, "r1", "r2")
        frozen.pause(4)
        slow(cluster, far, Route(delay=0.4))
        async with library(cluster, await cluster.leader()) as client:
            times = [trio.current_time()]
            for _ in range(30):
                await client.put("a", "")
                await client.get("a")
                times.append(trio.current_time())
        assert max(after - before for before, after in pairwise(times)) < 0.1

    run_scenario(play)


# -- Coming and going


def test_a_replica_without_data_takes_the_place_of_its_name_or_its_url():
    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        twin = cluster.add(settings_of(cluster, "twin"))
        twin.settings = replace(twin.settings, name="r1")
        assert "is running" in await outcome(twin)
        for more in ({}, {"peer_urls": ("http://r1:7",)}, {"name": "r2"}):
            await kill(replica)
            replica.replace_disk(replace(replica.settings, **more))
            assert await outcome(replica) == ""
            assert await roles(cluster) == ["m1", f"{replica.settings.name}*"]

    run_scenario(play, members=1)


def test_replicas_that_start_together_do_not_share_a_name():
    async def play(cluster: Cluster) -> None:
        refusals = []

        async def run(port: int) -> None:
            try:
                async with embedded(cluster, "app", port):
                    await trio.sleep(20)
            except StartError as error:
                refusals.append(str(error))

        async with trio.open_nursery() as nursery:
            for port in (7000, 7001):
                nursery.start_soon(run, port)
            await trio.sleep(15)
            assert (await roles(cluster)).count("app*") == 2 - len(refusals) <= 1
        assert all("already has a member named 'app'" in one for one in refusals)

    run_scenario(play, members=1)


def test_a_replica_never_takes_the_place_of_a_voter():
    async def play(cluster: Cluster) -> None:
        lost = cluster.voters[2]
        settings = settings_of(cluster, "m3")
        await kill(lost)
        lost.replace_disk(settings)
        assert "already has a member named 'm3'" in await outcome(lost)
        await replicas(cluster, "r1")  # while a voter is down

    run_scenario(play, strict_reconfig_check=True)


def test_at_the_limit_a_dead_replica_makes_way(monkeypatch):
    for module in (change_checks, join_checks):
        monkeypatch.setattr(module, "MAX_REPLICAS", 2)

    async def play(cluster: Cluster) -> None:
        _, second = await replicas(cluster, "r1", "r2")
        third = cluster.add(settings_of(cluster, "r3"))
        assert "2 replicas, which is the limit" in await outcome(third)
        await kill(second)
        assert await outcome(third) == ""
        assert await roles(cluster) == ["m1", "r1*", "r3*"]
        assert "removed from the cluster" in await outcome(second)

    run_scenario(play, members=1)


def test_embedded_replicas_leave_at_any_orderly_exit_and_leave_nothing_behind():
    async def play(cluster: Cluster) -> None:
        await put(cluster, 1)
        parts = cluster.voters[0].node.parts
        for number in range(3):
            with trio.CancelScope() as scope:
                async with embedded(cluster, f"w{number}", 7000 + number) as node:
                    async with node.client() as client:
                        assert await client.get("key/0", serializable=True) is not None
                    assert parts.membership.members[node.member_id].client_urls == ()
                    began = trio.current_time()
                    if number % 2:
                        scope.cancel()
                        await trio.sleep_forever()
            assert trio.current_time() - began < 0.5
            assert await roles(cluster) == ["m1"]
            assert parts.membership.is_removed(node.member_id)
        await trio.sleep(4)
        assert len(list(parts.rows.scan(MEMBERS_REMOVED))) == len(parts.membership.removed) == 1
        kept = parts.links.traffic.members, parts.formats._versions, parts.origins._callers
        assert (parts.links.peers, *kept) == ([], {}, {}, {})

    run_scenario(play, members=1)


def test_the_directory_of_a_replica_that_has_left_starts_again():
    async def play(cluster: Cluster) -> None:
        disk, ids = MemoryDisk(), set()
        for _ in range(2):
            async with embedded(cluster, "app", disk=disk) as node:
                ids.add(node.member_id)
        assert len(ids) == 2

    run_scenario(play, members=1)


async def abandoned(cluster: Cluster, **more) -> tuple[MemoryDisk, int]:
    """The disk and the id of an embedded replica that has failed to leave."""
    disk = MemoryDisk()
    async with embedded(cluster, "app", disk=disk, **more) as node:
        cluster.network.cut(["app"], ["m1"])
    await trio.sleep(30)  # or its request to leave would still arrive
    cluster.network.heal()
    return disk, node.member_id


@pytest.mark.parametrize("event", ["none", "moved", "updated", "replaced", "removed"])
def test_the_directory_of_an_embedded_replica_starts_again_whatever_became_of_its_place(event):
    async def play(cluster: Cluster) -> None:
        disk, earlier = await abandoned(cluster)
        port = 7000 if event in ("moved", "updated") else 2380
        async with library(cluster, cluster.voters[0]) as client:
            if event == "updated":
                await client.cluster.update(earlier, "http://app:7000")
            elif event == "replaced":
                async with embedded(cluster, "app", 7001):
                    pass
            elif event == "removed":
                async with embedded(cluster, "app", disk=disk):
                    await client.cluster.remove(earlier)
                    await trio.sleep(0.3)
            await client.put("a", "new")
        with trio.fail_after(10):
            async with embedded(cluster, "app", port, disk=disk) as node, node.client() as local:
                assert (await local.get("a", serializable=True)).text == "new"
                assert (node.member_id == earlier) == (event in ("none", "updated"))
                assert await roles(cluster) == ["app*", "m1"]

    run_scenario(play, members=1)


@pytest.mark.parametrize("end", ["abandoned", "left", "removed"])
def test_an_embedded_replica_keeps_its_data_while_its_cluster_is_down_or_founded_again(end):
    async def play(cluster: Cluster) -> None:
        [voter], disk = cluster.voters, MemoryDisk()
        if end == "abandoned":
            disk, _ = await abandoned(cluster)
        else:
            async with embedded(cluster, "app", disk=disk) as node:
                if end == "removed":
                    async with library(cluster, voter) as client:
                        await client.cluster.remove(node.member_id)
                    await trio.sleep(0.3)
        await kill(voter)
        with trio.move_on_after(30):
            async with embedded(cluster, "app", disk=disk):
                pytest.fail("it has started without a cluster")
        voter.replace_disk(voter.settings)
        assert await outcome(voter) == ""
        cluster.observer._members = []
        for _ in range(2):
            with pytest.raises(StartError, match="does not know this replica"), trio.fail_after(20):
                async with embedded(cluster, "app", disk=disk):
                    pass

    run_scenario(play, members=1)


@pytest.mark.parametrize("end", ["abandoned", "left", "unknown to the survivor"])
def test_an_embedded_replica_keeps_its_data_after_a_forced_new_cluster(end):
    async def play(cluster: Cluster) -> None:
        leader, disk = await cluster.leader(), MemoryDisk()
        survivor = next(one for one in cluster.voters if one is not leader)
        if end == "unknown to the survivor":
            await kill(survivor)
        async with embedded(cluster, "app", disk=disk) as node, node.client() as local:
            wal = Paths.of(node.parts.settings).wal
            if survivor.is_up:
                await kill(survivor)
            await local.put("a", "the last copy")
            if end == "abandoned":
                cluster.network.cut(["app"], [one.name for one in cluster.voters])
        for one in cluster.voters:
            if one.is_up:
                await kill(one)
        await trio.sleep(30)
        cluster.network.heal()
        cluster.observer._members = []
        for is_forced in (True, False):
            survivor.settings = replace(survivor.settings, force_new_cluster=is_forced)
            assert await outcome(survivor) == ""
            async with embedded(cluster, "other", 7000) as other, other.client() as local:
                await local.put("b", "")
            with (
                pytest.raises(StartError, match=r"(know|writes of) this replica"),
                trio.fail_after(30),
            ):
                async with embedded(cluster, "app", disk=disk):
                    pass
            assert disk.list(wal)
            await kill(survivor)

    run_scenario(play)


@pytest.mark.parametrize(("later_puts", "is_founded"), [(0, False), (5, False), (0, True)])
@pytest.mark.parametrize("end", ["moved", "left"])
def test_a_replica_keeps_data_that_its_voter_has_lost_with_an_old_disk(end, later_puts, is_founded):
    founded = {"founders": {"m1": ("http://m1:2380",)}, "initial_cluster": {}}
    how = {"join": ()} if is_founded else {}

    async def play(cluster: Cluster) -> None:
        [voter], (disk, _) = cluster.voters, await abandoned(cluster)
        await kill(voter)
        old = deepcopy((voter.disk, voter._engine), {id(voter._engine._mount): None})
        assert await outcome(voter) == ""
        async with embedded(cluster, "app", disk=disk) as node, node.client() as local:
            await local.put("a", "the last copy")
            await local.put("b", "")
            await local.delete("b")
            await trio.sleep(1)
            if end == "moved":
                cluster.network.cut(["app"], ["m1"])
        await kill(voter)
        await trio.sleep(30)
        cluster.network.heal()
        (voter.disk, voter._engine), cluster.observer._members = old, []
        assert await outcome(voter) == ""
        await put(cluster, later_puts)
        if end == "left":
            async with embedded(cluster, "app", 7001):
                pass  # it takes the old one's place, and leaves
        before = await roles(cluster)
        with pytest.raises(StartError, match="lacks writes"), trio.fail_after(30):
            async with embedded(cluster, "app", 7000, disk=disk, **how):
                pass
        assert await roles(cluster) == before
        assert disk.list(Paths.of(settings_of(cluster, "app")).wal)

    run_scenario(play, members=1, **(founded if is_founded else {}))


def test_a_replica_keeps_data_that_it_cannot_compare(monkeypatch):
    async def play(cluster: Cluster) -> None:
        disk = MemoryDisk()
        async with embedded(cluster, "app", disk=disk) as node, node.client() as local:
            await local.put("a", "perhaps the last copy")
        monkeypatch.setattr(Store, "events", Mock(side_effect=DatabaseDamaged("a bad page")))
        with pytest.raises(StartError, match="cannot be compared"), trio.fail_after(30):
            async with embedded(cluster, "app", disk=disk):
                pass
        assert disk.list(Paths.of(settings_of(cluster, "app")).wal)

    run_scenario(play, members=1)


@pytest.mark.parametrize("user", ["", "ann"])
def test_a_replica_without_the_right_to_join_again_keeps_its_data(user):
    async def play(cluster: Cluster) -> None:
        disk = MemoryDisk()
        async with embedded(cluster, "app", disk=disk):
            pass
        async with library(cluster, cluster.voters[0]) as client:
            for name in ("root", "ann"):
                await client.auth.add_user(name, "secret")
            await client.auth.grant_role("root", "root")
            await client.auth.enable()
        login = {"join_user": user, "join_password": user and "secret"}
        with pytest.raises(StartError, match="with the role root"), trio.fail_after(30):
            async with embedded(cluster, "app", disk=disk, **login):
                pass
        assert disk.list(Paths.of(settings_of(cluster, "app")).wal)

    run_scenario(play, members=1)


@pytest.mark.parametrize("end", ["moved", "left"])
def test_a_replica_without_space_to_join_again_keeps_its_place_and_its_data(end, monkeypatch):
    async def play(cluster: Cluster) -> None:
        disk, _ = await abandoned(cluster)
        if end == "left":
            async with embedded(cluster, "app", disk=disk):
                pass
        before = await roles(cluster)
        monkeypatch.setattr(join_request, "lack_of_room_to_join", lambda *_, **__: 1)
        monkeypatch.setattr(disk, "space", lambda _: Space(1 << 40, 1 << 41, 1))
        with pytest.raises(StartError, match="no space left"), trio.fail_after(30):
            async with embedded(cluster, "app", 7000, disk=disk):
                pass
        assert await roles(cluster) == before
        assert disk.list(Paths.of(settings_of(cluster, "app")).wal)

    run_scenario(play, members=1)


def test_a_replica_that_was_killed_right_after_its_addition_is_replaced_at_a_new_url():
    async def play(cluster: Cluster) -> None:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("trioetcd.server.node.node.open_storage", Mock(side_effect=StartError))
            with pytest.raises(StartError):
                async with embedded(cluster, "app"):
                    pass
        async with embedded(cluster, "app", 7000):
            assert await roles(cluster) == ["app*", "m1"]

    run_scenario(play, members=1)


def test_a_replica_that_has_left_keeps_its_data_if_it_cannot_say_whose_they_are(monkeypatch):
    async def play(cluster: Cluster) -> None:
        disk = MemoryDisk()
        async with embedded(cluster, "app", disk=disk) as node:
            paths = Paths.of(node.parts.settings)
        with monkeypatch.context() as patch:  # no identity file, and the log's beginning is gone
            patch.setattr(Origins, "own", Origin(is_settled=True))
            with pytest.raises(StartError, match="does not know this replica"):
                async with embedded(cluster, "app", disk=disk):
                    pass
        assert disk.list(paths.wal)
        disk.create(f"{paths.member}/{departure.DISCARDING}", 0).close()
        for name in disk.list(paths.wal):  # as a startup that was killed leaves it
            disk.unlink(f"{paths.wal}/{name}")
        async with embedded(cluster, "app", disk=disk):
            assert await roles(cluster) == ["app*", "m1"]

    run_scenario(play, members=1)


def test_a_replica_that_has_left_does_not_wait_for_voters_of_an_earlier_release():
    async def play(cluster: Cluster) -> None:
        disk = MemoryDisk()
        async with embedded(cluster, "app", disk=disk):
            pass
        del cluster.voters[0].node.services.peer_registry.methods[STANDING.encode()]
        with pytest.raises(StartError, match="does not know this replica"), trio.fail_after(20):
            async with embedded(cluster, "app", disk=disk):
                pass

    run_scenario(play, members=1)


def test_a_running_replica_logs_why_a_cluster_that_was_founded_again_refuses_it(monkeypatch):
    async def play(cluster: Cluster) -> None:
        await replicas(cluster, "r1")
        [voter] = cluster.voters
        await kill(voter)
        await trio.sleep(3)  # its first warning names a refused connection
        cluster.network.cut(["r1"], ["m1"])
        voter.replace_disk(voter.settings)
        assert await outcome(voter) == ""
        cluster.observer._members = []
        monkeypatch.setattr(TraceLog, "warning", warning := Mock())
        cluster.network.heal()
        await trio.sleep(5)
        errors = [call.kwargs.get("error", "") for call in warning.mock_calls]
        assert sum("start the replica without data" in error for error in errors) == 1

    run_scenario(play, members=1)


def test_a_sole_voter_without_data_names_its_replica_as_the_way_out():
    async def play(cluster: Cluster) -> None:
        [replica] = await replicas(cluster, "r1")
        [voter] = cluster.voters
        await kill(voter)
        voter.replace_disk(voter.settings)
        assert await outcome(voter) == ""
        advice = voter.node.parts.gate.damage
        assert f"only replicas respond ({replica.node.member_id:x})" in advice
        assert "--force-new-cluster" in advice

    run_scenario(play, members=1)


def test_a_replica_that_is_cut_off_exits_soon_and_is_replaced_by_its_next_startup():
    async def play(cluster: Cluster) -> None:
        async with embedded(cluster, "app"):
            cluster.network.cut(["app"], ["m1"])
            began = trio.current_time()
        assert trio.current_time() - began < 6
        cluster.network.kill("app")
        cluster.network.heal()
        cluster.network.power_on("app")
        async with embedded(cluster, "app", 7000):
            assert await roles(cluster) == ["app*", "m1"]

    run_scenario(play, members=1)


def test_replicas_join_and_move_through_founders():
    founders = {"m1": ("http://m1:2380",)}

    async def play(cluster: Cluster) -> None:
        await replicas(cluster, "r1", join=())
        disk, _ = await abandoned(cluster, join=())
        async with embedded(cluster, "app", 7000, disk=disk, join=()):
            assert await roles(cluster) == ["app*", "m1", "r1*"]

    run_scenario(play, members=1, founders=founders, initial_cluster={})


def test_a_voter_of_an_earlier_release_refuses_replicas_with_the_reason():
    async def play(cluster: Cluster) -> None:
        first, second, _ = cluster.voters
        old = second.node.member_id
        await kill(second)
        first.node.parts.formats.note(old, QUOTAS)
        replica = cluster.add(settings_of(cluster, "r1", join=("http://m1:2379",)))
        assert "0.4 or later on every voter, and m2 runs" in await outcome(replica)
        assert await roles(cluster) == ["m1", "m2", "m3"]

    run_scenario(play)


def test_a_removed_replica_without_a_data_directory_is_not_told_to_delete_one():
    async def play(cluster: Cluster) -> None:
        async with library(cluster, cluster.voters[0]) as client, embedded(cluster, "app") as node:
            await client.cluster.remove(node.member_id)
            await trio.sleep(0.3)
            assert node.why_removed.endswith("to join as a new member, start it again")

    run_scenario(play, members=1)
