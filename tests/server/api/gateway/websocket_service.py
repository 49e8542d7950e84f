"""A fake watch service behind the gateway, and a WebSocket that is connected to it."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import trio

from tests.server.api.gateway.gateways import gateway_of
from tests.wire.ports import LinesLog
from tests.wire.websockets import WebSocketClient
from trioetcd.wire.grpc.server.service import Context, Registry, ServerStream, UnaryCall
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.net.memory_network import memory_stream_pair
from trioetcd.wire.pb import etcdserverpb


class Service:
    """Answers each watch request with its number; one for key `many` without end."""

    def __init__(self) -> None:
        self.contexts: list[Context] = []
        self.sent = 0
        self.draining = trio.Event()
        self.registry = Registry()
        self.registry.stream(
            "/etcdserverpb.Watch/Watch", self.watch, "bidi_stream", long_lived=True
        )
        self.registry.unary("/etcdserverpb.KV/Range", self.range)

    async def watch(self, stream: ServerStream) -> None:
        self.contexts.append(stream.context)
        count = 0
        while (message := await stream.receive()) is not None:
            count += 1
            answer = etcdserverpb.WatchResponse(watch_id=count).SerializeToString()
            await stream.send(answer)
            while b"many" in message:
                await stream.send(answer + bytes((0x32, 0x80, 0x50)) + b"r" * 10240)
                self.sent += 10240
        await trio.sleep_forever()  # as etcd: who has said all goes on watching

    async def range(self, call: UnaryCall) -> bytes:
        return etcdserverpb.RangeResponse(count=7).SerializeToString()


@asynccontextmanager
async def connected(
    service: Service, path: str = "/v3/watch", **headers: str
) -> AsyncIterator[WebSocketClient]:
    ours, theirs = memory_stream_pair()
    log = LinesLog()
    handler = gateway_of(service.registry).handle
    async with trio.open_nursery() as nursery:

        async def serve() -> None:
            uploads = service.registry.uploads
            await serve_http1(theirs, handler, log=log, draining=service.draining, uploads=uploads)

        nursery.start_soon(serve)
        client = WebSocketClient(ours)
        await client.open(path, **headers)
        yield client
        await ours.aclose()
    assert log.lines == []


def create(key: str = "YQ==") -> str:
    return json.dumps({"create_request": {"key": key}})


async def result(client: WebSocketClient) -> Any:
    kind, text = await client.hear()
    assert kind == "text", (kind, text)
    assert isinstance(text, str)
    return json.loads(text)


def nth(n: int) -> Any:
    return {"result": {"watch_id": str(n)}}
