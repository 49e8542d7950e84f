"""Response memory: limits what a client that does not read can make a member hold.

A response counts from the time that it is made until its connection has no backlog.  The response
to a write cannot wait for that, because it is made when the write is applied, so memory for it is
reserved before the write is proposed.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from trioetcd.wire.errors import ClientStalled
from trioetcd.wire.grpc.server.service import Responder

MAX_BYTES = 128 << 20  # of one client, for its lists and again for its writes
# One response counts this much at most, so that a single large one blocks no others.
MAX_RESPONSE_BYTES = MAX_BYTES // 4
VALUE_BYTES = 1 << 20  # reserved for each value that a write may return; its size is not known


class ResponseMemory:
    """The bytes of one client's responses, on all of its connections."""

    __slots__ = ("_unsent", "bytes")

    def __init__(self) -> None:
        self.bytes = 0  # reserved or unsent
        self._unsent: dict[Responder, int] = {}

    @property
    def is_full(self) -> bool:
        return self.bytes >= MAX_BYTES

    @property
    def awaits_client(self) -> bool:
        """Whether it is full of responses that the client has yet to read."""
        return self.is_full and bool(self._unsent)

    def add_unsent(
        self, connection: Responder, size: int, nursery: trio.Nursery, freed: Callable[[], None]
    ) -> None:
        """Count a response that has left its connection with a backlog; call `freed` after that."""
        if connection not in self._unsent:
            self._unsent[connection] = 0
            nursery.start_soon(self._release_when_sent, connection, freed)
        size = min(size, MAX_RESPONSE_BYTES)
        self._unsent[connection] += size
        self.bytes += size

    async def _release_when_sent(self, connection: Responder, freed: Callable[[], None]) -> None:
        try:
            while connection.is_backlogged:
                try:
                    await connection.wait_for_backlog()
                except ClientStalled:
                    if self.is_full:  # a frozen process must not block its user's other ones
                        connection.drop_backlog()
                        return
        finally:
            self.bytes -= self._unsent.pop(connection)
            freed()
