"""A simulated cluster with known keys, damage to its databases, and checks of their repair."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import count

import trio

from tests.sim.clients import library
from tests.sim.cluster import Cluster, run_scenario
from tests.sim.member import FaultyMember
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.errors import EtcdError

SCRUB = 2.0  # seconds between passes
PATIENCE = 60.0
OFTEN = Retention(snapshot_count=10, catchup_entries=5)
KEYS = {b"k/%02d" % number: b"amount=%04d" % number for number in range(25)}


def scenario(play, seed: int = 1, members: int = 3, **settings) -> None:
    async def with_data(cluster: Cluster) -> None:
        async with library(cluster, *cluster.members) as client:
            await client.grant_lease(6000)
            await client.auth.add_user("alice", "secret")
            for key, value in KEYS.items():
                await client.put(key, value)
        await trio.sleep(1.5)  # until it is in the databases
        await play(cluster)

    usual = {"scrub_interval": SCRUB, "heartbeat_interval": 0.2}
    run_scenario(seed, with_data, members, **usual | settings)


async def until(holds: Callable[[], object]) -> None:
    with trio.fail_after(PATIENCE):
        await trio.lowlevel.current_clock().wait_for(holds)  # type: ignore[attr-defined]


def is_damaged(member: FaultyMember) -> bool:
    return member.node is not None and bool(member.node.parts.repair.damage)


async def followers(cluster: Cluster) -> list[FaultyMember]:
    leader = await cluster.leader()
    return [one for one in cluster.members if one is not leader]


async def flip_while_down(member: FaultyMember, bucket: str = KEY) -> None:
    member.kill()
    await member.ended()
    assert member.flip_bit(bucket)


async def release_first_segment(cluster: Cluster, member: FaultyMember) -> None:
    """Let a member's log begin too late for a rebuild, as after `--max-wals` segments."""
    parts = member.node.parts
    parts.storage.log_writer.cut()
    parts.snapshotter.frees_log = True
    async with library(cluster, member) as client:
        while parts.storage.log_writer.segments[0].sequence == 0:
            await client.put("filler", "1")
    await trio.sleep(1.5)


def isolate(cluster: Cluster, member: FaultyMember) -> None:
    cluster.network.cut([member.name], [one.name for one in cluster.members if one is not member])


async def assert_whole(cluster: Cluster, written: dict[bytes, bytes] | None = None) -> None:
    """Every member serves all that was written, and has the same intact database."""
    await cluster.until_serving(PATIENCE)
    await until(lambda: not any(map(is_damaged, cluster.members)))
    await trio.sleep(3)
    hashes = set()
    for member in cluster.members:
        async with library(cluster, member) as client:
            found = {kv.key: kv.value for kv in await client.get_prefix("")}
        assert found.items() >= (KEYS | (written or {})).items()
        member.node.parts.rows.engine.check()
        async with cluster.connect(member) as connection:
            hashes.add((await connection.call("Maintenance/HashKV")).hash)
    assert len(hashes) == 1


@asynccontextmanager
async def writing(cluster: Cluster) -> AsyncIterator[dict[bytes, bytes]]:
    """Write through all members during the block; yields what was acknowledged."""
    written: dict[bytes, bytes] = {}

    async def write() -> None:
        async with library(cluster, *cluster.members) as client:
            for number in count():
                with suppress(EtcdError):
                    await client.put(b"w/%d" % number, b"v")
                    written[b"w/%d" % number] = b"v"
                await trio.sleep(0.1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        yield written
        nursery.cancel_scope.cancel()
