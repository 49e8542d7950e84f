"""The processes of an application that embeds its members, on a network and disks in memory."""

from collections import defaultdict
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import patch

import trio

from tests.polling import until
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.server.node import seams
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.support.tasks import background_tasks


async def leave(node):
    await node.leave()


async def stop(node):
    pass


class Application:
    """Each process runs until it is given its last step.  `ends` has what its block has raised."""

    def __init__(self, nursery, founders):
        self.nodes, self.ends, self.user = {}, {}, {}
        self.network = MemoryNetwork()
        self.settings = lambda _: {"founders": {one: [f"http://{one}:2380"] for one in founders}}
        self._nursery = nursery
        self._storage = defaultdict(lambda: {"disk": MemoryDisk(), "engine": MemoryEngine()})
        self._last = defaultdict(lambda: trio.open_memory_channel(1))

    def start(self, *hosts, name=None):
        for host in hosts:
            self.ends.pop(host, None)
            self._nursery.start_soon(self._run, host, name or host)

    async def serve(self, *hosts, wait_for=""):
        self.start(*hosts)
        await self._until(lambda: self.nodes.keys() >= {*hosts, *wait_for})

    def end(self, host, last):
        self._last[host][0].send_nowait(last)

    async def stop(self, *hosts, last=stop, wipe=False):
        for host in hosts:
            self.end(host, last)
            await self._until(lambda host=host: host in self.ends)
            assert self.ends[host] is None
            if wipe:
                self.wipe(host)

    def wipe(self, host):
        del self._storage[host]

    async def _until(self, condition):
        await until(condition, 60, lambda: (self.nodes, self.ends), interval=0.1)

    async def _run(self, host, name):
        urls = [f"http://{host}:2380"]
        settings = NodeSettings(name=name, peer_urls=urls, bcrypt_cost=4, **self.settings(name))
        try:
            async with (
                open_node(
                    settings,
                    listen=[f"http://{host}:2379"] if settings.joinable else [],
                    network=self.network.host(host),
                    password_worker=InlineExecutor(),
                    **self._storage[host],
                ) as node,
                node.client(**self.user) as client,
                client.cache("config/"),
            ):
                self.nodes[host] = node
                await (await self._last[host][1].receive())(node)
            self.ends[host] = None
        except Exception as error:
            self.ends[host] = error
        self.nodes.pop(host, None)

    @property
    def leader(self):
        return next(host for host, node in self.nodes.items() if node.parts.raft.status.is_leader)

    async def names(self):
        async with self.nodes[self.leader].client() as client:
            return sorted(one.name for one in await client.cluster.members() if not one.is_learner)

    async def put(self, key, value):
        async with self.nodes[self.leader].client() as client:
            await client.put(key, value)

    async def text(self, host, key):
        async with self.nodes[host].client() as client:
            return await client.text(key)


@asynccontextmanager
async def application(founders="abc", started=None):
    """The ids of new members follow from the wall clock, which therefore is the test's."""
    started = founders if started is None else started
    clocks = SimpleNamespace(time=lambda: 2e9 + trio.current_time(), thread_time=trio.current_time)
    with patch.object(seams, "time", clocks):
        async with background_tasks() as nursery:
            running = Application(nursery, founders)
            for host in started:
                running.start(host)
                await trio.sleep(3)
            await running.serve(wait_for=started)
            yield running
