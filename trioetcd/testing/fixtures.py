"""pytest fixtures, which pytest finds by itself where trioetcd is installed.

A Trio test, under pytest-trio or anyio's plugin, gets a node on its own loop and so on its own
clock: with `autojump_clock` an hour takes no time.  Any other test, also of asyncio, gets a server
on a thread, and `etcd_client` blocks.

    async def test_in_trio(etcd_client):       def test_elsewhere(etcd_client):
        await etcd_client.put("a", "1")            etcd_client.put("a", "1")

    async def test_in_asyncio(etcd_aio_client):
        await etcd_aio_client.put("a", "1")

Every pytest run imports this module, so it imports the rest of trioetcd only inside the fixtures.
"""

import inspect
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from trioetcd.client import Client
    from trioetcd.embedding.trio_node import Node
    from trioetcd.testing.nodes import Cluster
    from trioetcd.testing.server import Server


class _PlainImporter:
    """Imports trioetcd from its cached bytecode.

    pytest's import hook would parse and rewrite the asserts of every module in a package that
    contains a plugin, which takes seconds.
    """

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: Any = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.startswith("trioetcd.") else None


def pytest_addoption() -> None:
    """The first hook of a run: pytest has installed its import hook, and loaded no conftest.py."""
    sys.meta_path.insert(0, _PlainImporter)


def pytest_unconfigure() -> None:
    sys.meta_path.remove(_PlainImporter)


def pytest_collection_finish(session: pytest.Session) -> None:
    """Import the clients and the server early if a test uses pyfakefs.

    pyfakefs unloads the modules that a test has imported, and protobuf crashes if it is reloaded.
    """
    if "pyfakefs" in sys.modules and any(map(_has_fake_files, session.items)):
        for name in ("trioetcd.aio", "trioetcd.testing.server"):
            import_module(name)


def _has_fake_files(test: pytest.Item) -> bool:
    fixtures = {"fs", "fs_class", "fs_module", "fs_session"} & {*getattr(test, "fixturenames", ())}
    return bool(fixtures) or hasattr(getattr(test, "cls", None), "setUpPyfakefs")


def _chosen(request: pytest.FixtureRequest, in_trio: str, elsewhere: str) -> Any:
    return request.getfixturevalue(in_trio if _is_in_trio(request) else elsewhere)


def _is_in_trio(request: pytest.FixtureRequest) -> bool:
    """Whether the requesting test runs in Trio."""
    if not inspect.iscoroutinefunction(getattr(request, "function", None)):
        return False
    if "anyio_backend" in request.fixturenames:
        return bool(request.getfixturevalue("anyio_backend_name") == "trio")
    return request.node.get_closest_marker("trio") is not None


@pytest.fixture
def etcd(request: pytest.FixtureRequest) -> Node | Server:
    """An etcd of one member, in memory: a `Node`, or a `Server` with its `url`."""
    found: Node | Server = _chosen(request, "etcd_node", "etcd_server")
    return found


@pytest.fixture
def etcd_client(request: pytest.FixtureRequest) -> Any:
    """A client of `etcd`; its methods block if the test is not one of Trio."""
    return _chosen(request, "etcd_node_client", "etcd_server_client")


@pytest.fixture
def etcd_aio_client(request: pytest.FixtureRequest) -> Iterator[Client]:
    """For a test of asyncio, whichever plugin runs it: a client of `etcd` that is awaited."""
    if _is_in_trio(request):
        pytest.fail(
            "`etcd_aio_client` is for asyncio tests; in a Trio test, use `etcd_client`",
            pytrace=False,
        )
    import asyncio

    from trioetcd import aio
    from trioetcd.client.bridge.asyncio_jobs import end_jobs_in_their_loops

    server: Server = request.getfixturevalue("etcd_server")
    # A client can be used in every loop of its thread, one after the other: see bridge/guest.py.
    loop = asyncio.SelectorEventLoop()
    opened = aio.open_client(*server.urls)
    client = loop.run_until_complete(opened.__aenter__())
    yield client
    end_jobs_in_their_loops(client)
    loop.run_until_complete(opened.__aexit__(None, None, None))
    loop.close()


@pytest.fixture
def etcd_cluster(request: pytest.FixtureRequest) -> Cluster | Server:
    """An etcd of three members: a `Cluster`, or a `Server`."""
    found: Cluster | Server = _chosen(request, "etcd_node_cluster", "etcd_server_cluster")
    return found


# -- Trio tests


@pytest.fixture
def _etcd_trio() -> None:
    """Prepare Trio before the test's plugin starts it, in case a conftest.py has applied gevent."""
    from trioetcd.process.trio_internals import bypass_gevent

    bypass_gevent()


@pytest.fixture
async def etcd_node(_etcd_trio: None) -> AsyncIterator[Node]:
    from trioetcd.embedding.trio_node import open_node

    async with open_node() as node:
        yield node


@pytest.fixture
async def etcd_node_client(etcd_node: Node) -> AsyncIterator[Client]:
    async with etcd_node.client() as client:
        yield client


@pytest.fixture
async def etcd_node_cluster(_etcd_trio: None) -> AsyncIterator[Cluster]:
    from trioetcd.testing.nodes import open_cluster

    async with open_cluster(3) as cluster:
        yield cluster


# -- Other tests


@pytest.fixture
def etcd_server() -> Iterator[Server]:
    from trioetcd.testing.server import serve

    with serve() as server:
        yield server


@pytest.fixture
def etcd_server_client(etcd_server: Server) -> Any:
    return etcd_server.client


@pytest.fixture
def etcd_server_cluster() -> Iterator[Server]:
    from trioetcd.testing.server import serve

    with serve(3) as server:
        yield server


# -- Servers that tests share


@pytest.fixture(scope="session")
def etcd_session() -> Iterator[Server]:
    """A `Server` of one member for the whole session."""
    from trioetcd.testing.server import serve

    with serve() as server:
        yield server


@pytest.fixture(scope="session")
def etcd_session_cluster() -> Iterator[Server]:
    """A `Server` of three members for the whole session."""
    from trioetcd.testing.server import serve

    with serve(3) as server:
        yield server


@pytest.fixture
def etcd_shared(etcd_session: Server) -> Iterator[Server]:
    """`etcd_session`, which is reset after the test."""
    with etcd_session._for_one_test():
        yield etcd_session


@pytest.fixture
def etcd_shared_cluster(etcd_session_cluster: Server) -> Iterator[Server]:
    """`etcd_session_cluster`, which is reset after the test."""
    with etcd_session_cluster._for_one_test():
        yield etcd_session_cluster
