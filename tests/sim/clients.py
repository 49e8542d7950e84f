"""Reads and writes a simulated cluster through the public client."""

from contextlib import AbstractAsyncContextManager

from tests.seams import open_client
from tests.sim.cluster import Cluster
from tests.sim.member import FaultyMember
from trioetcd.client import Client as Library


def library(
    cluster: Cluster, *members: FaultyMember, **who: str
) -> AbstractAsyncContextManager[Library]:
    """A client as users have it."""
    urls = [f"http://{member.address}" for member in members]
    return open_client(
        *urls, **who, network=cluster.network.host("client"), rng=cluster.generator()
    )


async def keys_at(cluster: Cluster, member: FaultyMember) -> set[bytes]:
    async with library(cluster, member) as client:
        return {kv.key for kv in await client.get_prefix("")}
