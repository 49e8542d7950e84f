"""A streaming gRPC call: messages in and out, the window that limits its client, and its status.

Its handler runs in a task of its own.  A stream whose messages are calls of a batch handler
(`message_calls.py`) gets a task only once it has to wait.
Source: RFC 9113 §6.9; grpc/doc/PROTOCOL-HTTP2.md.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import trio

from trioetcd.wire.errors import DeadlineExceeded, EtcdError, Refused, Status
from trioetcd.wire.grpc.framing import PREFIX_BYTES, MessageReader, frame
from trioetcd.wire.grpc.server.handlers import wait_for_admission
from trioetcd.wire.grpc.server.message_calls import MessageCalls
from trioetcd.wire.grpc.server.request_admission import BUFFER_FULL
from trioetcd.wire.grpc.server.request_headers import CallHeaders
from trioetcd.wire.grpc.server.service import ServerStream, stamped
from trioetcd.wire.grpc.server.streams import Stream, Streams
from trioetcd.wire.grpc.server.unary_calls import response_head, trailers_of
from trioetcd.wire.support.invariant import invariant

SEND_BUFFER_BYTES = 256 * 1024  # unsent; with as many, `send` waits
GRANT_BYTES = 256 * 1024  # of window, given back together; a slow sender still sees progress

type OnMessage = Callable[[bytes], Callable[[], Awaitable[object]] | None]
"""Handles a message.  Like an actor's step, it returns a continuation if it has to wait."""

type Flush = Callable[[bool], None]
"""Begins the work that an `OnMessage` has gathered, before any other task runs.

Its argument is True at the end of a port's batch, like `BatchHandler.flush`.  It is False in the
stream's own task, after which the tasks of other streams may bring more.
"""


async def consume(
    stream: ServerStream, on_message: OnMessage, flush: Flush = lambda _: None
) -> None:
    """Pass each message to `on_message`, and return after the client's last message.

    A connection does this in the step that reads the message, which saves a task switch.
    Continuations run in the caller's task, while further messages wait.  `on_message` may raise an
    `EtcdError`, which is raised here; it must raise nothing else.
    """
    if isinstance(stream, StreamingCall):
        return await stream.consume(on_message, flush)
    while (message := await stream.receive()) is not None:
        continuation = on_message(message)
        flush(False)
        if continuation is not None:
            await continuation()


