"""`elect -l` goes on, whatever becomes of its connection and of the store's history."""

from functools import partial
from io import BytesIO

import pytest
import trio
import trio.testing

from tests.cli.ctl.terminal import URL
from tests.seams import open_node
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.main import run_ctl
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork


class Follower(BytesIO):
    """`elect -l chief`, and what it has said."""

    def __init__(self) -> None:
        super().__init__()
        self.network = MemoryNetwork()
        self._send, self.said = trio.open_memory_channel[bytes](100)

    def write(self, data) -> int:
        self._send.send_nowait(bytes(data))
        return len(data)

    async def run(self) -> None:
        with self._send:  # whoever waits for more is told that it has ended
            console = Console(BytesIO(), self, BytesIO(), {})
            await run_ctl(["elect", "-l", "chief"], console, self.network)


@pytest.mark.slow
async def test_a_leader_is_followed_past_a_compaction_during_a_disconnection(autojump_clock):
    follower = Follower()
    async with open_node() as node, node.client() as client, trio.open_nursery() as nursery:
        served = partial(serve_clients, node, URL, network=follower.network)
        async with served():
            await client.put("chief/1", "ann")
            nursery.start_soon(follower.run)
            assert await follower.said.receive() == b"chief/1\nann\n"
            await trio.testing.wait_all_tasks_blocked()
        await client.put("elsewhere", "1")
        await client.compact((await client.put("elsewhere", "2")).revision)
        async with served():
            await client.put("chief/1", "ann, still")
            assert await follower.said.receive() == b"chief/1\nann, still\n"
            await trio.testing.wait_all_tasks_blocked()
        await client.delete("chief/1")
        await client.put("chief/2", "bob")
        await client.compact((await client.put("elsewhere", "3")).revision)
        async with served():
            assert await follower.said.receive() == b"chief/2\nbob\n"
            await client.put("chief/3", "cleo")
            await client.delete("chief/2")
            assert await follower.said.receive() == b"chief/3\ncleo\n"
        nursery.cancel_scope.cancel()


async def test_a_first_leader_is_awaited_past_a_compaction_during_a_disconnection(autojump_clock):
    follower = Follower()
    async with open_node() as node, node.client() as client, trio.open_nursery() as nursery:
        served = partial(serve_clients, node, URL, network=follower.network)
        async with served():
            nursery.start_soon(follower.run)
            await trio.testing.wait_all_tasks_blocked()
        await client.put("chief/1", "ann")
        await client.compact((await client.put("elsewhere", "1")).revision)
        async with served():
            assert await follower.said.receive() == b"chief/1\nann\n"
        nursery.cancel_scope.cancel()
