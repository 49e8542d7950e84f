"""An embedded member writes soft checkpoints only if a later leader could use them."""

from pathlib import Path

import pytest
import trio

from trioetcd import Node, NodeSettings, open_node
from trioetcd.actors.lease.soft_checkpoints import LONG_TTL, ROUND_SECONDS
from trioetcd.server.node.seams import NodeSeams
from trioetcd.testing import open_cluster
from trioetcd.wire.net.memory_network import MemoryNetwork

AGE = 4 * ROUND_SECONDS


def applied_index(node: Node) -> int:
    return node._running.parts.rows.applied_index


async def test_a_single_member_in_memory_writes_nothing_during_a_long_lease(autojump_clock):
    async with open_node() as node, node.client() as client:
        lease = await client.grant_lease(LONG_TTL)
        await client.put("k", "v", lease=lease)
        index = applied_index(node)
        await trio.sleep(AGE)
        await client.keep_alive_once(lease)
        await trio.sleep(LONG_TTL - 1)
        assert await client.get("k")
        assert applied_index(node) == index
        await trio.sleep(2)
        assert not await client.get("k")


@pytest.mark.slow
async def test_the_ttl_runs_on_after_a_restart_with_a_data_directory(
    autojump_clock, tmp_path: Path
):
    settings = NodeSettings(data_dir=tmp_path, fsync=False)
    async with open_node(settings) as node, node.client() as client:
        lease = await client.grant_lease(LONG_TTL)
        await trio.sleep(AGE)
    async with open_node(settings) as node, node.client() as client:
        left = (await client.time_to_live(lease)).remaining
        assert LONG_TTL - trio.current_time() - 1 <= left < LONG_TTL - AGE / 2


async def test_the_ttl_runs_on_after_a_restart_of_a_test_cluster_in_memory(autojump_clock):
    async with open_cluster(1) as cluster:
        async with cluster[0].client() as client:
            lease = await client.grant_lease(LONG_TTL)
        await trio.sleep(AGE)
        await cluster.stop(cluster[0])
        await cluster.start()
        async with cluster[0].client() as client:
            left = (await client.time_to_live(lease)).remaining
        assert LONG_TTL - trio.current_time() - 1 <= left < LONG_TTL - AGE / 2


async def test_a_member_in_memory_that_others_can_join_writes_checkpoints(autojump_clock):
    settings = NodeSettings(peer_urls=("http://first:2380",), joinable=True)
    seams = NodeSeams(network=MemoryNetwork())
    async with open_node(settings, _seams=seams) as node, node.client() as client:
        await client.grant_lease(LONG_TTL)
        index = applied_index(node)
        await trio.sleep(AGE)
        assert applied_index(node) > index
