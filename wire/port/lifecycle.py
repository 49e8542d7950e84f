"""State shared by the connections of one port: draining, and turns for expensive steps.

A connection begins to work with its first call, and ends.  Thousands may do so in the same pass of
the event loop, and all other clients wait until that pass is over.  So only a few connections get a
turn in each pass.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import trio

from trioetcd.wire.port.reader import ReadySockets

TURNS = 8  # in one pass of the event loop; each takes up to half a millisecond


class ConnectionLifecycle:
    """Draining and turns of one port.  While `run_turns` is not running, every turn comes at once.

    Invariant: `_callbacks` belong to open connections.
    """

    def __init__(self) -> None:
        self.draining = trio.Event()
        self.ready_sockets = ReadySockets()
        self._callbacks: dict[Callable[[], object], None] = {}
        self._left = math.inf  # turns left in this pass
        self._waiting = trio.lowlevel.ParkingLot()
        # `run_turns` waits here until a turn is taken
        self._turn_taken = trio.lowlevel.ParkingLot()

    def drain(self) -> None:
        """Begin to drain: connections take no new calls, and end when open ones are answered."""
        self.draining.set()
        self._left = math.inf
        self._waiting.unpark_all()
        self._turn_taken.unpark_all()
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
        """Wait for a turn, before an expensive step; mostly it comes at once."""
        if self._left == TURNS:
            self._turn_taken.unpark()
        if self._left:
            self._left -= 1
        else:
            await self._waiting.park()

    async def run_turns(self) -> None:
        """Give TURNS turns in each pass of the event loop, until draining begins."""
        if not self.is_draining:
            self._left = TURNS
        while not self.is_draining:
            if self._left == TURNS:
                await self._turn_taken.park()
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
