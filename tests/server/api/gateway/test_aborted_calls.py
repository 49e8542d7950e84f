"""The responses of a client that has gone are freed without a collection."""

import tracemalloc

import pytest
import trio
import trio.testing

from tests.server.api.gateway.gateways import gateway_of
from trioetcd.server.memory import without_collections
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.local.unary import call_unary
from trioetcd.wire.grpc.server.service import Context, Method, Registry, ServerStream, UnaryCall
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import NullLog

SIZE = 1 << 20


@pytest.fixture(autouse=True)
def traced():
    with without_collections():
        tracemalloc.start()
        yield
        tracemalloc.stop()


def large_objects() -> int:
    return sum(trace.size >= SIZE for trace in tracemalloc.take_snapshot().traces)


async def test_an_aborted_stream_keeps_no_line(autojump_clock):
    async def snapshot(stream: ServerStream) -> None:
        await stream.send(etcdserverpb.SnapshotResponse(blob=bytes(SIZE)).SerializeToString())
        await trio.sleep_forever()

    async def client() -> None:
        head = b"POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n"
        await ours.send_all(head + b"{}")
        await ours.receive_some(1000)
        await trio.sleep(1)
        assert large_objects()
        await ours.aclose()

    registry, (ours, theirs) = Registry(), trio.testing.lockstep_stream_pair()
    registry.stream("/etcdserverpb.Maintenance/Snapshot", snapshot, "server_stream")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client)
        await serve_http1(theirs, gateway_of(registry).handle, log=NullLog())
    assert not large_objects()
    counts = registry.methods[b"/etcdserverpb.Maintenance/Snapshot"].counts
    assert (counts.started, counts.messages_sent, counts.handled[Status.CANCELLED]) == (1, 1, 1)


async def test_a_call_that_is_still_referred_to_keeps_no_response():
    calls = []

    async def answer(call: UnaryCall) -> bytes:
        calls.append(call)  # as an idle actor keeps its last messages
        return bytes(SIZE)

    method = Method("/test.Echo/List", unary=answer)
    assert len(await call_unary(method, Context(method.path, {}, Peer()), b"")) == SIZE
    assert calls
    assert not large_objects()
