"""Requests count towards the bound of all connections only if their clients are slow."""

import gzip
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import NoReturn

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
    window_update,
)
from tests.wire.http1.uploads import CHUNKED, UPGRADE, handle
from tests.wire.ports import LinesLog
from tests.wire.single_connection import serve_alone
from trioetcd.server.memory import without_collections
from trioetcd.wire.back_pressure.request_limits import UPLOADED_BYTES
from trioetcd.wire.errors import RequestTimeout
from trioetcd.wire.grpc.server.request_admission import OVERDRAFT
from trioetcd.wire.http import HTTPHandler, HTTPRequest, HTTPResponse
from trioetcd.wire.http1 import paced_input
from trioetcd.wire.http1 import server as http1
from trioetcd.wire.http2.frames import PREFACE
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.net.streams import has_input
from trioetcd.wire.websocket import WebSocket

UNIT, LIMIT = 100_000, 1_000_000
POST = b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n"
SLOW, SLOW_STREAM = "/slow/Unary", "/slow/Stream"  # their handlers never answer
HTTP2 = PREFACE + settings()
PLAIN = block([*request_fields("/")[:4], (b"content-type", b"application/json")])


def frames(body: bytes, stream_id: int = 1) -> bytes:
    pieces = (body[at : at + 16_000] for at in range(0, len(body), 16_000))
    return b"".join(data(stream_id, piece, end=False) for piece in pieces)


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
    def __init__(self, nursery: trio.Nursery, limits: Limits | None, handler: HTTPHandler) -> None:
        self.registry, self.log, self.closed = EchoServer().registry, LinesLog(), []
        self.registry.backlogs.limit = LIMIT
        self.registry.unary(SLOW, never_answer)
        self.registry.stream(SLOW_STREAM, never_answer, "bidi_stream")
        self._nursery, self._limits, self._handler = nursery, limits, handler

    async def connect(self, name: object, sent: bytes) -> trio.abc.Stream:
        """Send, and wait for a second."""
        ours, theirs = trio.testing.memory_stream_pair()
        if sent.startswith(PREFACE):
            serve = partial(
                serve_alone, theirs, self.registry, http_handler=self._handler, limits=self._limits
            )
        else:
            serve = partial(
                http1.serve_http1,
                theirs,
                self._handler,
                backlogs=self.registry.backlogs,
                uploads=self.registry.uploads,
            )

        async def run() -> None:
            await serve(log=self.log)
            self.closed.append(name)

        self._nursery.start_soon(run)
        await ours.send_all(sent)
        await trio.sleep(1)
        return ours


@asynccontextmanager
async def open_clients(
    limits: Limits | None = None, handler: HTTPHandler = handle
) -> AsyncIterator[Clients]:
    async with trio.open_nursery() as nursery:
        yield (clients := Clients(nursery, limits, handler))
        nursery.cancel_scope.cancel()
    assert clients.registry.backlogs.held == 0


@pytest.mark.parametrize("kind", UNFINISHED)
async def test_past_the_bound_the_connection_that_holds_most_is_closed(kind, autojump_clock):
    async with open_clients() as clients:
        for name, units in [("a", 2), ("most", 6), ("b", 3), ("c", 2)]:
            await clients.connect(name, UNFINISHED[kind](units * UNIT))
        await trio.sleep(5)
        assert clients.closed == ["most"]
        assert len(clients.log.lines) == 1


@pytest.mark.slow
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
                await trio.sleep(5)
                assert tracemalloc.get_traced_memory()[0] < 3 * LIMIT
    finally:
        tracemalloc.stop()


