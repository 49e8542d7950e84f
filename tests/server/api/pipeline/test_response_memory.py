"""Clients that do not read: the bytes that a member holds for them, and what they get later."""

import gc
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio
from google.protobuf.json_format import MessageToJson

from tests.seams import open_cluster, open_node
from tests.server.api.gateway.gateways import gateway_of
from tests.server.api.pipeline.large_reads import EVERYTHING, KEYS, RANGE, fill
from tests.server.node.caller import Caller
from tests.wire.hostile.peer import (
    RawPeer,
    attacked,
    block,
    call,
    data,
    message,
    raw,
    request_fields,
    window_update,
)
from trioetcd.actors.apply import actor as mvcc
from trioetcd.client.errors import MaybeApplied
from trioetcd.client.txn import get_prefix, put
from trioetcd.server.api.gateway.responses import TOO_SLOW
from trioetcd.server.api.pipeline import reads
from trioetcd.server.api.services.watch import StreamSink
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.memory import without_collections
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.back_pressure import backlog
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb as pb

VALUE = 20_000  # all limits are scaled to this size of a value
LIMIT, CALLS = 16 * VALUE, 240
INITIAL_WINDOW = 4
PROTOCOLS = ["grpc", "grpc+proto", "json"]
GET = pb.RangeRequest(key=b"big")
LIST = pb.RangeRequest(key=b"big", range_end=b"bih")
SMALL_PUT = pb.RequestOp(request_put=pb.PutRequest(key=b"small"))
PUT_AND_GET = pb.TxnRequest(success=[SMALL_PUT, pb.RequestOp(request_range=GET)])
PUT_AND_LIST = pb.TxnRequest(success=[SMALL_PUT, pb.RequestOp(request_range=LIST)])
REQUESTS = {
    "prev_kv": ("Put", pb.PutRequest(key=b"big", prev_kv=True, ignore_value=True)),
    "put and get": ("Txn", PUT_AND_GET),
    "put and list": ("Txn", PUT_AND_LIST),
    "nested": ("Txn", pb.TxnRequest(success=[pb.RequestOp(request_txn=PUT_AND_GET)])),
    "reading": ("Txn", pb.TxnRequest(success=[pb.RequestOp(request_range=GET)])),
    "get": ("Range", GET),
    "list": ("Range", LIST),
}


