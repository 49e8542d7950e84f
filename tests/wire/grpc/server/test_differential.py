"""The fast path, compared with h2 alone: for any bytes both serve the same.

Both get the same requests, messages and cancellations, send the same on every stream, and close the
connection with the same code.  A failure prints its seed and the bytes.
"""

import random
from collections.abc import Iterator

import pytest
import trio
import trio.testing
from h2.connection import H2Connection

from tests.wire.grpc.server.differential import HELD, LANE, PAGE, STREAM, Generator, outcome
from tests.wire.hostile.peer import (
    PREFACE,
    EchoServer,
    attacked,
    block,
    call,
    data,
    headers,
    message,
    raw,
    request_fields,
    settings,
    window_update,
)
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.http2.frames import Code, ConnectionFault
from trioetcd.wire.http2.limits import ResetBudget

SEEDS = 80  # connections of each wildness; 10 ms each


def chunks(wire: bytes, cuts: list[int]) -> Iterator[bytes]:
    at = 0
    for cut in [*sorted(cuts), len(wire)]:
        if cut > at:
            yield wire[at:cut]
            at = cut


@pytest.mark.slow
@pytest.mark.parametrize("wildness", [0.0, 0.05, 0.3])
async def test_the_fast_path_agrees_with_h2_alone(wildness: float, autojump_clock) -> None:
    for seed in range(SEEDS):
        rng = random.Random(f"{wildness} {seed}")
        wire = Generator(rng, wildness).connection()
        cuts = [rng.randrange(len(wire)) for _ in range(rng.choice([0, 1, 5, 50]))]
        fast = await outcome(list(chunks(wire, cuts)), fast_path=True)
        alone = await outcome(list(chunks(wire, cuts)), fast_path=False)
        assert fast == alone, f"seed {wildness} {seed}, cuts {cuts}: {wire.hex()}"


@pytest.mark.parametrize("fast_path", [False, True])
async def test_h2_sees_every_frame_only_without_the_fast_path(
    fast_path: bool, monkeypatch, autojump_clock
) -> None:
    received, sent = [], []
    receive, send = H2Connection.receive_data, H2Connection.send_data
    monkeypatch.setattr(
        H2Connection, "receive_data", lambda *a: received.append(a[1]) or receive(*a)
    )
    monkeypatch.setattr(H2Connection, "send_data", lambda *a: sent.append(a[1]) or send(*a))
    unary = call(1) + window_update(0, 9)
    opening, streamed = headers(3, STREAM), data(3, message(b"y"))
    server = EchoServer()
    server.registry.fast_path = fast_path
    async with attacked(server) as peer:
        await peer.hello()
        await peer.settled()
        received.clear()
        await peer.send(unary, opening, streamed)
        assert [(await peer.response(n)).body for n in (1, 3)] == [message(b"x"), message(b"y")]
    assert b"".join(received) == (b"" if fast_path else unary + opening + streamed)
    assert sent == ([] if fast_path else [1, 3])


@pytest.mark.parametrize("fast_path", [False, True])
async def test_h2_sends_a_refusal_only_without_the_fast_path(fast_path: bool, monkeypatch) -> None:
    sent, send = [], H2Connection.send_headers
    monkeypatch.setattr(
        H2Connection, "send_headers", lambda *a, **k: sent.append(a[1]) or send(*a, **k)
    )
    server = EchoServer()
    server.registry.fast_path = fast_path
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(call(1, b"x", HELD))
        await trio.testing.wait_all_tasks_blocked()
        server.held.calls[0].refuse(Refused(Status.NOT_FOUND, "missing"))
        assert (await peer.response(1)).status == Status.NOT_FOUND
    assert sent == ([] if fast_path else [1])
    assert server.registry.backlogs.held == 0


async def test_headers_on_a_reset_stream_of_plain_http_reset_only_that_stream(autojump_clock):
    fields = block([field for field in request_fields(PAGE) if field[0] != b"content-type"])
    frames = raw(4, 0, 0), raw(1, 4, 1, fields), raw(3, 0, 1, bytes(4)), raw(1, 5, 1, fields)
    _, goaways, (responses, _) = await outcome([PREFACE + b"".join(frames)], fast_path=True)
    assert (goaways, responses[1].reset) == ([], 5)


@pytest.mark.parametrize("path", [HELD, STREAM])
async def test_the_goaway_for_a_bad_header_block_includes_earlier_streams(path, autojump_clock):
    wire = PREFACE + raw(4, 0, 0) + call(1, path=path) + raw(1, 4, 3, b"\x80")
    for fast_path in (True, False):
        _, goaways, _ = await outcome([wire], fast_path=fast_path)
        assert goaways == [(9, 1)]  # COMPRESSION_ERROR


@pytest.mark.quick(7)
@pytest.mark.parametrize("fast_path", [False, True])
@pytest.mark.parametrize("is_flood", [False, True])
@pytest.mark.parametrize("kind", range(11))
async def test_no_frame_makes_the_response_to_an_open_call_raise(
    kind: int, is_flood: bool, fast_path: bool, monkeypatch, autojump_clock
):
    """The task that responds serves all clients, so an exception there would stop the member."""

    def spend(_: object) -> None:
        raise ConnectionFault(Code.ENHANCE_YOUR_CALM, "too many resets")

    if is_flood:
        monkeypatch.setattr(ResetBudget, "spend", spend)
    # After a change of the table's size, the fast path leaves the next response to h2.
    opening = PREFACE + settings((1, 0)) + call(1, b"", HELD)
    wrong = raw(kind, 4, 1, b"\xff" * 4)
    [(_, _, is_closed)], goaways, seen = await outcome([opening, wrong], fast_path=fast_path)
    assert is_closed or goaways or seen[0][1].status == Status.NOT_FOUND


@pytest.mark.parametrize("path", [LANE, STREAM])
@pytest.mark.parametrize("length", [(), ((b"content-length", b"7"),)])
@pytest.mark.parametrize("broken", [b"\0\xff\xff\xff\xff", b"\1\0\0\0\0"])
@pytest.mark.parametrize("before", [0, 1])
async def test_a_broken_message_has_the_same_effect_in_joined_frames(
    path: str, length: tuple, broken: bytes, before: int, autojump_clock
):
    frames = [raw(1, 4, 1, block(request_fields(path, *length)))]
    frames += [data(1, body, end=False) for body in [message(b"x")] * before + [broken]]
    wire = PREFACE + settings() + b"".join(frames) + data(1, message(b"y"))
    fast = await outcome([wire], fast_path=True)
    assert fast == await outcome([wire], fast_path=False)
    if path == STREAM and not length:
        _, _, (responses, _) = fast
        assert responses[1].body == message(b"x") * before
