"""Many large requests at a time: they wait for each other, and none is refused."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
from hyperframe.frame import SettingsFrame, WindowUpdateFrame

from tests.wire.hostile.peer import (
    ECHO,
    STREAM,
    RawPeer,
    attacked,
    block,
    data,
    headers,
    message,
    raw,
    request_fields,
    rst,
    window_update,
)
from trioetcd.wire.grpc.server.request_admission import OVERDRAFT, SMALL_WINDOW
from trioetcd.wire.grpc.server.streams import PIECE_BYTES
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.http2.limits import Limits

CAPACITY = 1_000_000
LIMITS = Limits(unread_bytes=CAPACITY, stream_window=100_000, message_bytes=300_000)
LARGE = message(bytes(250_000))
FRAME = 16_384
INITIAL_WINDOW = 4  # of SETTINGS
ACK = raw(4, 1, 0)
GRPC = request_fields(ECHO)
# With this content type unary calls are not the fast path's.
ODD = [(n, v if n != b"content-type" else b"application/grpc+proto") for n, v in GRPC]
PLAIN = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"a")]
KINDS = pytest.mark.parametrize("fields", [GRPC, ODD], ids=["usual", "odd"])

type Fields = list[tuple[bytes, bytes]]


class Client:
    """Sends its requests side by side, a frame of each in turn, as far as the windows go.

    That is how grpc-go does it, and no order is worse for a server.
    """

    takes_settings = True

    def __init__(self, peer: RawPeer) -> None:
        self.peer = peer
        self.most = 0  # bytes of incomplete requests at any time
        self._sent: dict[int, int] = {}  # bytes of incomplete requests, by stream
        self._bodies: dict[int, bytes] = {}
        self._windows: dict[int, int] = {}
        self._initial = self._connection = 65_535
        self._seen = 0  # frames of the server

    async def begin(self, stream: int, fields: Fields, body: bytes) -> None:
        await self.peer.send(raw(1, 4, stream, block(fields)))
        self._windows[stream] = self._initial
        self._bodies[stream], self._sent[stream] = body, 0

    async def send(self, *, to_the_end: bool = True) -> None:
        """Send all; without the ends, as much as the server lets come."""
        while self._bodies:
            await self._note()
            if await self._send_frames(to_the_end=to_the_end):
                continue
            with trio.move_on_after(1) as waiting:
                assert await self.peer.read()
            if waiting.cancelled_caught:
                assert not to_the_end, "the server opens no window"
                break

    async def give_up(self, *streams: int) -> None:
        for stream in streams:
            del self._bodies[stream], self._sent[stream]
            await self.peer.send(rst(stream))

    async def _send_frames(self, *, to_the_end: bool) -> bool:
        """A frame of each request that may send."""
        any_sent = False
        for stream, body in list(self._bodies.items()):
            at = self._sent[stream]
            rest = len(body) - at - (not to_the_end)
            count = min(self._windows[stream], self._connection, FRAME, rest)
            if count <= 0:
                continue
            any_sent = True
            self._windows[stream] -= count
            self._connection -= count
            self._sent[stream] += count
            is_last = at + count == len(body)
            await self.peer.send(data(stream, body[at : at + count], end=is_last))
            if is_last:
                del self._bodies[stream], self._sent[stream]
        self.most = max(self.most, sum(self._sent.values()))
        return any_sent

    async def _note(self) -> None:
        """What the server has said of windows."""
        frames, self._seen = self.peer.seen[self._seen :], len(self.peer.seen)
        for frame in frames:
            if isinstance(frame, WindowUpdateFrame):
                if frame.stream_id == 0:
                    self._connection += frame.window_increment
                elif frame.stream_id in self._windows:
                    self._windows[frame.stream_id] += frame.window_increment
            elif isinstance(frame, SettingsFrame) and "ACK" not in frame.flags:
                if not self.takes_settings and self._initial != 65_535:
                    continue  # it knows the first ones
                size = frame.settings.get(INITIAL_WINDOW, self._initial)
                for stream in self._windows:
                    self._windows[stream] += size - self._initial
                self._initial = size
                await self.peer.send(ACK)


@asynccontextmanager
async def connected(**options: Any) -> AsyncIterator[Client]:
    async with attacked(**{"limits": LIMITS, **options}) as peer:
        await peer.hello((INITIAL_WINDOW, 1 << 20))
        await peer.send(window_update(0, 1 << 30))
        yield Client(peer)


def streams(count: int, first: int = 1) -> range:
    return range(first, first + 2 * count, 2)


@pytest.mark.slow
@KINDS
@pytest.mark.parametrize(("count", "size"), [(40, 250_000), (120, 250_000), (300, 30_000)])
async def test_large_requests_sent_concurrently_are_all_answered(
    count, size, fields, autojump_clock
):
    async with connected() as client:
        for stream in streams(count):
            await client.begin(stream, fields, message(bytes(size)))
        await client.send()

        for stream in streams(count):
            response = await client.peer.response(stream)
            assert (response.status, len(response.body)) == (0, size + 5)


@pytest.mark.parametrize(
    ("fields", "rest"), [(GRPC, 0), (GRPC, 10_000), (ODD, 10_000), (PLAIN, 0), (PLAIN, 10_000)]
)
async def test_empty_frames_need_no_window(fields, rest, autojump_clock):
    """A change of settings may leave a stream with less than none, RFC 9113 §6.9.2."""

    async def echo(request: HTTPRequest) -> HTTPResponse:
        return HTTPResponse(200, request.body)

    body = message(bytes(80_000 + rest))
    now = body[: len(body) - rest]
    async with connected(http_handler=echo) as client:
        peer = client.peer
        await peer.send(ACK)
        for stream in streams(4):
            await peer.send(raw(1, 4, stream, block(fields)))
            for at in range(0, len(now), FRAME):
                await peer.send(data(stream, now[at : at + FRAME], end=False))
        await peer.settled()
        sizes = [f.settings[INITIAL_WINDOW] for f in peer.of(SettingsFrame) if f.settings]
        assert sizes == [LIMITS.stream_window, SMALL_WINDOW]
        await peer.send(ACK, *(data(stream, b"", end=False) for stream in streams(4)))

        for stream in streams(4):
            if rest:
                await peer.until(lambda stream=stream: peer._granted(stream))
            await peer.send(data(stream, body[len(now) :]))
            assert (await peer.response(stream)).body == body


@pytest.mark.slow
async def test_large_plain_requests_sent_concurrently_are_all_answered(autojump_clock):
    async def measure(request: HTTPRequest) -> HTTPResponse:
        return HTTPResponse(200, b"%d" % len(request.body))

    async with connected(http_handler=measure) as client:
        for stream in streams(60):
            length = [(b"content-length", b"%d" % len(LARGE))] if stream % 4 == 1 else []
            await client.begin(stream, [*PLAIN, *length], LARGE)
        await client.send()

        for stream in streams(60):
            assert (await client.peer.response(stream)).body == b"%d" % len(LARGE)


@pytest.mark.slow
@KINDS
async def test_other_requests_continue_during_endless_requests(fields, autojump_clock):
    """Small calls and streams of the same connection do, old ones and new ones."""
    part = message(bytes(16_000))
    async with connected() as client:
        peer = client.peer
        await peer.send(headers(1, STREAM), data(1, part, end=False))
        for stream in streams(100, first=3):
            await client.begin(stream, fields, LARGE)
        await client.send(to_the_end=False)

        for turn, stream in enumerate(streams(20, first=1001)):
            await peer.send(headers(stream), data(stream, message(b"small")))
            assert (await peer.response(stream)).body == message(b"small")
            await peer.send(data(1, part, end=False))
            await peer.until(lambda turn=turn: len(peer.bodies(1)) == (turn + 2) * len(part))
        await peer.send(headers(2001, STREAM), data(2001, message(b"new"), end=False))
        await peer.until(lambda: peer.bodies(2001) == message(b"new"))


@pytest.mark.slow
@KINDS
async def test_requests_that_never_end_are_kept_up_to_a_bound(fields, autojump_clock):
    async with connected() as client:
        for stream in streams(400):
            await client.begin(stream, fields, LARGE)
        await client.send(to_the_end=False)

        # Those that are admitted, a small window of each other, and what came before it was small.
        assert (
            client.most < CAPACITY + 400 * SMALL_WINDOW + CAPACITY // 4 + LIMITS.connection_window
        )
        assert not client.peer.responses


@pytest.mark.slow
@KINDS
async def test_cancelled_requests_release_capacity_for_others(fields, autojump_clock):
    async with connected() as client:
        for stream in streams(50):
            await client.begin(stream, fields, LARGE)
        await client.send(to_the_end=False)
        await client.give_up(*streams(40))
        await client.send()

        for stream in streams(10, first=81):
            assert (await client.peer.response(stream)).body == LARGE


@pytest.mark.slow
@KINDS
async def test_a_client_that_never_acknowledges_settings_is_refused_at_a_limit(
    fields, autojump_clock
):
    """It may send as before, and so its requests are all half there."""
    async with connected() as client:
        client.takes_settings = False
        for stream in streams(200):
            await client.begin(stream, fields, LARGE)
        await client.send(to_the_end=False)

        refused = [response.status for response in client.peer.responses.values()]
        assert set(refused) == {8}
        assert (200 - len(refused)) * LIMITS.stream_window < CAPACITY * OVERDRAFT * 1.1


@pytest.mark.parametrize("first", [1, 4, 5, 6, PIECE_BYTES])
async def test_short_and_long_frames_make_one_message(first: int, autojump_clock: object):
    payload = bytes(range(256)) * 100
    body = message(payload) + b"ignored"
    cuts = [first, 1, PIECE_BYTES, PIECE_BYTES - 1, 2, PIECE_BYTES + 1, len(body)]
    async with attacked() as peer:
        await peer.hello()
        await peer.send(headers(1))
        for size in cuts:
            part, body = body[:size], body[size:]
            await peer.send(data(1, part, end=not body))
            await trio.testing.wait_all_tasks_blocked()  # it is read alone
        await peer.response(1)
        assert peer.bodies(1) == message(payload)
