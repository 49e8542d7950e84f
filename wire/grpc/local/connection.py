"""A connection between a gRPC client and a server in the same Trio run, without HTTP/2.

Requests go to the registry's handlers as they are, and responses come back the same way.  All else
is as over a socket: the handlers, limits, counters and errors are the same, and the calls that
tasks make in one pass of the loop form a batch, like the calls of one chunk.

Every call lets the loop make a pass, so a client that reads in a tight loop starves no other task.
Handlers that are coroutines run in the server's tasks, so a cancelled call returns at once.
"""

from collections.abc import Callable
from functools import lru_cache
from math import inf

import trio
from trio.lowlevel import cancel_shielded_checkpoint

from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.calls import ClientStreamingCall, not_one_message
from trioetcd.wire.grpc.client.connection import RequestHeaders
from trioetcd.wire.grpc.client.errors import Unseen, lost_error
from trioetcd.wire.grpc.client.failures import from_status, reset_error
from trioetcd.wire.grpc.framing import too_large
from trioetcd.wire.grpc.local.pipe import StreamPipe
from trioetcd.wire.grpc.local.unary import LocalCall, LocalResponder
from trioetcd.wire.grpc.server.handlers import UnaryTasks
from trioetcd.wire.grpc.server.request_headers import (
    CACHED_LISTS,
    CallBatch,
    CallHeaders,
    HeaderClassifier,
)
from trioetcd.wire.grpc.server.service import NO_STREAM, Registry, UnaryCall
from trioetcd.wire.http2.frames import Code
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.net.network import Peer
from trioetcd.wire.port.listener import DRAIN_SECONDS
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import outer_nursery

PEER_ADDRESS = "memory"  # stands for the client's address in logs and in the list of clients
STOPPED = "the server has stopped"


