"""Waits for the sockets of one port in one task, which also reads from busy connections.

Trio would wake every task whose socket has input, and each would then have to wait anew.  With ten
clients that takes as long as all the work for a small read.  So a port has an epoll of its own:

- A busy connection hands its reading over (`feed`).  Its input is handled in the step that reads
  it, and its task wakes only if something has to be waited for.
- An idle connection's task is woken (`wait_readable`), but only a few of them in one pass of the
  loop: when thousands of clients leave together, all others wait until that pass is over.
"""

from __future__ import annotations

import select
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial

import outcome
import trio

from trioetcd.wire.input_callbacks import call_on_input, has_shortcut
from trioetcd.wire.net.streams import HasDescriptor, SocketInput
from trioetcd.wire.port.transport import input_of, receiver_of
from trioetcd.wire.sole_source import LatestSource

WOKEN = 64  # sockets looked after in one pass: about a millisecond of work if they are idle
BUSY_SECONDS = 0.005  # of handling input, after which other tasks have a turn
READ_BYTES = 65536
LONG_READ_BYTES = 2 * READ_BYTES  # once so much came: a value of 64 KiB then takes one read

Handle = Callable[[bytes], bool]
"""Handles input without waiting; returns False if the connection's task has to go on."""


class _Input:
    """The input of a busy connection, and what handles it.

    Both methods return False at the end of the stream, True if the connection's task has to go on,
    and None if more may come.
    """

    __slots__ = ("_handle", "_limit", "_source")

    def __init__(self, source: SocketInput, handle: Handle) -> None:
        self._source = source
        self._handle = handle
        self._limit = READ_BYTES

    def read(self) -> bool | None:
        """Read from the socket, and hand over what has come."""
        data = self._source.read(self._limit)
        if data is not None and len(data) > READ_BYTES // 2:
            self._limit = LONG_READ_BYTES
        return self.hand_over(data)

    def hand_over(self, data: bytes | None) -> bool | None:
        """Hand over `data` and what was read with it."""
        while data is not None:
            if not data:
                return False
            if not self._handle(data):
                return True
            data = self._source.ahead()
        return None


class _Waiting:
    """A task that waits for its socket; with `input`, for what reading it returns."""

    __slots__ = ("input", "is_cancelled", "is_reading", "task")

    def __init__(self, own: _Input | None = None) -> None:
        self.task = trio.lowlevel.current_task()
        self.input = own
        self.is_reading = self.is_cancelled = False


class ReadySockets:
    """The sockets of one port.  While `run` is not running, their tasks wait and read themselves.

    A socket must not be closed while it is waited for.
    """

    def __init__(self) -> None:
        self._epoll: select.epoll | None = None
        self._waiting: dict[int, _Waiting] = {}  # by file descriptor
        # Knows whether a connection is the only busy one.  Its own task then reads with less
        # work than `run`, unless that has the shortcut of `input_callbacks`.
        self._sole: LatestSource | None = LatestSource()
        # Entered while the input of several connections is handled without a pause.
        self.together: AbstractContextManager[object] = nullcontext()

    async def wait_readable(self, socket: HasDescriptor) -> None:
        """Wait until the socket has input, or nearly: a read may still find none."""
        if self._epoll is None:
            await trio.lowlevel.wait_readable(socket)
        else:
            await self._wait(socket.fileno(), _Waiting())

    async def feed(self, stream: trio.abc.Stream, handle: Handle) -> bool:
        """Give input to `handle` until that returns False; then return True.

        Returns False at the end of the stream.

        Raises:
            trio.BrokenResourceError: the connection is broken.
            Exception: `handle` has raised it.
        """
        source = input_of(stream)
        if source is None:
            receive = receiver_of(stream)
            while data := bytes(await receive(READ_BYTES)):
                if not handle(data):
                    return True
            return False
        descriptor, own = source.descriptor, _Input(source, handle)
        found = own.hand_over(source.ahead())
        while found is None:
            if self._epoll is None or (self._sole and self._sole.is_sole(descriptor)):
                await trio.lowlevel.wait_readable(descriptor)
                found = own.read()
            else:
                found = await self._wait(descriptor, _Waiting(own))
        return found

    async def _wait(self, descriptor: int, waiting: _Waiting) -> bool | None:
        """Return what reading has returned, or None if `run` will not read from this socket."""
        assert self._epoll is not None
        self._epoll.register(descriptor, select.EPOLLIN)
        self._waiting[descriptor] = waiting

        def abort(_: object) -> trio.lowlevel.Abort:
            if waiting.is_reading:  # its result is not to be lost
                waiting.is_cancelled = True
                return trio.lowlevel.Abort.FAILED
            self._remove(descriptor)
            return trio.lowlevel.Abort.SUCCEEDED

        found: bool | None = await trio.lowlevel.wait_task_rescheduled(abort)
        return found

    def _remove(self, descriptor: int) -> trio.lowlevel.Task:
        if self._epoll is not None:
            self._epoll.unregister(descriptor)
        return self._waiting.pop(descriptor).task

    def _wake(self, descriptor: int, result: outcome.Outcome[bool | None]) -> None:
        trio.lowlevel.reschedule(self._remove(descriptor), result)

    async def run(self) -> None:
        """Look after the sockets until cancelled."""
        if sys.platform != "linux":
            return
        now = trio.lowlevel.current_clock().current_time
        with select.epoll() as epoll:
            self._epoll = epoll
            if has_shortcut():
                self._sole = None
            try:
                await call_on_input(epoll.fileno(), partial(self._look_after, epoll, now, []))
            finally:
                self._epoll = None
                for descriptor in list(self._waiting):
                    self._wake(descriptor, outcome.Value(None))

    def _look_after(
        self, epoll: select.epoll, now: Callable[[], float], ready: list[tuple[int, int]]
    ) -> None:
        """Look after sockets for BUSY_SECONDS; those that `ready` has from last time come first."""
        if not ready:
            ready += epoll.poll(0, WOKEN)[::-1]
        if len(ready) == 1:
            self._attend(ready.pop()[0])
            return
        until = now() + BUSY_SECONDS
        with self.together:
            while ready and now() < until:
                self._attend(ready.pop()[0])

    def _attend(self, descriptor: int) -> None:
        """Read from a socket, and wake its task unless everything could be handled."""
        waiting = self._waiting.get(descriptor)
        if waiting is None:  # its connection has ended with another one's input
            return
        if waiting.input is None:
            self._wake(descriptor, outcome.Value(None))
            return
        waiting.is_reading = True
        try:
            found = waiting.input.read()
        except BaseException as error:  # it belongs to this connection alone
            self._wake(descriptor, outcome.Error(error))
            return
        waiting.is_reading = False
        sole = self._sole
        if found is not None or waiting.is_cancelled or (sole and sole.is_sole(descriptor)):
            self._wake(descriptor, outcome.Value(found))
