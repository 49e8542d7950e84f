"""A gRPC call on one of h2's streams: messages in and out, and the windows that limit them.

h2 sends headers and trailers and holds the windows.  DATA bypasses h2 through the `SendQueue`,
because h2's `send_data` copies the data and costs more than all the rest of a small message.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Protocol

import h2.connection
import h2.stream
import trio

from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.grpc.framing import PREFIX_BYTES, MessageReader, frame
from trioetcd.wire.grpc.server.request_admission import BUFFER_FULL, RequestAdmission
from trioetcd.wire.grpc.server.service import Context, Method, Registry
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.send_queue import Piece, SendQueue
from trioetcd.wire.support.invariant import invariant

SEND_BUFFER_BYTES = 256 * 1024  # unsent; with as many, `send` waits
UPDATE_BYTES = 512 * 1024  # received by the handler, after which WINDOW_UPDATE is due


class StreamConnection(Protocol):
    """What the streams need of their connection."""

    @property
    def h2(self) -> h2.connection.H2Connection: ...

    registry: Registry
    send_queue: SendQueue
    admission: RequestAdmission
    consumer: StreamingCall | None  # its handler receives each message in the step that reads it

    def flush_soon(self) -> None: ...

    def peer_progress(self) -> int:
        """See `Sender.progress`."""
        ...


class StreamOutput:
    """One stream's output; it is the `QueuedStream` that the connection's send queue knows."""

    def __init__(
        self, connection: StreamConnection, stream_id: int, response_headers: Headers
    ) -> None:
        self.stream_id = stream_id
        self.pieces: deque[Piece] = deque()
        self.size = 0
        self.headers_sent = False
        self.response_headers = response_headers
        self._connection = connection
        self._h2_stream: h2.stream.H2Stream = connection.h2.streams[stream_id]
        self._drained = trio.lowlevel.ParkingLot()

    def add(self, data: bytes) -> None:
        if self._h2_stream.closed:
            return  # the peer has reset the stream; the handler's cancellation is under way
        self._connection.send_queue.add(self, data)
        self._connection.flush_soon()

    @property
    def taken(self) -> int:
        """Changes while the peer reads, as `unsent` does; see `wait_unless_stalled`."""
        return self._connection.peer_progress()

    async def drained(self, below: int) -> None:
        """Wait until fewer than `below` bytes are unsent."""
        while self.size >= below:
            await self._drained.park()

    def discard(self) -> None:
        """Drop the bytes that are not sent yet, and wake tasks that wait in `drained`."""
        self._connection.send_queue.drop(self.stream_id)
        self._drained.unpark_all()

    # -- For the send queue, see `QueuedStream`

    @property
    def window(self) -> int:
        return self._h2_stream.outbound_flow_control_window

    def charge(self, count: int) -> None:
        self._h2_stream.outbound_flow_control_window -= count

    def begin(self, output: list[Piece]) -> None:
        if not self.headers_sent:
            self.headers_sent = True
            self._connection.h2.send_headers(self.stream_id, self.response_headers)
            output.append(self._connection.h2.data_to_send())

    def sent(self, count: int, output: list[Piece]) -> None:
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
        method: Method,
        context: Context,
        response_headers: Headers,
        message_bytes: int,
    ) -> None:
        super().__init__(connection, stream_id, response_headers)
        self.method = method
        self.context = context
        self._arrivals = method.counts.of(context.metadata)
        self.scope = trio.CancelScope()  # of the handler
        self.ended = False  # the client has sent END_STREAM
        self._reader = MessageReader(message_bytes, context.encoding)
        self._messages: deque[tuple[bytes, int, int]] = deque()  # message, kept and owed bytes
        self._kept = 0  # bytes counted in `RequestAdmission.buffered_bytes`
        self._owed = 0  # window bytes to give back
        self._advanced = 0  # window bytes given back before their message was complete
        self._update = min(connection.h2.local_settings.initial_window_size // 2, UPDATE_BYTES)
        self._is_unary = method.stream is None
        # Streaming calls need no admission: they carry many messages, usually small ones.
        self._is_admitted = not self._is_unary
        self._is_widened = False  # a smaller initial window has been compensated
        self._message_bytes = message_bytes
        self._fault: EtcdError | None = None
        self._receiver: trio.lowlevel.Task | None = None
        self._consumer: Callable[[bytes], None] | None = None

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
            message, kept, owed = self._messages.popleft()
            self._release(kept)
            self._give_back(owed)
            self._consume(consumer, message)

    def _consume(self, consumer: Callable[[bytes], None], message: bytes) -> None:
        try:
            consumer(message)
        except EtcdError as fault:
            self._fault = fault
            self._wake()

    async def _wait(self) -> None:
        invariant(self._receiver is None, "two tasks receive from one stream")
        self._receiver = trio.lowlevel.current_task()
        if self.method.answers_each_message:
            self._connection.flush_soon()  # it closes a draining connection once no reply is due

        def abort(_: object) -> trio.lowlevel.Abort:
            self._receiver = None
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)

    async def send(self, message: bytes) -> None:
        await self.drained(SEND_BUFFER_BYTES)
        self.send_framed(frame(message))

    def send_framed(self, data: bytes, messages: int = 1) -> None:
        self.method.counts.sent += messages
        self._connection.registry.sent_bytes += len(data) - messages * PREFIX_BYTES
        self.add(data)

    @property
    def unsent(self) -> int:
        return self.size

    # -- The connection's side

    @property
    def long_lived(self) -> bool:
        """Whether the call lasts until its client ends it, and no reply is due to it."""
        return self.method.long_lived and not (
            self.method.answers_each_message and self._receiver is None
        )

    @property
    def is_between_messages(self) -> bool:
        """Whether `deliver_message` may be called with the next message."""
        return self._consumer is not None and self._fault is None and not self._reader.buffered

    def deliver_message(self, message: bytes) -> None:
        """Give a whole message to the handler's consumer, without `feed`."""
        assert self._consumer is not None
        self._arrivals.received += 1
        self._connection.registry.received_bytes += len(message)
        self._give_back(PREFIX_BYTES + len(message))
        self._consume(self._consumer, message)

    def feed(self, data: bytes, window_bytes: int) -> None:
        """Add DATA that came in; with its padding it took `window_bytes` of the window."""
        self._owed += window_bytes - len(data)
        if self._fault is not None:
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
            self._wake()
            return
        if messages:
            # Window bytes that several messages took together are given back with the last one.
            kept = before + len(data) - self._reader.buffered
            self._messages.extend((message, 0, 0) for message in messages[:-1])
            self._messages.append((messages[-1], kept, kept - self._advanced))
            self._advanced = 0
            self._arrivals.received += len(messages)
            self._connection.registry.received_bytes += sum(map(len, messages))
            if self._consumer is None:
                self._wake()
            else:
                self._deliver(self._consumer)
            if self._is_unary:
                self._connection.admission.leave(self)
        self._advance()

    def _advance(self) -> None:
        """Give window back for an incomplete message: one longer than the window needs it."""
        if self._messages:
            return
        more = self._reader.buffered - self._advanced
        if self._is_admitted:
            self._advanced += more
            self._give_back(more)
        elif more >= self._update:
            self._connection.admission.ask(self, self._message_bytes)

    def open_window(self) -> None:
        """Let the client send the rest of a unary call; see `WaitingRequest.open_window`."""
        self._is_admitted = True
        self._advance()

    def window_changed(self, before: int, size: int) -> None:
        """The initial window has become smaller, and this stream's with it.

        A streaming call gets the difference back, since it may last long and never requests
        admission.
        """
        if self._is_unary:
            self._update = min(size // 2, UPDATE_BYTES)
            self._advance()
        elif not self._is_widened:
            self._is_widened = True
            self._update = min(before // 2, UPDATE_BYTES)
            self._open(before - size)

    def end(self) -> None:
        """The client has ended the stream: no message follows."""
        self.ended = True
        if self._reader.buffered and self._fault is None:
            self._fault = Refused(Status.INTERNAL, "unexpected EOF")
        self._wake()

    def close(self) -> None:
        """Release the buffers of a call that has finished."""
        self._connection.admission.leave(self)
        self._release(self._kept)
        self._messages.clear()
        self.discard()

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
        if not self._h2_stream.closed and not self.ended:
            self._connection.h2.increment_flow_control_window(count, self.stream_id)
            self._connection.flush_soon()

    def _wake(self) -> None:
        if self._receiver is not None:
            receiver, self._receiver = self._receiver, None
            trio.lowlevel.reschedule(receiver)
