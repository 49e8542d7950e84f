"""A streaming call of a `LocalConnection`: joins the client's call to the method's handler."""

from collections.abc import Callable, Sequence
from functools import partial

import trio

from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.channel import ChannelOptions
from trioetcd.wire.grpc.client.errors import UNEXPLAINED
from trioetcd.wire.grpc.client.response_headers import ResponseHeaders
from trioetcd.wire.grpc.framing import PREFIX_BYTES, MessageReader
from trioetcd.wire.grpc.local.stream import LocalStream
from trioetcd.wire.grpc.local.unary import call_unary
from trioetcd.wire.grpc.server.handlers import UnaryTasks, wait_for_admission
from trioetcd.wire.grpc.server.request_headers import CallHeaders
from trioetcd.wire.grpc.server.service import GRPC, Method, Registry, stamped
from trioetcd.wire.grpc.server.unary_calls import response_head, trailers_of
from trioetcd.wire.http2.client_stream import ClientStream
from trioetcd.wire.http2.limits import Limits

_HEAD = ResponseHeaders(response_head(GRPC))


class StreamPipe(LocalStream):
    """A local call whose other end is `client_call`."""

    def __init__(
        self,
        head: CallHeaders,
        registry: Registry,
        limits: Limits,
        backlog: Backlog,
        tasks: UnaryTasks,
        ended: Callable[[StreamPipe], None],
    ) -> None:
        """`ended` is called once, when either side has ended the call."""
        super().__init__(head.context)
        self.client_call = ClientStreamingCall(_ClientSide(self))
        self.long_lived = head.method.long_lived
        self._head = head
        self._registry = registry
        self._backlog = backlog
        self._tasks = tasks
        self._ended = ended
        self._reader = MessageReader(limits.message_bytes)
        self._scope = trio.CancelScope()  # of the handler

    async def _run_handler(self, method: Method) -> EtcdError | None:
        if self._head.fault is not None or self._is_closed:
            return self._head.fault
        with self._scope:
            try:
                await self._call(method)
            except Exception as failure:
                return self._tasks.error_response(method.path, failure)
        return None

    async def _call(self, method: Method) -> None:
        if method.stream is None:  # a client may call any method as a stream
            request = await self.receive() or b""
            await self.send(await call_unary(method, self.context, request, is_counted=False))
            return
        if method.returns:
            await wait_for_admission(partial(self._backlog.long.admit, self, method.returns, 0))
        await method.stream(self)

    def end(self, error: EtcdError | None) -> None:
        self.error = error
        if self.close():
            self.client_call.head(ResponseHeaders(trailers_of(error)), ended=True)

    def close(self) -> bool:
        """End the server's side of the call; False if it had ended already."""
        if self._is_closed:
            return False
        self._is_closed = True
        self._backlog.long.leave(self)
        self._scope.cancel()
        self._ended(self)
        return True

    def lose(self, why: str) -> None:
        """End the call because its connection has closed."""
        if self.close():
            self.client_call.was_lost(why, maybe_sent=True)

    def add_framed(self, data: bytes, is_last: bool) -> None:
        """Take framed messages from the client."""
        try:
            messages = self._reader.feed(data) if self._fault is None else []
        except EtcdError as fault:
            self._fault, messages = fault, []
        self._registry.received_bytes += sum(map(len, messages))
        self.add_requests(stamped(messages, self._registry.stamp()), are_last=is_last)

    def _put(self, data: bytes, rest: Sequence[bytes]) -> None:
        if self.client_call.headers is None:
            self.client_call.head(_HEAD, ended=False)
        self._registry.sent_bytes -= PREFIX_BYTES
        for piece in (data, *rest):
            self._registry.sent_bytes += len(piece)
            self.client_call.data(piece, len(piece), ended=False)


class _ClientSide:
    """The `CallConnection` of a pipe's client."""

    receive_bytes = ChannelOptions().receive_bytes
    breakdown = UNEXPLAINED
    silence = 0.0  # a server in the same loop cannot vanish unnoticed
    is_congested = False

    def __init__(self, pipe: StreamPipe) -> None:
        self._pipe = pipe

    def cancel(self, call: ClientStream[ResponseHeaders]) -> None:
        self._pipe.close()

    def give_back(self, call: ClientStream[ResponseHeaders], count: int) -> None:
        self._pipe.note_read(count)

    def send(self, call: ClientStream[ResponseHeaders], data: bytes, *, end: bool) -> None:
        call.ends = end
        self._pipe.add_framed(data, end)
