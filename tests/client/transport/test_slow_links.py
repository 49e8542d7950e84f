"""A connection that makes progress in either direction is alive, and one that stops is not."""

import random
from contextlib import asynccontextmanager

import pytest
import trio

from tests.client.slow_link import SlowLink
from tests.seams import open_client, open_node
from trioetcd.client import MaybeApplied
from trioetcd.errors import NoAnswer
from trioetcd.grpc_proxy.server import ProxySettings, open_proxy
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.wire.http import not_found
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.support.log import NullLog

pytestmark = pytest.mark.slow
VALUE = bytes(1_200_000)
MEGABIT = 125_000  # bytes per second
WATCH = b"/etcdserverpb.Watch/Watch"


@asynccontextmanager
async def slow_client(rate: float, endpoints: int = 1):
    network, urls = MemoryNetwork(), [f"http://far{number}:1" for number in range(endpoints)]
    link = SlowLink(network, parse_url(INSIDE), rate)
    listeners = [one for url in urls for one in await network.listen(parse_url(url))]
    async with (
        open_node() as node,
        serve_clients(node, INSIDE, network=network),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(trio.serve_listeners, link.serve, listeners)
        async with open_client(*urls, network=network) as client:
            yield node, link, client
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("rate", "endpoints"), [(MEGABIT, 2), (MEGABIT / 16, 1)])
async def test_a_large_value_is_written_and_read_at_the_first_attempt(
    rate, endpoints, autojump_clock
):
    async with slow_client(rate, endpoints) as (_, link, client):
        with trio.fail_after(2.1 * len(VALUE) / rate):
            await client.put("a", VALUE)
            assert (await client.get("a")).value == VALUE
        assert link.connections == endpoints


async def test_transfers_in_both_directions_succeed_together(autojump_clock):
    async with slow_client(MEGABIT) as (node, link, client), node.client() as direct:
        await direct.put("a", VALUE)
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(client.get, "a")
            await trio.sleep(1)
            nursery.start_soon(client.put, "b", VALUE)
        assert link.connections == 1


async def test_a_call_waits_behind_an_upload_that_was_cancelled(autojump_clock):
    async with slow_client(MEGABIT / 2) as (_, link, client):
        with trio.move_on_after(1):
            await client.put("a", VALUE)
        await client.put("b", "1")
        assert link.connections == 1


async def test_a_cache_keeps_its_watch_during_transfers(autojump_clock):
    async with slow_client(MEGABIT / 2) as (node, _, client), client.cache("a") as cache:
        changes = cache.changes()
        await client.put("a", VALUE)
        assert (await anext(changes)).after.value == VALUE
        assert node.registry.methods[WATCH].counts.started == 1


async def test_the_link_behind_a_grpc_proxy_may_be_slow(autojump_clock):
    async with slow_client(MEGABIT / 2) as (_, link, _):
        near, network = parse_url("http://proxy:1"), link.network
        settings = ProxySettings(name="proxy", endpoints=[parse_url("http://far0:1")])
        async with (
            open_proxy(settings, network, None, not_found, random.Random(0), NullLog()) as proxy,
            open_client("http://proxy:1", network=network) as client,
        ):
            await proxy.serve(await network.listen(near), None, trio.current_time)
            with trio.fail_after(2.1 * len(VALUE) / (MEGABIT / 2)):
                await client.put("a", VALUE)
                assert (await client.get("a")).value == VALUE


async def test_a_link_that_breaks_during_an_upload_is_noticed(autojump_clock):
    async with slow_client(MEGABIT / 4) as (_, link, client):
        link.breaks_at = trio.current_time() + 20
        with pytest.raises(MaybeApplied):
            await client.put("a", VALUE)
        assert 0 < trio.current_time() - link.breaks_at < 7


async def test_a_link_that_breaks_during_a_download_is_noticed(autojump_clock):
    async with slow_client(MEGABIT / 4) as (node, link, client), node.client() as direct:
        await direct.put("a", VALUE)
        link.breaks_at = trio.current_time() + 20
        with pytest.raises(NoAnswer):
            await client.get("a")
        assert 0 < trio.current_time() - link.breaks_at < 20
