"""Reads from an HTTP/1.1 connection, and applies the rules of back-pressure to large requests.

A large request first waits for capacity (`uploads.py`).  While it is unfinished, it counts towards
the connection's backlog.  Delays that the member causes do not count against the client's time.
"""

import trio

from trioetcd.wire.back_pressure.backlog import REPORT_SECONDS, Backlog
from trioetcd.wire.back_pressure.request_limits import LARGE_BYTES
from trioetcd.wire.http1.timer import ConnectionTimer
from trioetcd.wire.http1.uploads import Uploads
from trioetcd.wire.net.streams import Receive, has_input

READ_BYTES = 65536


class PacedInput:
    """The input of one connection, also after a switch to WebSocket."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        read: Receive,
        uploads: Uploads,
        backlog: Backlog,
        timer: ConnectionTimer,
        nursery: trio.Nursery,
    ) -> None:
        self._stream = stream
        self._read = read
        self._uploads = uploads
        self._backlog = backlog
        self._timer = timer
        self._nursery = nursery
        self._now = trio.lowlevel.current_clock().current_time
        self._unfinished = 0  # bytes of a request, while a read waits for its rest
        self._is_uploading = False  # the latest read was for a large request
        self._is_checking = False  # `_check_input` runs

    async def read(self, unfinished: int) -> bytes | bytearray:
        """Read, with `unfinished` bytes of a request; a large one may wait, and may lag.

        Raises:
            TooManyRequests: once for a request; its rest can be read and dropped.
        """
        is_large = unfinished > LARGE_BYTES
        was_uploading, self._is_uploading = self._is_uploading, is_large
        if is_large and not was_uploading:
            seconds = self._timer.remaining
            self._timer.stop()
            await self._uploads.wait()
            self._timer.start(seconds)
        if is_large and not self._is_checking:
            self._is_checking = True
            self._nursery.start_soon(self._check_input)
        self._unfinished = unfinished
        data = await self._read(READ_BYTES)
        self._unfinished = 0
        self._backlog.received += len(data)
        return data

    async def _check_input(self) -> None:
        while self._is_checking:
            began = self._now()
            await trio.sleep(REPORT_SECONDS)
            self._is_checking = self._unfinished > 0
            is_behind = self._is_checking and has_input(self._stream)
            if is_behind:  # the member is slow, and not the client
                self._timer.postpone(self._now() - began)
            self._backlog.check_input(self._unfinished, 0, is_behind, self._now)
