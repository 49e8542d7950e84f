"""Streams in which each message is a call of a batch handler, such as lease keep-alives.

The handler may answer in any order; the responses are sent in the order of the requests, and the
first refusal ends the stream.  A connection adds such calls to its batches and needs no task for
the stream.  `MessageCalls.run` serves every other stream, and one that has to wait.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

import trio

from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.framing import frame
from trioetcd.wire.grpc.server.service import (
    BatchHandler,
    Method,
    Registry,
    ServerStream,
    UnaryCall,
)

MAX_OPEN_CALLS = 512  # of one stream; further messages wait
UNSENT_BYTES = 256 * 1024  # of responses; with as many, further messages wait


def add_message_method(registry: Registry, path: str, handler: BatchHandler) -> None:
    """Register a bidirectional method whose messages `handler` answers one by one."""

    async def serve(stream: ServerStream) -> None:
        await MessageCalls(stream, registry.methods[path.encode()], handler).run()

    registry.stream(path, serve, "bidi_stream", long_lived=True, each_message=handler)


class MessageCalls:
    """The open calls of one stream, and their `Responder`."""

    backlog = Backlog()  # never used: a response is as small as its request

    def __init__(
        self,
        stream: ServerStream,
        method: Method,
        handler: BatchHandler,
        changed: Callable[[], object] = lambda: None,
    ) -> None:
        """Until `run` begins, `changed` is called after each answer or refusal."""
        self.open: deque[UnaryCall] = deque()  # whose responses were not sent, oldest first
        self.error: EtcdError | None = None  # that ends the stream
        self._stream = stream
        self._method = method
        self._handler = handler
        self._changed = changed
        self._results: dict[UnaryCall, bytes | EtcdError] = {}

    @property
    def has_capacity(self) -> bool:
        return len(self.open) < MAX_OPEN_CALLS and self._stream.unsent < UNSENT_BYTES

    def add(self, message: bytes) -> UnaryCall:
        """Return the call for the next message, which the caller submits."""
        call = UnaryCall(self, 0, self._method, self._stream.context, message)
        self.open.append(call)
        return call

    def close(self) -> None:
        """Close the open calls, because the stream has ended."""
        while self.open:
            self.open.popleft().close()

    async def run(self) -> None:
        """Serve the stream until the client's last message is answered.  Raises EtcdError."""
        scope, answered = trio.CancelScope(), trio.lowlevel.ParkingLot()
        self._changed = lambda: scope.cancel() if self.error else answered.unpark()
        fault = None
        try:
            with scope:
                try:
                    await self._submit_messages(answered)
                except EtcdError as error:  # a broken message; those before it are answered
                    fault = error
                while self.open and not self.error:
                    await answered.park()
        finally:
            self.close()
        if failure := self.error or fault:
            raise failure.with_traceback(None)  # one error may answer many calls

    async def _submit_messages(self, answered: trio.lowlevel.ParkingLot) -> None:
        stream = self._stream
        while not self.error and (message := await stream.receive()) is not None:
            await stream.drained(UNSENT_BYTES)
            while len(self.open) >= MAX_OPEN_CALLS:
                await answered.park()
            calls = [self.add(message)]
            while stream.unread and self.has_capacity:
                calls.append(self.add(await stream.receive() or b""))
            self._handler.submit(calls)
            self._handler.flush()

    # -- For the handler; see `Responder`

    def answer(self, call: UnaryCall, message: bytes) -> None:
        self._complete(call, message)

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        self._complete(call, b"".join(pieces))

    def refuse(self, call: UnaryCall, error: EtcdError) -> None:
        self._complete(call, error)

    def cancelled(self, call: UnaryCall) -> None:
        pass  # the stream has ended

    def _complete(self, call: UnaryCall, result: bytes | EtcdError) -> None:
        results, calls = self._results, self.open
        results[call] = result
        while calls and calls[0] in results and not self.error:
            result = results.pop(calls.popleft())
            if isinstance(result, bytes):
                self._stream.send_framed(frame(result))
            else:
                self.error = result
        self._changed()

    def cork(self) -> None:
        pass  # a stream's output is written after the current step

    def uncork(self) -> None:
        pass
