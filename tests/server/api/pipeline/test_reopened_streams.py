"""A loop of Go's client ends with an error, which a client with other endpoints never gets."""

import pytest
import trio

from trioetcd.server.api.pipeline.reopened_streams import (
    KEEP_ALIVE,
    PAUSE_SECONDS,
    RETURN_SECONDS,
    SNAPSHOT,
    WATCH,
    ReopenedStreams,
)
from trioetcd.wire.errors import MemberDiffers, NoLeader, Status
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.net.network import Peer

PATIENCE = 3.0
REFUSAL = MemberDiffers()


class Stream:
    def __init__(
        self, path, message=b"request", *, agent=b"grpc-go/1.82", leader=True, timeout=None, port=1
    ):
        metadata = {"user-agent": (agent,), "hasleader": (b"true",) if leader else ()}
        self.context = Context(path, metadata, Peer(f"client:{port}"), timeout)
        self._message = message

    async def receive(self):
        if self._message is None:
            await trio.sleep_forever()
        return self._message


async def reopen(next_stream, pause=0.0):
    """The first error that is not the refusal, or None if there is none within a minute."""
    streams = ReopenedStreams(PATIENCE)
    with trio.move_on_after(60):
        while True:
            error = await streams.error_for(next_stream(), REFUSAL)
            if error is not REFUSAL:
                return error
            await trio.sleep(pause)
    return None


@pytest.mark.parametrize("pause", [0, 0.1])
async def test_a_watch_that_requires_a_leader_ends_after_the_patience(pause, autojump_clock):
    assert isinstance(await reopen(lambda: Stream(WATCH), pause), NoLeader)
    assert PATIENCE <= trio.current_time() < PATIENCE + RETURN_SECONDS


@pytest.mark.parametrize(("path", "limit"), [(KEEP_ALIVE, None), (SNAPSHOT, None), (SNAPSHOT, 600)])
async def test_a_renewal_or_snapshot_ends_with_the_cause(path, limit, autojump_clock):
    error = await reopen(lambda: Stream(path, timeout=limit))
    assert (error.status, error.text) == (Status.FAILED_PRECONDITION, REFUSAL.text)


@pytest.mark.parametrize(
    "stream", [Stream(WATCH, leader=False), Stream(KEEP_ALIVE, timeout=5), Stream(WATCH, None)]
)
async def test_other_loops_go_on_slowly(stream, autojump_clock):
    opened = []
    assert await reopen(lambda: opened.append(stream) or stream) is None
    assert len(opened) <= 60 / PAUSE_SECONDS + 3


@pytest.mark.parametrize(
    ("make", "pause"),
    [
        pytest.param(lambda number: Stream(WATCH, b"%d" % number), 0.05, id="other requests"),
        pytest.param(lambda number: Stream(WATCH, port=number), 0.05, id="other clients"),
        pytest.param(lambda number: Stream(KEEP_ALIVE), 2 * RETURN_SECONDS, id="regular renewals"),
        pytest.param(lambda number: Stream(WATCH, agent=b"trioetcd"), 0.05, id="not Go"),
    ],
)
async def test_streams_that_are_no_loop_are_refused_at_once(make, pause, autojump_clock):
    streams = ReopenedStreams(PATIENCE)
    for number in range(200):
        began = trio.current_time()
        assert await streams.error_for(make(number), REFUSAL) is REFUSAL
        assert trio.current_time() == began
        await trio.sleep(pause)
    assert len(streams._loops) <= RETURN_SECONDS / pause + 1
