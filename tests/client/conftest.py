"""Servers for the client's tests: a node in this process, and Go's etcd."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.interop.etcd_programs import VERSIONS
from tests.interop.processes import etcd_process
from tests.interop.secure_cluster import secure_cluster
from tests.seams import open_client, open_node
from trioetcd import Client, NodeSettings
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.net.memory_network import MemoryNetwork

SERVERS = ("trioetcd", *(pytest.param(one, marks=pytest.mark.realtime) for one in VERSIONS))
EMBEDDED = "embedded"  # trioetcd, with `node.client()` instead of a client with a socket
# A kind of server, such as "etcd-3.5.1".  If it is set, each test gets a `secure_cluster` of it.
SECURE_CLUSTER = os.environ.get("TRIOETCD_SECURE_CLUSTER")


@asynccontextmanager
async def open_server(kind: str, folder: Path) -> AsyncIterator[str]:
    """Its client URL."""
    if kind == "trioetcd":
        async with (
            open_node(NodeSettings(bcrypt_cost=4)) as node,
            serve_clients(node, "http://127.0.0.1:0") as urls,
        ):
            yield urls[0]
    else:
        async with etcd_process(kind, folder / "data") as etcd:
            yield etcd.client_url


def pytest_generate_tests(metafunc):
    """Run each test with all servers, and a test of the fixture `client` over both channels."""
    if "url_and_opener" in metafunc.fixturenames:
        kinds = (*SERVERS, EMBEDDED) if "client" in metafunc.fixturenames else SERVERS
        if SECURE_CLUSTER:
            kinds = (pytest.param("secure_cluster", marks=pytest.mark.realtime),)
        metafunc.parametrize("url_and_opener", kinds, indirect=True)


@pytest.fixture
async def url_and_opener(request, tmp_path):
    """A server's client URL, and the function that opens the client under test."""
    if SECURE_CLUSTER:
        async with secure_cluster(SECURE_CLUSTER, tmp_path) as cluster:
            yield cluster.plain_url, cluster.client
    elif request.param == EMBEDDED:
        async with open_node(NodeSettings(bcrypt_cost=4), listen=["http://127.0.0.1:0"]) as node:
            yield node.client_urls[0], node.client
    else:
        async with open_server(request.param, tmp_path) as url:
            yield url, partial(open_client, url)


@pytest.fixture
def url(url_and_opener):
    return url_and_opener[0]


@pytest.fixture
async def client(url_and_opener):
    async with url_and_opener[1]() as opened:
        yield opened


@asynccontextmanager
async def over_http2(node: RunningNode, **login: str) -> AsyncIterator[Client]:
    """Like `node.client()`, with HTTP/2 on a network in memory."""
    network = MemoryNetwork()
    async with (
        serve_clients(node, INSIDE, network=network),
        open_client(INSIDE, network=network, **login) as client,
    ):
        yield client


def in_process(node: RunningNode, **login: str) -> AbstractAsyncContextManager[Client]:
    return node.client(**login)


CHANNELS = (over_http2, in_process)


@asynccontextmanager
async def cut_off() -> AsyncIterator[
    tuple[Client, Client, Callable[[], AbstractAsyncContextManager[object]]]
]:
    """A client that always has its server, and one that has it only in `async with served():`."""
    network = MemoryNetwork()
    async with (
        open_node() as node,
        node.client() as direct,
        open_client(INSIDE, network=network) as client,
    ):
        yield direct, client, partial(serve_clients, node, INSIDE, network=network)


class Outlet:
    """One server after another: each runs from `plug` to `unplug`, beside the block's own work."""

    async def __aenter__(self) -> Outlet:
        self._running = trio.open_nursery()
        self._nursery = await self._running.__aenter__()
        return self

    async def __aexit__(self, *error: object) -> bool | None:
        self._nursery.cancel_scope.cancel()
        return await self._running.__aexit__(*error)

    async def plug(self, served: Callable[[], AbstractAsyncContextManager[object]]) -> None:
        self._scope, self._gone = trio.CancelScope(), trio.Event()
        serving = trio.Event()

        async def serve(scope: trio.CancelScope, gone: trio.Event) -> None:
            with scope:
                async with served():
                    serving.set()
                    await trio.sleep_forever()
            gone.set()

        self._nursery.start_soon(serve, self._scope, self._gone)
        await serving.wait()

    async def unplug(self) -> None:
        self._scope.cancel()
        await self._gone.wait()


@asynccontextmanager
async def restored_store() -> AsyncIterator[
    tuple[Client, Client, Client, Callable[[], Awaitable[None]]]
]:
    """A server at revision 101, in whose place `restore` puts one whose store is new.

    The clients are those of the first server, of the second, and one of whichever serves.
    """
    network = MemoryNetwork()
    async with (
        open_node() as lost,
        open_node() as restored,
        lost.client() as before,
        restored.client() as direct,
        Outlet() as outlet,
        open_client(INSIDE, network=network) as client,
    ):
        for number in range(100):
            await before.put("k", number)
        await outlet.plug(partial(serve_clients, lost, INSIDE, network=network))

        async def restore() -> None:
            await outlet.unplug()
            await outlet.plug(partial(serve_clients, restored, INSIDE, network=network))

        yield before, direct, client, restore
