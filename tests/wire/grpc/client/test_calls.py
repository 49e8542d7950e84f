"""What an answer means to a call does not depend on how the network has cut it."""

import gzip
import random
from collections.abc import Callable, Iterable

import hpack
import pytest

from tests.wire.hostile.peer import block, raw, settings, window_update
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client import calls as client_calls
from trioetcd.wire.grpc.client import connection as channel_connection
from trioetcd.wire.grpc.client.calls import ClientUnaryCall
from trioetcd.wire.grpc.client.errors import UNEXPLAINED
from trioetcd.wire.grpc.client.response_headers import ResponseHeaders
from trioetcd.wire.http2.client_connection import ClientConnection
from trioetcd.wire.http2.frames import DEFAULT_WINDOW

DATA, HEADERS = 0, 1
END_STREAM, END_HEADERS = 0x1, 0x4
LIMIT = 100  # bytes of a message
FIELDS = ((b":method", b"POST"), (b":path", b"/s/m"))
HEAD = block([(b":status", b"200"), (b"content-type", b"application/grpc")])
GZIPPED = block(
    [(b":status", b"200"), (b"content-type", b"application/grpc"), (b"grpc-encoding", b"gzip")]
)
NO_GRPC = block([(b":status", b"200"), (b"content-type", b"text/html")])
OK = block([(b"grpc-status", b"0")])
REFUSED = block([(b"grpc-status", b"5"), (b"grpc-message", b"nothing there")])


def message(data: bytes, *, compressed: bool = False, size: int | None = None) -> bytes:
    return bytes([compressed]) + (len(data) if size is None else size).to_bytes(4, "big") + data


ANSWERS = {
    "usual": (HEAD, [message(b"answer")], OK),
    "empty": (HEAD, [message(b"")], OK),
    "refused": (HEAD, [], REFUSED),
    "refused after all": (HEAD, [message(b"answer")], REFUSED),
    "in two frames": (HEAD, [message(b"answer")[:7], b"swer"], OK),
    "compressed": (GZIPPED, [message(gzip.compress(b"answer"), compressed=True)], OK),
    "compressed in no known way": (HEAD, [message(b"answer", compressed=True)], OK),
    "too large": (HEAD, [message(bytes(LIMIT + 1))], OK),
    "two messages": (HEAD, [message(b"answer") + message(b"another")], OK),
    "two messages in two frames": (HEAD, [message(b"answer"), message(b"another")], OK),
    "cut short": (HEAD, [message(b"ans", size=6)], OK),
    "no message": (HEAD, [], OK),
    "less than a prefix": (HEAD, [b"\0\0"], OK),
    "no gRPC": (NO_GRPC, [b"<html>"], OK),
}


type Arrival = Callable[[Iterable[bytes]], Iterable[bytes]]
"""How frames come from the network: as what pieces."""


def together(frames: Iterable[bytes]) -> Iterable[bytes]:
    return [b"".join(frames)]


def one_by_one(frames: Iterable[bytes]) -> Iterable[bytes]:
    return frames


def outcomes(said: list[list[bytes]], arrive: Arrival) -> tuple[list[str], int, bytes]:
    """What the calls of one connection get, what is left of its window, and what it says then.

    `said` are the frames that answer each call; its number is put in here.  One call in ten is
    answered before the server has let it out.
    """
    connection = channel_connection.FastClientConnection(ResponseHeaders)
    connection.receive(settings() + window_update(0, 1 << 30))
    calls = [ClientUnaryCall() for _ in said]
    for number, call in enumerate(calls):
        call.connection, call.task = _Host(connection), None
        connection.open(call, FIELDS, b"", b"request" if number % 10 else bytes(DEFAULT_WINDOW + 1))
    connection.take()
    numbered = (
        frame[:5] + call.stream_id.to_bytes(4, "big") + frame[9:]
        for call, frames in zip(calls, said, strict=True)
        for frame in frames
    )
    for data in arrive(numbered):
        connection.receive(data)
    assert not connection.streams
    return [_shown(call) for call in calls], connection.data_bytes, connection.take()


def _shown(call: ClientUnaryCall) -> str:
    try:
        return f"answer: {call.unwrap()!r}"
    except EtcdError as error:
        return f"error: {error}"


@pytest.fixture(autouse=True)
def _nobody_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_calls, "reschedule", lambda task, outcome: None)


class _Host:
    receive_bytes = LIMIT
    breakdown = UNEXPLAINED

    def __init__(self, connection: ClientConnection[ResponseHeaders]) -> None:
        self.cancel = connection.reset
        self.give_back = connection.give_back


def frames_of(head: bytes, pieces: list[bytes], trailers: bytes) -> list[bytes]:
    return [
        raw(HEADERS, END_HEADERS, 1, head),
        *(raw(DATA, 0, 1, piece) for piece in pieces),
        raw(HEADERS, END_HEADERS | END_STREAM, 1, trailers),
    ]


@pytest.mark.parametrize("name", ANSWERS)
def test_an_answer_means_the_same_whole_and_frame_by_frame(name: str):
    said = [frames_of(*ANSWERS[name])] * 2  # the first makes its header blocks known
    found, *rest = outcomes(said, together)
    assert (found, *rest) == outcomes(said, one_by_one)
    is_good = name in ("usual", "empty", "in two frames", "compressed")
    answer = b"" if name == "empty" else b"answer"
    assert all((shown == f"answer: {answer!r}") == is_good for shown in found)


@pytest.mark.parametrize(
    ("size", "said"),
    [(5, "more than one message"), (7, "no whole message"), (20, "no whole message")],
)
def test_the_error_says_whether_an_answer_is_too_short_or_too_long(size: int, said: str):
    [shown], *_ = outcomes([frames_of(HEAD, [message(b"answer", size=size)], OK)], together)
    assert shown.endswith(f"a unary call was answered with {said}")


@pytest.mark.quick(4)
@pytest.mark.parametrize("seed", range(100))
def test_many_answers_mean_the_same_together_and_frame_by_frame(seed: int):
    """Most look alike, and are read at one go; what does not must not be taken for it."""
    rng = random.Random(seed)
    encoder = hpack.Encoder()  # whose blocks change the table, and so what later ones mean
    status = b"0"
    said = []
    for number in range(60):
        if rng.random() < 0.1:
            said.append(frames_of(*rng.choice(list(ANSWERS.values()))))
            continue
        if rng.random() < 0.1:
            status = rng.choice([b"0", b"0", b"5", b"8"])
        body = message(b"%06d" % number, compressed=rng.random() < 0.02)
        frames = frames_of(HEAD, [body], encoder.encode([(b"grpc-status", status)]))
        said.append(frames if rng.random() < 0.9 else frames[:2] + frames)  # it begins twice
    expected = outcomes(said, one_by_one)
    assert outcomes(said, together) == expected

    def cut(frames: Iterable[bytes]) -> Iterable[bytes]:
        data = b"".join(frames)
        while data:
            size = rng.choice([1, 9, 50, 54, 108, 1000])
            yield data[:size]
            data = data[size:]

    assert outcomes(said, cut) == expected
