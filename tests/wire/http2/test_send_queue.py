"""Who sends next, and how much, when not everything can be sent at once."""

import random
from collections import deque

import h2.config
import h2.connection
import pytest

from trioetcd.wire.http2.send_queue import Piece, SendQueue


class Flow:
    """An outflow whose window is a number."""

    def __init__(self, stream_id: int, window: int = 1 << 20) -> None:
        self.stream_id = stream_id
        self.pieces: deque[Piece] = deque()
        self.size = 0
        self.ends = False
        self.window = window
        self.begun = 0
        self.got = 0

    def charge(self, count: int) -> None:
        self.window -= count

    def begin(self, output: list[Piece]) -> None:
        self.begun += 1

    def sent(self, count: int, output: list[Piece]) -> None:
        self.got += count


@pytest.fixture
def connection() -> h2.connection.H2Connection:
    connection = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
    connection.outbound_flow_control_window = 1 << 20
    connection.max_outbound_frame_size = 100
    return connection


@pytest.fixture
def queue(connection: h2.connection.H2Connection) -> SendQueue:
    return SendQueue(connection)


def frames(output: list[Piece]) -> list[tuple[int, bytes]]:
    """(stream, data) of every DATA frame put out."""
    data, found = b"".join(output), []
    while data:
        end = 9 + int.from_bytes(data[:3], "big")
        found.append((int.from_bytes(data[5:9], "big"), data[9:end]))
        data = data[end:]
    return found


def test_streams_send_a_frame_each_in_turn(queue: SendQueue) -> None:
    for stream in (1, 3, 5):
        queue.add(Flow(stream), b"x" * 150)
    output: list[Piece] = []
    queue.pump(10_000, output)

    sizes = [(stream, len(data)) for stream, data in frames(output)]
    assert sizes == [(1, 100), (3, 100), (5, 100), (1, 50), (3, 50), (5, 50)]
    assert queue.size == len(queue) == 0


def test_small_pieces_share_a_frame_and_large_ones_are_cut(queue: SendQueue) -> None:
    flow = Flow(1)
    for piece in (b"ab", b"cd", b"e" * 250):
        queue.add(flow, piece)
    output: list[Piece] = []

    assert queue.pump(10_000, output) == 3
    assert [data for _, data in frames(output)] == [b"abcd" + b"e" * 96, b"e" * 100, b"e" * 54]


def test_a_burst_ends_soon_after_it_is_large_enough(queue: SendQueue) -> None:
    queue.add(Flow(1), b"x" * 1000)
    output: list[Piece] = []

    assert queue.pump(250, output) == 3
    assert queue.size == 700


def test_a_stream_whose_window_is_closed_lets_the_others_pass(queue: SendQueue) -> None:
    shut, other = Flow(1, window=30), Flow(3)
    queue.add(shut, b"x" * 100)
    queue.add(other, b"y" * 100)
    output: list[Piece] = []
    queue.pump(10_000, output)
    assert (shut.got, other.got) == (30, 100)
    assert not queue.ready
    assert len(queue) == 1

    shut.window = 1000
    queue.window_opened(1)
    queue.pump(10_000, output)
    assert shut.got == 100


def test_the_connections_window_stops_them_all(
    queue: SendQueue, connection: h2.connection.H2Connection
) -> None:
    connection.outbound_flow_control_window = 120
    flows = [Flow(1), Flow(3)]
    for flow in flows:
        queue.add(flow, b"x" * 100)
    queue.pump(10_000, [])

    assert [flow.got for flow in flows] == [100, 20]
    assert queue.size == 80
    assert connection.outbound_flow_control_window == 0


def test_what_is_dropped_is_not_sent(queue: SendQueue) -> None:
    queue.add(Flow(1), b"x" * 100)
    queue.add(Flow(3), b"y" * 100)

    assert queue.drop(1)
    assert not queue.drop(1)
    output: list[Piece] = []
    queue.pump(10_000, output)
    assert [stream for stream, _ in frames(output)] == [3]
    assert queue.size == 0


@pytest.mark.slow
def test_nothing_is_lost_or_reordered_whatever_the_windows_do(
    queue: SendQueue, connection: h2.connection.H2Connection
) -> None:
    for seed in range(50):
        rng = random.Random(seed)
        flows = {stream: Flow(stream, window=0) for stream in (1, 3, 5)}
        wanted = dict.fromkeys(flows, b"")
        output: list[Piece] = []
        connection.outbound_flow_control_window = 0
        for _ in range(200):
            stream = rng.choice(list(flows))
            if rng.random() < 0.3:
                piece = rng.randbytes(rng.randrange(300))
                wanted[stream] += piece
                queue.add(flows[stream], piece)
            elif rng.random() < 0.5:
                flows[stream].window += rng.randrange(200)
                queue.window_opened(stream)
            else:
                connection.outbound_flow_control_window += rng.randrange(200)
            queue.pump(rng.randrange(500), output)
            assert queue.size == sum(flow.size for flow in flows.values())
        for flow in flows.values():
            flow.window = 1 << 20
        queue.windows_changed()
        connection.outbound_flow_control_window = 1 << 20
        queue.pump(1 << 20, output)
        got = dict.fromkeys(flows, b"")
        for stream, data in frames(output):
            got[stream] += data
        assert got == wanted


def test_pieces_added_together_are_sent_like_single_ones(queue: SendQueue) -> None:
    pieces = [b"a" * 30, b"", b"b" * 250, b"c", b""]
    flows = Flow(1), Flow(3)
    for piece in pieces:
        queue.add(flows[0], piece)
    queue.add_all(flows[1], pieces, 281)
    assert flows[0].size == flows[1].size == 281
    assert queue.size == 2 * 281
    output: list[Piece] = []
    queue.pump(1000, output)
    sent = frames(output)
    for flow in flows:
        assert b"".join(data for stream, data in sent if stream == flow.stream_id) == (
            b"".join(pieces)
        )
    assert queue.size == len(queue) == 0


def test_a_small_response_waits_for_no_frame_as_large_as_the_client_allows(queue, connection):
    connection.max_outbound_frame_size = 1 << 22
    queue.add(Flow(1), bytes(1 << 19))
    output: list[Piece] = []
    queue.pump(1, output)
    queue.add(Flow(3), b"renewed")
    queue.pump(1, output)
    assert frames(output) == [(1, bytes(16_384)), (3, b"renewed")]
