"""Handlers that wait until their connection has room: each end of the connection wakes them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest
import trio
import trio.testing

from tests.wire.hostile.peer import EchoServer, RawPeer, attacked, call, rst, window_update
from trioetcd.wire.errors import ClientStalled
from trioetcd.wire.grpc.server.connection import LINGER_SECONDS
from trioetcd.wire.grpc.server.handlers import CHECK_SECONDS, STALL_SECONDS
from trioetcd.wire.grpc.server.service import UnaryCall
from trioetcd.wire.http2.limits import KeepAlive
from trioetcd.wire.net.streams import Sender

LARGE, HELD = "/test.Echo/Large", "/test.Echo/Held"
BODY = bytes(700_000)
WAITS = 7  # the stream of the call that finds no room


class Waiter:
    """Waits for room in a task that the connection does not cancel."""

    def __init__(self) -> None:
        self.server = EchoServer()
        self.server.registry.unary(LARGE, self._large)
        self.outcome: object = None
        self.at = 0.0

    async def _large(self, call: UnaryCall) -> bytes:
        return BODY

    async def wait(self) -> None:
        [held] = self.server.held.calls
        assert held.connection.is_backlogged
        try:
            await held.connection.wait_for_backlog()
            self.outcome = "room"
        except ClientStalled as stalled:
            self.outcome = stalled
        self.at = trio.current_time()


async def close(peer: RawPeer) -> None:
    await peer.stream.aclose()


async def half_close(peer: RawPeer) -> None:
    assert isinstance(peer.stream, trio.StapledStream)
    await peer.stream.send_eof()


async def reset_answers(peer: RawPeer) -> None:
    """The answers that keep the others waiting are not wanted."""
    await peer.send(rst(1), rst(3), rst(5))


async def open_windows(peer: RawPeer) -> None:
    await peer.send(window_update(0, 1 << 24), *(window_update(n, 1 << 24) for n in (1, 3, 5)))


async def break_a_rule(peer: RawPeer) -> None:
    await peer.send(window_update(0, 0))


@pytest.mark.parametrize("end", [close, half_close, reset_answers, open_windows, break_a_rule])
async def test_a_task_that_waits_for_the_backlog_wakes_at_once(
    end: Callable[[RawPeer], Awaitable[None]], autojump_clock
):
    waiter = Waiter()
    async with trio.open_nursery() as nursery, attacked(waiter.server) as peer:
        await full(peer, waiter, nursery)
        began = trio.current_time()
        await end(peer)
        await trio.sleep(CHECK_SECONDS / 2)
        assert waiter.outcome == "room"
        assert waiter.at - began <= LINGER_SECONDS  # for one that is sent away to read why


async def test_a_server_that_stops_wakes_tasks_that_wait_for_the_backlog(autojump_clock):
    waiter = Waiter()
    async with trio.open_nursery() as nursery:
        async with attacked(waiter.server) as peer:
            await full(peer, waiter, nursery)
        await trio.testing.wait_all_tasks_blocked()
        assert waiter.outcome == "room"


async def test_a_client_that_answers_pings_and_reads_nothing_is_stalled(autojump_clock):
    waiter = Waiter()
    patient = KeepAlive(min_time=0)
    async with (
        trio.open_nursery() as nursery,
        attacked(waiter.server, keep_alive=patient) as peer,
    ):
        await full(peer, waiter, nursery)
        began = trio.current_time()
        while waiter.outcome is None:
            await trio.sleep(CHECK_SECONDS - 1)
            await peer.settled()
        assert isinstance(waiter.outcome, ClientStalled)
        assert round(waiter.at - began) == STALL_SECONDS


async def full(peer: RawPeer, waiter: Waiter, nursery: trio.Nursery) -> None:
    """A connection with more to send than its client takes, and a task that waits for room."""
    await peer.hello((4, 1 << 20))
    for stream in (1, 3, 5):
        await peer.send(call(stream, path=LARGE))
    await peer.send(call(WAITS, path=HELD))
    await peer.settled()
    nursery.start_soon(waiter.wait)
    await trio.testing.wait_all_tasks_blocked()


async def test_a_socket_counts_what_its_peer_has_received():
    """Its buffers take megabytes at once, and `send_all` hears of nothing for long."""
    async with trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
        async with listener:
            peer = await trio.testing.open_stream_to_socket_listener(listener)
            ours = await listener.accept()
        async with peer, ours:
            sender = Sender(ours)
            nursery.start_soon(sender.send_all, bytes(64 << 20))
            await until_still(sender)
            for _ in range(3):
                before = sender.progress()
                left = 1 << 20
                while left > 0:
                    left -= len(await peer.receive_some(left))
                await until_still(sender)
                assert sender.progress() > before
            nursery.cancel_scope.cancel()


async def until_still(sender: Sender) -> None:
    with trio.fail_after(20):
        before = -1
        while (taken := sender.progress()) != before:
            before = taken
            await trio.sleep(0.2)


async def test_a_stream_without_a_count_is_sent_in_pieces():
    ours, theirs = trio.testing.lockstep_stream_pair()
    sender = Sender(ours)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sender.send_all, bytes(20_000))
        received = 0
        counts = set()
        while received < 20_000:
            received += len(await theirs.receive_some(1000))
            counts.add(sender.progress())
    assert len(counts) > 3
