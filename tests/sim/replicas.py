"""Starts read replicas of a simulated cluster."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import trio

from tests.seams import open_node
from tests.sim import cluster as simulated
from tests.sim.clients import library
from tests.sim.cluster import Cluster, replica_settings
from tests.sim.joining import outcome
from tests.sim.member import FaultyMember
from trioetcd import NodeSettings
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.server.node.running_node import RunningNode
from trioetcd.testing.trace import TraceLog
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
) -> AsyncIterator[RunningNode]:
    """A replica inside an application, in memory unless it is given a `disk`."""
    urls = {"peer_urls": (f"http://app:{port}",), "client_urls": NodeSettings.client_urls}
    async with open_node(
        settings_of(cluster, name, **urls, **more),
        log=TraceLog(cluster.trace, name),
        rng=cluster.generator(),
        network=cluster.network.host("app"),
        password_worker=InlineExecutor(),
        disk=disk,
    ) as node:
        yield node


async def page(member: FaultyMember, path: str) -> tuple[int, str]:
    response = await member.node.web.handle(HTTPRequest("GET", path, ()))
    return response.status, response.body.decode()


async def put(cluster: Cluster, count: int, size: int = 0) -> None:
    async with library(cluster, await cluster.leader()) as client:
        for number in range(count):
            await client.put(f"key/{number}", bytes(size))


async def abandoned(cluster: Cluster, **more) -> tuple[MemoryDisk, int]:
    """The disk and the id of an embedded replica that has failed to leave."""
    disk = MemoryDisk()
    async with embedded(cluster, "app", disk=disk, **more) as node:
        cluster.network.cut(["app"], ["m1"])
    await trio.sleep(30)  # or its request to leave would still arrive
    cluster.network.heal()
    return disk, node.member_id
