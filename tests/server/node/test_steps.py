"""How often tasks are switched for one put: most of what a lone put costs is that."""

import random
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from trioetcd import open_node
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.net.network import RealNetwork, parse_url
from trioetcd.wire.pb import etcdserverpb

PUT = etcdserverpb.PutRequest(key=b"k", value=b"v" * 100).SerializeToString()
PUTS = 200


class Steps(trio.abc.Instrument):
    """Counts the steps of tasks, by the name of what they run."""

    def __init__(self) -> None:
        self.taken: Counter[str] = Counter()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.taken[task.name.rpartition(".")[2]] += 1


@asynccontextmanager
async def connected(url: str) -> AsyncIterator[Channel]:
    network = RealNetwork(reuse_port=False, reuse_address=False)
    async with open_channel(network, parse_url(url), random.Random(1)) as channel:
        yield channel


async def put(channel: Channel, count: int) -> None:
    for _ in range(count):
        await channel.unary("/etcdserverpb.KV/Put", PUT)


async def test_a_lone_put_is_one_step_of_the_server():
    async with (
        open_node(NodeSettings(), listen=["http://127.0.0.1:0"]) as node,
        connected(node.client_urls[0]) as channel,
    ):
        await put(channel, 100)  # by now the disk is known to be fast, and the client to be alone
        steps = Steps()
        trio.lowlevel.add_instrument(steps)
        await put(channel, PUTS)
        trio.lowlevel.remove_instrument(steps)
    assert steps.taken["_serve"] <= 1.1 * PUTS  # the connection's reader
    assert steps.taken["_run_child"] <= 0.3 * PUTS  # all actors: the backend commits now and then
    assert steps.taken["_write"] <= 0.1 * PUTS  # writers, the server's and the client's
