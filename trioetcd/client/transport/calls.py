"""Base classes for unary and streaming calls, and the retry loop of long operations."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count
from typing import TYPE_CHECKING

import trio

from trioetcd.client.transport.endpoints import LOCAL, WRITE, Endpoints, Kind
from trioetcd.client.transport.namespace import with_prefix
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.calls import ClientStreamingCall

if TYPE_CHECKING:
    from google.protobuf.message import Message


class Calls:
    """Base class of the client, with the calls of any gRPC method."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints

    async def call[A: Message](
        self, path: str, request: "Message", kind: Kind[A], *, is_write: bool = False
    ) -> A:
        """Call any gRPC method by its path, such as "/etcdserverpb.KV/Range".

        `kind` is the protobuf class of the response.  Set `is_write` if the method changes
        something, so that the request is repeated only if no server can have seen it.
        """
        return await call(self._endpoints, path, request, kind, is_write=is_write)

    async def answers[A: Message](self, path: str, request: "Message", kind: Kind[A]) -> list[A]:
        """Call a streaming gRPC method by its path, and return all its responses as a list."""
        encoded = with_prefix(self._endpoints.prefix, path, request.SerializeToString())

        async def ask(stream: ClientStreamingCall) -> list[A]:
            # The stream has ended; reading it raises the reason.
            with suppress(trio.BrokenResourceError):
                stream.send_nowait(encoded)
                stream.done_sending()
            return [self._endpoints.decode(kind, message) async for message in stream]

        return await self._endpoints.logged_in(
            lambda metadata: self._endpoints.converse(path, metadata, ask)
        )


class ClientPart:
    """Base class of the client's groups of methods, such as `client.auth`."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._calls = Calls(endpoints)


async def call[A: Message](
    endpoints: Endpoints, path: str, request: "Message", kind: Kind[A], *, is_write: bool = False
) -> A:
    """`Calls.call` with explicit endpoints."""
    call_kind = WRITE if is_write else LOCAL
    return await endpoints.call(path, request.SerializeToString(), kind, call_kind)


async def retry_forever[T](endpoints: Endpoints, read: Callable[[], Awaitable[T]]) -> T:
    """Repeat a read until a server answers, without a time limit, for long operations.

    Raises EtcdError if it is refused.
    """
    for round_ in count():
        try:
            return await read()
        except EtcdError as error:
            if not endpoints.will_pass(error):
                raise
        await trio.sleep(endpoints.retry._pause(round_, endpoints.rng))
    raise AssertionError("unreachable")


class Streaming(trio.abc.AsyncResource):
    """Base class of iterators that own a stream.

    The stream is closed by `aclose`, by `async with`, or by garbage collection, so a loop may
    simply be left early.
    """

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._stream: ClientStreamingCall | None = None
        self._token = trio.lowlevel.current_trio_token()

    def _drop(self) -> None:
        if self._stream is not None:
            self._stream.cancel()
            self._stream = None

    async def aclose(self) -> None:
        """End the iteration.  This call never waits."""
        self._drop()

    def __del__(self) -> None:
        stream = getattr(self, "_stream", None)
        if stream is not None:
            with suppress(trio.RunFinishedError):
                self._token.run_sync_soon(stream.cancel)  # garbage collection may run in any thread
