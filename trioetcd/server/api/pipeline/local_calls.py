"""Calls that a handler makes on behalf of its client, as the Lock and Election services do.

They pass the same filter, permissions and quotas as calls over gRPC.  `wire/grpc/local` runs them.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from itertools import groupby

import trio
from google.protobuf.message import DecodeError, Message

from trioetcd.server.api.pipeline.dispatcher import Batch
from trioetcd.wire.errors import (
    MEMBER_REFUSALS,
    EtcdError,
    Refused,
    Status,
    Unanswered,
)
from trioetcd.wire.grpc.local.stream import BufferedStream
from trioetcd.wire.grpc.local.unary import LocalResponder, call_unary
from trioetcd.wire.grpc.server.service import Context, Method, Registry, Responder, UnaryCall

type Respond = Callable[[UnaryCall, bytes], None]
"""Continues a call, given the response to its relayed call.  May raise EtcdError or DecodeError."""


def _midway(refusal: EtcdError) -> EtcdError:
    return Unanswered(Status.UNAVAILABLE, f"{refusal}; a write may have been applied")


def _wrapped(refusal: EtcdError) -> EtcdError:
    """The error of a call that has made the refused one; see `Caller`."""
    if isinstance(refusal, MEMBER_REFUSALS):
        return _midway(refusal)
    return Refused(Status.UNKNOWN, str(refusal))


@dataclass(frozen=True, eq=False)
class Relay:
    """Makes a call on behalf of a call in a batch, like a `Caller` but without a task."""

    registry: Registry
    path: str  # of a method of the same dispatcher

    def call(self, call: UnaryCall, batch: Batch, request: bytes, respond: Respond) -> None:
        """If the request is refused, so is `call`."""
        batch.gather(_relay, (self, call, request, respond))


def _relay(requests: list[tuple[Relay, UnaryCall, bytes, Respond]]) -> None:
    """Submit the requests of each connection together, in their order."""
    registry = requests[0][0].registry
    awaited = (request for request in requests if not request[1].closed)
    for connection, own in groupby(awaited, lambda request: request[1].connection):
        responder = _RelayResponder(registry, connection)
        for relay, call, payload, respond in own:
            method = registry.methods[relay.path.encode()]
            context = Context(relay.path, call.context.metadata, call.context.peer)
            inner = UnaryCall(responder, 0, method, context, payload)
            responder.outer[inner], call.on_close = (call, respond), inner.close
        assert method.batch is not None
        method.batch.submit(list(responder.outer))


class _RelayResponder(LocalResponder):
    """Continues the outer calls of one batch with the results of their relayed calls."""

    def __init__(self, registry: Registry, connection: Responder) -> None:
        super().__init__(is_counted=False)  # the outer calls are counted, and reserve memory
        self.outer: dict[UnaryCall, tuple[UnaryCall, Respond]] = {}
        self._registry = registry
        self._connection = connection

    def _deliver(self, call: UnaryCall, result: bytes | EtcdError) -> None:
        outer, respond = self.outer.pop(call)
        if not isinstance(result, bytes):
            outer.refuse(_wrapped(result))
            return
        try:
            respond(outer, result)
        except DecodeError:
            outer.refuse(self._registry.unreadable_response())
        except EtcdError as refusal:
            outer.refuse(refusal)

    def cancelled(self, call: UnaryCall) -> None:
        del self.outer[call]

    def cork(self) -> None:
        self._connection.cork()

    def uncork(self) -> None:
        self._connection.uncork()


class Caller:
    """Makes calls on behalf of the client of another call, with its metadata and address.

    They are part of that call, so metrics do not count them.  That call may have written already,
    so none of them raises MEMBER_REFUSALS, which tell a client that nothing was proposed.
    """

    def __init__(self, registry: Registry, context: Context) -> None:
        self._registry = registry
        self._context = context

    def _method(self, path: str) -> tuple[Method, Context]:
        context = Context(path, self._context.metadata, self._context.peer)
        return self._registry.methods[path.encode()], context

    async def unary(self, path: str, request: Message) -> bytes:
        """Call a unary method.

        Raises:
            Refused: with the error's message and the status UNKNOWN, as etcd's Lock service does.
        """
        method, context = self._method(path)
        try:
            return await call_unary(method, context, request.SerializeToString(), is_counted=False)
        except EtcdError as refusal:
            raise _wrapped(refusal) from refusal

    def parse[M: Message](self, kind: type[M], response: bytes) -> M:
        """Parse a response that has stored rows.  Raises EtcdError if one is damaged."""
        try:
            return kind.FromString(response)
        except DecodeError as error:
            raise self._registry.unreadable_response() from error

    @asynccontextmanager
    async def stream(self, path: str, *requests: Message) -> AsyncIterator[BufferedStream]:
        """Open a stream, which is closed when the block exits."""
        method, context = self._method(path)
        stream = BufferedStream(context)
        stream.add_requests([one.SerializeToString() for one in requests], are_last=True)
        refusal: EtcdError | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(stream.serve, method, is_counted=False))
            try:
                yield stream
            except EtcdError as error:  # raised below: the nursery would wrap it in a group
                refusal = error
            finally:
                stream.close()
            nursery.cancel_scope.cancel()
        if refusal is not None:
            raise _midway(refusal) if isinstance(refusal, MEMBER_REFUSALS) else refusal
