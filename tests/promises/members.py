"""Replaces a running member with another release, and observes the member."""

import signal
from contextlib import AbstractAsyncContextManager

from tests.polling import until
from tests.system.cluster import Cluster, Member
from trioetcd import open_client
from trioetcd.client import Client

PATIENCE = 60.0


def client_of(member: Member) -> AbstractAsyncContextManager[Client]:
    return open_client(f"http://127.0.0.1:{member.client_port}")


async def replace(cluster: Cluster, member: Member, kind: str) -> None:
    """Stop a member and start another release on its data."""
    await member.end(signal.SIGTERM)
    cluster.kind = kind
    member.start()
    await cluster.leader()


async def said(member: Member, words: str) -> None:
    async def is_said() -> bool:
        return words in member.log

    await until(is_said, PATIENCE, f"{member.name} says {words!r}")
