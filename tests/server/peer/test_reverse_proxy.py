"""Members name a reverse proxy that keeps them apart because it passes only HTTP/1.1."""

import random
from contextlib import suppress

import pytest
import trio

from tests.server.peer.cluster import Cluster
from trioetcd.actors.cluster.member import Member
from trioetcd.server.peer.direct_calls import DirectCalls, NoResponse
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import Address

CAUSE = "reverse proxy"
CONNECT = MemoryNetwork.connect


async def reverse_proxy(cluster: Cluster, name: str, refusal: bytes | None) -> None:
    """Forward NAME:80 to the member.  HTTP/2 gets the `refusal`; with None it passes."""

    async def copy(source: trio.abc.Stream, sink: trio.abc.Stream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for data in source:
                await sink.send_all(data)
        await sink.aclose()

    async def forward(client: trio.abc.Stream) -> None:
        with suppress(trio.BrokenResourceError, OSError):
            first = await client.receive_some()
            if first.startswith(b"PRI ") and refusal is not None:
                return await client.send_all(refusal)
            server = await CONNECT(cluster.network, Address(name, 2380))
            await server.send_all(first)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(copy, client, server)
                nursery.start_soon(copy, server, client)

    await trio.serve_listeners(forward, await cluster.network.listen(Address(name, 80)))


@pytest.mark.slow
@pytest.mark.parametrize("refusal", [b"HTTP/1.1 505 Not Supported\r\n\r\n", b"", None])
async def test_members_and_newcomers_name_a_proxy_without_http2(
    refusal, autojump_clock, monkeypatch
):
    monkeypatch.setattr(
        MemoryNetwork, "connect", lambda own, to: CONNECT(own, to._replace(port=80))
    )
    async with trio.open_nursery() as nursery:
        cluster = Cluster(nursery)
        for name in "ab":
            nursery.start_soon(reverse_proxy, cluster, name, refusal)
            cluster.add(cluster.settings(name, ["a", "b", "absent"])).begin()
        await trio.sleep(15)
        warnings = [line for line in cluster.members["a"].log.lines if CAUSE in str(line)]
        a = Member(1, ("http://a:2380",))
        reports = await DirectCalls(cluster.network, None, random.Random(0), 5.0).ask_reports(
            [a], 0
        )
        nursery.cancel_scope.cancel()
    is_blocked = refusal is not None
    assert ["http://b:2380" in str(line) for line in warnings] == [True] * is_blocked
    assert (CAUSE in reports[a].error) is is_blocked


async def test_a_member_whose_grpc_connection_fails_is_not_taken_for_etcd(autojump_clock):
    async with trio.open_nursery() as nursery:
        cluster = Cluster(nursery)
        nursery.start_soon(reverse_proxy, cluster, "a", b"")
        await cluster.add(cluster.settings("a", ["a"], joinable=True)).start()
        calls = DirectCalls(cluster.network, None, random.Random(0), 5.0)
        with pytest.raises(NoResponse):
            await calls.ask_members("http://a:80")
        assert (await calls.ask_members("http://a:2380")).responder
        nursery.cancel_scope.cancel()