class StreamingCall(Stream):
    """One call; its handler sees it as a `ServerStream`.

    The stream's window is given back as the handler receives messages, so that a slow handler slows
    its own client only.  Complete messages wait in `_messages`, and leave it in one of three ways:

    - The handler's task calls `receive`.
    - The handler's task is in `consume`, which has set `_callbacks`.  `_feed` then passes messages
      on at once, and wakes the task only for a continuation, a fault or the end.
    - The stream has `_calls` and no task, so `_scope` is None.  `_feed` adds the messages to the
      connection's batch, and `_respond` sends their responses.  Once a message has to wait or is
      broken, a task takes over for good, with `MessageCalls.run`.
    """

    def __init__(
        self, streams: Streams, stream_id: int, head: CallHeaders, deadline: float | None
    ) -> None:
        super().__init__(streams, stream_id, head.body_bytes)
        self.deadline = deadline
        self.method = head.method
        self.context = head.context
        self._call_headers = head
        self._unsent_headers = response_head(head.context.content_type)
        self._reader = MessageReader(streams.limits.message_bytes, head.context.encoding)
        self._messages: deque[bytes] = deque()
        self._unanswered = 0  # messages received, less those sent
        self._owed = 0  # window bytes to give back
        self._fault: EtcdError | None = None  # a broken message, or an error of `on_message`
        self._receiver: trio.lowlevel.Task | None = None  # while it waits for input
        self._callbacks: tuple[OnMessage, Flush] | None = None
        self._continuation: Callable[[], Awaitable[object]] | None = None  # from `on_message`
        self._calls: MessageCalls | None = None  # if the connection submits the messages
        self._scope: trio.CancelScope | None = None  # of the task, if there is one
        self._status = Status.CANCELLED  # for the metrics; `finish` replaces it

    # -- Start and end

    def start(self) -> None:
        """Begin to serve the call."""
        method, handler, streams = self.method, self.method.each_message, self._streams
        # On a crowded connection streams begin with a small window, but this one needs all of it.
        self.window_shrunk(streams.limits.stream_window - self.h2.inbound_flow_control_window)
        if self._call_headers.fault is not None:
            self.finish(self._call_headers.fault)
        elif handler is not None and streams.registry.admit(self.context, self.abort):
            self._calls = MessageCalls(self, method, handler, self._respond_soon)
        else:
            assert method.stream is not None
            self._start_task(partial(method.stream, self))

    def _start_task(self, handler: Callable[[], Awaitable[None]]) -> None:
        self._scope = trio.CancelScope()
        self._streams.transport.start_task(partial(self._run, self._scope, handler))

    async def _run(self, scope: trio.CancelScope, handler: Callable[[], Awaitable[None]]) -> None:
        if self.is_closed:
            return
        with scope:
            try:
                if size := self.method.returns:
                    admit = partial(self._streams.backlog.long.admit, self, size, 0)
                    await wait_for_admission(admit)
                await handler()
            except Exception as error:
                self.finish(self._streams.transport.error_response(self.method.path, error))
            else:
                self.finish(None)

    def _submit(self, calls: MessageCalls) -> None:
        """Add the messages to the connection's batch; start a task if the stream must wait."""
        if count := min(len(self._messages), calls.capacity):
            messages = [self._messages.popleft() for _ in range(count)]
            self._call_headers.batch.add(calls.add(messages), self._streams.ready_batches)
        if self._messages or self._fault is not None:
            self._start_task(calls.run)
        elif self.request_ended and not calls.open:
            self.finish(None)

    def _respond_soon(self) -> None:
        self._streams.call_before_write(self._respond)

    def _respond(self) -> None:
        """Send the responses that have gathered, unless the stream has closed or got a task."""
        calls = self._calls
        if calls is None or self._scope is not None:
            return
        if responses := calls.take_responses():
            # The first is sent alone, so that the send queue lets it overtake long responses.
            self.send_framed(responses.pop(0))
        if responses:
            self.send_framed(b"".join(responses), count=len(responses))
        if calls.error or (self.request_ended and not calls.open):
            self.finish(calls.error)

    def finish(self, error: EtcdError | None) -> None:
        """End the call, after the bytes that are not sent yet."""
        self._status = Status.OK if error is None else error.status
        self._finish(trailers_of(error))

    def abort(self, error: EtcdError) -> None:
        """End the call at once, and cancel its handler."""
        self._discard()
        self.finish(error)

    def expire(self) -> None:
        self.abort(DeadlineExceeded())

    def close(self) -> None:
        self.method.counts.end(Status.CANCELLED if self.size else self._status)
        super().close()
        if self.method.returns:
            self._streams.backlog.long.leave(self)
        if self._scope is not None:
            self._scope.cancel()
        if self._calls is not None:
            self._streams.has_closed_calls |= bool(self._calls.open)
            self._calls.close()
            self._calls = None
            self._streams.registry.release(self.abort)
        self._messages.clear()

    # -- The handler's side; see `ServerStream`

    async def receive(self) -> bytes | None:
        """Raises Refused for a broken message."""
        while not self._messages:
            if self._fault is not None:
                raise self._fault
            if self.request_ended:
                await trio.lowlevel.checkpoint()
                return None
            await self._wait()
        message = self._messages.popleft()
        self._give_back()
        return message

    @property
    def unread(self) -> int:
        return len(self._messages)

    async def consume(self, on_message: OnMessage, flush: Flush) -> None:
        """See the function `consume`."""
        self._callbacks = on_message, flush
        try:
            while True:
                self._deliver(on_message)
                flush(False)
                self._give_back()
                if self._continuation is not None:
                    await self._continuation()
                    self._continuation = None
                elif self._fault is not None:
                    raise self._fault
                elif self.request_ended:
                    return
                else:
                    await self._wait()
        finally:
            self._callbacks = self._continuation = None

    def _deliver(self, on_message: OnMessage) -> None:
        try:
            while self._messages and self._fault is None and self._continuation is None:
                self._continuation = on_message(self._messages.popleft())
        except EtcdError as fault:
            self._fault = fault

    async def _wait(self) -> None:
        invariant(self._receiver is None, "two tasks receive from one stream")
        self._receiver = trio.lowlevel.current_task()

        def abort(_: object) -> trio.lowlevel.Abort:
            self._receiver = None
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)

    async def send(self, message: bytes) -> None:
        await self.drained(SEND_BUFFER_BYTES)
        if self.is_closed:  # nothing is unsent, so a handler that sends in a loop would never wait
            await trio.lowlevel.checkpoint()
        self.send_framed(frame(message))

    def send_framed(self, data: bytes, rest: Sequence[bytes] = (), count: int = 1) -> None:
        """`count` is the number of messages in these bytes."""
        if self.is_closed:
            return  # the handler's cancellation is under way
        size, streams = len(data), self._streams
        if rest:
            size += sum(map(len, rest))
            streams.backlog.share(rest)
        self.method.counts.sent += count
        self._unanswered -= count
        streams.registry.sent_bytes += size - count * PREFIX_BYTES
        if rest or not self._put_whole(data):
            self._queue((data, *rest), size)

    @property
    def unsent(self) -> int:
        return self.size

    @property
    def taken(self) -> int:
        """Changes while the peer reads, as `unsent` does; see `send_unless_stalled`."""
        return self._streams.transport.peer_progress()

    # -- The connection's side

    @property
    def long_lived(self) -> bool:
        """Whether the call lasts until its client ends it, and no reply is due to it."""
        method = self.method
        owes_reply = method.each_message and (self._unanswered or self.request_ended)
        return method.long_lived and not owes_reply

    def _feed(self, data: bytes, window_bytes: int) -> None:
        if self._fault is not None or self._trailers is not None:
            return
        self._owed += window_bytes
        size = 0  # of the messages, which may have been compressed
        fault = None
        try:
            messages = self._reader.feed(data)
            if self._streams.admission.is_full and (self._messages or self._reader.buffered):
                raise BUFFER_FULL
        except EtcdError as error:
            fault, messages = error, list(self._reader.before_error)
        if messages:
            if self._calls is None:
                messages = stamped(messages, self._streams.registry.stamp())
            self._messages += messages
            self._unanswered += len(messages)
            self._call_headers.counts.received += len(messages)
            size = sum(map(len, messages))
            self._streams.registry.received_bytes += size
            if self._callbacks is not None:
                on_message, flush = self._callbacks
                self._streams.consumer_flushes.append(flush)
                self._deliver(on_message)
        self._fault = self._fault or fault  # only now, because it stops the delivery
        if self.request_ended and self._reader.buffered and self._fault is None:
            self._fault = Refused(Status.INTERNAL, "unexpected EOF")
        if self._scope is None:
            assert self._calls is not None
            self._submit(self._calls)
        elif self._receiver and (
            self._messages or self._continuation or self._fault or self.request_ended
        ):
            receiver, self._receiver = self._receiver, None
            trio.lowlevel.reschedule(receiver)
        self._give_back(max(len(data), size))

    def _incomplete_bytes(self) -> int:
        return self._reader.buffered

    def _give_back(self, arrived: int = 0) -> None:
        """Count what is buffered; once the handler has all messages, let the client send more.

        An incomplete message gives its window back, too: it may be longer than the window.
        `arrived` is the size of the new input, if there is any.
        """
        if self._messages:
            self._count_buffered(arrived)
            return
        if (self._buffered or self._reader.buffered) and not self.is_closed:
            self._count_buffered(self._reader.buffered - self._buffered)
        if self._owed >= GRANT_BYTES or self._owed * 2 >= self._streams.limits.stream_window:
            self._grant(self._owed)
            self._owed = 0

    def window_shrunk(self, count: int) -> None:
        self._grant(count)  # a stream may last long, and never requests admission
