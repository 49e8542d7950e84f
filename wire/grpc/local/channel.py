"""A channel to a server that runs in the same Trio run as its client."""

import trio

from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.errors import CLOSED, ChannelClosed, Unreachable
from trioetcd.wire.grpc.local.connection import LocalConnection
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address


class LocalChannel:
    """Like `Channel`, with one `LocalConnection` that is never replaced."""

    proxy_note = ""

    def __init__(self, address: Address, connection: LocalConnection) -> None:
        """`address` only names the server: nothing listens there."""
        self.address = address
        self._connection = connection
        self._is_closed = False

    @property
    def open_calls(self) -> int:
        return self._connection.open_calls

    @property
    def is_ready(self) -> bool:
        return self._connection.is_accepting

    def connect(self) -> None:
        pass  # the server starts the connection

    async def connected(self) -> None:
        await self.usable_connection()

    def free_connection(self) -> LocalConnection | None:
        return self._connection if self._connection.is_accepting else None

    async def usable_connection(self) -> LocalConnection:
        """Wait until the server serves the connection.

        Raises:
            Unreachable: the server is stopping.
            ChannelClosed: the channel's block was left.
        """
        await self._connection.settled.wait()
        if self._is_closed:
            raise ChannelClosed(maybe_sent=False)
        if not self._connection.is_accepting:
            raise Unreachable("the server is stopping", maybe_sent=False)
        return self._connection

    async def open_stream(self, path: str, *, metadata: Headers = ()) -> ClientStreamingCall:
        """Make a streaming call that lasts until its `cancel`."""
        return (self.free_connection() or await self.usable_connection()).stream(path, metadata)

    async def run(self) -> None:
        """Keep the channel open until cancelled."""
        try:
            await trio.sleep_forever()
        finally:
            self.close()

    def close(self) -> None:
        """Accept no more calls, and end the open ones with ChannelClosed."""
        self._is_closed = True
        self._connection.close(CLOSED)
