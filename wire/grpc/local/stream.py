"""Streaming calls whose client is in this process: runs their handlers, and counts them."""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable, Sequence
from math import inf

import trio

from trioetcd.wire.errors import DeadlineExceeded, EtcdError, Status
from trioetcd.wire.grpc.framing import PREFIX_BYTES, frame
from trioetcd.wire.grpc.server.service import Context, Method, MethodCounts
from trioetcd.wire.grpc.server.streaming_call import SEND_BUFFER_BYTES


class LocalStream(ABC):
    """The `ServerStream` of a local call.  A subclass says how responses reach the client.

    A response is unsent until the client has received it, so a client that does not read makes its
    handler wait, as a closed window does.
    """

    def __init__(self, context: Context) -> None:
        self.context = context
        self.unsent = 0
        self.error: EtcdError | None = None  # with which the call has ended
        self._requests: deque[bytes] = deque()
        self._has_all_requests = False
        self._fault: EtcdError | None = None  # of a request; it follows those in `_requests`
        self._requests_changed = trio.lowlevel.ParkingLot()
        self._responses_changed = trio.lowlevel.ParkingLot()
        self._is_closed = False  # the client receives nothing more
        self._counts = MethodCounts()  # no metric shows these; `serve` may replace them
        self._arrivals = self._counts.of({})

    async def serve(self, method: Method, is_counted: bool = True) -> None:
        """Run the method's handler within the context's timeout, and `end` the call.

        A call that is only a part of another call is not counted.
        """
        if is_counted:
            self._counts, self._arrivals = method.counts, method.counts.of(self.context.metadata)
        self._arrivals.started += 1
        # The call counts as cancelled if its client leaves first, or if this task is cancelled.
        timeout, status = self.context.timeout, Status.CANCELLED
        try:
            try:
                with trio.fail_after(inf if timeout is None else timeout):
                    error = await self._run_handler(method)
            except trio.TooSlowError:
                error = DeadlineExceeded()
            if not self._is_closed:
                status = Status.OK
                self.end(error or self.error)
        finally:
            self._counts.end(status if self.error is None else self.error.status)

    async def _run_handler(self, method: Method) -> EtcdError | None:
        """Return the error for the client, if there is one."""
        assert method.stream is not None
        try:
            await method.stream(self)
        except EtcdError as error:
            return error
        return None

    @abstractmethod
    def end(self, error: EtcdError | None) -> None:
        """Set `error`, and end the call once the client has read the messages sent so far."""

    @abstractmethod
    def _put(self, data: bytes, rest: Sequence[bytes]) -> None:
        """Pass the arguments of `send_framed` to the client, which then calls `note_read`."""

    # -- The client's side

    def add_requests(self, requests: Iterable[bytes], *, are_last: bool = False) -> None:
        self._requests += requests
        self._has_all_requests |= are_last
        self._requests_changed.unpark_all()

    def note_read(self, size: int) -> None:
        self.unsent -= size
        if self._responses_changed:
            self._responses_changed.unpark_all()

    # -- The handler's side; see `ServerStream`

    async def receive(self) -> bytes | None:
        while not self._requests:
            if self._fault is not None:
                raise self._fault
            if self._has_all_requests:
                await trio.lowlevel.checkpoint()
                return None
            await self._requests_changed.park()
        self._arrivals.received += 1
        if self._requests_changed:  # the client waits until fewer are unread
            self._requests_changed.unpark_all()
        return self._requests.popleft()

    @property
    def unread(self) -> int:
        return len(self._requests)

    async def send(self, message: bytes) -> None:
        await self.drained(SEND_BUFFER_BYTES)
        self.send_framed(frame(message))

    def send_framed(self, data: bytes, rest: Sequence[bytes] = ()) -> None:
        self.unsent += len(data) + sum(map(len, rest))  # also once closed, so that `send` waits
        if not self._is_closed:
            self._counts.sent += 1
            self._put(data, rest)

    async def drained(self, below: int) -> None:
        while self.unsent >= below:
            await self._responses_changed.park()

    def accepts(self, size: int) -> bool:
        return True

    async def wait_for_capacity(self) -> None:
        return  # it shares no connection


class BufferedStream(LocalStream):
    """A local call whose client is a part of the server, and takes whole messages from a queue."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._messages: deque[Sequence[bytes]] = deque()  # each in pieces, without its prefix
        self._has_ended = False

    async def receive(self) -> bytes | None:
        if self._requests:  # one HTTP request may bring thousands
            await trio.lowlevel.checkpoint()
        return await super().receive()

    def _put(self, data: bytes, rest: Sequence[bytes]) -> None:
        self._messages.append((data[PREFIX_BYTES:], *rest))
        self._responses_changed.unpark_all()

    def end(self, error: EtcdError | None) -> None:
        self.error = error
        self._has_ended = True
        self._responses_changed.unpark_all()

    def close(self) -> None:
        """Drop the unread messages, and all later ones; reference cycles may keep the stream."""
        self._is_closed = True
        self._messages.clear()

    async def next(self) -> bytes | None:
        """The next message; None after the last."""
        pieces = await self._next_pieces()
        return b"".join(pieces) if pieces else None

    async def _next_pieces(self) -> Sequence[bytes]:
        while not self._messages:
            if self._has_ended:
                return ()
            await self._responses_changed.park()
        pieces = self._messages.popleft()
        self.note_read(PREFIX_BYTES + sum(map(len, pieces)))
        return pieces
