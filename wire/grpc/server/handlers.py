"""Runs the handlers of unary methods, translates their errors, and detects stalled clients."""

import traceback
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

import trio
from google.protobuf.message import DecodeError

from trioetcd.wire.errors import ClientStalled, EtcdError, Refused, Status
from trioetcd.wire.grpc.server.service import ServerStream, UnaryCall, bad_request
from trioetcd.wire.support.invariant import InvariantBroken
from trioetcd.wire.support.log import Log


async def wait_for_admission(admit: Callable[[Callable[[object], None]], bool]) -> None:
    """Wait in a task for `Account.admit`, of which `admit` lacks only the last argument."""
    admitted = trio.Event()
    if not admit(lambda _: admitted.set()):
        await admitted.wait()


async def run_coroutine(call: UnaryCall) -> bytes:
    """Return the response to a call of a *unary* method.  Raises what its handler raises."""
    method = call.method
    assert method.unary is not None
    if method.returns:
        await wait_for_admission(partial(call.admit, method.returns))
    return await method.unary(call)


class UnaryTasks:
    """The `BatchHandler` of one connection for all methods that are coroutines."""

    def __init__(self, nursery: trio.Nursery, log: Log) -> None:
        self._nursery = nursery
        self._log = log

    def submit(self, calls: list[UnaryCall]) -> None:
        for call in calls:
            self._nursery.start_soon(self.run, call, run_coroutine)

    def flush(self) -> None:
        pass

    async def run(self, call: UnaryCall, handler: Callable[[UnaryCall], Awaitable[bytes]]) -> None:
        """Answer a call with `handler`, which is cancelled when the client stops waiting."""
        with trio.CancelScope() as scope:
            call.on_close = scope.cancel
            if call.closed:
                scope.cancel()
            try:
                call.reply(await handler(call))
            except Exception as error:
                call.refuse(self.error_response(call.method.path, error))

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


async def send_unless_stalled(stream: ServerStream, message: bytes) -> None:
    """Call `ServerStream.send` for a handler that holds resources until the client has the message.

    Raises:
        ClientStalled: the client has taken nothing for STALL_SECONDS.
    """

    def taken() -> tuple[int, int]:
        return stream.unsent, getattr(stream, "taken", 0)  # streams without a socket have none

    since, before = trio.current_time(), taken()
    while True:
        with trio.move_on_after(CHECK_SECONDS):
            await stream.send(message)
            return
        now, found = trio.current_time(), taken()
        if found != before:
            since, before = now, found
        elif now - since >= STALL_SECONDS:
            raise ClientStalled
