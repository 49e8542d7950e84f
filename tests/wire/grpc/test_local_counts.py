"""A local call is counted once, with the status that ended it, unless it is part of another."""

from contextlib import suppress

import pytest
import trio

from trioetcd.wire.errors import EtcdError, KeyNotFound, Status
from trioetcd.wire.grpc.local.stream import BufferedStream
from trioetcd.wire.grpc.local.unary import call_unary
from trioetcd.wire.grpc.server.service import Context, Method
from trioetcd.wire.net.network import Peer


@pytest.mark.parametrize("is_counted", [True, False])
@pytest.mark.parametrize("is_stream", [True, False])
@pytest.mark.parametrize(
    "status", [Status.OK, KeyNotFound.status, Status.DEADLINE_EXCEEDED, Status.CANCELLED]
)
async def test_every_end_of_a_call_is_counted_once(autojump_clock, status, is_stream, is_counted):
    async def unary(_) -> bytes:
        if status is KeyNotFound.status:
            raise KeyNotFound
        if status is not Status.OK:
            await trio.sleep_forever()
        return b"response"

    async def serve(stream) -> None:
        await stream.send(await unary(await stream.receive()))

    method = Method("/a/B", stream=serve) if is_stream else Method("/a/B", unary=unary)
    context = Context(method.path, {}, Peer(), None if status is Status.CANCELLED else 1.0)
    with trio.move_on_after(2), suppress(EtcdError):
        if is_stream:
            stream = BufferedStream(context)
            stream.add_requests([b""], are_last=True)
            await stream.serve(method, is_counted)
        else:
            await call_unary(method, context, b"", is_counted=is_counted)
    counts = method.counts
    assert counts.started == counts.received == sum(counts.handled.values()) == is_counted
    assert counts.handled.get(status, 0) == is_counted
    assert counts.messages_sent == (is_counted and status is Status.OK)