async def test_unread_messages_fill_their_connection_as_decompressed(autojump_clock):
    head = block(request_fields(SLOW_STREAM, (b"grpc-encoding", b"gzip")))
    packed = b"\1" + message(gzip.compress(bytes(UNIT)))[1:]
    start = HTTP2 + raw(1, 4, 1, head)
    async with open_clients(Limits(unread_bytes=8 * UNIT // OVERDRAFT)) as clients:
        apart = data(1, packed, end=False) + window_update(0, 1)  # adjacent DATA is read at once
        await clients.connect("packed", start + apart * 30)
        assert 0 < clients.registry.received_bytes < 10 * UNIT


async def never_answer(*_: object) -> NoReturn:
    await trio.sleep_forever()


async def upgrade_and_never_answer(request: HTTPRequest) -> HTTPResponse:
    async def serve(socket: WebSocket) -> None:
        await socket.receive()
        await never_answer()

    return HTTPResponse(websocket=serve) if request.asks_for_websocket else await never_answer()


SIZE = 6 * UNIT
LARGE = message(bytes(15 * UNIT))
WAITING_FOR_THE_MEMBER = {
    "body": POST % SIZE + bytes(SIZE),
    "websocket": UPGRADE + b"\x82\xff" + SIZE.to_bytes(8) + bytes(4 + SIZE),
    "unary": HTTP2 + headers(1, SLOW) + frames(message(bytes(SIZE))) + data(1, b""),
    "stream": HTTP2 + headers(1, SLOW_STREAM) + frames(message(bytes(UNIT)) * 9),
    "http2 body": HTTP2 + raw(1, 4, 1, PLAIN) + frames(bytes(SIZE)) + data(1, b""),
    "window": HTTP2
    + (headers(1, SLOW) + frames(LARGE) + data(1, b""))
    + (headers(3, SLOW) + frames(LARGE[: Limits().stream_window], 3)),
}


@pytest.mark.parametrize("kind", WAITING_FOR_THE_MEMBER)
async def test_requests_that_wait_for_the_member_close_no_connection(kind, autojump_clock):
    async with open_clients(Limits(unread_bytes=20 * UNIT), upgrade_and_never_answer) as clients:
        for number in range(5):
            await clients.connect(number, WAITING_FOR_THE_MEMBER[kind])
        await trio.sleep(10)
        assert not clients.closed


async def test_all_requests_of_a_client_that_has_abandoned_one_count(autojump_clock):
    sent = WAITING_FOR_THE_MEMBER["window"] + headers(5) + frames(message(b"abc")[:-1], 5)
    async with open_clients(Limits(unread_bytes=20 * UNIT)) as clients:
        await clients.connect("frozen", sent)
        await trio.sleep(5)
        assert clients.closed == ["frozen"]


@pytest.mark.parametrize("kind", ["body", "websocket"])
async def test_large_requests_stay_in_their_sockets_while_the_member_is_behind(
    kind, autojump_clock
):
    received = []

    async def note(request: HTTPRequest) -> HTTPResponse:
        async def serve(socket: WebSocket) -> None:
            received.append(len(await socket.receive()))

        if not request.asks_for_websocket:
            received.append(len(request.body))
        return HTTPResponse(websocket=serve)

    async with open_clients(handler=note) as clients:
        await clients.connect("frozen", UNFINISHED[kind](SIZE))
        with clients.registry.uploads.holding(UPLOADED_BYTES):
            await clients.connect("large", WAITING_FOR_THE_MEMBER[kind])
            await clients.connect("small", POST % 1 + b"x")
            await trio.sleep(20)
            assert received == [1]
        await trio.sleep(1)
        assert received == [1, SIZE]


@pytest.mark.parametrize("kind", ["body", "websocket", "unary"])
async def test_uploads_that_go_on_slowly_count_towards_the_bound(kind, autojump_clock):
    sent, piece = UNFINISHED[kind](9 * UNIT), 16_009  # one DATA frame
    cut = len(sent) - (len(sent) - len(HTTP2 + headers(1))) % piece - 16 * piece
    async with open_clients() as clients:
        streams = [await clients.connect(name, sent[:cut]) for name in "ab"]
        for at in range(cut, cut + 15 * piece, piece):
            for stream in streams:
                with suppress(trio.BrokenResourceError):
                    await stream.send_all(sent[at : at + piece])
            await trio.sleep(0.5)
        assert len(clients.closed) == 1


async def test_an_upload_that_goes_on_does_not_time_out(autojump_clock):
    async with open_clients() as clients:
        stream = await clients.connect("slow", POST % SIZE)
        for _ in range(SIZE // UNIT):
            await trio.sleep(http1.REQUEST_SECONDS - 2)
            await stream.send_all(bytes(UNIT))
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize(("is_stuck", "seconds"), [(False, 30), (True, 7)])
async def test_an_upload_is_refused_after_a_long_wait_or_when_the_member_is_stuck(
    is_stuck, seconds, autojump_clock
):
    async def hold() -> None:
        with suppress(RequestTimeout), uploads.holding(UPLOADED_BYTES):
            await trio.sleep(7 if is_stuck else 40)
            raise RequestTimeout

    async with open_clients() as clients, trio.open_nursery() as nursery:
        uploads, began = clients.registry.uploads, trio.current_time()
        nursery.start_soon(hold)
        stream = await clients.connect("large", WAITING_FOR_THE_MEMBER["body"])
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 429")
        assert trio.current_time() - began == seconds


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["body", "chunks", "websocket"])
async def test_uploads_that_finish_together_are_handled_in_a_pass_each(kind, autojump_clock):
    handled = []
    sent = WAITING_FOR_THE_MEMBER.get(kind) or UNFINISHED[kind](SIZE) + b"\r\n0\r\n\r\n"

    async def note(request: HTTPRequest) -> HTTPResponse:
        async def serve(socket: WebSocket) -> None:
            handled.append(await socket.receive())

        if not request.asks_for_websocket:
            handled.append(request.body)
        return HTTPResponse(websocket=serve)

    async with open_clients(handler=note) as clients, trio.open_nursery() as nursery:
        clients.registry.backlogs.limit = 100 * LIMIT
        for stream in [await clients.connect(number, sent[:-1]) for number in range(10)]:
            nursery.start_soon(stream.send_all, sent[-1:])
        while (before := len(handled)) < 10:
            await trio.lowlevel.checkpoint()
            assert len(handled) <= before + 2  # the order of tasks changes between passes


async def test_input_is_seen_while_it_waits_in_the_socket():
    ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
    async with ours, theirs:
        assert not has_input(ours)
        await theirs.send_all(b"x")
        await trio.lowlevel.wait_readable(ours.socket)
        assert has_input(ours)
    assert not has_input(ours)


async def test_a_request_does_not_time_out_while_it_waits_in_the_socket(
    autojump_clock, monkeypatch
):
    behind_until = trio.current_time() + 100
    monkeypatch.setattr(paced_input, "has_input", lambda _: trio.current_time() < behind_until)
    async with open_clients() as clients:
        await clients.connect("upload", UNFINISHED["body"](SIZE))
        await trio.sleep_until(behind_until + http1.REQUEST_SECONDS - 2)
        assert not clients.closed
        await trio.sleep(4)
        assert clients.closed == ["upload"]
