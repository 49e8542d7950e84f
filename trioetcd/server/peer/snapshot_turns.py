"""The order in which a member sends snapshots: to replicas one at a time, and after all others."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import trio

type Pause = Callable[[], Awaitable[None]]
"""Awaited before each part of a transfer; returns when the transfer may continue."""


class SnapshotTurns:
    def __init__(self) -> None:
        self._replicas = trio.StrictFIFOLock()
        self._urgent = 0  # transfers to members that are no replicas
        self._ended = trio.lowlevel.ParkingLot()

    @asynccontextmanager
    async def turn(self, *, is_replica: bool) -> AsyncIterator[Pause | None]:
        """Wait until a transfer may begin.  Only those to replicas ever wait or pause."""
        if is_replica:
            async with self._replicas:
                await self.pause()
                yield self.pause
            return
        self._urgent += 1
        try:
            yield None
        finally:
            self._urgent -= 1
            self._ended.unpark_all()

    async def pause(self) -> None:
        """Wait while a member that is no replica gets a snapshot."""
        while self._urgent:
            await self._ended.park()
