"""The client's half of a connection: against h2 as the server, and against servers that err."""

import random
import struct
from collections.abc import Callable, Iterator
from typing import Any

import h2.config
import h2.connection
import h2.events
import h2.settings
import hpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wire.hostile.peer import block, raw, rst, window_update
from tests.wire.hostile.peer import settings as settings_frame
from trioetcd.wire.grpc.client import connection as channel_connection
from trioetcd.wire.http2.client_connection import (
    CONNECTION_WINDOW,
    CONTROL_FRAMES,
    STREAM_WINDOW,
    ClientConnection,
)
from trioetcd.wire.http2.client_stream import ClientStream
from trioetcd.wire.http2.frames import PREFACE, Code, ConnectionFault
from trioetcd.wire.http2.headers import Headers, RequestEncoder, encode

pytestmark = pytest.mark.usefixtures("either_path")

REQUEST = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/s/m"),
    (b":authority", b"h"),
    (b"te", b"trailers"),
]
FIELDS = tuple(REQUEST)
RESPONSE = block([(b":status", b"200"), (b"content-type", b"application/grpc")])
TRAILERS = block([(b"grpc-status", b"0")])
END_HEADERS, END_STREAM, PADDED, PRIORITY = 0x4, 0x1, 0x8, 0x20
DATA, HEADERS, CONTINUATION = 0, 1, 9


class Heard(ClientStream[Headers]):
    """Writes down what the connection tells it."""

    def __init__(self) -> None:
        super().__init__()
        self.heads: list[Headers] = []
        self.body = b""
        self.taken = 0
        self.is_ended = False
        self.code: int | None = None
        self.lost: tuple[str, bool] | None = None

    def head(self, head: Headers, ended: bool) -> None:
        self.heads.append(head)
        self.is_ended |= ended

    def data(self, data: bytes, taken: int, ended: bool) -> None:
        self.body += data
        self.taken += taken
        self.is_ended |= ended

    def was_reset(self, code: int) -> None:
        self.code = code

    def was_lost(self, why: str, maybe_sent: bool) -> None:
        self.lost = (why, maybe_sent)


def new_connection() -> ClientConnection[Headers]:
    """Return the kind of connection that `either_path` has chosen."""
    return channel_connection.FastClientConnection(lambda headers: headers)


def connection(*server_settings: tuple[int, int]) -> ClientConnection[Headers]:
    """Greeted by its server; what it says from here on is new."""
    made = new_connection()
    made.receive(settings_frame(*server_settings))
    made.take()
    return made


def opened(
    made: ClientConnection[Headers],
    body: bytes = b"",
    *,
    end: bool = True,
    fields: Headers = FIELDS,
    literals: bytes = b"",
) -> Heard:
    stream = Heard()
    made.open(stream, fields, literals, body if end else None)
    if body and not end:
        made.send(stream, body, end=False)
    return stream


def frames(made: ClientConnection[Headers]) -> list[tuple[int, int, int, bytes]]:
    return list(split_frames(made.take()))


