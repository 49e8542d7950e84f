"""A relay that forwards each direction of a connection at a limited rate."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

CHUNK_BYTES = 4000
_ENDED = trio.BrokenResourceError, trio.ClosedResourceError


class SlowLink:
    """With `is_buffered` it reads all input at once, so the sender's system sees no queue."""

    def __init__(
        self, connect: Callable[[], Awaitable[trio.abc.Stream]], rate: float, *, is_buffered: bool
    ) -> None:
        """`rate` is in bytes per second."""
        self.connections = 0
        self.breaks_at = inf  # from this time on, nothing arrives
        self._connect = connect
        self._rate = rate
        self._chunks = inf if is_buffered else 0

    async def serve(self, near: trio.abc.Stream) -> None:
        self.connections += 1
        async with await self._connect() as far, trio.open_nursery() as nursery:
            for source, target in (near, far), (far, near):
                sender, queue = trio.open_memory_channel[bytes](self._chunks)
                nursery.start_soon(self._read, source, sender)
                nursery.start_soon(self._write, queue, target, nursery.cancel_scope)

    async def _read(self, source: trio.abc.Stream, queue: trio.MemorySendChannel[bytes]) -> None:
        with queue, suppress(*_ENDED):
            while data := await source.receive_some(CHUNK_BYTES):
                await queue.send(data)

    async def _write(
        self,
        queue: trio.MemoryReceiveChannel[bytes],
        target: trio.abc.Stream,
        connection: trio.CancelScope,
    ) -> None:
        with suppress(*_ENDED):
            async for data in queue:
                await trio.sleep(len(data) / self._rate)
                if trio.current_time() >= self.breaks_at:
                    await trio.sleep_forever()
                await target.send_all(data)
        connection.cancel()
