"""Where large requests over HTTP/1.1 and WebSockets wait; the rule is in `request_limits.py`."""

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from trioetcd.wire.back_pressure.request_limits import LARGE_BYTES, UPLOAD_WAIT_SECONDS, may_upload
from trioetcd.wire.errors import (
    RequestTimeout,
    TimeoutConnectionLost,
    TimeoutLeaderFailure,
    TooManyRequests,
)


class Uploads:
    """The large requests of one server.  Locks let one of them go on in each pass of the loop."""

    def __init__(self) -> None:
        self._held = 0  # bytes
        self._released = trio.lowlevel.ParkingLot()
        self._waiting: dict[trio.CancelScope, None] = {}
        self._beginning = trio.StrictFIFOLock()
        self._finishing = trio.StrictFIFOLock()

    async def wait(self) -> None:
        """Wait before reading a large request.  Raises TooManyRequests."""
        with trio.move_on_after(UPLOAD_WAIT_SECONDS) as scope:
            self._waiting[scope] = None
            try:
                async with self._beginning:
                    while not may_upload(self._held):
                        await self._released.park()
                return
            finally:
                del self._waiting[scope]
        raise TooManyRequests

    async def finish(self, size: int) -> None:
        """Wait before handling a complete request: copying a megabyte takes a millisecond."""
        if size > LARGE_BYTES:
            with self.holding(size):
                async with self._finishing:
                    pass

    @contextmanager
    def holding(self, size: int) -> Iterator[None]:
        """Count a complete request during work whose end depends on no client."""
        self._held += size
        try:
            yield
        except RequestTimeout, TimeoutConnectionLost, TimeoutLeaderFailure:
            for scope in self._waiting:
                scope.cancel()
            raise
        finally:
            self._held -= size
            self._released.unpark()