def split_frames(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Type, flags, stream and payload of each frame."""
    while data:
        end = 9 + int.from_bytes(data[:3], "big")
        yield data[3], data[4], int.from_bytes(data[5:9], "big"), data[9:end]
        data = data[end:]


# -- With h2 as the server


class Server:
    """h2, which checks every frame of ours by the rules of RFC 9113."""

    def __init__(self, **changes: int) -> None:
        self.client = new_connection()
        self.h2 = h2.connection.H2Connection(
            h2.config.H2Configuration(client_side=False, header_encoding=None)
        )
        self.h2.initiate_connection()
        if changes:
            codes = {getattr(h2.settings.SettingCodes, name): n for name, n in changes.items()}
            self.h2.update_settings(codes)
        self.requests: dict[int, bytes] = {}
        self.headers: dict[int, list[Any]] = {}
        self.ended: set[int] = set()
        self.events: list[h2.events.Event] = []
        self.pump()

    def pump(self, *, piece: int = 1 << 20, acknowledge: bool = True) -> None:
        """Carry bytes both ways until neither side has any left."""
        while True:
            said, told = self.client.take(), self.h2.data_to_send()
            if not said and not told:
                return
            for at in range(0, len(said), piece):
                for event in self.h2.receive_data(said[at : at + piece]):
                    self._note(event, acknowledge)
            for at in range(0, len(told), piece):
                self.client.receive(told[at : at + piece])

    def _note(self, event: h2.events.Event, acknowledge: bool) -> None:
        self.events.append(event)
        match event:
            case h2.events.RequestReceived():
                self.requests[event.stream_id] = b""
                self.headers[event.stream_id] = event.headers
            case h2.events.DataReceived():
                self.requests[event.stream_id] += event.data
                if acknowledge:
                    self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            case h2.events.StreamEnded():
                self.ended.add(event.stream_id)

    def answer(self, stream_id: int, body: bytes) -> None:
        self.h2.send_headers(
            stream_id, [(b":status", b"200"), (b"content-type", b"application/grpc")]
        )
        at = 0
        while at < len(body):
            window = self.h2.local_flow_control_window(stream_id)
            size = min(window, self.h2.max_outbound_frame_size, len(body) - at)
            assert size > 0, "the client has given no window back"
            self.h2.send_data(stream_id, body[at : at + size])
            at += size
            self.pump()
        self.h2.send_headers(stream_id, [(b"grpc-status", b"0")], end_stream=True)
        self.pump()


@pytest.mark.parametrize("piece", [1, 7, 1 << 20])
def test_a_round_trip_works_in_pieces_of_any_size(piece: int):
    server = Server()
    stream = opened(server.client, b"request")
    server.pump(piece=piece)
    assert server.headers[1] == REQUEST
    assert server.requests == {1: b"request"}
    assert server.ended == {1}
    server.h2.send_headers(1, [(b":status", b"200"), (b"x", b"y" * 100)])
    server.h2.send_data(1, b"answer")
    server.h2.send_headers(1, [(b"grpc-status", b"0")], end_stream=True)
    server.pump(piece=piece)
    assert stream.heads == [((b":status", b"200"), (b"x", b"y" * 100)), ((b"grpc-status", b"0"),)]
    assert stream.body == b"answer"
    assert stream.is_ended
    assert server.client.streams == {}


@pytest.mark.slow
def test_thousands_of_streams_share_a_connection():
    server = Server(MAX_CONCURRENT_STREAMS=2000)
    streams = [opened(server.client, b"%d" % n) for n in range(2000)]
    server.pump()
    for stream in random.Random(1).sample(streams, len(streams)):
        server.answer(stream.stream_id, b"answer to " + server.requests[stream.stream_id])
    assert all(stream.is_ended for stream in streams)
    assert [stream.body for stream in streams] == [b"answer to %d" % n for n in range(2000)]


@pytest.mark.slow
def test_a_large_answer_is_received_as_windows_are_given_back():
    server = Server()
    stream = opened(server.client)
    received = 0

    def data(data: bytes, taken: int, ended: bool) -> None:
        nonlocal received
        received += len(data)
        server.client.give_back(stream, taken)

    stream.data = data  # type: ignore[method-assign]
    server.pump()
    body = bytes(2 * CONNECTION_WINDOW)
    server.answer(1, body)
    assert received == len(body)


def test_an_unread_response_blocks_only_its_own_stream():
    server = Server()
    opened(server.client)
    server.pump()
    server.h2.send_headers(1, [(b":status", b"200")])
    while (window := server.h2.local_flow_control_window(1)) > 0:
        server.h2.send_data(1, bytes(min(window, 16384)))
        server.pump()
    assert server.h2.outbound_flow_control_window > CONNECTION_WINDOW // 2
    other = opened(server.client)
    server.pump()
    server.answer(3, b"not held up")
    assert other.body == b"not held up"


@pytest.mark.slow
@pytest.mark.parametrize("initial_window", [0, 1, 100, 65535])
def test_a_large_request_follows_the_windows(initial_window: int):
    server = Server(INITIAL_WINDOW_SIZE=initial_window)
    body = random.Random(2).randbytes(300_000 if initial_window != 1 else 300)
    opened(server.client, body)
    server.pump()
    if not initial_window:
        assert server.requests == {1: b""}
        server.h2.increment_flow_control_window(1 << 20, 1)
        server.pump()
    assert server.requests == {1: body}
    assert server.ended == {1}


def test_requests_that_wait_for_windows_take_turns():
    server = Server(INITIAL_WINDOW_SIZE=1 << 20)
    for _ in range(2):
        opened(server.client, bytes(60_000))
    server.pump(acknowledge=False)  # 65535 bytes of the connection's window
    sizes = [len(body) for body in server.requests.values()]
    assert sum(sizes) == 65535
    server.h2.increment_flow_control_window(20_000)
    server.pump(acknowledge=False)
    assert all(len(body) > size for size, body in zip(sizes[1:], [server.requests[3]], strict=True))
    server.h2.increment_flow_control_window(1 << 20)
    server.pump(acknowledge=False)
    assert [len(body) for body in server.requests.values()] == [60_000, 60_000]
    assert server.ended == {1, 3}


def test_large_requests_go_out_one_after_the_other_and_short_ones_before_them():
    """So the server has few that are incomplete."""
    server = Server()
    sizes = [300_000, 300_000, 300_000, 10]
    for size in sizes:
        server.client.open(Heard(), FIELDS, b"", bytes(size))
    server.pump(acknowledge=False)
    for stream in range(1, 8, 2):
        if stream not in server.ended:
            server.h2.increment_flow_control_window(400_000, stream)
    server.h2.increment_flow_control_window(300_000)
    server.pump(acknowledge=False)

    begun = [stream for stream, body in server.requests.items() if body]
    assert server.ended == {1, 7}
    assert begun == [1, 3, 7]


def test_adding_a_blocked_stream_does_not_scan_the_others():
    looks = 0

    class Counting(Heard):
        @property
        def window(self) -> int:
            nonlocal looks
            looks += 1
            return super().window

    made = connection()
    for _ in range(3000):
        stream = Counting()
        made.open(stream, FIELDS, b"", None)
        made.send(stream, bytes(100), end=False)
    assert looks < 5 * 3000
    made.take()
    looks = 0
    made.receive(window_update(0, 1000))
    assert sum(len(payload) for kind, _, _, payload in frames(made) if kind == DATA) == 1000
    assert looks < 100


def test_a_changed_initial_window_moves_open_streams():
    server = Server(INITIAL_WINDOW_SIZE=0)
    opened(server.client, b"x" * 10)
    server.pump()
    server.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 4})
    server.pump(acknowledge=False)
    assert server.requests == {1: b"xxxx"}
    server.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 2})  # now -2
    server.pump(acknowledge=False)
    server.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 10})
    server.pump(acknowledge=False)
    assert server.requests == {1: b"x" * 10}


def test_a_streams_messages_and_end_may_come_later():
    server = Server()
    stream = opened(server.client, end=False)
    server.pump()
    assert server.ended == set()
    for message in b"one", b"two":
        server.client.send(stream, message, end=False)
        server.pump()
    server.client.send(stream, b"", end=True)
    server.pump()
    assert server.requests == {1: b"onetwo"}
    assert server.ended == {1}


@pytest.mark.slow
def test_a_block_larger_than_a_frame_is_continued():
    server = Server(MAX_HEADER_LIST_SIZE=1 << 20)
    long = [*REQUEST, (b"token", b"t" * 40_000)]
    opened(server.client, b"body", fields=tuple(long))
    server.pump()
    assert server.headers[1] == long
    assert server.requests == {1: b"body"}


def test_frames_stay_small_whatever_the_server_allows():
    server = Server(MAX_FRAME_SIZE=1 << 20, INITIAL_WINDOW_SIZE=1 << 20)
    server.h2.increment_flow_control_window(1 << 20)
    server.pump()
    opened(server.client, bytes(100_000))
    server.pump()
    sizes = [len(one.data) for one in server.events if isinstance(one, h2.events.DataReceived)]
    assert sizes == [16_384] * 6 + [1696]


@pytest.mark.parametrize("size", [0, 100, 4096, 1 << 16])
def test_a_server_may_change_its_header_table_at_any_time(size: int):
    server = Server()
    opened(server.client)
    server.pump()
    server.h2.update_settings({h2.settings.SettingCodes.HEADER_TABLE_SIZE: size})
    server.pump()
    opened(server.client)
    opened(server.client, literals=encode([(b"grpc-timeout", b"5S")]))
    opened(server.client)
    server.pump()
    timed = [*REQUEST, (b"grpc-timeout", b"5S")]
    assert server.headers == {1: REQUEST, 3: REQUEST, 5: timed, 7: REQUEST}


@pytest.mark.parametrize(
    ("sizes", "updates"), [((0, 0), b"\x20"), ((20, 0), b"\x20"), ((9, 0, 20), b"\x20\x34")]
)
def test_the_next_block_announces_the_smallest_table_size_and_the_last(sizes, updates: bytes):
    made = connection()
    made.receive(b"".join(settings_frame((1, size)) for size in sizes))
    made.take()
    opened(made)
    assert frames(made)[0][3].startswith(updates + b"\x83")  # :method POST


def test_a_request_that_has_begun_continues_before_those_that_have_not():
    made = connection((4, 40_000))
    for _ in range(3):
        opened(made, bytes(50_000))
    made.take()
    made.receive(window_update(1, 10_000) + window_update(0, 20_000))
    assert [(stream, len(data)) for _, _, stream, data in frames(made)] == [
        (1, 10_000),
        (3, 10_000),
    ]


@pytest.mark.slow
def test_responses_to_any_number_of_cancelled_calls_are_ignored():
    made = connection()
    for _ in range(2000):
        made.reset(opened(made, b"x"))
    made.take()
    made.receive(raw(HEADERS, END_HEADERS, 1, RESPONSE) + raw(DATA, 0, 1, b"x") + rst(1))
    assert made.take() == b""


def test_repeated_fields_are_indexed():
    made = connection()
    opened(made)
    opened(made)
    [first, _, second, _] = frames(made)
    assert len(first[3]) > len(REQUEST)
    assert len(second[3]) == len(REQUEST)


@pytest.mark.slow
def test_blocks_decode_correctly_despite_table_evictions():
    """More fields than the table holds, and lists that come back after others."""
    rng = random.Random(1)
    encoder, decoder = RequestEncoder(tuple), hpack.Decoder()
    lists = [
        tuple((b"field-%d" % rng.randrange(80), bytes(90)) for _ in range(count))
        for count in range(1, 40)
    ]
    for _ in range(2000):
        if rng.random() < 0.01:
            encoder.resize(rng.choice((0, 300, 4096, 9999)))
        fields = rng.choice(lists[: rng.choice((3, 39))])
        assert tuple(decoder.decode(encoder.encode(fields), raw=True)) == fields


def test_a_cancelled_stream_is_reset_once_and_its_rest_ignored():
    server = Server()
    stream = opened(server.client, b"request")
    server.pump()
    server.h2.send_headers(1, [(b":status", b"200"), (b"new", b"entry in the table")])
    server.client.reset(stream)
    server.client.reset(stream)
    server.h2.send_data(1, bytes(1000))
    server.pump()
    resets = [one for one in server.events if isinstance(one, h2.events.StreamReset)]
    assert [(one.stream_id, one.error_code) for one in resets] == [(1, Code.CANCEL)]
    assert stream.heads == []
    assert server.client.streams == {}
    # What came for it changed the header table all the same.
    other = opened(server.client)
    server.pump()
    server.h2.send_headers(3, [(b":status", b"200"), (b"new", b"entry in the table")])
    server.pump()
    assert other.heads == [((b":status", b"200"), (b"new", b"entry in the table"))]


@pytest.mark.slow
def test_data_for_a_closed_stream_does_not_shrink_the_connections_window():
    server = Server()
    for _ in range(40):
        stream = opened(server.client)
        server.pump()
        server.client.reset(stream)
        sent = server.h2.streams[stream.stream_id]
        server.h2.send_headers(stream.stream_id, [(b":status", b"200")])
        for _ in range(60):
            server.h2.send_data(stream.stream_id, bytes(16384))
        del sent
        server.pump()
    assert server.h2.outbound_flow_control_window > CONNECTION_WINDOW // 2


def test_an_answer_before_the_request_is_over_stops_the_request():
    server = Server(INITIAL_WINDOW_SIZE=10)
    stream = opened(server.client, bytes(100))
    server.pump(acknowledge=False)
    server.h2.send_headers(1, [(b":status", b"200"), (b"grpc-status", b"8")], end_stream=True)
    server.pump(acknowledge=False)
    assert stream.is_ended
    resets = [one for one in server.events if isinstance(one, h2.events.StreamReset)]
    assert [one.error_code for one in resets] == [Code.NO_ERROR]
    assert server.client.take() == b""


def test_pings_are_answered_and_counted():
    server = Server()
    server.h2.ping(b"12345678")
    server.client.ping(b"87654321")
    server.pump()
    acks = [one for one in server.events if isinstance(one, h2.events.PingAckReceived)]
    assert [one.ping_data for one in acks] == [b"12345678"]
    assert server.client.pongs == 1


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.data())
def test_whatever_the_sizes_h2_finds_no_fault_and_every_byte_arrives(data: st.DataObject):
    """Requests of any size, windows of any size, changed at any time, streams cancelled."""
    server = Server(
        INITIAL_WINDOW_SIZE=data.draw(st.one_of(st.just(0), st.integers(1000, 40_000))),
        MAX_FRAME_SIZE=data.draw(st.integers(16_384, 40_000)),
    )
    expected: dict[int, bytes] = {}
    alive: list[Heard] = []
    for step in data.draw(
        st.lists(st.sampled_from(["open", "cancel", "window", "initial"]), max_size=12)
    ):
        if step == "open":
            body = bytes([len(expected)]) * data.draw(st.integers(0, 30_000))
            stream = opened(server.client, body)
            expected[stream.stream_id] = body
            alive.append(stream)
        elif step == "cancel" and alive:
            stream = alive.pop(data.draw(st.integers(0, len(alive) - 1)))
            server.client.reset(stream)
            del expected[stream.stream_id]
        elif step == "window":
            server.h2.increment_flow_control_window(data.draw(st.integers(1, 50_000)))
        else:
            size = data.draw(st.one_of(st.just(0), st.integers(1000, 40_000)))
            server.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: size})
        server.pump(piece=data.draw(st.integers(100, 50_000)))
    server.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 1 << 20})
    server.h2.increment_flow_control_window(1 << 24)
    server.pump()
    assert {one: server.requests[one] for one in expected} == expected
    assert server.ended >= set(expected)


# -- Frames as only other servers send them


def test_padding_and_priority_are_removed_and_counted():
    made = connection()
    stream = opened(made)
    padded = b"\x03" + RESPONSE + bytes(3)
    made.receive(raw(HEADERS, END_HEADERS | PADDED, 1, padded))
    made.receive(raw(DATA, PADDED, 1, b"\x02" + b"data" + bytes(2)))
    made.receive(raw(HEADERS, END_HEADERS | END_STREAM | PRIORITY, 1, bytes(5) + TRAILERS))
    assert stream.body == b"data"
    assert stream.taken == 7
    assert stream.heads[1] == ((b"grpc-status", b"0"),)
    assert stream.is_ended


def test_a_header_block_may_come_in_many_frames():
    made = connection()
    stream = opened(made)
    made.receive(raw(HEADERS, END_STREAM, 1, RESPONSE[:3]))
    made.receive(raw(CONTINUATION, 0, 1, RESPONSE[3:9]))
    assert stream.heads == []
    made.receive(raw(CONTINUATION, END_HEADERS, 1, RESPONSE[9:]))
    assert stream.heads[0][0] == (b":status", b"200")
    assert stream.is_ended


def test_frames_of_unknown_type_and_settings_of_unknown_name_are_ignored():
    made = connection((0xABC, 7))
    stream = opened(made)
    made.receive(raw(0xEE, 0xFF, 1, b"?") + raw(0xEE, 0, 0, b"") + raw(2, 0, 1, bytes(5)))
    made.receive(raw(HEADERS, END_HEADERS, 1 | 1 << 31, RESPONSE))  # the reserved bit
    assert stream.heads[0][0] == (b":status", b"200")


def test_a_stream_reset_by_the_server_gets_the_error_code():
    made = connection((4, 2))
    stream = opened(made, b"request")
    made.take()
    made.receive(rst(1, Code.REFUSED_STREAM))
    assert stream.code == Code.REFUSED_STREAM
    assert made.streams == {}
    made.receive(window_update(1, 100))  # too late
    assert made.take() == b""


@pytest.mark.parametrize(
    ("increment", "code"),
    [(0, Code.PROTOCOL_ERROR), (0x7FFFFFFF, Code.FLOW_CONTROL_ERROR)],
)
def test_a_wrong_window_of_a_stream_ends_that_stream(increment: int, code: Code):
    made = connection()
    stream = opened(made, b"x", end=False)
    made.take()
    made.receive(window_update(1, increment))
    assert stream.code == code
    assert frames(made) == [(3, 0, 1, code.to_bytes(4, "big"))]


@pytest.mark.parametrize(
    ("said", "code"),
    [
        (raw(4, 0, 1), Code.PROTOCOL_ERROR),
        (raw(4, 0, 0, bytes(5)), Code.FRAME_SIZE_ERROR),
        (raw(4, 1, 0, bytes(6)), Code.PROTOCOL_ERROR),
        (settings_frame((2, 1)), Code.PROTOCOL_ERROR),
        (settings_frame((4, 1 << 31)), Code.FLOW_CONTROL_ERROR),
        (settings_frame((5, 16383)), Code.PROTOCOL_ERROR),
        (settings_frame((5, 1 << 24)), Code.PROTOCOL_ERROR),
        (raw(6, 0, 1, bytes(8)), Code.PROTOCOL_ERROR),
        (raw(6, 0, 0, bytes(7)), Code.FRAME_SIZE_ERROR),
        (raw(7, 0, 1, bytes(8)), Code.PROTOCOL_ERROR),
        (raw(7, 0, 0, bytes(7)), Code.FRAME_SIZE_ERROR),
        (raw(8, 0, 0, bytes(3)), Code.FRAME_SIZE_ERROR),
        (window_update(0, 0), Code.PROTOCOL_ERROR),
        (window_update(0, 0x7FFFFFFF), Code.FLOW_CONTROL_ERROR),
        (window_update(5, 1), Code.PROTOCOL_ERROR),
        (window_update(2, 1), Code.PROTOCOL_ERROR),
        (raw(3, 0, 1, bytes(3)), Code.FRAME_SIZE_ERROR),
        (rst(0), Code.PROTOCOL_ERROR),
        (rst(5), Code.PROTOCOL_ERROR),
        (raw(2, 0, 1, bytes(4)), Code.FRAME_SIZE_ERROR),
        (raw(5, 4, 1, bytes(4)), Code.PROTOCOL_ERROR),
        (raw(CONTINUATION, 4, 1), Code.PROTOCOL_ERROR),
        (raw(DATA, 0, 0, b"x"), Code.PROTOCOL_ERROR),
        (raw(DATA, 0, 5, b"x"), Code.PROTOCOL_ERROR),
        (raw(DATA, PADDED, 1), Code.FRAME_SIZE_ERROR),
        (raw(DATA, PADDED, 1, b"\x05abc"), Code.PROTOCOL_ERROR),
        (raw(HEADERS, END_HEADERS, 0, RESPONSE), Code.PROTOCOL_ERROR),
        (raw(HEADERS, END_HEADERS, 2, RESPONSE), Code.PROTOCOL_ERROR),
        (raw(HEADERS, END_HEADERS, 5, RESPONSE), Code.PROTOCOL_ERROR),
        (raw(HEADERS, END_HEADERS, 1, b"\xff\xff\xff"), Code.COMPRESSION_ERROR),
        (raw(HEADERS, 0, 1, RESPONSE) + raw(6, 0, 0, bytes(8)), Code.PROTOCOL_ERROR),
        (raw(HEADERS, 0, 1, RESPONSE) + raw(DATA, 0, 1), Code.PROTOCOL_ERROR),
        (raw(HEADERS, 0, 1) + raw(CONTINUATION, 0, 3), Code.PROTOCOL_ERROR),
        (raw(HEADERS, 0, 1) + raw(CONTINUATION, 0, 1) * 100, Code.PROTOCOL_ERROR),
        (raw(DATA, 0, 1, b"", size=16385), Code.FRAME_SIZE_ERROR),
    ],
)
def test_a_server_that_violates_the_protocol_gets_the_error_code(said: bytes, code: Code):
    made = connection()
    opened(made)
    made.take()
    with pytest.raises(ConnectionFault) as fault:
        made.receive(said)
    assert fault.value.code == code
    made.fail(fault.value)
    goaway = frames(made)[-1]
    assert goaway[0] == 7
    assert int.from_bytes(goaway[3][4:8], "big") == code


def test_the_first_frame_must_be_settings():
    made = new_connection()
    with pytest.raises(ConnectionFault):
        made.receive(raw(6, 0, 0, bytes(8)))


def test_an_http_1_server_is_named_in_the_error():
    made = new_connection()
    with pytest.raises(ConnectionFault, match="it speaks HTTP/1, not gRPC"):
        made.receive(b"HTTP/1.1 400 Bad Request\r\n\r\n")


def test_more_data_than_the_window_allows_resets_the_stream():
    made = connection()
    stream = opened(made)
    made.receive(raw(HEADERS, END_HEADERS, 1, RESPONSE))
    full = raw(DATA, 0, 1, bytes(16384))
    for _ in range(STREAM_WINDOW // 16384):
        made.receive(full)
    made.receive(raw(DATA, 0, 1, b"x"))
    assert (len(stream.body), stream.code) == (STREAM_WINDOW, Code.FLOW_CONTROL_ERROR)
    assert made.take().endswith(rst(1, Code.FLOW_CONTROL_ERROR))


@pytest.mark.slow
@pytest.mark.parametrize("flood", [raw(6, 0, 0, bytes(8)), settings_frame()])
def test_a_server_that_pings_and_does_not_read_is_given_up(flood: bytes):
    made = connection()
    for _ in range(2):  # as long as it reads, it may
        for _ in range(CONTROL_FRAMES):
            made.receive(flood)
        made.take()
    for _ in range(CONTROL_FRAMES):
        made.receive(flood)
    with pytest.raises(ConnectionFault):
        made.receive(flood)


def test_a_header_bomb_is_refused():
    encoder = hpack.Encoder()
    big = encoder.encode([(b"x", b"y" * 3000)])
    made = connection()
    opened(made)
    made.receive(raw(HEADERS, END_HEADERS, 1, RESPONSE + big))
    again = encoder.encode([(b"x", b"y" * 3000)])
    with pytest.raises(ConnectionFault):
        made.receive(raw(HEADERS, END_HEADERS, 1, again * 1000))


# -- What may have been sent


def test_a_stream_is_maybe_sent_from_the_moment_its_bytes_are_taken():
    made = connection()
    first = opened(made)
    assert not made.maybe_sent(first)
    made.take()
    second = opened(made)
    made.lose("gone")
    assert first.lost == ("gone", True)
    assert second.lost == ("gone", False)
    assert made.take() == b"", "it is sent elsewhere"
    assert made.streams == {}


def test_streams_after_the_last_that_a_goaway_names_count_as_unsent():
    made = connection()
    first, second = opened(made), opened(made)
    made.take()
    assert made.is_accepting
    made.receive(raw(7, 0, 0, (1).to_bytes(4, "big") + bytes(4) + b"bye"))
    assert first.lost is None
    assert second.lost is not None
    assert not second.lost[1]
    assert not made.is_accepting
    assert not made.has_capacity()
    assert made.goaway is not None
    assert made.goaway.text == "bye"
    made.receive(raw(HEADERS, END_HEADERS | END_STREAM, 1, TRAILERS))
    assert first.is_ended


def test_a_graceful_goaway_names_the_last_stream_later():
    made = connection()
    first, second = opened(made), opened(made)
    made.take()
    made.receive(raw(7, 0, 0, (0x7FFFFFFF).to_bytes(4, "big") + bytes(4)))
    assert second.lost is None
    made.receive(raw(7, 0, 0, (1).to_bytes(4, "big") + bytes(4)))
    assert first.lost is None
    assert second.lost is not None
    with pytest.raises(ConnectionFault):
        made.receive(raw(7, 0, 0, (3).to_bytes(4, "big") + bytes(4)))


def test_the_servers_stream_limit_is_obeyed():
    made = connection((3, 2))
    first = opened(made)
    assert made.free_streams == 1
    opened(made)
    assert not made.has_capacity()
    assert made.is_accepting
    made.reset(first)
    assert made.has_capacity()
    made.receive(settings_frame((3, 0)))
    assert made.free_streams == 0


def test_the_clients_settings_forbid_pushes():
    made = new_connection()
    said = made.take()
    assert said.startswith(PREFACE)
    [first, update] = split_frames(said[len(PREFACE) :])
    assert first[0] == 4
    assert (2, 0) in struct.iter_unpack(">HI", first[3])
    assert update[:3] == (8, 0, 0)


# -- Anything at all


def frames_of(rng: random.Random) -> Iterator[bytes]:
    """Frames that are nearly right."""
    makers: list[Callable[[], bytes]] = [
        lambda: raw(HEADERS, rng.choice([4, 5, 0, 1, 12, 0x24]), rng.choice([1, 3, 5]), RESPONSE),
        lambda: raw(HEADERS, 5, rng.choice([1, 3]), TRAILERS),
        lambda: raw(DATA, rng.choice([0, 1, 8]), rng.choice([1, 3, 7]), rng.randbytes(40)),
        lambda: rst(rng.choice([0, 1, 3, 9]), rng.randrange(20)),
        lambda: window_update(rng.choice([0, 1, 3]), rng.randrange(1 << 31)),
        lambda: settings_frame((rng.randrange(8), rng.randrange(1 << 32))),
        lambda: raw(6, rng.randrange(2), 0, bytes(8)),
        lambda: raw(7, 0, 0, rng.randrange(9).to_bytes(4, "big") + bytes(4)),
        lambda: raw(rng.randrange(12), rng.randrange(256), rng.randrange(6), rng.randbytes(9)),
        lambda: rng.randbytes(rng.randrange(30)),
    ]
    while True:
        yield rng.choice(makers)()


def test_any_bytes_cause_a_connection_fault_at_worst():
    for seed in range(300):
        receive_any_bytes(random.Random(seed))


def receive_any_bytes(rng: random.Random) -> None:
    made = connection()
    streams = [opened(made, bytes(rng.randrange(100_000)), end=rng.random() < 0.8)]
    try:
        for said, _ in zip(frames_of(rng), range(60), strict=False):
            made.receive(said)
            if rng.random() < 0.2 and made.has_capacity():
                streams.append(opened(made))
            if rng.random() < 0.1:
                made.reset(rng.choice(streams))
            made.take()
    except ConnectionFault as fault:
        made.fail(fault)
    made.lose("over")
    for stream in streams:
        assert stream.stream_id not in made.streams


def test_no_field_is_logged(caplog):
    """Nor is anything else: h2 and hpack log the blocks that they are given, with their tokens."""
    caplog.set_level(1)
    client = Server().client
    caplog.clear()  # of the test's own use of h2
    client.receive(settings_frame((h2.settings.SettingCodes.HEADER_TABLE_SIZE, 100)))
    stream = opened(client)
    assert caplog.records == []
    with_huffman = hpack.Encoder().encode([(b":status", b"200"), (b"token", b"{rare}" * 20)])
    caplog.clear()
    client.receive(raw(HEADERS, END_HEADERS, 1, with_huffman))
    assert (stream.heads[0][1][1], caplog.records) == (b"{rare}" * 20, [])
