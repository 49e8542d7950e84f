"""The client's fast path does what h2 alone does, whatever the caller and the server do.

A script of calls and of the server's bytes runs on both kinds of connection.  They have to send the
same bytes, tell the calls the same, and leave h2 in the same state.
"""

import inspect
from collections.abc import Iterator

import hpack
import pytest

from tests.wire.hostile.peer import block, message, ping, raw, settings, window_update
from tests.wire.http2.client_differential import HEAD, OK, OTHER_BLOCKS, Script, outcome
from trioetcd.wire.http2.client_connection import STREAM_WINDOW, ClientConnection
from trioetcd.wire.http2.client_fast_path import FastClientConnection
from trioetcd.wire.http2.h2_adapter import H2Client, H2Endpoint

SEEDS = 2000


def edge_cases() -> Iterator[list[tuple]]:
    """Yield scripts that random steps seldom reach."""
    too_much = raw(1, 4, 1, block(HEAD)) + raw(0, 0, 1, bytes(STREAM_WINDOW // 64)) * 65
    yield [("receive", settings()), ("open", None, 0), ("receive", too_much)]
    yield [
        ("receive", settings()),
        ("open", None, 0),
        ("send", 1, 70_000, False),
        ("send", 1, 0, True),
        ("take",),
    ]

    def response(stream: int, trailers: bytes = b"\xbe") -> bytes:  # the table's newest entry
        return (
            raw(1, 4, stream, block(HEAD))
            + raw(0, 0, stream, message(b"x"))
            + raw(1, 5, stream, trailers)
        )

    # After these responses the fast path knows their headers; the next ones differ slightly.
    encode, early = hpack.Encoder().encode, block(OTHER_BLOCKS[2])
    alike = response(1, encode(OK)) + b"".join(map(response, (3, 5, 7)))
    nearly = [response(9, encode(OTHER_BLOCKS[4])) + response(11)]
    nearly += [response(9, early) + response(11, early), raw(1, 4, 9, block(HEAD)) + response(9)]
    for at in range(len(response(9))):
        changed = bytearray(response(9))
        changed[at] ^= 2
        nearly.append(bytes(changed))
    for rest in nearly:
        yield [("receive", settings()), *[("open", 10, 0)] * 6, ("receive", alike + rest)]


def scripts(seeds: int) -> Iterator[list[tuple]]:
    yield from edge_cases()
    for seed in range(seeds):
        yield list(Script(seed).steps())


@pytest.mark.parametrize("seeds", [20, pytest.param(SEEDS, marks=pytest.mark.slow)])
def test_the_fast_path_agrees_with_h2_alone(seeds: int):
    for number, steps in enumerate(scripts(seeds)):
        assert outcome(FastClientConnection, steps) == outcome(ClientConnection, steps), number


@pytest.mark.parametrize("kind", [ClientConnection, FastClientConnection])
def test_h2_sees_the_frames_of_ordinary_calls_only_without_the_fast_path(kind, monkeypatch):
    seen = []
    for name in ("receive_data", "send_headers", "send_data"):
        method = getattr(H2Client, name)
        monkeypatch.setattr(H2Client, name, lambda *a, m=method: seen.append(m.__name__) or m(*a))
    steps = [("receive", settings()), ("open", 10, 0), ("open", None, 0), ("send", 3, 10, True)]
    for stream in (1, 3):
        frames = [window_update(0, 10), ping(), raw(1, 4, stream, block(HEAD))]
        frames += [raw(0, 0, stream, message(b"answer")), raw(1, 5, stream, block(OK))]
        steps.append(("receive", b"".join(frames)))
    assert (1, b"answer", "None", None) in outcome(kind, steps)
    others = ["send_headers", "send_data"] * 2 + ["receive_data"] * 10
    assert seen[1:] == (others if kind is ClientConnection else [])


FAST = FastClientConnection
BUGS = [
    (FAST._send_request, "size > MAX_FRAME_BYTES", "False"),
    (FAST._send_request, "count <= self._initial_window", "True"),
    (FAST._send_request, "count <= h2.outbound_flow_control_window", "True"),
    (FAST._send_request, "h2.highest_outbound_stream_id = stream_id", ""),
    (FAST.send, "count > stream.window", "False"),
    (FAST.send, "stream.size", "False"),
    (FAST._adopt, "stream.charge(stream.bypassed)", "stream.charge(0)"),
    (FAST._adopt, "stream.ends = True", ""),
    (FAST._frame, "not self._h2.is_in_header_block", "True"),
    (FAST._read_usual, "first >= _TOO_LONG", "False"),
    (FAST._read_usual, "stream_id or flags", "stream_id"),
    (FAST._read_usual, "stream_id or flags", "flags"),
    (FAST._read_usual, "self._uncharged_bytes += ", ""),
    (FAST._read_control, "self._controls.spend()", ""),
    (FAST._read_part, "not flags", "True"),
    (FAST._read_part, "if informational or", "if"),
    (FAST._read_part, "self._decoder.put_back(block)", ""),
    (FAST._read_part, "self._end_stream", "self._forget"),
    (FAST._read_whole, "flags or owner != stream_id", "flags"),
    (FAST._read_whole, "flags != _LAST_HEADERS", "False"),
    (FAST._read_whole, " or head[1] or trailers[1]", ""),
    (H2Endpoint.take_data, " and machine.headers_received", ""),
    (H2Endpoint.take_data, "count > window.current_window_size", "False"),
    (H2Endpoint.take_window, "0 < increment", "0 <= increment"),
    (H2Client.take_headers, "return is_first", "return True"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("method", "right", "wrong"), BUGS)
def test_the_comparison_finds_a_planted_bug(method, right: str, wrong: str, monkeypatch):
    source, names = inspect.getsource(method), dict(method.__globals__)
    assert source.count(right) == 1
    exec(f"class Planted:\n{source.replace(right, wrong)}", names)
    monkeypatch.setattr(method, "__code__", getattr(names["Planted"], method.__name__).__code__)
    assert any(outcome(FAST, steps) != outcome(ClientConnection, steps) for steps in scripts(SEEDS))
