"""Puts a test's function between a Trio client and its connections, for all unary calls."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from trioetcd import Client
from trioetcd.client.transport.channels import Connection, ServerChannel
from trioetcd.wire.http2.headers import Headers

# Receives the real connection, and the arguments of its `call`.
type Interceptor = Callable[[Connection, str, bytes, Headers], Awaitable[bytes]]


def intercept(client: Client, interceptor: Interceptor) -> None:
    for endpoint in client._endpoints.endpoints:
        endpoint.channel = _Channel(endpoint.channel, interceptor)


class _Channel:
    def __init__(self, real: ServerChannel, interceptor: Interceptor) -> None:
        self._real = real
        self._interceptor = interceptor

    def __getattr__(self, name: str):
        return getattr(self._real, name)

    def free_connection(self) -> Connection | None:
        found = self._real.free_connection()
        return found and self._intercepted(found)

    async def usable_connection(self) -> Connection:
        return self._intercepted(await self._real.usable_connection())

    def _intercepted(self, connection: Connection) -> Connection:
        return _Connection(connection, self._interceptor)


@dataclass(frozen=True)
class _Connection:
    """Equal for the same real connection, so that the client can tell when it has reconnected."""

    real: Connection
    interceptor: Interceptor

    def call(self, path: str, request: bytes, metadata: Headers) -> Awaitable[bytes]:
        return self.interceptor(self.real, path, request, metadata)
