"""Runs unary methods that are coroutines, with a task for each call, and answers their errors."""

from __future__ import annotations

import traceback

import trio

from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.handler_errors import INTERNAL, is_fatal, refusal_of
from trioetcd.wire.grpc.server.service import UnaryCall
from trioetcd.wire.support.log import Log


class UnaryTasks:
    """The `BatchHandler` of one connection for all methods that have no handler of their own."""

    def __init__(self, nursery: trio.Nursery, log: Log) -> None:
        self._nursery = nursery
        self._log = log
        self._scopes: dict[int, trio.CancelScope] = {}  # by stream, of calls that are under way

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
