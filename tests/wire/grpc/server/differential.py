"""Generates frames from a client, and records what the server does with them."""

import random

import hpack
import trio
import trio.testing
from hyperframe.frame import GoAwayFrame, PingFrame

from tests.wire.hostile.peer import (
    PREFACE,
    EchoServer,
    attacked,
    block,
    message,
    raw,
    request_fields,
    window_update,
)
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.http2.limits import KeepAlive, Limits

LANE, HELD, STREAM, PAGE = "/test.Echo/Batch", "/test.Echo/Held", "/test.Echo/Bidi", "/health"
STEPS = 60  # frames of one


async def page(request: HTTPRequest) -> HTTPResponse:
    return HTTPResponse(200, repr((request.headers, request.body)).encode())


async def outcome(chunks: list[bytes], *, fast_path: bool) -> object:
    """What the handlers and the client have seen."""
    server = EchoServer()
    server.registry.fast_path = fast_path
    options = {"limits": Limits(control_frames=10_000), "keep_alive": KeepAlive(strikes=1000)}
    async with attacked(server, http_handler=page, **options) as peer:
        for chunk in chunks:
            await peer.try_send(chunk)
            await trio.testing.wait_all_tasks_blocked()
        held = [(one.stream_id, one.payload, one.closed) for one in server.held.calls]
        for one in server.held.calls:
            if len(one.payload) % 3:
                one.reply(one.payload * 2000)
            else:  # the longer messages need several frames
                one.refuse(Refused(Status.NOT_FOUND, "n" * 1500 * len(one.payload)))
        with trio.move_on_after(0.1):
            while await peer.read():
                pass
    goaways = [(one.error_code, one.last_stream_id) for one in peer.of(GoAwayFrame)]
    pings = [(one.opaque_data, set(one.flags)) for one in peer.of(PingFrame)]
    return held, goaways, None if goaways else (peer.responses, pings)


