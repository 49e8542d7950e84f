"""Interceptors: report every call of a registry to an observer, by wrapping its handlers.

Without an observer the handlers are not wrapped, so calls pay nothing for this.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol

import trio

from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.server.handlers import refusal_of
from trioetcd.wire.grpc.server.service import (
    BatchHandler,
    Context,
    Method,
    Registry,
    Responder,
    ServerStream,
    UnaryCall,
)
from trioetcd.wire.support.timing import Histogram


class Ended(NamedTuple):
    """A finished call.  For a stream, `payload` is its first message, and `message` is empty."""

    method: Method
    context: Context
    payload: bytes
    seconds: float
    status: Status
    message: bytes  # the response, or its first piece, which has the header
    error: str  # the error's message
    caller: str = ""  # the result of `Observer.caller` before the call
    rest: Sequence[bytes] = ()  # the further pieces of the response


class Observer(Protocol):
    """Is notified of calls.  Only `wait_for_capacity` may block."""

    def caller(self, context: Context) -> str:
        """The user of a call, read before the call may change it; empty: read it afterwards."""
        ...

    def ended(self, call: Ended) -> None: ...

    def received(self, method: Method, context: Context, message: bytes) -> None:
        """A message was received on a stream."""
        ...

    @property
    def is_full(self) -> bool:
        """Whether calls must wait for `wait_for_capacity`."""
        ...

    async def wait_for_capacity(self) -> None: ...


def observe(registry: Registry, observer: Observer) -> None:
    """Wrap all handlers of a registry.  Call it before the registry is served."""
    registry.admits_streams = False
    # Methods that share a batch handler share its wrapper, so their calls stay in one batch.
    batches: dict[BatchHandler, BatchHandler] = {}
    for key, method in registry.methods.items():
        if method.batch is not None:
            if method.batch not in batches:
                batches[method.batch] = _Batch(method.batch, observer)
            registry.methods[key] = replace(method, batch=batches[method.batch])
        elif method.unary is not None:
            registry.methods[key] = replace(method, unary=_unary(method, observer))
        else:
            registry.methods[key] = replace(method, stream=_stream(method, observer))


def _unary(method: Method, observer: Observer) -> Callable[[UnaryCall], Awaitable[bytes]]:
    handler = method.unary
    assert handler is not None

    async def run(call: UnaryCall) -> bytes:
        if observer.is_full:
            await observer.wait_for_capacity()
        began, caller = trio.current_time(), observer.caller(call.context)
        status, message, error = Status.CANCELLED, b"", ""
        try:
            message = await handler(call)
            status = Status.OK
            return message
        except Exception as failure:
            status, error = _status_of(failure), str(failure)
            raise
        finally:
            took = trio.current_time() - began
            observer.ended(
                Ended(method, call.context, call.payload, took, status, message, error, caller)
            )

    return run


def _stream(method: Method, observer: Observer) -> Callable[[ServerStream], Awaitable[None]]:
    handler = method.stream
    assert handler is not None

    async def run(stream: ServerStream) -> None:
        began = trio.current_time()
        status, error = Status.CANCELLED, ""
        seen = _Stream(stream, method, observer)
        try:
            await handler(seen)
            status = Status.OK
        except Exception as failure:
            status, error = _status_of(failure), str(failure)
            raise
        finally:
            took = trio.current_time() - began
            observer.ended(Ended(method, stream.context, seen.first, took, status, b"", error))

    return run


def _status_of(failure: Exception) -> Status:
    refusal = refusal_of(failure)
    return Status.INTERNAL if refusal is None else refusal.status


class _Stream:
    """A `ServerStream` that reports the messages it receives."""

    def __init__(self, stream: ServerStream, method: Method, observer: Observer) -> None:
        self._stream = stream
        self._method = method
        self._observer = observer
        self.context = stream.context
        self.first = b""  # the first message received

    @property
    def unsent(self) -> int:
        return self._stream.unsent

    @property
    def taken(self) -> int:
        return getattr(self._stream, "taken", 0)

    async def send(self, message: bytes) -> None:
        await self._stream.send(message)

    def send_framed(self, data: bytes, rest: Sequence[bytes] = ()) -> None:
        self._stream.send_framed(data, rest)

    async def drained(self, below: int) -> None:
        await self._stream.drained(below)

    def accepts(self, size: int) -> bool:
        return self._stream.accepts(size)

    async def wait_for_capacity(self) -> None:
        await self._stream.wait_for_capacity()

    @property
    def unread(self) -> int:
        return self._stream.unread

    async def receive(self) -> bytes | None:
        message = await self._stream.receive()
        if message is not None:
            self.first = self.first or message
            self._observer.received(self._method, self.context, message)
        return message


class _Batch:
    """A batch handler that reports the responses to its calls."""

    def __init__(self, handler: BatchHandler, observer: Observer) -> None:
        self._handler = handler
        self._observer = observer

    def submit(self, calls: list[UnaryCall]) -> None:
        # All calls arrived in one chunk, on one connection; see `ProposalsDispatcher.observer` for
        # waiting.
        seen = _ObservedResponder(calls[0].connection, self._observer)
        for call in calls:
            call.connection = seen
            seen.callers[call] = self._observer.caller(call.context)
        self._handler.submit(calls)

    def flush(self) -> None:
        self._handler.flush()


class _ObservedResponder:
    """The `Responder` of one chunk's calls."""

    def __init__(self, connection: Responder, observer: Observer) -> None:
        self._connection = connection
        self._observer = observer
        self._began = trio.current_time()
        self.callers: dict[UnaryCall, str] = {}
        self.cork = connection.cork
        self.uncork = connection.uncork
        self.backlog = connection.backlog

    def answer(self, call: UnaryCall, message: bytes) -> None:
        self._ended(call, Status.OK, message, "")
        self._connection.answer(call, message)

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        self._ended(call, Status.OK, pieces[0], "", pieces[1:])
        self._connection.answer_in_pieces(call, pieces)

    def refuse(self, call: UnaryCall, error: EtcdError) -> None:
        self._ended(call, error.status, b"", str(error))
        self._connection.refuse(call, error)

    def cancelled(self, call: UnaryCall) -> None:
        self._ended(call, Status.CANCELLED, b"", "")  # a write may be applied all the same
        self._connection.cancelled(call)

    def _ended(
        self,
        call: UnaryCall,
        status: Status,
        message: bytes,
        error: str,
        rest: Sequence[bytes] = (),
    ) -> None:
        took, caller = trio.current_time() - self._began, self.callers.pop(call)
        self._observer.ended(
            Ended(
                call.method, call.context, call.payload, took, status, message, error, caller, rest
            )
        )


BOUNDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)  # seconds; Prometheus'


class HandlingTimes:
    """An `Observer` that keeps a latency histogram for each method (`--metrics=extensive`).

    Reading the clock for each call costs too much to be the default.
    Source: go-grpc-prometheus server_metrics.go (EnableHandlingTimeHistogram).
    """

    is_full = False

    def __init__(self) -> None:
        self.durations: dict[str, Histogram] = {}  # by path

    def expect(self, registry: Registry) -> None:
        """Add an empty histogram, so that methods are shown before their first call."""
        for method in registry.methods.values():
            self.durations[method.path] = Histogram(BOUNDS)

    def caller(self, context: Context) -> str:
        return ""

    def ended(self, call: Ended) -> None:
        self.durations[call.method.path].note(call.seconds)

    def received(self, method: Method, context: Context, message: bytes) -> None:
        pass

    async def wait_for_capacity(self) -> None:
        pass
