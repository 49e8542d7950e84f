"""Where large requests over HTTP/1.1 and WebSockets wait; the rule is in `request_limits.py`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from trioetcd.wire.back_pressure.request_limits import may_upload


class Uploads:
    """The large requests of one server."""

    def __init__(self) -> None:
        self._held = 0  # bytes
        self._released = trio.lowlevel.ParkingLot()
        self._order = trio.StrictFIFOLock()

    async def wait(self) -> None:
        """Wait before reading a large request.  They go on one by one, not all in one pass."""
        async with self._order:
            while not may_upload(self._held):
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
