"""Unary calls whose client is in this process: an embedded client, the gateway, or another call."""

from collections.abc import Callable, Sequence

import trio
from trio.lowlevel import Abort, current_task, reschedule, wait_task_rescheduled

from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import DeadlineExceeded, EtcdError, Status
from trioetcd.wire.grpc.server.handlers import run_coroutine
from trioetcd.wire.grpc.server.service import NO_STREAM, Context, Method, UnaryCall
from trioetcd.wire.http import ResponseHolder


class LocalCall(UnaryCall):
    """A unary call as its client holds it."""

    result: bytes | EtcdError | None = None
    task: trio.lowlevel.Task | None = None  # while it waits for the result
    deliver: Callable[[bytes | EtcdError], object] | None = None  # for a caller without a task

    async def wait(self) -> None:
        """Wait for the result, which must not have arrived yet."""
        self.task = current_task()
        await wait_task_rescheduled(self._abort)

    def _abort(self, _: object) -> Abort:
        self.task = None
        return Abort.SUCCEEDED

    def take_response(self) -> bytes:
        """Return the response, or raise the refusal."""
        result, self.result = self.result, None  # an idle actor may still refer to the call
        if isinstance(result, bytes):
            return result
        assert result is not None
        try:
            raise result.with_traceback(None)  # one error may answer many calls
        finally:
            del result  # its traceback refers to this frame


class LocalResponder:
    """The `Responder` of LocalCalls: counts how they end, and gives them their results."""

    def __init__(self, holder: ResponseHolder | None = None, is_counted: bool = True) -> None:
        """`holder` stands for the connection on which the caller will send the response.

        A call that is only a part of another call is not counted.
        """
        self.backlog = Backlog() if holder is None else holder.backlog
        self._holder = holder
        self._is_counted = is_counted

    def answer(self, call: UnaryCall, message: bytes) -> None:
        if self._is_counted:
            call.method.counts.ok += 1
        self._deliver(call, message)
        if self._holder is not None:
            self._holder.hold(call.account or self.backlog.short, len(message))

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        self.answer(call, b"".join(pieces))

    def refuse(self, call: UnaryCall, error: EtcdError) -> None:
        if self._is_counted:
            call.method.counts.end(error.status)
        self._deliver(call, error)

    def cancelled(self, call: UnaryCall) -> None:
        if self._is_counted:
            call.method.counts.end(Status.CANCELLED)

    def _deliver(self, call: UnaryCall, result: bytes | EtcdError) -> None:
        assert isinstance(call, LocalCall)
        if call.deliver is None:
            call.result = result
        else:
            call.deliver(result)
            call.deliver = None  # an idle actor may still refer to the call
        if call.task is not None:
            reschedule(call.task)

    def cork(self) -> None:
        pass  # the clients' tasks run after the current step

    def uncork(self) -> None:
        pass


async def call_unary(
    method: Method,
    context: Context,
    request: bytes,
    holder: ResponseHolder | None = None,
    *,
    is_counted: bool = True,
) -> bytes:
    """Call a unary method, or `each_message` with one message, in this task; see `LocalResponder`.

    Raises the refusal, DeadlineExceeded after the context's timeout, or the handler's error.
    """
    if is_counted:
        arrivals = method.counts.of(context.metadata)
        arrivals.started += 1
        arrivals.received += 1
    deadline = None if context.timeout is None else trio.current_time() + context.timeout
    call = LocalCall(
        LocalResponder(holder, is_counted), NO_STREAM, method, context, request, deadline
    )
    try:
        if deadline is None:  # a cancel scope is a noticeable part of a short call
            await _run(call)
        else:
            with trio.move_on_at(deadline):
                await _run(call)
            call.refuse(DeadlineExceeded())  # has no effect if the call was answered
        return call.take_response()
    finally:
        call.close()
        call.result = None


async def _run(call: LocalCall) -> None:
    """Return when the call has its result."""
    if (handler := call.method.batch or call.method.each_message) is None:
        try:
            call.reply(await run_coroutine(call))
        except EtcdError as refusal:
            call.refuse(refusal)
        return
    handler.submit([call])
    # So the writes that tasks make in one pass of the loop share a proposal.  Reads gain a tenth,
    # too: all requests of a pass are parsed before the first response is written.
    await trio.lowlevel.cancel_shielded_checkpoint()
    handler.flush()
    if call.closed:  # waiting would cost another pass of the loop
        await trio.lowlevel.checkpoint_if_cancelled()
    else:
        await call.wait()
