"""Many sockets of one port: idle ones that get input at once, and busy ones."""

from __future__ import annotations

import os
import socket
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
import trio
import trio.testing

from trioetcd.wire.port.reader import WOKEN, ReadySockets
from trioetcd.wire.sole_source import SOLE_AFTER

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="there is no epoll")


class Pass(trio.abc.Instrument):
    """The number of the loop's present pass."""

    number = 0

    def before_io_wait(self, timeout: float) -> None:
        self.number += 1


@contextmanager
def pairs(count: int) -> Iterator[list[tuple[trio.socket.SocketType, socket.socket]]]:
    with ExitStack() as stack:
        found = []
        for _ in range(count):
            ours, theirs = map(stack.enter_context, socket.socketpair())
            found.append((trio.socket.from_stdlib_socket(ours), theirs))
        yield found


async def test_few_are_woken_in_one_pass_and_in_the_end_all():
    idle, now, woken = ReadySockets(), Pass(), Counter()

    async def wait(ours: trio.socket.SocketType) -> None:
        await idle.wait_readable(ours)
        assert os.read(ours.fileno(), 10) == b"input"
        woken[now.number] += 1

    with pairs(3 * WOKEN) as connected:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(idle.run)
            async with trio.open_nursery() as waiting:
                await trio.testing.wait_all_tasks_blocked()
                for ours, _ in connected:
                    waiting.start_soon(wait, ours)
                await trio.testing.wait_all_tasks_blocked()
                trio.lowlevel.add_instrument(now)
                for _, theirs in connected:
                    theirs.send(b"input")
            trio.lowlevel.remove_instrument(now)
            nursery.cancel_scope.cancel()
    assert sum(woken.values()) == 3 * WOKEN
    assert max(woken.values()) == WOKEN


async def test_a_cancelled_wait_can_be_repeated():
    idle = ReadySockets()
    with pairs(1) as [(ours, theirs)]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(idle.run)
            await trio.testing.wait_all_tasks_blocked()
            with trio.move_on_after(0) as scope:
                await idle.wait_readable(ours)
            assert scope.cancelled_caught
            theirs.send(b"input")
            await idle.wait_readable(ours)
            nursery.cancel_scope.cancel()


async def test_at_the_end_all_are_woken_and_trio_waits():
    idle = ReadySockets()
    with pairs(1) as [(ours, theirs)]:
        async with trio.open_nursery() as nursery, trio.open_nursery() as running:
            running.start_soon(idle.run)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(idle.wait_readable, ours)
            await trio.testing.wait_all_tasks_blocked()
            running.cancel_scope.cancel()
        theirs.send(b"input")
        await idle.wait_readable(ours)


class Busy:
    """Connections whose input `ReadySockets` hands over, beside their tasks."""

    def __init__(self, connected, nursery: trio.Nursery) -> None:
        self.sockets = ReadySockets()
        self.theirs = [theirs for _, theirs in connected]
        self.got = [b""] * len(connected)
        self.ended = Counter()
        self.wakes = Counter()  # how often a task had to go on
        self.handlers = set()  # the tasks that have handled input
        self.nursery = nursery
        self.running = trio.CancelScope()
        self.streams = [trio.SocketStream(ours) for ours, _ in connected]

    async def begin(self) -> None:
        self.nursery.start_soon(self._run)
        await trio.testing.wait_all_tasks_blocked()
        for number, stream in enumerate(self.streams):
            self.nursery.start_soon(self._read, number, stream)
        await trio.testing.wait_all_tasks_blocked()

    async def _run(self) -> None:
        with self.running:
            await self.sockets.run()

    async def _read(self, number: int, stream: trio.SocketStream) -> None:
        def handle(data: bytes) -> bool:
            self.got[number] += data
            self.handlers.add(trio.lowlevel.current_task())
            if data == b"fault":
                raise ValueError(number)
            return data != b"wait"

        try:
            while await self.sockets.feed(stream, handle):
                self.wakes[number] += 1
            self.ended[number] = 1
        except ValueError as error:
            self.ended[number] = 2 if error.args == (number,) else 3

    async def send(self, *data: bytes) -> None:
        """Send to each of the first connections; wait until all is handled."""
        for theirs, some in zip(self.theirs, data, strict=False):
            theirs.send(some)
        await trio.testing.wait_all_tasks_blocked(0.01)


async def test_one_task_handles_the_input_of_all_busy_sockets():
    with pairs(3) as connected:
        async with trio.open_nursery() as nursery:
            busy = Busy(connected, nursery)
            await busy.begin()
            for _ in range(SOLE_AFTER):
                await busy.send(b"a", b"b", b"c")
            assert busy.got == [b"a" * SOLE_AFTER, b"b" * SOLE_AFTER, b"c" * SOLE_AFTER]
            assert len(busy.handlers) == 1
            assert not busy.wakes

            await busy.send(b"wait", b"wait")
            assert busy.wakes == {0: 1, 1: 1}
            await busy.send(b"x", b"fault", b"z")  # which ends nobody else
            assert busy.ended == {1: 2}
            busy.theirs[2].close()
            await busy.send(b"y")
            assert busy.ended == {1: 2, 2: 1}
            assert busy.got[0].endswith(b"waitxy")
            nursery.cancel_scope.cancel()


async def test_a_socket_that_alone_is_busy_is_read_by_its_own_task():
    with pairs(2) as connected:
        async with trio.open_nursery() as nursery:
            busy = Busy(connected, nursery)
            await busy.begin()
            for _ in range(3 * SOLE_AFTER):
                await busy.send(b"a")
            assert len(busy.handlers) == 2
            await busy.send(b"", b"b")
            await busy.send(b"a", b"b")
            await busy.send(b"a", b"b")
            assert busy.got == [b"a" * (3 * SOLE_AFTER + 2), b"bbb"]
            assert len(busy.handlers) == 2  # it was handed over again
            nursery.cancel_scope.cancel()


async def test_a_connection_that_is_cancelled_by_its_own_input_ends():
    scope, seen = trio.CancelScope(), []

    def handle(data: bytes) -> bool:
        seen.append(data)
        scope.cancel()
        return True

    sockets = ReadySockets()
    with pairs(1) as [(ours, theirs)]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sockets.run)
            await trio.testing.wait_all_tasks_blocked()
            theirs.send(b"the end")
            with scope:
                await sockets.feed(trio.SocketStream(ours), handle)
            assert scope.cancelled_caught
            nursery.cancel_scope.cancel()
    assert seen == [b"the end"]


async def test_connections_go_on_when_the_port_has_stopped():
    with pairs(2) as connected:
        async with trio.open_nursery() as nursery:
            busy = Busy(connected, nursery)
            await busy.begin()
            await busy.send(b"a", b"b")
            busy.running.cancel()
            await trio.testing.wait_all_tasks_blocked()
            await busy.send(b"a", b"b")
            assert busy.got == [b"aa", b"bb"]
            nursery.cancel_scope.cancel()
