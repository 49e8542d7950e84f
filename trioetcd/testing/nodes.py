"""Clusters of real nodes in one program: in memory, on the program's own clock.

    async with open_cluster(3) as cluster, cluster.client() as client:
        await client.put("a", "1")
        await cluster.stop(cluster.leader)  # as if its machine had lost power
        await client.put("a", "2")

Under Trio's MockClock all of it keeps the test's time; nothing runs on a thread, not even the
hashing of passwords.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace

import trio

from trioetcd.actors.kernel import InlineWorker
from trioetcd.client.client import Client, open_client
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.server.node.node import Node, open_node
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.support.tasks import background_tasks

LEADER_SECONDS = 30.0  # for one to be elected, and known to all
LOOK_SECONDS = 0.01


class Cluster:
    """A cluster in the program.  Iterate over its running members, or index it by their number."""

    def __init__(self, nursery: trio.Nursery, network: MemoryNetwork, names: list[str]) -> None:
        self.names = names
        self._nursery = nursery
        self._network = network
        self._nodes: dict[str, Node] = {}
        self._scopes: dict[str, trio.CancelScope] = {}
        self._ended: dict[str, trio.Event] = {}

    def __iter__(self) -> Iterator[Node]:
        return iter(list(self._nodes.values()))

    def __len__(self) -> int:
        return len(self._nodes)

    def __getitem__(self, place: int) -> Node:
        """Raises KeyError: it was stopped."""
        return self._nodes[self.names[place]]

    @property
    def urls(self) -> list[str]:
        """The client URLs of all members, if `open_cluster` was told to listen."""
        return [url for node in self for url in node.client_urls]

    @property
    def leader(self) -> Node:
        """The member that leads.  Raises LookupError: there is none, or not all members know it."""
        leaders = [node for node in self if node.parts.raft.status.is_leader]
        known = {node.parts.raft.status.leader for node in self}
        if len(leaders) != 1 or known != {leaders[0].member_id}:
            raise LookupError("the cluster has no leader")
        return leaders[0]

    async def wait_leader(self) -> Node:
        """Wait until all running members know one leader, and return it.

        Raises:
            trio.TooSlowError: they do not come to agree.
        """
        with trio.fail_after(LEADER_SECONDS):
            while True:
                try:
                    return self.leader
                except LookupError:
                    await trio.sleep(LOOK_SECONDS)

    async def stop(self, node: Node) -> None:
        """Stop a member at once, as if its machine had lost power."""
        [name] = [name for name, one in self._nodes.items() if one is node]
        self._scopes[name].cancel()
        await self._ended[name].wait()

    @asynccontextmanager
    async def client(self) -> AsyncIterator[Client]:
        """`async with`: a client of all members, without any socket."""
        urls = [_client_url(name) for name in self.names]
        async with open_client(*urls, network=self._network.host("client")) as client:
            yield client

    async def run_member(
        self,
        settings: NodeSettings,
        listen: tuple[str, ...],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        name = settings.name
        network = self._network.host(name)
        self._ended[name] = trio.Event()
        try:
            with trio.CancelScope() as scope:
                self._scopes[name] = scope
                async with (
                    open_node(settings, network=network, password_worker=InlineWorker()) as node,
                    serve_clients(node, _client_url(name), network=network),
                    serve_clients(node, *listen) as urls,
                ):
                    node.client_urls = tuple(urls)
                    self._nodes[name] = node
                    task_status.started()
                    await trio.sleep_forever()
        finally:
            self._nodes.pop(name, None)
            self._ended[name].set()


def _client_url(name: str) -> str:
    return f"http://{name}:2379"


@asynccontextmanager
async def open_cluster(
    size: int = 3, *, settings: NodeSettings | None = None, listen: tuple[str, ...] = ()
) -> AsyncIterator[Cluster]:
    """A cluster of this many members, in memory; it has a leader when the block begins.

    Each has these settings, but for its name and URLs, and also listens at the URLs in `listen`
    (port 0: any free one).  A data directory has one in it for each.  What the block raises is
    raised as it is.

    Raises:
        StartError: a port is taken, or the storage cannot be used.
    """
    if size < 1:
        raise ValueError(f"a cluster has one member or more, not {size}")
    if isinstance(listen, str):
        raise TypeError(f"URLs to listen at are a tuple: ({listen!r},)")
    names = [f"member{number}" for number in range(size)]
    members: dict[str, tuple[str, ...]] = {name: (f"http://{name}:2380",) for name in names}
    async with background_tasks() as nursery:
        cluster = Cluster(nursery, MemoryNetwork("cluster"), names)
        try:
            async with trio.open_nursery() as starting:
                for name in names:
                    own = _own(settings or NodeSettings(), name, members)
                    starting.start_soon(nursery.start, cluster.run_member, own, listen)
        except ExceptionGroup as failures:  # most likely the same of all
            raise failures.exceptions[0] from None
        await cluster.wait_leader()
        yield cluster


def _own(settings: NodeSettings, name: str, members: dict[str, tuple[str, ...]]) -> NodeSettings:
    """The settings of one member: the shared ones, with its name, URLs and folders."""
    return replace(
        settings,
        name=name,
        data_dir=settings.data_dir and settings.data_dir / name,
        wal_dir=settings.wal_dir and settings.wal_dir / name,
        peer_urls=members[name],
        client_urls=(_client_url(name),),
        initial_cluster=members,
    )
