"""A relay that forwards each direction of a connection at a limited rate."""

from contextlib import suppress
from math import inf

import trio

from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import Address

CHUNK_BYTES = 4000
_ENDED = trio.BrokenResourceError, trio.ClosedResourceError


class SlowLink:
    """It reads all input at once, as tunnels may, so the sender's system sees no queue."""

    def __init__(self, network: MemoryNetwork, server: Address, rate: float) -> None:
        """`rate` is in bytes per second."""
        self.connections = 0
        self.breaks_at = inf  # from this time on, nothing arrives
        self.network = network
        self._server = server
        self._rate = rate

    async def serve(self, near: trio.abc.Stream) -> None:
        self.connections += 1
        async with await self.network.connect(self._server) as far, trio.open_nursery() as nursery:
            for source, target in (near, far), (far, near):
                sender, queue = trio.open_memory_channel[bytes](inf)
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
