"""A streaming call of a `LocalConnection`: joins the client's call to the method's handler."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

import trio

from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.channel import ChannelOptions
from trioetcd.wire.grpc.client.response_headers import ResponseHeaders
from trioetcd.wire.grpc.framing import PREFIX_BYTES, MessageReader, frame
from trioetcd.wire.grpc.server.handlers import UnaryTasks, run_unary, wait_for_admission
from trioetcd.wire.grpc.server.request_headers import CallHeaders
from trioetcd.wire.grpc.server.service import GRPC, Registry
from trioetcd.wire.grpc.server.streaming_call import SEND_BUFFER_BYTES
from trioetcd.wire.grpc.server.unary_calls import response_head, trailers_of
from trioetcd.wire.http2.client_stream import ClientStream
from trioetcd.wire.http2.limits import Limits

_HEAD = ResponseHeaders(response_head(GRPC))


class StreamPipe:
    """The `ServerStream` of a handler, whose other end is `client_call`.

    A response is unsent until the client has received it, so a client that does not read makes its
    handler wait, as a closed window does.
    """

    def __init__(
        self,
        head: CallHeaders,
        registry: Registry,
        limits: Limits,
        backlog: Backlog,
        ended: Callable[[StreamPipe], None],
    ) -> None:
        """`ended` is called once, when either side has ended the call."""
        self.client_call = ClientStreamingCall(_ClientSide(self))
        self.context = head.context
        self.long_lived = head.method.long_lived
        self.unsent = 0
        self._head = head
        self._registry = registry
        self._backlog = backlog
        self._ended = ended
        self._reader = MessageReader(limits.message_bytes)
        self._requests: deque[bytes] = deque()
        self._fault: EtcdError | None = None  # of a request; it follows those in `_requests`
        self._arrived = trio.lowlevel.ParkingLot()
        self._read = trio.lowlevel.ParkingLot()
        self._scope = trio.CancelScope()  # of the handler
        self._is_closed = False
        head.counts.started += 1

    async def serve(self, tasks: UnaryTasks) -> None:
        """Run the method's handler, and give the client its status."""
        error = self._head.fault
        if error is None and not self._is_closed:
            with self._scope:
                try:
                    await self._run_handler()
                except Exception as failure:
                    error = tasks.error_response(self._head.method.path, failure)
        if self.close(Status.OK if error is None else error.status):
            self.client_call.head(ResponseHeaders(trailers_of(error)), ended=True)

    async def _run_handler(self) -> None:
        method = self._head.method
        if method.stream is None:  # a client may call any method as a stream
            await self.send(await run_unary(method, self.context, await self.receive() or b""))
            return
        if method.returns:
            await wait_for_admission(partial(self._backlog.long.admit, self, method.returns, 0))
        await method.stream(self)

    def close(self, status: Status = Status.CANCELLED) -> bool:
        """End the server's side of the call; False if it had ended already."""
        if self._is_closed:
            return False
        self._is_closed = True
        self._head.method.counts.end(status)
        self._backlog.long.leave(self)
        self._scope.cancel()
        self._ended(self)
        return True

    def lose(self, why: str) -> None:
        """End the call because its connection has closed."""
        if self.close():
            self.client_call.was_lost(why, maybe_sent=True)

    # -- The client's side

    def add_request(self, data: bytes) -> None:
        """Take framed messages from the client; without any, note the end of its requests."""
        try:
            messages = self._reader.feed(data) if self._fault is None else []
        except EtcdError as fault:
            self._fault, messages = fault, []
        self._requests += messages
        self._head.counts.received += len(messages)
        self._registry.received_bytes += sum(map(len, messages))
        self._arrived.unpark()

    def note_read(self, count: int) -> None:
        self.unsent -= count
        if self._read:
            self._read.unpark_all()

    # -- The handler's side; see `ServerStream`

    async def receive(self) -> bytes | None:
        while not self._requests:
            if self._fault is not None:
                raise self._fault
            if self.client_call.ends:
                await trio.lowlevel.checkpoint()
                return None
            await self._arrived.park()
        return self._requests.popleft()

    @property
    def unread(self) -> int:
        return len(self._requests)

    async def send(self, message: bytes) -> None:
        await self.drained(SEND_BUFFER_BYTES)
        if self._is_closed:  # a handler that sends in a loop might never wait
            await trio.lowlevel.checkpoint()
        self.send_framed(frame(message))

    def send_framed(self, data: bytes, rest: Sequence[bytes] = ()) -> None:
        if self._is_closed:
            return  # the handler's cancellation is under way
        if self.client_call.headers is None:
            self.client_call.head(_HEAD, ended=False)
        self._head.method.counts.sent += 1
        self._registry.sent_bytes -= PREFIX_BYTES
        for piece in (data, *rest):
            self._registry.sent_bytes += len(piece)
            self.unsent += len(piece)
            self.client_call.data(piece, len(piece), ended=False)

    async def drained(self, below: int) -> None:
        while self.unsent >= below:
            await self._read.park()

    def accepts(self, size: int) -> bool:
        return True

    async def wait_for_room(self) -> None:
        pass  # streams share no buffer


class _ClientSide:
    """The `CallConnection` of a pipe's client."""

    receive_bytes = ChannelOptions().receive_bytes
    silence = 0.0  # a server in the same loop cannot vanish unnoticed

    def __init__(self, pipe: StreamPipe) -> None:
        self._pipe = pipe

    def cancel(self, call: ClientStream[ResponseHeaders]) -> None:
        self._pipe.close()

    def give_back(self, call: ClientStream[ResponseHeaders], count: int) -> None:
        self._pipe.note_read(count)

    def send(self, call: ClientStream[ResponseHeaders], data: bytes, *, end: bool) -> None:
        call.ends = end
        self._pipe.add_request(data)
