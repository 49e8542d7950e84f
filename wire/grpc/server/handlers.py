"""Runs the handlers of unary methods, translates their errors, and detects stalled clients."""

from __future__ import annotations

import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial

import trio
from google.protobuf.message import DecodeError

from trioetcd.wire.errors import ClientStalled, EtcdError, Refused, Status
from trioetcd.wire.grpc.server.service import (
    BatchHandler,
    Context,
    Method,
    ServerStream,
    UnaryCall,
    bad_request,
    finish,
)
from trioetcd.wire.http import Backlog
from trioetcd.wire.support.invariant import InvariantBroken
from trioetcd.wire.support.log import Log


class UnaryTasks:
    """The `BatchHandler` of one connection for all methods that have no handler of their own."""

    def __init__(self, nursery: trio.Nursery, log: Log) -> None:
        self._nursery = nursery
        self._log = log
        self._scopes: dict[int, trio.CancelScope] = {}  # by stream, of running calls

    def submit(self, calls: list[UnaryCall]) -> None:
        """Start a task for each call; see `BatchHandler.submit`."""
        for call in calls:
            self._nursery.start_soon(self._run, call)

    async def _run(self, call: UnaryCall) -> None:
        unary = call.method.unary
        assert unary is not None
        with trio.CancelScope() as scope:
            self._scopes[call.stream_id] = scope
            if call.closed:
                scope.cancel()
            try:
                call.reply(await unary(call))
            except Exception as error:
                call.refuse(self.error_response(call.method.path, error))
        del self._scopes[call.stream_id]

    def cancel(self, stream_id: int) -> None:
        """Cancel the task of a call, if it has one."""
        if stream_id in self._scopes:
            self._scopes[stream_id].cancel()

    def error_response(self, path: str, error: Exception) -> EtcdError:
        """Return the error that the client is sent for a handler's exception.

        A bug in the handler is logged, and the client gets "internal error".  A broken invariant is
        raised again, since the state behind it cannot be trusted any more.
        """
        if is_fatal(error):
            raise error
        refusal = refusal_of(error)
        if refusal is not None:
            return refusal
        trace = "".join(traceback.format_exception(error))
        self._log.error("handler failed", method=path, error=repr(error), stacktrace=trace)
        return INTERNAL


# -- Single calls whose caller waits for the response, which this process makes itself.
# Connections submit their unary calls in batches.


class ResponseSlot:
    """The `Responder` of one call: keeps its response."""

    def __init__(self, backlog: Backlog | None = None) -> None:
        """`backlog` is that of the connection on which the caller will send the response."""
        self._backlog = backlog
        self.answered = trio.Event()
        self.message = b""
        self.error: EtcdError | None = None

    def answer(self, call: UnaryCall, message: bytes) -> None:
        self.message = message
        self.answered.set()
        if self._backlog is not None:
            self._backlog.add_backlog(len(message))

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        self.answer(call, b"".join(pieces))

    def refuse(self, call: UnaryCall, status: Status, text: str) -> None:
        self.error = Refused(status, text)
        self.answered.set()

    def cork(self) -> None:
        pass  # there is only one response

    def uncork(self) -> None:
        pass

    @property
    def is_backlogged(self) -> bool:
        return self._backlog is not None and self._backlog.is_backlogged

    async def wait_for_backlog(self) -> None:
        if self._backlog is None:
            await trio.lowlevel.checkpoint()
        else:
            await self._backlog.wait_for_backlog()

    def drop_backlog(self) -> None:
        if self._backlog is not None:
            self._backlog.drop_backlog()


Submit = Callable[[BatchHandler, UnaryCall], Awaitable[None]]


async def submit_alone(handler: BatchHandler, call: UnaryCall) -> None:
    await finish(handler.submit([call]))


async def run_unary(
    method: Method,
    context: Context,
    request: bytes,
    deadline: float | None,
    submit: Submit = submit_alone,
    backlog: Backlog | None = None,
) -> bytes:
    """Run a unary method, or one message of `each_message`, and return its response.

    `deadline` is in Trio's time.  Raises the refusal, or what the handler raises.
    """
    slot = ResponseSlot(backlog)
    call = UnaryCall(slot, 0, method, context, request, deadline)
    try:
        if (handler := method.batch or method.each_message) is None:
            assert method.unary is not None
            return await method.unary(call)
        await submit(handler, call)
        await slot.answered.wait()
    finally:
        call.close()
    if slot.error is not None:
        raise slot.error
    return slot.message


# -- Errors.  A handler with a nursery raises exception groups, so all their members are examined.


INTERNAL = Refused(Status.INTERNAL, "internal error")


def is_fatal(error: BaseException) -> bool:
    """Whether a broken invariant is among the causes, so that the member must exit."""
    return any(isinstance(leaf, InvariantBroken) for leaf in _leaves(error))


def refusal_of(error: BaseException) -> EtcdError | None:
    """Return the error for the client, or None if the exception is a bug in the handler."""
    leaves = list(_leaves(error))
    if all(isinstance(leaf, EtcdError | DecodeError) for leaf in leaves):
        first = leaves[0]
        return first if isinstance(first, EtcdError) else bad_request(first)  # type: ignore[arg-type]
    return None


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from _leaves(inner)
    else:
        yield error


# -- Stalled clients.  A client that reads slowly is served for as long as it reads.  One that has
# read nothing for STALL_SECONDS is given up, so that the resources held for it are released.


STALL_SECONDS = 30.0  # etcd has no such limit
CHECK_SECONDS = 5.0  # between two checks


async def wait_unless_stalled(
    wait: Callable[[], Awaitable[None]], taken: Callable[[], object]
) -> None:
    """Run `wait` to its end, as long as the value of `taken` changes from time to time.

    `wait` is cancelled and called again at each check, so it must change nothing before its last
    checkpoint.

    Raises:
        ClientStalled: `taken` has not changed for STALL_SECONDS.
    """
    since, before = trio.current_time(), taken()
    while True:
        with trio.move_on_after(CHECK_SECONDS) as waiting:
            await wait()
        if not waiting.cancelled_caught:
            return
        now, found = trio.current_time(), taken()
        if found != before:
            since, before = now, found
        elif now - since >= STALL_SECONDS:
            raise ClientStalled


async def send_unless_stalled(stream: ServerStream, message: bytes) -> None:
    """Call `ServerStream.send` for a handler that holds resources until the client has the message.

    Raises:
        ClientStalled: the client has taken nothing for STALL_SECONDS.
    """

    def taken() -> tuple[int, int]:
        # Streams without a socket have no `taken`.
        return stream.unsent, getattr(stream, "taken", 0)

    await wait_unless_stalled(partial(stream.send, message), taken)
