"""The meter tells a slow network from a frozen peer, by what TCP has acknowledged."""

import socket

import pytest
import trio

from trioetcd.wire.net.memory_network import memory_stream_pair
from trioetcd.wire.net.streams import UploadMeter
from trioetcd.wire.support.portability import os_sockets


@pytest.fixture
async def ends():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        near = await trio.open_tcp_stream(*listener.getsockname())
        async with near:
            with listener.accept()[0] as far:
                yield near, far


@pytest.mark.parametrize(
    ("samples", "has_advanced"),
    [
        pytest.param([(0, 900, 0), (100, 800, 0)], True, id="a queue that drains"),
        pytest.param([(0, 100, 900), (300, 100, 900)], True, id="more than the socket holds"),
        pytest.param([(0, 900, 0), (0, 900, 0)], False, id="a peer that is full or gone"),
        pytest.param([(0, 100, 0), (5000, 100, 0)], False, id="small calls to a frozen peer"),
    ],
)
async def test_only_a_queue_that_drains_slowly_counts(ends, monkeypatch, samples, has_advanced):
    meter, results = UploadMeter(ends[0]), []
    for now, (acknowledged, queued, unwritten) in enumerate(samples):
        monkeypatch.setattr(os_sockets, "acknowledged_bytes", lambda _, count=acknowledged: count)
        monkeypatch.setattr(os_sockets, "unacknowledged_bytes", lambda _, count=queued: count)
        results.append(meter.has_advanced(now, unwritten))
    assert results == [False, has_advanced]


async def test_the_system_counts_what_a_peer_has_not_taken(ends):
    near, far = ends
    far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    assert os_sockets.unacknowledged_bytes(near.socket) == 0
    written = await near.socket.send(bytes(1 << 22))
    assert 0 < os_sockets.unacknowledged_bytes(near.socket) <= written


async def test_streams_without_a_count_never_advance(ends):
    await ends[0].aclose()
    for stream in ends[0], memory_stream_pair()[0]:
        assert not UploadMeter(stream).has_advanced(0.0, 1000)
