"""What the client needs of the way to one server: a `Channel`, or a `LocalChannel`."""

from collections.abc import Awaitable
from typing import Protocol

from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address


class Connection(Protocol):
    def call(self, path: str, request: bytes, metadata: Headers) -> Awaitable[bytes]:
        """Make a unary call; see `ChannelConnection.call`."""
        ...


class ServerChannel(Protocol):
    """`Channel` describes the methods."""

    address: Address

    @property
    def is_ready(self) -> bool: ...

    @property
    def proxy_note(self) -> str: ...

    def connect(self) -> None: ...

    async def connected(self) -> None: ...

    def free_connection(self) -> Connection | None: ...

    async def usable_connection(self) -> Connection: ...

    async def open_stream(self, path: str, *, metadata: Headers) -> ClientStreamingCall: ...

    async def run(self) -> None: ...

    def close(self) -> None: ...
