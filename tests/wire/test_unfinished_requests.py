"""Requests that are never finished count towards the bound of all connections."""

from __future__ import annotations

import gzip
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
import trio.testing

from tests.wire.hostile.peer import (
    STREAM,
    EchoServer,
    block,
    data,
    headers,
    headers_in_pieces,
    message,
    raw,
    request_fields,
    settings,
)
from tests.wire.http1.test_tiny_pieces import CHUNKED, UPGRADE, handle
from tests.wire.ports import LinesLog
from tests.wire.single_connection import serve_alone
from trioetcd.server.node.memory import without_collections
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.http2.frames import PREFACE

UNIT, LIMIT = 100_000, 1_000_000
POST = b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n"
HTTP2 = PREFACE + settings()
PLAIN = block([*request_fields("/")[:4], (b"content-type", b"application/json")])


def frames(body: bytes) -> bytes:
    pieces = (body[at : at + 16_000] for at in range(0, len(body), 16_000))
    return b"".join(data(1, piece, end=False) for piece in pieces)


UNFINISHED = {
    "body": lambda size: POST % (size + 1) + bytes(size),
    "chunks": lambda size: CHUNKED + b"%x\r\n" % size + bytes(size),
    "websocket": lambda size: UPGRADE + b"\x02\xff" + size.to_bytes(8) + bytes(4 + size),
    "unary": lambda size: HTTP2 + headers(1) + frames(message(bytes(size))[:-1]),
    "stream": lambda size: HTTP2 + headers(1, STREAM) + frames(message(bytes(size))[:-1]),
    "http2 body": lambda size: HTTP2 + raw(1, 4, 1, PLAIN) + frames(bytes(size)),
    "header block": lambda size: HTTP2 + b"".join(headers_in_pieces(1, bytes(size), 16_000)[:-1]),
}


class Clients:
    def __init__(self, nursery: trio.Nursery) -> None:
        self.registry, self.log, self.closed = EchoServer().registry, LinesLog(), []
        self.registry.backlogs.limit = LIMIT
        self._nursery = nursery

    async def connect(self, name: object, sent: bytes) -> None:
        """Send, and wait for a second."""
        ours, theirs = trio.testing.memory_stream_pair()
        if sent.startswith(PREFACE):
            serve = partial(serve_alone, theirs, self.registry, http_handler=handle)
        else:
            serve = partial(serve_http1, theirs, handle, backlogs=self.registry.backlogs)

        async def run() -> None:
            await serve(log=self.log)
            self.closed.append(name)

        self._nursery.start_soon(run)
        await ours.send_all(sent)
        await trio.sleep(1)


@asynccontextmanager
async def open_clients() -> AsyncIterator[Clients]:
    async with trio.open_nursery() as nursery:
        yield (clients := Clients(nursery))
        nursery.cancel_scope.cancel()
    assert clients.registry.backlogs.held == 0


@pytest.mark.parametrize("kind", UNFINISHED)
async def test_past_the_bound_the_connection_that_holds_most_is_closed(kind, autojump_clock):
    async with open_clients() as clients:
        for name, units in [("a", 2), ("most", 6), ("b", 3), ("c", 2)]:
            await clients.connect(name, UNFINISHED[kind](units * UNIT))
        await trio.sleep(2)
        assert clients.closed == ["most"]
        assert len(clients.log.lines) == 1


@pytest.mark.parametrize("kind", [*UNFINISHED, "answered"])
async def test_memory_is_released_without_the_garbage_collector(kind, autojump_clock):
    size = 6 * UNIT
    sent = UNFINISHED[kind](size) if kind in UNFINISHED else POST % size + bytes(size)
    tracemalloc.start()
    try:
        with without_collections():
            async with open_clients() as clients:
                for number in range(10):
                    await clients.connect(number, sent)
                assert tracemalloc.get_traced_memory()[0] < 3 * LIMIT
    finally:
        tracemalloc.stop()


async def test_unread_messages_count_as_they_are_after_decompression(autojump_clock):
    head = block(request_fields(STREAM, (b"grpc-encoding", b"gzip")))
    packed = b"\1" + message(gzip.compress(bytes(UNIT)))[1:]
    async with open_clients() as clients:
        start = PREFACE + settings((4, 0)) + raw(1, 4, 1, head)
        await clients.connect("packed", start + frames(packed * 30))
        await trio.sleep(2)
        assert clients.closed == ["packed"]