@pytest.fixture
async def node(monkeypatch) -> AsyncIterator[RunningNode]:
    monkeypatch.setattr(backlog, "SHORT_BYTES", LIMIT // 2)
    monkeypatch.setattr(backlog, "RESERVED_BYTES", LIMIT // VALUE * backlog.VALUE_BYTES)
    async with open_node(NodeSettings()) as node:
        await Caller(node).put(b"big", bytes(VALUE))
        yield node


@asynccontextmanager
async def not_reading(node: RunningNode) -> AsyncIterator[RawPeer]:
    """A connection of the user "ann", whose streams have no window."""
    gateway = gateway_of(node.registry)
    async with attacked(node, http_handler=gateway.handle, peer=Peer(common_name="ann")) as peer:
        await peer.hello((INITIAL_WINDOW, 0))
        yield peer


async def send(peer: RawPeer, kind: str, count: int, protocol: str = "grpc") -> range:
    method, request = REQUESTS[kind]
    streams = range(1, 2 * count, 2)
    if protocol == "json":
        path, body = f"/v3/kv/{method.lower()}", MessageToJson(request).encode()
    else:
        path, body = f"/etcdserverpb.KV/{method}", message(request.SerializeToString())
    fields = dict(request_fields(path)) | {b"content-type": b"application/" + protocol.encode()}
    head = block(list(fields.items()))
    await peer.send(*(raw(1, 4, stream, head) + data(stream, body) for stream in streams))
    return streams


def large_objects() -> int:
    """The bytes of all traced objects that are as large as a value, except the store's rows."""
    traces = tracemalloc.take_snapshot().traces
    return sum(
        trace.size
        for trace in traces
        if VALUE <= trace.size < 2 * VALUE and "rows.py" not in trace.traceback[0].filename
    )


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("kind", REQUESTS)
async def test_unread_responses_are_bounded(node, kind, protocol, autojump_clock):
    async with AsyncExitStack() as stack:
        peer = await stack.enter_async_context(not_reading(node))
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        await send(peer, kind, CALLS, protocol)
        await trio.sleep(0.2)
        assert VALUE <= large_objects() < 3 * LIMIT
    await trio.sleep(1)
    assert node.registry.backlogs.held == 0


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_all_connections_together_are_bounded(node, protocol, autojump_clock):
    total = node.registry.backlogs
    total.limit = 3 * LIMIT
    async with AsyncExitStack() as stack:
        modest = await stack.enter_async_context(not_reading(node))
        await send(modest, "get", 1, protocol)
        for _ in range(12):
            await send(await stack.enter_async_context(not_reading(node)), "get", 40, protocol)
        await trio.sleep(3)
        assert LIMIT < total.held <= total.limit
        await modest.send(window_update(1, 1 << 20))
        assert len((await modest.response(1)).body) > VALUE


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("kind", ["put and get", "get"])
async def test_a_client_that_reads_late_gets_every_response(node, kind, protocol, autojump_clock):
    async with not_reading(node) as peer:
        streams = await send(peer, kind, 60, protocol)
        await trio.sleep(3)
        await peer.send(*(window_update(stream, 1 << 30) for stream in (0, *streams)))
        for stream in streams:
            assert len((await peer.response(stream)).body) > VALUE


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_a_frozen_connection_delays_no_other_of_its_user(node, protocol, autojump_clock):
    await fill(node)
    other = Caller(node, peer=Peer(common_name="ann"))
    async with not_reading(node) as peer:
        streams = await send(peer, "put and get", 60, protocol)
        for number in range(1, 10):
            await peer.send(call(streams[-1] + 2 * number, EVERYTHING.SerializeToString(), RANGE))
        await trio.sleep(1)
        with trio.fail_after(0.1):
            assert (await other.put(b"big", prev_kv=True)).prev_kv.value == bytes(VALUE)
            assert (await other.get(b"k", b"l")).count == KEYS


@pytest.mark.slow
async def test_json_watches_that_are_not_read_count_towards_the_bound(node, autojump_clock):
    await fill(node)
    total, gateway = node.registry.backlogs, gateway_of(node.registry)
    total.limit = 1 << 20
    body = b'{"create_request": {"key": "aw==", "range_end": "bA=="}}'
    is_reading, lines = trio.Event(), []

    class Frozen:
        async def begin(self, status, headers) -> None:
            await is_reading.wait()

        async def send(self, piece: bytes) -> None:
            lines.append(piece[:200])

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            response = await gateway.handle(HTTPRequest("POST", "/v3/watch", (), body))
            nursery.start_soon(response.stream_body, Frozen())
        for _ in range(9):
            await trio.sleep(1)
            await Caller(node).put(b"k", bytes(50_000))
        await trio.sleep(1)
        assert total.limit // 2 < total.held <= total.limit
        is_reading.set()
        await trio.sleep(1)
        assert sum(str(TOO_SLOW).encode() in line for line in lines) == 2
        nursery.cancel_scope.cancel()
    assert total.held == 0


@pytest.mark.slow
async def test_the_results_of_one_slice_are_bounded_at_every_member(monkeypatch, autojump_clock):
    monkeypatch.setattr(mvcc, "SLICE_BYTES", 3 * VALUE)
    sizes, report = [], mvcc._Mvcc._report

    def note(actor, entries, results, *others) -> None:
        sizes.append(sum(len(body) for _, body in results))
        report(actor, entries, results, *others)

    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        await Caller(leader).put(b"big", bytes(VALUE))
        await trio.sleep(10)
        monkeypatch.setattr(mvcc._Mvcc, "_report", note)
        async with not_reading(leader) as peer:
            await send(peer, "put and get", 50)
            await trio.sleep(1)
    assert 50 * VALUE < sum(sizes) < 51 * VALUE  # only the member that was called reads the ranges
    assert max(sizes) < 5 * VALUE


@pytest.mark.parametrize("step_keys", [2, 1000])
async def test_a_transaction_with_too_large_a_response_says_whether_it_was_applied(
    node, step_keys, monkeypatch, autojump_clock
):
    monkeypatch.setattr("trioetcd.actors.mvcc.txn.MAX_RESPONSE_BYTES", 3 * VALUE + 1000)
    node.parts.store.step_keys = step_keys
    async with node.client() as client:
        await client.txn(then=[get_prefix("big")] * 3)
        with pytest.raises(
            EtcdError, match=r"^etcdserver: the ranges of one transaction are limited"
        ):
            await client.txn(then=[get_prefix("big")] * 9)
        with pytest.raises(MaybeApplied, match="applied without a response"):
            await client.txn(then=[*[get_prefix("big")] * 9, put("a", "v")])
        with pytest.raises(MaybeApplied, match="applied without a response"):
            await client.txn(then=[put("c", "v"), *[get_prefix("big")] * 9, put("d", "v")])
        assert [(await client.get(key)).value for key in "acd"] == [b"v"] * 3
    assert not node.parts.store.pins


# -- Watches with history

WATCHES, HISTORY = 40, 5  # streams, and values that each is sent


async def watch_history(
    node: RunningNode, peer: RawPeer, protocol: str, *, are_equal=True
) -> range:
    """Equal watches share the bytes of their events, which the member then holds only once."""

    def body(stream: int) -> bytes:
        wanted = {"key": b"big", "range_end": b"" if are_equal else b"big%d" % stream}
        request = pb.WatchRequest(create_request={**wanted, "start_revision": 1})
        if protocol == "json":
            return MessageToJson(request).encode()
        return message(request.SerializeToString())

    for _ in range(HISTORY - 1):
        await Caller(node).put(b"big", bytes(VALUE))
    path = "/v3/watch" if protocol == "json" else "/etcdserverpb.Watch/Watch"
    fields = dict(request_fields(path)) | {b"content-type": b"application/" + protocol.encode()}
    head, streams = block(list(fields.items())), range(1, 2 * WATCHES, 2)
    await peer.send(*(raw(1, 4, stream, head) + data(stream, body(stream)) for stream in streams))
    await trio.sleep(3)
    return streams


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["grpc", "json"])
@pytest.mark.parametrize("window", [0, 1 << 30], ids=["no stream window", "no connection window"])
@pytest.mark.parametrize("are_equal", [False, True])
async def test_watches_wait_for_their_connection(
    node, protocol, window, are_equal, monkeypatch, autojump_clock
):
    monkeypatch.setattr(backlog, "STREAMS_BYTES", LIMIT, raising=False)
    total = node.registry.backlogs
    async with attacked(node, http_handler=gateway_of(node.registry).handle) as peer:
        await peer.hello((INITIAL_WINDOW, window))
        sent = await watch_history(node, peer, protocol, are_equal=are_equal)
        assert (HISTORY * VALUE if are_equal else LIMIT // 2) < total.held < 3 * LIMIT
        assert node.parts.hub.watches.events_total < WATCHES * HISTORY / 2
        await peer.send(*(window_update(stream, 1 << 29) for stream in (0, *sent)))
        await trio.sleep(3)
        assert total.held == 0
        assert node.parts.hub.watches.events_total == WATCHES * HISTORY


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["grpc", "json"])
async def test_unread_watches_starve_no_watch_that_is_read(
    node, protocol, monkeypatch, autojump_clock
):
    monkeypatch.setattr(backlog, "STREAMS_BYTES", LIMIT, raising=False)
    async with not_reading(node) as peer:
        sent = await watch_history(node, peer, protocol)
        assert node.parts.hub.watches.events_total < WATCHES * HISTORY / 2
        await peer.send(window_update(0, 1 << 30))
        for stream in sent[::-10]:  # few of them, if any, have been given their events
            await peer.send(window_update(stream, 1 << 30))
            with trio.fail_after(0.1):
                await peer.until(lambda at=stream: len(peer.bodies(at)) > HISTORY * VALUE)


@pytest.mark.slow
async def test_a_closed_json_watch_keeps_no_events(node, autojump_clock):
    gateway, value = gateway_of(node.registry), bytes(3 * VALUE // 2)

    class Frozen:
        async def begin(self, status, headers) -> None:
            await trio.sleep_forever()

    body = b'{"create_request": {"key": "aw=="}}'
    async with AsyncExitStack() as stack:
        stack.enter_context(without_collections())
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        async with trio.open_nursery() as nursery:
            for _ in range(WATCHES):
                response = await gateway.handle(HTTPRequest("POST", "/v3/watch", (), body))
                nursery.start_soon(response.stream_body, Frozen())
            await trio.sleep(1)
            await Caller(node).put(b"k", value)
            await trio.sleep(1)
            assert large_objects() > WATCHES * VALUE
            nursery.cancel_scope.cancel()
        await trio.sleep(1)
        assert large_objects() < LIMIT


@pytest.mark.slow
async def test_a_closed_watch_leaves_no_connection_to_the_garbage_collector(node, autojump_clock):
    gc.collect()
    with without_collections():
        async with not_reading(node) as peer:
            await watch_history(node, peer, "grpc")
        await trio.sleep(1)
        async with node.client() as client, client.watch("other"):  # idle actors keep a message
            assert sum(type(one) is StreamSink for one in gc.get_objects()) == 1


@pytest.mark.slow
@pytest.mark.parametrize("fragment", [False, True])
@pytest.mark.parametrize("ids", [1, 10])
async def test_events_that_watchers_share_count_once(node, ids, fragment, autojump_clock):
    total = node.registry.backlogs
    total.limit = 5 << 20
    for key in (b"k1", b"k2", b"k3", b"k4"):
        await Caller(node).put(key, bytes(1_000_000))
    async with AsyncExitStack() as stack:
        for number in range(10):
            create = {"key": b"k", "range_end": b"l", "prev_kv": True, "fragment": fragment}
            request = pb.WatchRequest(create_request=create | {"watch_id": 1 + number % ids})
            peer = await stack.enter_async_context(not_reading(node))
            await peer.send(call(1, request.SerializeToString(), "/etcdserverpb.Watch/Watch"))
        await trio.sleep(1)
        async with node.client() as client:
            await client.delete_prefix("k")
        await trio.sleep(10)
        assert len(node.parts.hub.watches.streams) == 10
        assert total.held == pytest.approx(4_000_000, rel=0.01)
    await trio.sleep(1)
    assert total.held == 0


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["grpc", "json"])
@pytest.mark.parametrize("fragment", [False, True])
async def test_watchers_of_overlapping_ranges_share_events(
    node, fragment, protocol, autojump_clock
):
    for number in range(500):
        await Caller(node).put(b"k%03d" % number, bytes(10_000))
    gateway = gateway_of(node.registry)

    class Frozen:
        async def begin(self, status, headers) -> None:
            await trio.sleep_forever()

    async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
        for number in range(20):
            keys = {"key": b"k%03d" % (3 * number), "range_end": b"k%03d" % (500 - number)}
            request = pb.WatchRequest(create_request=keys | {"prev_kv": True, "fragment": fragment})
            if protocol == "json":
                body = MessageToJson(request).encode()
                response = await gateway.handle(HTTPRequest("POST", "/v3/watch", (), body))
                nursery.start_soon(response.stream_body, Frozen())
            else:
                nursery.start_soon(watch_without_reading, node, request)
        await trio.sleep(1)
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        async with node.client() as client:
            await client.delete_prefix("k")
        await trio.sleep(10)
        copies = node.parts.hub.watches.events_total * 10_000
        assert copies > 90_000_000
        assert tracemalloc.get_traced_memory()[0] < copies / 3
        assert 5_000_000 < node.registry.backlogs.held < copies / 3
        nursery.cancel_scope.cancel()


async def watch_without_reading(node: RunningNode, request: pb.WatchRequest) -> None:
    async with not_reading(node) as peer:
        await peer.send(call(1, request.SerializeToString(), "/etcdserverpb.Watch/Watch"))
        await trio.sleep_forever()


@pytest.mark.slow
async def test_writes_that_wait_for_a_quorum_delay_no_member_list(autojump_clock):
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        cluster.partition(leader)
        async with attacked(leader) as peer:
            await peer.hello()
            stream = (await send(peer, "prev_kv", 200))[-1] + 2
            await peer.send(call(stream, b"", "/etcdserverpb.Cluster/MemberList"))
            with trio.fail_after(0.1):
                assert (await peer.response(stream)).status == 0


@pytest.mark.slow
async def test_a_count_waits_for_no_large_response(node, autojump_clock):
    await fill(node)
    count = pb.RangeRequest(key=b"k", range_end=b"l", count_only=True)
    async with not_reading(node) as peer:
        await peer.send(call(1, EVERYTHING.SerializeToString(), RANGE))
        await trio.sleep(1)
        await peer.send(*(call(n, GET.SerializeToString(), RANGE) for n in range(3, 99, 2)))
        await trio.sleep(1)
        await peer.send(call(99, count.SerializeToString(), RANGE), window_update(99, 1000))
        with trio.fail_after(1):
            assert pb.RangeResponse.FromString((await peer.response(99)).body[5:]).count == KEYS


@pytest.mark.slow
async def test_lists_that_wait_for_their_turn_hold_no_rows(node, monkeypatch, autojump_clock):
    """No backlog counts those, and they would grow with the number of connections."""
    for number in range(5):
        await Caller(node).put(b"big%d" % number, bytes(1 << 20))
    cursors, read = [], reads.Reads.read

    def note(self, cursor, *others) -> None:
        cursors.append(cursor)
        read(self, cursor, *others)

    async def never_ends(*_) -> None:
        await trio.sleep_forever()

    monkeypatch.setattr(reads.Reads, "read", note)
    monkeypatch.setattr(reads, "read_through", never_ends)
    async with AsyncExitStack() as stack:
        for _ in range(3 * reads.LONG_READS):
            await send(await stack.enter_async_context(not_reading(node)), "list", 1)
            await trio.sleep(0.1)
        assert len(cursors) == 3 * reads.LONG_READS
        assert sum(bool(cursor.body) for cursor in cursors) <= reads.LONG_READS


@pytest.mark.slow
async def test_the_streams_of_a_closed_connection_end_over_several_passes(node, autojump_clock):
    request = pb.WatchRequest(create_request={"key": b"a"}).SerializeToString()
    async with not_reading(node) as peer:
        await peer.send(*(call(n, request, "/etcdserverpb.Watch/Watch") for n in range(1, 2000, 2)))
        await trio.sleep(1)
        client = node.parts.clients.named("ann", Peer(), 0)
        assert (before := client.watch_streams) == 1000
        await peer.stream.aclose()
        for _ in range(100):
            await trio.lowlevel.checkpoint()
            assert before - client.watch_streams <= 400
            before = client.watch_streams
        assert before == 0
