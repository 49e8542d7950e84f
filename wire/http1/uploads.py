"""Back-pressure for large requests over HTTP/1.1 and WebSockets, which have no windows.

They are left in their sockets while the member has too many that it has yet to work off.  Only
complete requests count, so a slow or frozen client delays no other.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

HELD_BYTES = 64 << 20
LARGE_BYTES = 64 << 10  # of a request that are read before it waits


class Uploads:
    """The large requests of one server."""

    def __init__(self) -> None:
        self._held = 0  # bytes
        self._released = trio.lowlevel.ParkingLot()
        self._order = trio.StrictFIFOLock()

    async def wait(self) -> None:
        """Wait before reading a large request.  They go on one by one, not all in one pass."""
        async with self._order:
            while self._held >= HELD_BYTES:
                await self._released.park()

    @contextmanager
    def holding(self, size: int) -> Iterator[None]:
        """Count a complete request during work whose end depends on no client."""
        self._held += size
        try:
            yield
        finally:
            self._held -= size
            self._released.unpark()
