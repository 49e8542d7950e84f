"""What proxies do to a client, and servers behind them: they end streams, and say odd things."""

import random
from contextlib import suppress

import pytest
import trio

from tests.client.conftest import over_http2
from tests.seams import open_client, open_node
from tests.wire.grpc.client.scripted import METHOD, scene
from trioetcd.client import MaybeApplied, NotApplied, Retry
from trioetcd.client.errors import fate_of_write
from trioetcd.client.transport.endpoints import WRITE, Endpoints
from trioetcd.client.watch import WatchRange
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import TRIES
from trioetcd.wire.grpc.client.failures import reset_error
from trioetcd.wire.grpc.framing import frame as message
from trioetcd.wire.http2.frames import STREAM_MASK, Code, Type, frame, rst_stream
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks


def test_a_write_whose_stream_was_reset_may_have_been_applied():
    """Also with ENHANCE_YOUR_CALM, which a proxy says for reasons of its own."""
    fates = {code: type(fate_of_write(reset_error(code))) for code in Code}
    assert fates.pop(Code.REFUSED_STREAM) is NotApplied
    assert set(fates.values()) == {MaybeApplied}


@pytest.mark.parametrize(
    "answer",
    [
        lambda stream: rst_stream(stream, Code.INTERNAL_ERROR),
        lambda stream: frame(Type.DATA, 0, stream, message(b"no message")),
    ],
)
async def test_a_watch_resumes_when_a_proxy_resets_its_stream(answer, autojump_clock):
    """As they do when the server behind them dies in the middle of it."""
    async with open_node() as node, over_http2(node) as client, client.watch("a") as watch:
        link, stream = client._endpoints.channels[0]._connection, watch._stream
        link.protocol.receive(answer(stream.stream_id))
        await client.put("a", "1")
        with trio.fail_after(30):
            assert (await anext(watch)).events[0].value == b"1"


async def test_a_write_whose_answer_is_no_message_may_have_been_applied():
    async with open_node() as node, over_http2(node) as client:
        await client.put("a", "0")
        link = client._endpoints.channels[0]._connection
        call = link.call

        async def spoilt(*given) -> bytes:
            return await call(*given) and b"no message"

        link.call = spoilt
        with pytest.raises(MaybeApplied):
            await client.put("a", "1")
        with pytest.raises(MaybeApplied):
            await client.delete("b")
        with pytest.raises(EtcdError) as refused:
            await client.get("a")
        assert not isinstance(refused.value, MaybeApplied)


async def test_progress_reported_ahead_of_events_loses_none(autojump_clock):
    """Go's servers do so when they are asked for it, etcd #15220."""
    header = etcdserverpb.ResponseHeader(revision=100)
    early = etcdserverpb.WatchResponse(header=header, watch_id=-1).SerializeToString()
    async with (
        open_node() as node,
        over_http2(node) as client,
        client._watch_responses(WatchRange(b"a")) as watch,
    ):
        watch.ask_progress()
        link, stream = client._endpoints.channels[0]._connection, watch._stream
        link.protocol.receive(frame(Type.DATA, 0, stream.stream_id, message(early)))
        assert (await anext(watch)).header.revision == 100
        await client.put("a", "1")
        with trio.fail_after(30):
            while not (answer := await anext(watch)).events:
                pass
        assert answer.events[0].kv.value == b"1"


async def test_a_connection_that_goes_away_ends_with_its_last_call(autojump_clock):
    farewell = frame(Type.GOAWAY, 0, 0, STREAM_MASK.to_bytes(4, "big") + bytes(4))
    async with open_node() as node, over_http2(node) as client:
        async with client.watch("a"):
            link = client._endpoints.channels[0]._connection
            link.protocol.receive(farewell)
        await trio.sleep(1)
        assert link.ended


async def pass_on(source, target, is_lost) -> None:
    with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        while data := await source.receive_some(4096):
            if not is_lost():
                await target.send_all(data)


@pytest.mark.slow
async def test_a_connection_that_works_one_way_is_replaced(autojump_clock):
    """Its watch events go on, on a way that takes nothing from us any more, and tells nobody."""
    network, deaf = MemoryNetwork(), []

    async def serve(near) -> None:
        is_new = bool(deaf)
        async with (
            await network.connect(parse_url(INSIDE)) as far,
            near,
            background_tasks() as ways,
        ):
            ways.start_soon(pass_on, near, far, lambda: deaf and not is_new)
            await pass_on(far, near, lambda: False)

    async def write() -> None:
        while True:
            await trio.sleep(1)
            await direct.put("news", "x")

    async with (
        open_node() as node,
        serve_clients(node, INSIDE, network=network),
        node.client() as direct,
        background_tasks(write) as tasks,
        open_client("http://way:1", network=network) as client,
    ):
        [listener] = await network.listen(parse_url("http://way:1"))
        tasks.start_soon(trio.serve_listeners, serve, [listener])
        async with client.watch("news") as watch:
            await anext(watch)
            deaf.append(True)
            with pytest.raises(MaybeApplied), trio.fail_after(60):
                await client.put("a", "1")
            with trio.fail_after(60):
                await client.put("a", "2")


async def test_a_write_that_was_not_looked_at_is_made_again_at_once(autojump_clock):
    async with scene() as play, trio.open_nursery() as nursery:
        endpoints = Endpoints([play.channel], random.Random(1), Retry(), None)
        nursery.start_soon(endpoints.call, METHOD, b"", etcdserverpb.PutResponse, WRITE)
        server = await play.server.accept()
        for _ in range(TRIES - 1):
            await server.reset(await server.request(), Code.REFUSED_STREAM)
        await server.answer(await server.request(), b"")
        assert trio.current_time() == 0  # there was no pause


async def test_what_a_server_that_goes_away_has_not_looked_at_is_the_next_ones(autojump_clock):
    """And does not wait until the first is back."""
    async with scene() as one, scene() as other, trio.open_nursery() as nursery:
        endpoints = Endpoints([one.channel, other.channel], random.Random(1), Retry(), None)
        nursery.start_soon(one.channel.connected)
        nursery.start_soon(other.channel.connected)
        going, staying = await one.server.accept(), await other.server.accept()
        await one.settled()
        endpoints._rotation.rotate(
            endpoints._rotation.index(endpoints.endpoints[1])
        )  # the first is next
        nursery.start_soon(endpoints.call, METHOD, b"", etcdserverpb.PutResponse, WRITE)
        await going.request()
        await going.say_goodbye(0)
        await staying.answer(await staying.request(), b"")
        assert trio.current_time() == 0