class Generator:
    """Bytes of a client that mostly keeps to the rules, and then does not."""

    def __init__(self, rng: random.Random, wildness: float) -> None:
        self.rng = rng
        self.wildness = wildness
        self.encoder = hpack.Encoder()
        self.next_stream = 1
        self.open: list[int] = []
        self.used: list[int] = [1]

    def connection(self) -> bytes:
        frames = [PREFACE, raw(4, 0, 0), window_update(0, 1 << 24)]
        frames += [self.frame() for _ in range(self.rng.randrange(1, STEPS))]
        data = b"".join(frames)
        if self.rng.random() < self.wildness / 3:  # bits that flip on the way
            flipped = bytearray(data)
            for _ in range(self.rng.randrange(1, 4)):
                flipped[self.rng.randrange(len(PREFACE) + 9, len(data))] ^= 1 << self.rng.randrange(
                    8
                )
            data = bytes(flipped)
        return data

    def frame(self) -> bytes:
        wild = [self.any_frame, self.odd_request, self.window, self.late, self.settings]
        ordinary = [self.call, self.request, self.body] * 2
        ordinary += [self.window, self.reset, self.ping, self.settings, self.priority, self.ack]
        return self.rng.choice(wild if self.rng.random() < self.wildness else ordinary)()

    # Ordinary frames

    def call(self) -> bytes:
        stream = self._open()
        return self._headers(stream, 4, request_fields(self._path())) + self._data(
            stream, message(self.rng.randbytes(self.rng.randrange(20))), 1
        )

    def request(self) -> bytes:
        stream = self._open()
        extra = [
            (b"x-%d" % self.rng.randrange(3), self.rng.randbytes(3).hex().encode())
            for _ in range(self.rng.randrange(3))
        ]
        if self.rng.random() < 0.1:
            extra.append((b"content-length", b"%d" % self.rng.randrange(5, 12)))
        ended = self.rng.random() < 0.1
        if not ended:
            self.open.append(stream)
        return self._headers(stream, 5 if ended else 4, request_fields(self._path(), *extra))

    def body(self) -> bytes:
        if not self.open:
            return self.request()
        stream = self.rng.choice(self.open)
        ended = self.rng.random() < 0.4
        if ended:
            self.open.remove(stream)
            if self.rng.random() < 0.2:  # trailers
                return self._headers(stream, 5, [(b"checksum", b"%d" % self.rng.randrange(9))])
        payload = message(self.rng.randbytes(self.rng.randrange(8)))
        if self.rng.random() < 0.3:
            payload = payload[: self.rng.randrange(len(payload) + 1)]
        return self._data(stream, payload, int(ended))

    def window(self) -> bytes:
        streams = [0, *self.open, self.rng.choice(self.used)]
        increment = self.rng.choice([1, 100, 65535, 1 << 20])
        if self.rng.random() < self.wildness:
            increment = self.rng.choice([0, (1 << 31) - 1])
        return raw(8, 0, self.rng.choice(streams), increment.to_bytes(4, "big"))

    def reset(self) -> bytes:
        if not self.open:
            return self.ping()
        stream = self.rng.choice(self.open)
        self.open.remove(stream)
        return raw(3, 0, stream, (8).to_bytes(4, "big"))

    def ping(self) -> bytes:
        return raw(6, self.rng.choice([0, 0, 1]), 0, self.rng.randbytes(8))

    def settings(self) -> bytes:
        choices = [(1, 0), (1, 4096), (3, 5), (4, 0), (4, 65535), (4, 1 << 20), (5, 16384), (6, 99)]
        if self.rng.random() < self.wildness:
            choices = [(2, 2), (2, 1), (4, 1 << 31), (5, 3), (5, 1 << 24), (77, 1)]
        pairs = self.rng.sample(choices, self.rng.randrange(3))
        payload = b"".join(k.to_bytes(2, "big") + v.to_bytes(4, "big") for k, v in pairs)
        return raw(4, 0, 0, payload)

    def ack(self) -> bytes:
        return raw(4, 1, 0)

    def priority(self) -> bytes:
        stream = self.rng.choice(self.used) + 2 * self.rng.randrange(3)
        return raw(2, 0, stream, b"\0\0\0\0" + self.rng.randbytes(1))

    # Others

    def any_frame(self) -> bytes:
        stream = self.rng.choice([0, 1, 2, self.next_stream, *self.used[-3:], *self.open])
        kind = self.rng.choice([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 200])
        flags = self.rng.choice([0, 1, 4, 5, 8, 0x20, 0x2D, 0xFF])
        return raw(kind, flags, stream, self.rng.randbytes(self.rng.randrange(14)))

    def odd_request(self) -> bytes:
        fields = request_fields(self._path())
        change = self.rng.randrange(8)
        if change == 0:
            del fields[self.rng.randrange(len(fields))]
        elif change == 1:
            fields.append(self.rng.choice(fields))
        elif change == 2:
            self.rng.shuffle(fields)
        else:
            name = self.rng.choice([b"Upper", b":odd", b"te", b"connection", b"host", b"a b", b""])
            value = self.rng.choice([b"", b"trailers", b" x", b"a\nb", b"test", b"\xff"])
            fields.insert(self.rng.randrange(len(fields) + 1), (name, value))
        stream = self._open()
        self.open.append(stream)
        return raw(1, 4, stream, block(fields))

    def late(self) -> bytes:
        stream = self.rng.choice(self.used)
        return self.rng.choice(
            [
                self._data(stream, self.rng.randbytes(3), self.rng.randrange(2)),
                raw(3, 0, stream, bytes(4)),
                raw(8, 0, stream, (5).to_bytes(4, "big")),
                self._headers(stream, 5, request_fields()),
            ]
        )

    # Pieces

    def _open(self) -> int:
        stream = self.next_stream
        self.next_stream += 2 * self.rng.choice([1, 1, 1, 2])
        self.used.append(stream)
        return stream

    def _path(self) -> str:
        return self.rng.choice([LANE, HELD, STREAM, STREAM, PAGE, "/no.Such/Method"])

    def _headers(self, stream: int, flags: int, fields: list[tuple[bytes, bytes]]) -> bytes:
        if (b":path", PAGE.encode()) in fields:  # plain HTTP, which h2 gets
            fields = [field for field in fields if field[0] != b"content-type"]
        encoded = self.encoder.encode(fields, huffman=self.rng.random() < 0.5)
        prefix = b""
        if self.rng.random() < 0.1:
            pad = self.rng.randrange(5)
            prefix, encoded, flags = bytes((pad,)), encoded + bytes(pad), flags | 8
            return raw(1, flags, stream, prefix + encoded)
        if self.rng.random() < 0.1:
            return raw(1, flags | 0x20, stream, b"\0\0\0\0\x07" + encoded)
        if self.rng.random() < 0.2 and len(encoded) > 2:
            cut = self.rng.randrange(1, len(encoded))
            return raw(1, flags & ~4, stream, encoded[:cut]) + raw(9, 4, stream, encoded[cut:])
        return raw(1, flags, stream, encoded)

    def _data(self, stream: int, payload: bytes, flags: int) -> bytes:
        if self.rng.random() < 0.1:
            pad = self.rng.randrange(5)
            return raw(0, flags | 8, stream, bytes((pad,)) + payload + bytes(pad))
        return raw(0, flags, stream, payload)
