"""Clients that do not read: the bytes that a member holds for them, and what they get later."""

from __future__ import annotations

import tracemalloc
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio
from google.protobuf.json_format import MessageToJson

from tests.server.api.pipeline.test_reads import EVERYTHING, KEYS, RANGE, fill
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
from trioetcd.actors.apply import actor as apply_actor
from trioetcd.actors.mvcc import incremental_txn
from trioetcd.client.errors import MaybeApplied
from trioetcd.client.txn import get_prefix, put
from trioetcd.server.api.gateway.handler import Gateway
from trioetcd.server.api.pipeline import dispatcher, response_memory, write_queues
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.node import Node, open_node
from trioetcd.testing.nodes import open_cluster
from trioetcd.wire.errors import ClientStalled, EtcdError, RequestTimeout
from trioetcd.wire.grpc.server.handlers import CHECK_SECONDS, STALL_SECONDS
from trioetcd.wire.http2.limits import Limits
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
}


@pytest.fixture
async def node(monkeypatch) -> AsyncIterator[Node]:
    for module in (response_memory, write_queues):
        monkeypatch.setattr(module, "MAX_BYTES", LIMIT)
    for module in (response_memory, dispatcher):
        monkeypatch.setattr(module, "MAX_RESPONSE_BYTES", LIMIT // 4)
    monkeypatch.setattr(dispatcher, "VALUE_BYTES", VALUE)
    async with open_node(NodeSettings()) as node:
        await Caller(node).put(b"big", bytes(VALUE))
        yield node


@asynccontextmanager
async def not_reading(node: Node) -> AsyncIterator[RawPeer]:
    """A connection of the user "ann", whose streams have no window."""
    gateway = Gateway(node.registry, clients=node.parts.clients)
    options = {"limits": Limits(output_bytes=VALUE // 2), "peer": Peer(common_name="ann")}
    async with attacked(node, http_handler=gateway.handle, **options) as peer:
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


@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize(("kind", "connections"), [*((k, 1) for k in REQUESTS), ("put and get", 8)])
async def test_unread_responses_are_bounded(node, kind, connections, protocol, autojump_clock):
    async with AsyncExitStack() as stack:
        peers = [await stack.enter_async_context(not_reading(node)) for _ in range(connections)]
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        for peer in peers:
            await send(peer, kind, CALLS // connections, protocol)
            await trio.sleep(0.2)
        assert VALUE <= large_objects() < 3 * LIMIT
    await trio.sleep(1)
    assert node.parts.clients.named("ann", Peer(), 0).is_idle


async def test_the_lists_of_all_connections_of_a_user_are_bounded(node, autojump_clock):
    await fill(node)
    request = call(1, EVERYTHING.SerializeToString(), RANGE)
    async with AsyncExitStack() as stack:
        for _ in range(12):
            await (await stack.enter_async_context(not_reading(node))).send(request)
        await trio.sleep(1)
        assert node.parts.reads.long_inbox.unanswered == 12 - 4
        assert (await Caller(node).get(b"k", b"l")).count == KEYS
    await trio.sleep(1)
    assert node.parts.clients.named("ann", Peer(), 0).is_idle


@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("kind", ["put and get", "get"])
async def test_a_client_that_reads_late_gets_every_response(node, kind, protocol, autojump_clock):
    async with not_reading(node) as peer:
        streams = await send(peer, kind, 60, protocol)
        await trio.sleep(3)
        await peer.send(*(window_update(stream, 1 << 30) for stream in (0, *streams)))
        for stream in streams:
            assert len((await peer.response(stream)).body) > VALUE


@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_a_frozen_connection_blocks_its_user_only_until_it_counts_as_stalled(
    node, protocol, autojump_clock
):
    before, other = node.parts.store.revision, Caller(node, peer=Peer(common_name="ann"))
    async with not_reading(node) as peer:
        streams = await send(peer, "put and get", 60, protocol)
        await trio.sleep(1)
        assert (await Caller(node).put(b"a", prev_kv=True)).header.revision == before + 16 + 1
        await trio.sleep(STALL_SECONDS + CHECK_SECONDS)
        assert (await other.put(b"a", prev_kv=True)).header.revision == before + 16 + 2
        if protocol == "json":
            await peer.settled()
            assert sum(response.reset is not None for response in peer.responses.values()) == 16
        else:  # both errors leave open whether a write was applied
            errors = [(await peer.response(stream)).text for stream in streams]
            assert Counter(errors) == {ClientStalled.text: 16, RequestTimeout.text: 44}


async def test_the_results_of_one_slice_are_bounded_at_every_member(monkeypatch, autojump_clock):
    monkeypatch.setattr(apply_actor, "SLICE_BYTES", 3 * VALUE)
    sizes, report = [], apply_actor._Apply._report

    def note(actor, entries, results, *others) -> None:
        sizes.append(sum(len(body) for _, body in results))
        report(actor, entries, results, *others)

    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        await Caller(leader).put(b"big", bytes(VALUE))
        await trio.sleep(10)
        monkeypatch.setattr(apply_actor._Apply, "_report", note)
        async with not_reading(leader) as peer:
            await send(peer, "put and get", 50)
            await trio.sleep(1)
    assert sum(sizes) > 3 * 50 * VALUE
    assert max(sizes) < 5 * VALUE


async def test_a_transaction_with_too_large_a_response_says_whether_it_was_applied(
    node, monkeypatch, autojump_clock
):
    monkeypatch.setattr(incremental_txn, "MAX_RESPONSE_BYTES", 3 * VALUE)
    node.parts.store.step_keys = 2
    async with node.client() as client:
        await client.txn(then=[get_prefix("big")] * 3)
        with pytest.raises(
            EtcdError, match=r"^etcdserver: the ranges of one transaction are limited"
        ):
            await client.txn(then=[get_prefix("big")] * 9)
        with pytest.raises(MaybeApplied, match="applied without a response"):
            await client.txn(then=[*[get_prefix("big")] * 9, put("a", "v")])
        assert await client.get("a") is not None
    assert not node.parts.store.pins
