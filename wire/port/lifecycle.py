"""State that the connections of one port share: I/O loop, timers, draining, and turns.

Setting up a connection for its first call is expensive, and so is closing it.  Thousands may do
either in the same pass of the event loop, and all other clients would wait until that pass is over.
So only a few connections get a turn in each pass.
"""

import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from trioetcd.wire.port.io_loop import IOLoop, Poller
from trioetcd.wire.port.timers import Timers
from trioetcd.wire.support.tasks import outer_nursery

# In one pass of the event loop; each takes a fraction of a millisecond.  They suffice to open and
# to close all that a port accepts in a pass, so that short connections do not pile up.
TURNS = 16
FEW_TURNS = TURNS // 2  # with more left, no task is woken to grant new ones


class ConnectionLifecycle:
    """What the connections of one port share; they are served inside of `running`.

    Invariant: `_callbacks` belong to open connections.
    """

    def __init__(self, poller: Poller) -> None:
        self.draining = trio.Event()
        self.io = IOLoop(poller)
        self.timers = Timers()
        self._callbacks: dict[Callable[[], object], None] = {}
        self._left: float = TURNS  # turns that can be taken without a wait
        self._waiting = trio.lowlevel.ParkingLot()
        self._few_left = trio.lowlevel.ParkingLot()  # where `_grant_turns` waits

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the shared tasks until the block ends; connections need them while they drain."""
        async with outer_nursery() as nursery:
            nursery.start_soon(self._grant_turns)
            nursery.start_soon(self.timers.run)
            await nursery.start(self.io.run)
            yield

    def drain(self) -> None:
        """Begin to drain: connections accept no new calls, and close once open calls are over."""
        self.draining.set()
        self._left = math.inf
        self._waiting.unpark_all()
        self._few_left.unpark_all()
        for callback in list(self._callbacks):
            callback()

    @property
    def is_draining(self) -> bool:
        return self.draining.is_set()

    def call_on_drain(self, callback: Callable[[], object]) -> None:
        """Call `callback` when draining begins; cheaper than a task that waits for `draining`."""
        self._callbacks[callback] = None

    def forget_call(self, callback: Callable[[], object]) -> None:
        self._callbacks.pop(callback, None)

    async def turn(self) -> None:
        """Wait for a turn before an expensive step; usually there is no wait."""
        if not self.take_turn():
            await self._waiting.park()

    def take_turn(self) -> bool:
        """Take a turn if that needs no wait."""
        if not self._left:
            return False
        self._left -= 1
        if self._left == FEW_TURNS:
            self._few_left.unpark()
        return True

    async def _grant_turns(self) -> None:
        """Grant up to TURNS turns in each pass of the event loop, until draining begins."""
        while not self.is_draining:
            if self._left > FEW_TURNS:
                await self._few_left.park()
            else:
                await trio.lowlevel.checkpoint()
            if not self.is_draining:
                self._left = TURNS - len(self._waiting.unpark(count=TURNS))


async def close(stream: trio.abc.Stream) -> None:
    """Close a stream at once; a socket without a checkpoint."""
    if isinstance(stream, trio.SocketStream):
        stream.socket.close()
    else:
        await trio.aclose_forcefully(stream)
