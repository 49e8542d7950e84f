"""A store with many keys, and raw HTTP/2 requests that read all of them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
import trio.testing

from tests.server.node.caller import Caller
from tests.wire.hostile.peer import RawPeer, attacked, data, headers, message
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.pb import etcdserverpb as pb

KEYS, VALUE = 1500, bytes(1000)
RANGE, TXN, STREAM = (f"/etcdserverpb.KV/{name}" for name in ("Range", "Txn", "RangeStream"))
EVERYTHING = pb.RangeRequest(key=b"k", range_end=b"l")
READING = pb.TxnRequest(success=[pb.RequestOp(request_range=EVERYTHING)])


async def fill(node: RunningNode) -> int:
    caller = Caller(node)
    for start in range(0, KEYS, 100):
        request = pb.TxnRequest()
        for number in range(start, start + 100):
            put = request.success.add().request_put
            put.key, put.value = b"k%05d" % number, VALUE
        answer = await caller.call("/etcdserverpb.KV/Txn", request, pb.TxnResponse)
    return answer.header.revision


@asynccontextmanager
async def connected(node: RunningNode, *, reads: bool = True) -> AsyncIterator[RawPeer]:
    async with attacked(node, reads=reads) as peer:  # type: ignore[arg-type]  # has a registry
        if reads:
            await peer.hello()
        yield peer


async def ask(peer: RawPeer, count: int, path: str = RANGE, *, first: int = 1) -> list[int]:
    """Ask for everything, `count` times; the answers' streams."""
    body = (READING if path == TXN else EVERYTHING).SerializeToString()
    streams = [first + 2 * number for number in range(count)]
    for stream in streams:
        await peer.send(headers(stream, path), data(stream, message(body)))
        await trio.testing.wait_all_tasks_blocked()
    await peer.settled()
    return streams
