"""Joins members to a simulated cluster, and observes the outcome."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from itertools import count

import trio

from tests.sim.clients import library
from tests.sim.cluster import Cluster
from tests.sim.member import FaultyMember
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.errors import StartError
from trioetcd.wire.errors import EtcdError

SECONDS = 60.0  # for a join to succeed or fail
# Saves five seconds, and half of the heartbeats, in many runs.
FAST = {"strict_reconfig_check": False, "joinable": True, "heartbeat_interval": 0.2}


def joining(name: str, *seeds: str, **more) -> NodeSettings:
    settings = NodeSettings(
        name=name,
        peer_urls=(f"http://{name}:2380",),
        client_urls=(f"http://{name}:2379",),
        join=tuple(f"http://{seed}:2379" for seed in seeds or ("m1",)),
    )
    return replace(settings, **more)


async def outcome(member: FaultyMember) -> str:
    """Boot the member unless it runs; return why it has not started, or "" once it serves."""
    if not member.is_up:
        member.boot()
    with trio.fail_after(SECONDS):
        while member.is_up and member.node is None:
            await member.changed.wait()
    failure, member.failure = member.failure, None
    assert failure is None or isinstance(failure, StartError), failure
    return "" if member.node else str(member.last_error)


async def kill(member: FaultyMember) -> None:
    member.kill()
    await member.ended()


async def roles(cluster: Cluster, **who: str) -> list[str]:
    """The members' names; `?` for one that has not started, and `*` after a learner's."""
    async with library(cluster, *cluster.serving, **who) as client:
        members = await client.cluster.members()
    return sorted(f"{one.name or '?'}{'*' * one.is_learner}" for one in members)


@asynccontextmanager
async def writing(cluster: Cluster, pause: float = 0.05) -> AsyncIterator[list[float]]:
    """Put keys during the block, and check that none is lost.  Yields the times of the puts."""
    times, keys = [trio.current_time()], set()

    async def write() -> None:
        async with library(cluster, *cluster.members) as client:
            for number in count():
                with suppress(EtcdError):
                    await client.put(f"load/{number}", "")
                    keys.add(b"load/%d" % number)
                    times.append(trio.current_time())
                await trio.sleep(pause)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        yield times
        nursery.cancel_scope.cancel()
    times.append(trio.current_time())
    for member in cluster.serving:
        async with library(cluster, member) as client:
            assert keys <= {one.key for one in await client.get_prefix("load/")}


def by_hand(cluster: Cluster) -> NodeSettings:
    members = {one.name: one.settings.peer_urls for one in cluster.members}
    listed = members | {"new": ("http://new:2380",)}
    return joining("new", join=(), joins=True, initial_cluster=listed)
