"""Rolls simulated members back to copies of their disks, and restarts them."""

from dataclasses import replace

import trio

from tests.sim.clients import library
from tests.sim.cluster import Cluster
from tests.sim.damage.healing import damage, refusal
from tests.sim.damage.images import Image
from tests.sim.member import FaultyMember


async def put(cluster: Cluster, key: str) -> None:
    async with library(cluster, *cluster.serving) as client:
        await client.put(key, "1")
    await trio.sleep(2)  # until the databases and `log-end` have it


async def roll_back(cluster: Cluster, copies: dict[FaultyMember, Image]) -> None:
    """Stop all members and put the copies back, but leave `log-end` and `identity` in place."""
    allow_two_histories(cluster)
    for member in cluster.members:
        await damage(member)
    for member, copy in copies.items():
        now = Image.of(member)
        leftovers = {path: now.files[path] for path in map(now.path_of, ("log-end", "identity"))}
        replace(copy, files=copy.files | leftovers).install(member)


async def boot(*members: FaultyMember, pause: float = 0) -> None:
    for member in members:
        member.boot()
        await trio.sleep(pause)


def serving(cluster: Cluster) -> list[FaultyMember]:
    return [member for member in cluster.members if member.node and not refusal(member)]


def allow_two_histories(cluster: Cluster) -> None:
    cluster.observer._members = []
