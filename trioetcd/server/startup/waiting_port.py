"""The client port of `serve` while its member starts.

As in etcd, clients that connect early wait until the member serves.  Only a request for its health
gets a response earlier, which says what the member waits for.
"""

import re
from collections.abc import Callable

import trio

from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.net.network import Peer
from trioetcd.wire.port.lifecycle import ConnectionLifecycle
from trioetcd.wire.port.listener import Protocols, ServeStream
from trioetcd.wire.support.tasks import move_on_when

QUIET_SECONDS = 3.0  # after the port has opened; an orderly startup needs no explanation
HOLD_SECONDS = 60.0  # then a waiting connection is closed, because its client may be gone
_ASKS_FOR_HEALTH = re.compile(rb"(GET|HEAD) /(health|livez|readyz|version)\b")


class WaitingProtocols:
    """Holds connections until `open`.  `explain` serves one that asks for the member's health."""

    def __init__(self, explain: ServeStream) -> None:
        self._explain = explain
        self._quiet_until = trio.current_time() + QUIET_SECONDS
        self._real: Protocols | None = None
        self._is_open = trio.Event()
        self.protocols = Protocols(
            self._waiting(lambda real: real.http2),
            self._waiting(lambda real: real.http1),
            self._rejected,
        )

    def open(self, real: Protocols) -> None:
        self._real = real
        self._is_open.set()

    def _rejected(
        self, address: str, certificates: tuple[bytes, ...], reason: str, problem: ConnectionProblem
    ) -> None:
        if self._real is not None:
            self._real.rejected(address, certificates, reason, problem)

    def _waiting(self, choose: Callable[[Protocols], ServeStream]) -> ServeStream:
        async def serve(
            stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
        ) -> None:
            if self._real is None:
                asks_for_health = _ASKS_FOR_HEALTH.match(initial)
                deadline = (
                    self._quiet_until if asks_for_health else trio.current_time() + HOLD_SECONDS
                )
                with trio.move_on_at(deadline):
                    async with move_on_when(lifecycle.draining):
                        await self._is_open.wait()
            if self._real is not None:
                await choose(self._real)(stream, peer, initial, lifecycle)
            elif asks_for_health:
                await self._explain(stream, peer, initial, lifecycle)

        return serve
