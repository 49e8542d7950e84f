"""Generates frames from a server, and records what a client's connection does with them."""

import random
from collections.abc import Iterator
from types import SimpleNamespace
from unittest.mock import patch

import hpack

from tests.wire.hostile.peer import block, message, ping, raw, rst, settings, window_update
from trioetcd.wire.grpc.client import calls
from trioetcd.wire.grpc.client.errors import UNEXPLAINED
from trioetcd.wire.grpc.client.response_headers import ResponseHeaders
from trioetcd.wire.http2.client_connection import ClientConnection
from trioetcd.wire.http2.client_stream import ClientStream
from trioetcd.wire.http2.frames import MAX_WINDOW, ConnectionFault, Type

FIELDS = ((b":method", b"POST"), (b":path", b"/s/m"))
HEAD = [(b":status", b"200"), (b"content-type", b"application/grpc")]
OK = [(b"grpc-status", b"0")]
OTHER_BLOCKS = [
    HEAD,
    OK,
    [(b":status", b"103"), *OK],
    [(b":status", b"502")],
    [(b"grpc-status", b"5")],
]
SIZES = (0, 1, 99, 100, 101, 16_384, 16_385, 70_000)


class Script:
    """Random steps.  `wildness` is the chance of each departure from an ordinary call."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.wildness = rng.choice([0.01, 0.05, 0.2])
        self.encode = rng.choice([block, hpack.Encoder().encode])
        self.responses: list[Iterator[bytes]] = []
        self.newest = -1

    def usually(self, usual, *others):
        return self.rng.choice(others) if self.rng.random() < self.wildness else usual

    def steps(self) -> Iterator[tuple]:
        rng = self.rng
        yield (
            "receive",
            self.usually(b"", ping(), b"", b"") + settings((4, rng.choice([100, 65_535, 1 << 20]))),
        )
        for _ in range(6):
            for _ in range(rng.randrange(6)):
                self.newest += 2
                self.responses.append(self.response(self.newest))
                size = self.usually(10, *SIZES) if rng.random() < 0.8 else None
                yield "open", size, self.usually(0, 10, 17_000)
            for _ in range(rng.randrange(4)):
                yield "send", self.stream(), rng.choice(SIZES), rng.random() < 0.3
            if rng.random() < 0.2:
                yield "reset", self.stream()
            if rng.random() < 0.8:
                yield ("take",)
            data = b"".join(self.frame() for _ in range(rng.randrange(20)))
            cut = rng.choice([0, rng.randrange(len(data) + 1)])
            yield "receive", data[:cut]
            yield "receive", data[cut:]

    def stream(self) -> int:
        return max(1, self.newest - 2 * self.rng.randrange(5))

    def frame(self) -> bytes:
        rng = self.rng
        if not self.responses:
            return b""
        if rng.random() < self.wildness:
            frame = bytearray(self.other_frame())
        else:
            at = self.usually(0, rng.randrange(len(self.responses)))
            frame = bytearray(next(self.responses[at], b""))
            if not frame:
                del self.responses[at]
        if frame and rng.random() < self.wildness / 3:  # another type, flag or stream
            frame[rng.choice([3, 4, 4, 5, 8, 8])] ^= rng.choice([1, 2, 4, 8, 32, 128])
        return bytes(frame)

    def response(self, stream: int) -> Iterator[bytes]:
        for _ in range(self.usually(1, 0, 2)):
            yield self.headers(stream, 0, HEAD)
        for _ in range(self.usually(1, 0, 2, 3)):
            body = message(self.rng.randbytes(self.usually(6, 0, 7, 300, 16_379, 16_380)))
            body = self.usually(body, b"", b"\1" + body[1:], body[:-1])
            yield self.usually(
                raw(0, 0, stream, body),
                raw(0, 1, stream, body),
                raw(0, 8, stream, b"\1" + body + b"\0"),
            )
        yield self.headers(stream, 1, OK)

    def headers(self, stream: int, end: int, fields: list) -> bytes:
        encoded = self.encode(self.usually(fields, *OTHER_BLOCKS))
        between = self.usually(b"", ping())
        continued = raw(1, end, stream, encoded[:1]) + between + raw(9, 4, stream, encoded[1:])
        return self.usually(raw(1, end | 4, stream, encoded), continued)

    def other_frame(self) -> bytes:
        rng, stream = self.rng, self.stream()
        increment = self.usually(rng.choice(SIZES[1:]), 0, MAX_WINDOW, 1 << 31 | 5)
        return rng.choice(
            [
                window_update(0, increment),
                window_update(stream, increment),
                raw(Type.PING, rng.randrange(2), 0, rng.randbytes(8)),
                rst(stream, rng.choice([0, 2, 7, 8, 99])),
                settings((4, rng.choice([*SIZES, MAX_WINDOW]))),
                settings(rng.choice([(1, 0), (1, 4096), (3, 50), (5, 20_000)])),
                raw(Type.GOAWAY, 0, 0, stream.to_bytes(4) + bytes(4)),
            ]
        )


class Recorder(ClientStream[ResponseHeaders]):
    """A streaming call that logs what it is told."""

    def __init__(self, log: list) -> None:
        self.log = log

    def head(self, head: ResponseHeaders, ended: bool) -> None:
        self.data(head.headers, ended)

    def data(self, *given: object) -> None:
        self.log.append((self.stream_id, given))

    was_reset = was_lost = data


def log_unary_call(log: list, call: calls.ClientUnaryCall) -> None:
    error = call._error
    log.append((call.stream_id, call.answer, repr(error), getattr(error, "maybe_sent", None)))


@patch.object(calls, "reschedule", log_unary_call)
def outcome(kind: type[ClientConnection], steps: list[tuple]) -> list:
    made, log = kind(ResponseHeaders), []
    host = SimpleNamespace(
        receive_bytes=20_000, breakdown=UNEXPLAINED, cancel=made.reset, give_back=made.give_back
    )
    try:
        for step in steps:
            match step:
                case "open", size, literals if made.has_capacity():
                    call = Recorder(log) if size is None else calls.ClientUnaryCall()
                    call.connection, call.task = host, log
                    made.open(call, FIELDS, bytes(literals), None if size is None else bytes(size))
                case "send", number, size, end:
                    if isinstance(call := made.streams.get(number), Recorder) and not call.ends:
                        made.send(call, bytes(size), end=end)
                case "reset", number if number in made.streams:
                    made.reset(made.streams[number])
                case "receive", data:
                    made.receive(data)
                case ("take",):
                    log.append((made.output_bytes, made._controls.spent, made.take()))
            log.append((list(made.streams), made.data_bytes, made.pongs, made.window_updates))
    except ConnectionFault as fault:
        log.append((fault.code, fault.why))
    else:
        log.append(state_of_h2(made))
    made.lose("over")
    return log


def state_of_h2(made: ClientConnection) -> object:
    for stream in made.streams.values():
        if stream.bypassed:
            made._adopt(stream)
    h2 = made._h2
    streams = {
        number: (
            dict(vars(one.state_machine)),
            one.inbound_flow_control_window,
            one.outbound_flow_control_window,
        )
        for number, one in h2.streams.items()
    }
    inbound = h2.inbound_flow_control_window - getattr(made, "_uncharged_bytes", 0)
    return streams, inbound, h2.outbound_flow_control_window
