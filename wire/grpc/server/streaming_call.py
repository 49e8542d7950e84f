"""A streaming gRPC call: messages in and out, the windows that limit them, and its status.

Its handler runs in a task of its own.  A stream whose messages are calls of a batch handler
(`message_calls.py`) gets a task only once it has to wait.
Source: RFC 9113 §5.1, §6.9; grpc/doc/PROTOCOL-HTTP2.md.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol

import trio

from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.grpc.framing import PREFIX_BYTES, MessageReader, frame
from trioetcd.wire.grpc.server.message_calls import MessageCalls
from trioetcd.wire.grpc.server.request_admission import BUFFER_FULL, RequestAdmission
from trioetcd.wire.grpc.server.request_headers import CallBatch, CallHeaders
from trioetcd.wire.grpc.server.responses import Responses
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http2.frames import window_update
from trioetcd.wire.http2.send_queue import Piece, SendQueue
from trioetcd.wire.support.invariant import invariant

SEND_BUFFER_BYTES = 256 * 1024  # unsent; with as many, `send` waits
UPDATE_BYTES = 512 * 1024  # received by the handler, after which WINDOW_UPDATE is due


class StreamConnection(Protocol):
    """What a streaming call needs of its connection's `Requests`."""

    registry: Registry
    responses: Responses
    admission: RequestAdmission
    ready: list[CallBatch]
    consumer: StreamingCall | None  # its handler receives each message in the step that reads it

    def stream_closed(self, call: StreamingCall, *, stop_client: bool) -> None: ...


class StreamOutput:
    """One stream's unsent bytes; subclasses complete it to a `QueuedStream`."""

    def __init__(self, send_queue: SendQueue, stream_id: int) -> None:
        self.stream_id = stream_id
        self.pieces: deque[Piece] = deque()
        self.size = 0
        self.headers_sent = False
        self._send_queue = send_queue
        self._drained: trio.lowlevel.ParkingLot | None = None  # most streams never wait

    async def drained(self, below: int) -> None:
        """Wait until fewer than `below` bytes are unsent."""
        while self.size >= below:
            if self._drained is None:
                self._drained = trio.lowlevel.ParkingLot()
            await self._drained.park()

    def discard(self) -> None:
        """Drop the bytes that are not sent yet, and wake tasks that wait in `drained`."""
        if self.size:
            self._send_queue.drop(self.stream_id)
            self._wake_senders()

    def _wake_senders(self) -> None:
        if self._drained:
            self._drained.unpark_all()