class LocalConnection(LocalResponder):
    """The connection of one client, and the `Responder` of its unary calls.

    The server runs it like a port.  The client uses it through a `LocalChannel`.
    """

    tls = None

    def __init__(self, registry: Registry, limits: Limits, user_agent: str, log: Log) -> None:
        super().__init__()  # its backlog holds only reservations: a response is never unsent
        self.is_accepting = False
        self.settled = trio.Event()  # set when it accepts calls, or never will
        self._registry = registry
        self._limits = limits
        self._log = log
        self._headers = RequestHeaders("http", PEER_ADDRESS, user_agent)
        self._classify_cached = lru_cache(CACHED_LISTS)(self._classify)
        self._now = trio.lowlevel.current_clock().current_time
        self._calls: dict[UnaryCall, None] = {}  # open ones
        self._streams: dict[StreamPipe, None] = {}
        self._ready: list[CallBatch] = []  # have calls that are not submitted yet
        self._drained = trio.lowlevel.ParkingLot()  # unparked when a call ends
        self._nursery: trio.Nursery
        self._tasks: UnaryTasks
        self._classifier: HeaderClassifier

    @property
    def open_calls(self) -> int:
        return len(self._calls) + len(self._streams)

    # -- The server's side

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled; then give the open calls DRAIN_SECONDS, as a port does."""
        async with outer_nursery() as self._nursery:  # the handlers outlive the cancellation
            self._tasks = UnaryTasks(self._nursery, self._log)
            self._classifier = HeaderClassifier(self._registry, Peer(PEER_ADDRESS), self._tasks)
            self.is_accepting = not self.settled.is_set()
            self.settled.set()
            try:
                task_status.started()
                await trio.sleep_forever()
            finally:
                self.is_accepting = False
                with trio.CancelScope(shield=True, deadline=self._now() + DRAIN_SECONDS):
                    while self._calls or any(not one.long_lived for one in self._streams):
                        await self._drained.park()
                self.close(STOPPED)

    async def close_listeners(self) -> None:
        """Refuse all calls, because the server has stopped before `run`."""
        self.close(STOPPED)

    def close(self, why: str) -> None:
        """Accept no more calls, and fail the open ones with this reason."""
        self.is_accepting = False
        self.settled.set()
        self._ready.clear()
        for call in list(self._calls):
            if call in self._calls:  # closing one call may answer another
                super()._deliver(call, lost_error(why, maybe_sent=True))  # not the server's error
                call.close()
        for stream in list(self._streams):
            stream.lose(why)

    # -- The client's side

    async def call(self, path: str, request: bytes, metadata: Headers) -> bytes:
        """Like `ChannelConnection.call`; the connection must be accepting."""
        await trio.lowlevel.checkpoint_if_cancelled()  # a read may never wait, and miss Ctrl-C
        deadline = trio.current_effective_deadline()
        if deadline <= self._now():
            raise Unseen("context deadline exceeded")
        head = self._classify_cached(path, metadata)
        if head.method.stream is not None:  # also an unknown method
            return await self._call_stream(path, request, metadata)
        call = self._open(head, request, None if deadline == inf else deadline)
        try:
            await cancel_shielded_checkpoint()  # other tasks add their calls to the batch
            if self._ready:
                self.submit()
            if call.result is None:
                await call.wait()
        except BaseException:
            call.close()
            raise
        return call.take_response()

    def add(
        self,
        path: str,
        request: bytes,
        metadata: Headers,
        deliver: Callable[[bytes | EtcdError], object],
    ) -> UnaryCall:
        """Like `call` of a unary method, with a callback.  The caller has to `submit` the batch."""
        call = self._open(self._classify_cached(path, metadata), request, None)
        call.deliver = deliver
        if call.result is not None:  # it was refused
            deliver(call.result)
        return call

    def stream(self, path: str, metadata: Headers) -> ClientStreamingCall:
        """Begin a streaming call; the connection must be accepting."""
        head = self._classify_cached(path, metadata)
        stream = StreamPipe(
            head, self._registry, self._limits, self.backlog, self._tasks, self._stream_ended
        )
        self._streams[stream] = None
        self._nursery.start_soon(stream.serve, head.method)
        return stream.client_call

    async def _call_stream(self, path: str, request: bytes, metadata: Headers) -> bytes:
        """Make a unary call of a streaming method, which works if it responds once."""
        async with self.stream(path, metadata) as stream:
            stream.send_nowait(request)
            stream.done_sending()
            if (message := await stream.receive()) is None:
                raise not_one_message("no message")
            if await stream.receive() is not None:
                raise not_one_message("more than one message")
            return message

    def _classify(self, path: str, metadata: Headers) -> CallHeaders:
        """Raises EtcdError for malformed metadata."""
        head = self._classifier(self._headers.of((path, metadata))).call
        if head is None:
            raise reset_error(Code.PROTOCOL_ERROR)
        return head

    def _open(self, head: CallHeaders, request: bytes, deadline: float | None) -> LocalCall:
        """Add a call to the next batch, or refuse it."""
        call = LocalCall(self, NO_STREAM, head.method, head.context, request, deadline)
        self._calls[call] = None
        head.counts.started += 1
        if head.fault is not None:
            call.refuse(head.fault)
        elif len(request) > self._limits.message_bytes:
            call.refuse(too_large(len(request), self._limits.message_bytes))
        else:
            head.counts.received += 1
            self._registry.received_bytes += len(request)
            head.batch.add([call], self._ready)
        return call

    def submit(self) -> None:
        """Hand the calls of the last pass to their handlers."""
        ready, self._ready = self._ready, []
        most = self._limits.calls_in_batch
        for batch in ready:
            calls, batch.calls = batch.calls, []
            try:
                for start in range(0, len(calls), most):
                    batch.handler.submit(calls[start : start + most])
                batch.handler.flush()
            except Exception as error:
                self._nursery.start_soon(self._fail, calls, error)

    async def _fail(self, calls: list[UnaryCall], error: Exception) -> None:
        """Report a bug of a batch handler in the server's task, not in that of some client."""
        refusal = self._tasks.error_response(calls[0].method.path, error)
        for call in calls:
            call.refuse(refusal)

    def _stream_ended(self, stream: StreamPipe) -> None:
        del self._streams[stream]
        self._drained.unpark()

    # -- For handlers; see `Responder`

    def cancelled(self, call: UnaryCall) -> None:
        super().cancelled(call)
        self._calls.pop(call, None)
        self._drained.unpark()

    def _deliver(self, call: UnaryCall, result: bytes | EtcdError) -> None:
        del self._calls[call]
        if isinstance(result, bytes):
            self._registry.sent_bytes += len(result)
        else:  # the client gets what a socket would carry: one error object may answer many calls
            result = from_status(result.status, str(result))
        super()._deliver(call, result)
        if not self.is_accepting:
            self._drained.unpark()
