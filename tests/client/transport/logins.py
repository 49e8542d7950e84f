"""Enables authentication, and opens clients whose next login fails."""

from contextlib import asynccontextmanager

import trio

from tests.seams import open_client, open_node
from trioetcd import NodeSettings
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork


async def with_users(client) -> None:
    """Authentication is on, and `root` knows his password."""
    await client.auth.add_user("root", "first")
    await client.auth.grant_role("root", "root")
    await client.auth.enable()


class Broken(Exception):
    pass


def fail(*_):
    raise Broken("on purpose")


@asynccontextmanager
async def client_with_password_function():
    """Yield a client, and a function that voids its token and fails its next logins."""
    failures, network = 0, MemoryNetwork()

    def password() -> str:
        nonlocal failures
        failures -= 1
        return "first" if failures < 0 else fail()

    def fail_logins(count: int) -> None:
        nonlocal failures
        failures, client._endpoints._credentials._metadata = count, None

    async with (
        open_node(NodeSettings(bcrypt_cost=4), password_worker=InlineExecutor()) as node,
        serve_clients(node, INSIDE, network=network),
        open_client(INSIDE, network=network, user="root", password=password) as client,
    ):
        await with_users(client)
        yield client, fail_logins
        fail_logins(0)
        async with client.lock("afterwards", ttl=3):
            await trio.sleep(5)