class StreamingCall(StreamOutput):
    """One call; its handler sees it as a `ServerStream`.

    The stream's window is given back as the handler receives messages, so that a slow handler slows
    its own client only.
    """

    def __init__(
        self,
        connection: StreamConnection,
        stream_id: int,
        head: CallHeaders,
        window: int,
        message_bytes: int,
    ) -> None:
        responses = connection.responses
        super().__init__(responses.send_queue, stream_id)
        self.head = head
        self.method = head.method
        self.context = head.context
        self.deadline: float | None = None  # Trio time
        self.ended = False  # the client has sent END_STREAM
        self.receive_window = window  # bytes that the client may still send
        self.received = 0  # bytes of DATA without padding
        self._connection = connection
        self._responses = responses
        self._reader = MessageReader(message_bytes, head.context.encoding)
        self._messages: deque[tuple[bytes, int, int]] = deque()  # message, kept and owed bytes
        self._unanswered = 0  # messages received, less those sent
        self._kept = 0  # bytes counted in `RequestAdmission.buffered_bytes`
        self._owed = 0  # window bytes to give back
        self._advanced = 0  # window bytes given back before their message was complete
        self._update = min(window // 2, UPDATE_BYTES)
        self._is_widened = False  # a smaller initial window has been compensated
        self._fault: EtcdError | None = None
        self._receiver: trio.lowlevel.Task | None = None
        self._consumer: Callable[[bytes], None] | None = None
        self._calls: MessageCalls | None = None  # if the connection submits the messages
        self._scope: trio.CancelScope | None = None  # of the task, if there is one
        self._status: tuple[Status, str] | None = None  # follows the unsent bytes
        self._is_closed = False

    # -- Start and end

    def start(self) -> None:
        """Begin to serve the call."""
        method, handler = self.method, self.method.each_message
        if self.head.fault is not None:
            self.finish(self.head.fault)
        elif handler is not None and self._connection.registry.admit(self.context, self.abort):
            self._calls = MessageCalls(self, method, handler, self._finish_if_answered)
        else:
            assert method.stream is not None
            self._start_task(partial(method.stream, self))

    def _start_task(self, handler: Callable[[], Awaitable[None]]) -> None:
        self._scope = trio.CancelScope()
        self._responses.transport.start_task(partial(self._run, self._scope, handler))

    async def _run(self, scope: trio.CancelScope, handler: Callable[[], Awaitable[None]]) -> None:
        if self._is_closed:
            return
        with scope:
            try:
                await handler()
            except Exception as error:
                self.finish(self._responses.transport.error_response(self.method.path, error))
            else:
                self.finish(None)

    def _submit(self, calls: MessageCalls) -> None:
        """Add the messages to the connection's batch; start a task if the stream must wait."""
        batch = self.head.batch
        while self._messages and calls.has_capacity:
            if not batch.calls:
                self._connection.ready.append(batch)
            batch.calls.append(calls.add(self._next_message()))
        if self._messages or self._fault is not None:
            self._start_task(calls.run)
        elif self.ended:
            self._finish_if_answered()

    def _finish_if_answered(self) -> None:
        calls = self._calls
        if calls and self._scope is None and (calls.error or (self.ended and not calls.open)):
            self.finish(calls.error)

    def finish(self, error: EtcdError | None) -> None:
        """End the call, after the bytes that are not sent yet."""
        if not self._is_closed:
            self._status = (Status.OK, "") if error is None else (error.status, str(error))
            if not self.size:
                self._send_status(*self._status)

    def abort(self, error: EtcdError) -> None:
        """End the call at once, and cancel its handler."""
        self.discard()
        self.finish(error)

    def _send_status(self, status: Status, text: str) -> None:
        content_type = None if self.headers_sent else self.context.content_type
        self._responses.put_status(self.stream_id, status, text, content_type)
        self.close(status, stop_client=not self.ended)
        self._responses.transport.flush_soon()

    def close(self, status: Status = Status.CANCELLED, *, stop_client: bool = False) -> None:
        """Cancel the handler and release the buffers, because the stream has closed."""
        self._is_closed = True
        self.method.counts.end(status)
        if self._scope is not None:
            self._scope.cancel()
        if self._calls is not None:
            self._responses.has_cancelled |= bool(self._calls.open)
            self._calls.close()
            self._calls = None
            self._connection.registry.release(self.abort)
        self._release(self._kept)
        self._messages.clear()
        self.discard()
        self._connection.stream_closed(self, stop_client=stop_client)

    # -- The handler's side

    async def receive(self) -> bytes | None:
        """Return the next message; see `ServerStream.receive`.  Raises Refused for broken ones."""
        while not self._messages:
            if self._fault is not None:
                raise self._fault
            if self.ended:
                await trio.lowlevel.checkpoint()
                return None
            await self._wait()
        return self._next_message()

    def _next_message(self) -> bytes:
        message, kept, owed = self._messages.popleft()
        self._release(kept)
        self._give_back(owed)
        return message

    @property
    def unread(self) -> int:
        return len(self._messages)

    async def consume(self, consumer: Callable[[bytes], None]) -> None:
        """Give each message to `consumer` as it comes in; see `ServerStream.consume`."""
        self._consumer = consumer
        self._deliver(consumer)
        self._connection.consumer = self
        try:
            while self._fault is None and not self.ended:
                await self._wait()
        finally:
            self._connection.consumer = None
        if self._fault is not None:
            raise self._fault

    def _deliver(self, consumer: Callable[[bytes], None]) -> None:
        while self._messages and self._fault is None:
            self._consume(consumer, self._next_message())

    def _consume(self, consumer: Callable[[bytes], None], message: bytes) -> None:
        try:
            consumer(message)
        except EtcdError as fault:
            self._fault = fault
            self._wake()

    async def _wait(self) -> None:
        invariant(self._receiver is None, "two tasks receive from one stream")
        self._receiver = trio.lowlevel.current_task()

        def abort(_: object) -> trio.lowlevel.Abort:
            self._receiver = None
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)

    async def send(self, message: bytes) -> None:
        await self.drained(SEND_BUFFER_BYTES)
        if self._is_closed:  # nothing is unsent, so a handler that sends in a loop would never wait
            await trio.lowlevel.checkpoint()
        self.send_framed(frame(message))

    def send_framed(self, data: bytes, messages: int = 1) -> None:
        if self._is_closed:
            return  # the handler's cancellation is under way
        self.method.counts.sent += messages
        self._unanswered -= messages
        self._connection.registry.sent_bytes += len(data) - messages * PREFIX_BYTES
        self._send_queue.add(self, data)
        if self._responses.is_idle:
            self._responses.transport.flush_soon()

    @property
    def unsent(self) -> int:
        return self.size

    @property
    def taken(self) -> int:
        """Changes while the peer reads, as `unsent` does; see `wait_unless_stalled`."""
        return self._responses.transport.peer_progress()

    # -- For the send queue, see `QueuedStream`

    @property
    def window(self) -> int:
        return self._responses.window(self.stream_id)

    def charge(self, count: int) -> None:
        self._responses.charge(self.stream_id, count)

    def begin(self, output: list[Piece]) -> None:
        if not self.headers_sent:
            self.headers_sent = True
            self._responses.put_head(self.stream_id, self.context.content_type)

    def sent(self, count: int, output: list[Piece]) -> None:
        self._wake_senders()
        if self._status is not None and not self.size:
            self._send_status(*self._status)

    # -- The connection's side

    @property
    def long_lived(self) -> bool:
        """Whether the call lasts until its client ends it, and no reply is due to it."""
        method = self.method
        return method.long_lived and not (method.each_message and (self._unanswered or self.ended))

    @property
    def is_between_messages(self) -> bool:
        """Whether `deliver_message` may be called with the next message."""
        is_over = self.ended or self._is_closed or self._fault is not None
        return self._consumer is not None and not is_over and not self._reader.buffered

    def deliver_message(self, message: bytes) -> None:
        """Give a whole message to the handler's consumer, without `feed`."""
        assert self._consumer is not None
        self.receive_window -= PREFIX_BYTES + len(message)
        self.head.counts.received += 1
        self._connection.registry.received_bytes += len(message)
        self._give_back(PREFIX_BYTES + len(message))
        self._consume(self._consumer, message)

    def feed(self, data: bytes, window_bytes: int) -> None:
        """Add DATA that came in; with its padding it took `window_bytes` of the window."""
        self._owed += window_bytes - len(data)
        if self._fault is not None or self._status is not None:
            return
        before = self._reader.buffered
        self._kept += len(data)
        self._connection.admission.add(len(data))
        try:
            messages = self._reader.feed(data)
            if self._connection.admission.is_full:
                raise BUFFER_FULL
        except EtcdError as fault:
            self._fault = fault
            self._notify()
            return
        if messages:
            # Window bytes that several messages took together are given back with the last one.
            kept = before + len(data) - self._reader.buffered
            for message in messages[:-1]:
                self._messages.append((message, 0, 0))
            self._messages.append((messages[-1], kept, kept - self._advanced))
            self._advanced = 0
            self._unanswered += len(messages)
            self.head.counts.received += len(messages)
            self._connection.registry.received_bytes += sum(map(len, messages))
            if self._consumer is None:
                self._notify()
            else:
                self._deliver(self._consumer)
        self._advance()

    def _advance(self) -> None:
        """Give window back for an incomplete message: one longer than the window needs it."""
        if not self._messages:  # streams need no admission: most of their messages are small
            more = self._reader.buffered - self._advanced
            self._advanced += more
            self._give_back(more)

    def window_changed(self, before: int, size: int) -> None:
        """The initial window has become smaller, and this stream's with it.

        It gets the difference back, since it may last long and never requests admission.
        """
        if not self._is_widened:
            self._is_widened = True
            self._update = min(before // 2, UPDATE_BYTES)
            self._open(before - size)

    def end(self) -> None:
        """The client has ended the stream: no message follows."""
        self.ended = True
        if self._reader.buffered and self._fault is None:
            self._fault = Refused(Status.INTERNAL, "unexpected EOF")
        self._notify()

    def _notify(self) -> None:
        """Pass on new messages, a fault, or the end of the input."""
        if self._scope is not None:
            self._wake()
        elif self._calls is not None and self._status is None:
            self._submit(self._calls)

    def _release(self, count: int) -> None:
        self._kept -= count
        self._connection.admission.buffered_bytes -= count

    def _give_back(self, count: int) -> None:
        """Let the peer send `count` more bytes; WINDOW_UPDATEs are sent in large steps."""
        self._owed += count
        if self._owed >= self._update:
            self._open(self._owed)
            self._owed = 0

    def _open(self, count: int) -> None:
        if not self._is_closed and not self.ended:
            self.receive_window += count
            self._responses.put(window_update(self.stream_id, count))
            self._responses.transport.flush_soon()

    def _wake(self) -> None:
        if self._receiver is not None:
            receiver, self._receiver = self._receiver, None
            trio.lowlevel.reschedule(receiver)
