"""The HTTP/2 fast paths of server and client against h2, and our HPACK decoder against hpack.

Each part of an input is a frame without its length, or an action such as "open a call". The two
paths are compared by the same `outcome` functions as in the differential tests.
"""

import gzip
import random
from collections.abc import Iterator

import hpack
import trio
import trio.testing

from tests.fuzz.inputs import Choice, join, split, take
from tests.wire.grpc.server import differential as server
from tests.wire.hostile import peer
from tests.wire.http2 import client_differential as client
from trioetcd.wire.http2 import headers
from trioetcd.wire.http2.client_connection import ClientConnection
from trioetcd.wire.http2.client_fast_path import FastClientConnection
from trioetcd.wire.http2.frames import PREFACE, frame_at

MODULES = [
    "trioetcd.wire.grpc.framing",
    "trioetcd.wire.grpc.metadata",
    "trioetcd.wire.grpc.server.fast_path",
    "trioetcd.wire.grpc.server.request_headers",
    "trioetcd.wire.grpc.server.server_protocol",
    "trioetcd.wire.http2.client_connection",
    "trioetcd.wire.http2.client_fast_path",
    "trioetcd.wire.http2.h2_adapter",
    "trioetcd.wire.http2.headers",
]
# The first byte of a part is one of these actions, or else the type of a frame.
RAW, DELIVER, OPEN, OPEN_STREAM, SEND, RESET, TAKE = ACTIONS = range(0xE0, 0xE7)
MAX_PARTS = 200
LIST_BYTES = 300  # so low that a short block can exceed it


def steps_of(data: bytes) -> Iterator[tuple]:
    """Translate an input into the steps of `client.outcome`."""
    received = b""
    for part in split(data)[:MAX_PARTS]:
        (action, number, other), _ = take(part, 3)
        if action == RAW:
            received += part[1:]
        elif action not in ACTIONS:
            header, payload = take(part, 6)
            received += len(payload).to_bytes(3) + header + payload
        else:
            cut = max(len(received) - number, 0) if action == DELIVER else len(received)
            if cut:
                yield "receive", received[:cut]
            received, size = received[cut:], client.SIZES[other % len(client.SIZES)]
            if action in (OPEN, OPEN_STREAM):
                yield "open", size if action == OPEN else None, 100 * number
            elif action == SEND:
                yield "send", number, size, other >= 0x80
            elif action != DELIVER:
                yield ("reset", number) if action == RESET else ("take",)
    yield "receive", received
    yield ("take",)


def check_server(data: bytes) -> None:
    chunks = [step[1] for step in steps_of(data) if step[0] == "receive"]
    chunks[0] = PREFACE + peer.settings() + chunks[0]

    async def compare() -> None:
        outcomes = []
        for fast_path in (True, False):
            trio._core._run._r.seed(0)  # the order in which Trio runs tasks
            outcomes.append(await server.outcome(chunks, fast_path=fast_path))
        assert outcomes[0] == outcomes[1], outcomes

    trio.run(compare, clock=trio.testing.MockClock(autojump_threshold=0))


def check_client(data: bytes) -> None:
    steps = [("receive", peer.settings()), *steps_of(data)]
    fast, alone = (client.outcome(kind, steps) for kind in (FastClientConnection, ClientConnection))
    assert fast == alone, (fast, alone)


def check_header_blocks(data: bytes) -> None:
    """A block with too many headers is only skimmed, and must still update the table."""
    ours, theirs = headers.BlockDecoder(LIST_BYTES), hpack.Decoder(max_header_list_size=1 << 40)
    for block in split(data):
        try:
            expected = tuple(theirs.decode(block, raw=True))
        except hpack.HPACKError:
            expected = None
        try:
            assert ours.decode(block) == expected
        except headers.TooManyHeaders:
            if expected is None:
                return
            size = sum(len(name) + len(value) + headers.FIELD_BYTES for name, value in expected)
            assert size + len(block) > LIST_BYTES  # a string counts in its encoded form
        except headers.BlockTooLong:
            return
        except headers.BadBlock as error:
            is_padded = str(error) == "integer is too long"  # RFC 7541 §5.1 allows such a limit
            if expected is None or is_padded:
                return
            raise
        assert ours.table.fields == [*headers.STATIC, *theirs.header_table.dynamic_entries]


check = Choice(check_server, check_client, check_header_blocks)


def parts_of(frames: bytes) -> Iterator[bytes]:
    at = 0
    while found := frame_at(frames, at):
        yield frames[at + 3 : found[-1]]
        at = found[-1]


def seeds() -> Iterator[bytes]:
    for path in (peer.ECHO, peer.HELD, peer.STREAM):
        block = hpack.Encoder().encode([(":method", "POST"), (":path", path), client.HEAD[1]])
        call = peer.raw(1, 4, 1, block) + peer.data(1, peer.message(b""))
        yield check.seed(check_server, join(parts_of(call)))
    for seed in range(30):
        generator = server.Generator(random.Random(seed), wildness=0.1)
        first, second = (b"".join(generator.frame() for _ in range(3)) for _ in range(2))
        parts = [*parts_of(first), bytes([DELIVER, seed]), *parts_of(second)]
        yield check.seed(check_server, join(parts))
    extra = (b"grpc-timeout", b"50m"), (b"grpc-encoding", b"gzip"), (b"a-bin", b"YQ")
    fields = tuple(peer.request_fields(peer.ECHO, *extra))
    compressed = b"\1" + peer.message(gzip.compress(b"x", mtime=0))[1:]
    call = peer.raw(1, 4, 1, headers.encode(fields)) + peer.data(1, compressed)
    yield check.seed(check_server, join(parts_of(call + peer.call(3))))

    beginning = peer.raw(1, 4, 1, headers.encode(client.HEAD)) + peer.raw(0, 0, 1, bytes(5))
    for action in (OPEN, OPEN_STREAM):
        yield check.seed(check_client, join([bytes([action, 0, 1]), *parts_of(beginning)]))
    for seed in range(20):
        script = client.Script(seed)
        script.newest, script.wildness = 7, 0
        actions = [(OPEN, 0, 1)] * 3 + [(OPEN_STREAM,), (SEND, 7, 13 * seed), (TAKE,)]
        frames = [frame for stream in (1, 3, 5, 7) for frame in script.response(stream)]
        frames.insert(seed, script.other_frame())
        parts = [*map(bytes, actions), *parts_of(b"".join(frames)), bytes([RESET, 7])]
        yield check.seed(check_client, join(parts))

    for encode in (headers.encode, headers.RequestEncoder(tuple).encode, hpack.Encoder().encode):
        yield check.seed(check_header_blocks, join(map(encode, (fields[:4], fields, fields[4:]))))
