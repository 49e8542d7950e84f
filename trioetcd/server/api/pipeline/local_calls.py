"""Calls of registered methods from inside this process.

They pass the same filter, permissions, quotas and counters as calls over gRPC.
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TypeVar

import trio
from google.protobuf.message import DecodeError, Message

from trioetcd.server.api.pipeline.dispatcher import Batch
from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import (
    MEMBER_REFUSALS,
    DeadlineExceeded,
    EtcdError,
    Refused,
    Status,
    Unanswered,
)
from trioetcd.wire.grpc.framing import PREFIX_BYTES
from trioetcd.wire.grpc.server.handlers import run_unary
from trioetcd.wire.grpc.server.service import Context, Method, Registry, Responder, UnaryCall
from trioetcd.wire.http import ResponseHolder

UNSENT_BYTES = 256 * 1024  # unread bytes at which `send` waits

M = TypeVar("M", bound=Message)

Respond = Callable[[UnaryCall, bytes], None]
"""Continues a call, given the response to its relayed call.  May raise EtcdError or DecodeError."""


async def call_unary(
    method: Method,
    context: Context,
    request: bytes,
    holder: ResponseHolder | None = None,
) -> bytes:
    """Make a unary call and return the response's bytes.  Raises EtcdError."""
    arrivals = method.counts.of(context.metadata)
    arrivals.started += 1
    arrivals.received += 1
    try:
        message = await _call(method, context, request, holder)
    except EtcdError as error:
        method.counts.end(error.status)
        raise
    method.counts.ok += 1
    return message


async def _call(
    method: Method, context: Context, request: bytes, holder: ResponseHolder | None
) -> bytes:
    if context.timeout is None:
        return await run_unary(method, context, request, holder)
    with trio.move_on_after(context.timeout):
        return await run_unary(method, context, request, holder)
    raise DeadlineExceeded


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
        batch.gather(self._submit, (call, request, respond))

    def _submit(self, requests: list[tuple[UnaryCall, bytes, Respond]]) -> None:
        method = self.registry.methods[self.path.encode()]
        responder = _RelayResponder(self, requests[0][0].connection)
        for call, payload, respond in requests:
            context = Context(self.path, call.context.metadata, call.context.peer)
            inner = UnaryCall(responder, 0, method, context, payload)
            responder.outer[inner], call.on_close = (call, respond), inner.close
        assert method.batch is not None
        method.batch.submit(list(responder.outer))


class _RelayResponder:
    """The `Responder` of the calls that a `Relay` makes for one batch."""

    def __init__(self, relay: Relay, connection: Responder) -> None:
        self._relay = relay
        self.outer: dict[UnaryCall, tuple[UnaryCall, Respond]] = {}
        self.backlog = Backlog()  # the outer calls have reserved in their connection's
        self.cork, self.uncork = connection.cork, connection.uncork

    def answer(self, call: UnaryCall, message: bytes) -> None:
        outer, respond = self.outer.pop(call)
        try:
            respond(outer, message)
        except DecodeError:
            outer.refuse(self._relay.registry.unreadable_response())
        except EtcdError as refusal:
            outer.refuse(refusal)

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        self.answer(call, b"".join(pieces))

    def refuse(self, call: UnaryCall, error: EtcdError) -> None:
        outer, _ = self.outer.pop(call)
        outer.refuse(_wrapped(error))

    def cancelled(self, call: UnaryCall) -> None:
        del self.outer[call]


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
            return await run_unary(method, context, request.SerializeToString())
        except EtcdError as refusal:
            raise _wrapped(refusal) from refusal

    def parse(self, kind: type[M], response: bytes) -> M:
        """Parse a response that has stored rows.  Raises EtcdError if one is damaged."""
        try:
            return kind.FromString(response)
        except DecodeError as error:
            raise self._registry.unreadable_response() from error

    @asynccontextmanager
    async def stream(self, path: str, *requests: Message) -> AsyncIterator[LocalStream]:
        """Open a stream, which is closed when the block exits."""
        method, context = self._method(path)
        stream = LocalStream(context, [one.SerializeToString() for one in requests])
        refusal: EtcdError | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stream.serve, method)
            try:
                yield stream
            except EtcdError as error:  # raised below: the nursery would wrap it in a group
                refusal = error
            finally:
                stream.close()
            nursery.cancel_scope.cancel()
        if refusal is not None:
            raise _midway(refusal) if isinstance(refusal, MEMBER_REFUSALS) else refusal


class LocalStream:
    """A `ServerStream` whose client is in this process."""

    def __init__(self, context: Context, requests: Sequence[bytes]) -> None:
        self.context = context
        self._requests = deque(requests)
        self._messages: deque[Sequence[bytes]] = deque()  # each in pieces
        self._unsent = 0
        self._changed = trio.lowlevel.ParkingLot()
        self._ended = False
        self._is_closed = False
        self.error: EtcdError | None = None  # the handler's error

    # -- The handler's side

    async def receive(self) -> bytes | None:
        await trio.lowlevel.checkpoint()
        return self._requests.popleft() if self._requests else None

    @property
    def unread(self) -> int:
        return len(self._requests)

    async def send(self, message: bytes) -> None:
        await self.drained(UNSENT_BYTES)
        self._put(message)

    def send_framed(self, data: bytes, rest: Sequence[bytes] = ()) -> None:
        self._put(data[PREFIX_BYTES:], *rest)

    def _put(self, *pieces: bytes) -> None:
        self._unsent += sum(map(len, pieces))
        if not self._is_closed:
            self._messages.append(pieces)
            self._changed.unpark_all()

    @property
    def unsent(self) -> int:
        return self._unsent

    async def drained(self, below: int) -> None:
        while self._unsent >= below:
            await self._changed.park()

    def accepts(self, size: int) -> bool:
        return True

    async def wait_for_room(self) -> None:
        pass  # it shares no connection

    # -- The client's side

    def close(self) -> None:
        """Drop the unread messages, and all later ones; reference cycles may keep the stream."""
        self._is_closed = True
        self._messages.clear()

    async def serve(self, method: Method) -> None:
        """Run the method's handler, and keep its error in `error`."""
        assert method.stream is not None
        timeout = self.context.timeout
        try:
            with trio.fail_after(float("inf") if timeout is None else timeout):
                await method.stream(self)
        except trio.TooSlowError:
            self.error = DeadlineExceeded()
        except EtcdError as error:
            self.error = error
        self._ended = True
        self._changed.unpark_all()

    async def next(self) -> bytes | None:
        """The next message; None after the last."""
        pieces = await self._next_pieces()
        return b"".join(pieces) if pieces else None

    async def _next_pieces(self) -> Sequence[bytes]:
        while not self._messages:
            if self._ended:
                return ()
            await self._changed.park()
        pieces = self._messages.popleft()
        self._unsent -= sum(map(len, pieces))
        self._changed.unpark_all()
        return pieces
