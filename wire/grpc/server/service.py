"""The methods of a gRPC server, and the interfaces between their handlers and the connection.

There are three kinds of handler:

- *batch*: the fastest.  It gets all complete calls of one chunk from the socket in one plain
  function call, and answers each of them later, from any task.
- *unary*: a coroutine that runs once for each call.
- *stream*: a coroutine that runs once for each stream; see also `message_calls.py`.

A call that may return much passes its connection's `Backlog` first: see `Method.returns`.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from trioetcd.wire.back_pressure.backlog import LIST_BYTES, Account, Backlog, Backlogs
from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.grpc.health_probe import is_health_check
from trioetcd.wire.grpc.metadata import CLIENT_VERSION, Metadata, first
from trioetcd.wire.http1.uploads import Uploads
from trioetcd.wire.net.network import Peer
from trioetcd.wire.origins import Origins

GRPC = b"application/grpc"
NO_STREAM = 0  # the stream id of a call that has no HTTP/2 stream of its own
UNKNOWN_VERSION = "unknown"  # of a client that names none
KNOWN_VERSIONS, VERSION_LENGTH = 32, 32  # limits of the counters below; others count as unknown


@dataclass(slots=True)
class Context:
    """The parsed headers of a request.

    Calls with the same headers share it, so never change it.
    """

    path: str
    metadata: Metadata
    peer: Peer
    timeout: float | None = None  # seconds, from grpc-timeout
    encoding: bytes = b"identity"
    content_type: bytes = GRPC  # which the response repeats


class Stamped(bytes):
    """A message of a stream, with what `Registry.stamp` returned when it arrived.

    A stream's handler runs in a task, so calls that arrive later can be served before it.  The
    stamp lets the handler act as of the message's arrival, and no call has to wait for it.
    """

    stamp: int


def stamped(messages: list[bytes], stamp: int) -> list[bytes]:
    """Return the messages as `Stamped`, or as they are if the stamp is 0."""
    if not stamp:
        return messages
    copies: list[bytes] = []
    for message in messages:
        copy = Stamped(message)
        copy.stamp = stamp
        copies.append(copy)
    return copies


class Responder(Protocol):
    """The connection that a call came in on, as far as the call's handler needs it."""

    @property
    def backlog(self) -> Backlog: ...

    def answer(self, call: UnaryCall, message: bytes) -> None: ...

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        """Answer with a message that may be long, without joining its pieces."""
        ...

    def refuse(self, call: UnaryCall, error: EtcdError) -> None: ...

    def cancelled(self, call: UnaryCall) -> None:
        """The client has stopped waiting, so the call gets no response."""
        ...

    def cork(self) -> None:
        """Delay output until the first `uncork`: several answers follow in this step."""
        ...

    def uncork(self) -> None:
        """Write the delayed output, at once if the socket accepts it."""
        ...


class UnaryCall:
    """One complete request, to be answered once.

    `closed` means that the client does not wait for an answer: the call was answered or reset, has
    timed out, or its connection has closed.  Answering then does nothing.  A handler that holds
    resources for a call sets `on_close`, which is called as soon as the client stops waiting.
    """

    __slots__ = (
        "account",
        "closed",
        "connection",
        "context",
        "deadline",
        "method",
        "next_step",
        "on_close",
        "payload",
        "stream_id",
    )

    def __init__(
        self,
        connection: Responder,
        stream_id: int,
        method: Method,
        context: Context,
        payload: bytes,
        deadline: float | None = None,
    ) -> None:
        self.connection = connection
        self.stream_id = stream_id
        self.method = method
        self.context = context
        self.payload = payload
        self.deadline = deadline  # Trio time
        self.closed = False
        self.on_close: Callable[[], object] | None = None
        self.account: Account | None = None  # in which it is admitted, or waits
        self.next_step: Any = None  # where its handler continues after a wait

    def admit(self, size: int, resume: Callable[[UnaryCall], object]) -> bool:
        """Reserve for a response of about `size` bytes; see `Account.admit`."""
        if self.closed:
            return False
        backlog = self.connection.backlog
        account = backlog.long if size >= LIST_BYTES else backlog.short
        if self.account is not None and self.account is not account:
            self.account.leave(self)
        self.account = account
        return account.admit(self, size, len(self.payload), resume)

    def reply(self, message: bytes) -> None:
        """Answer with an encoded response message."""
        if not self.closed:
            self.closed = True
            self.connection.answer(self, message)
            if self.account is not None:
                self.account.leave(self)

    def reply_in_pieces(self, pieces: Sequence[bytes]) -> None:
        """Answer with an encoded message in pieces, which may be long."""
        if not self.closed:
            self.closed = True
            self.connection.answer_in_pieces(self, pieces)
            if self.account is not None:
                self.account.leave(self)

    def refuse(self, error: EtcdError) -> None:
        if not self.closed:
            self.closed = True
            path, metadata = self.context.path, self.context.metadata
            if not is_health_check(path, self.payload, metadata):
                self.context.peer.record.refused(error, path, metadata)
            self.connection.refuse(self, error)
            if self.account is not None:
                self.account.leave(self)

    def close(self) -> None:
        """Mark the call as closed, and call `on_close`.  Only the connection calls this."""
        if not self.closed:
            self.closed = True
            self.connection.cancelled(self)
        if self.account is not None:
            self.account.leave(self)
        if self.on_close is not None:
            on_close, self.on_close = self.on_close, None
            on_close()


class ServerStream(Protocol):
    """One streaming call, as its handler sees it.

    The handler is cancelled when the client resets the stream or disconnects, and when the call's
    deadline passes.  Returning ends the stream with OK, and raising an `EtcdError` with that error.
    """

    context: Context

    async def receive(self) -> bytes | None:
        """Return the next request message; None after the client's last one."""
        ...

    @property
    def unread(self) -> int:
        """Number of messages that `receive` can return without waiting for the client."""
        ...

    async def send(self, message: bytes) -> None:
        """Send a response message; waits while too much is unsent."""
        ...

    def send_framed(self, data: bytes, rest: Sequence[bytes] = ()) -> None:
        """Send a message that has its gRPC prefix, and continues in `rest`, without waiting.

        This lets one encoding go to many streams: large pieces of `rest` count once for all.  The
        caller has to watch `unsent` and `accepts`.
        """
        ...

    @property
    def unsent(self) -> int:
        """Bytes given to `send` that wait for the peer's window or the socket."""
        ...

    async def drained(self, below: int) -> None:
        """Wait until fewer than `below` bytes are unsent."""
        ...

    def accepts(self, size: int) -> bool:
        """Whether the connection can take a message of this stream; see `Backlog.accepts`."""
        ...

    async def wait_for_capacity(self) -> None:
        """Wait until it is worth asking `accepts` again."""
        ...


class BatchHandler(Protocol):
    """The handler of *batch* methods.  Neither function waits or raises."""

    def submit(self, calls: list[UnaryCall]) -> None:
        """Accept complete calls of one connection, and answer each at some time, from any task."""
        ...

    def flush(self) -> None:
        """Begin the work that the calls of several connections share.  It follows every `submit`.

        A port calls it once all connections that had input have submitted their calls.
        """
        ...


@dataclass(frozen=True, eq=False, slots=True)
class Method:
    """One method, with exactly one of the three handlers set.

    `returns`: the bytes that a call reserves in its connection's `Backlog` before its handler runs;
    0 if it returns little, or if the handler asks for admission once it has read the request.
    `long_lived`: calls last until their clients end them, so a draining server does not wait for
    them.  `each_message`: `stream` only submits each message to this handler, so a connection may
    do that itself; a draining server waits for the replies that are due.
    """

    path: str
    batch: BatchHandler | None = None
    unary: Callable[[UnaryCall], Awaitable[bytes]] | None = None
    stream: Callable[[ServerStream], Awaitable[None]] | None = None
    kind: str = "unary"  # as in go-grpc-prometheus: unary, server_stream, bidi_stream
    returns: int = 0
    long_lived: bool = False
    each_message: BatchHandler | None = None
    counts: MethodCounts = field(default_factory=lambda: MethodCounts(), repr=False)

    @property
    def service(self) -> str:
        return self.path.split("/")[1]

    @property
    def name(self) -> str:
        return self.path.split("/")[2]


class ArrivalCounts:
    """Calls and messages received for one method from clients of one version."""

    __slots__ = ("received", "started")

    def __init__(self) -> None:
        self.started = 0  # calls
        self.received = 0  # messages


class MethodCounts:
    """Counts of one method over all connections; read when metrics are scraped."""

    __slots__ = ("_ended", "arrivals", "ok", "sent")

    def __init__(self) -> None:
        self.arrivals: dict[str, ArrivalCounts] = {}  # by the client's version
        self.sent = 0  # messages of calls that `ok` does not count
        self.ok = 0  # unary calls answered with a message; the fast path counts nothing else
        self._ended: dict[Status, int] = {}

    def of(self, metadata: Metadata) -> ArrivalCounts:
        """Return the counters for calls with this metadata; callers may keep them."""
        version = (first(metadata, CLIENT_VERSION) or UNKNOWN_VERSION)[:VERSION_LENGTH]
        found = self.arrivals.get(version)
        if found is None:
            if len(self.arrivals) >= KNOWN_VERSIONS:
                version = UNKNOWN_VERSION
            found = self.arrivals.setdefault(version, ArrivalCounts())
        return found

    @property
    def started(self) -> int:
        return sum(one.started for one in self.arrivals.values())

    @property
    def received(self) -> int:
        return sum(one.received for one in self.arrivals.values())

    def end(self, status: Status) -> None:
        """Count a finished call that is not counted in `ok`."""
        self._ended[status] = self._ended.get(status, 0) + 1

    @property
    def messages_sent(self) -> int:
        return self.sent + self.ok

    @property
    def handled(self) -> dict[Status, int]:
        """The number of finished calls by status."""
        return self._ended | {Status.OK: self._ended.get(Status.OK, 0) + self.ok}


class Registry:
    """The methods of a server."""

    def __init__(self, *, fast_path: bool = True, backlogs: Backlogs | None = None) -> None:
        """Without `fast_path`, h2 reads and writes every frame."""
        self.fast_path = fast_path
        self.backlogs = backlogs or Backlogs()
        self.uploads = Uploads()
        self.methods: dict[bytes, Method] = {}
        self._services: set[str] = set()
        self.received_bytes = 0  # of request messages
        self.sent_bytes = 0  # of response messages
        self.admits_streams = True  # False: every stream has to pass `Method.stream`
        self.stamp: Callable[[], int] = lambda: 0  # see `Stamped`
        self.origins = Origins()  # for calls, and for the HTTP endpoints of the same port

    @property
    def services(self) -> frozenset[str]:
        """Full names of the services that have methods."""
        return frozenset(self._services)

    def without_methods(self) -> Registry:
        """The registry for a port of the same server that has only HTTP endpoints."""
        registry = Registry(fast_path=self.fast_path, backlogs=self.backlogs)
        registry.stamp, registry.origins = self.stamp, self.origins
        return registry

    def add(self, method: Method) -> None:
        self.methods[method.path.encode()] = method
        self._services.add(method.service)

    def batch(self, handler: BatchHandler, *paths: str) -> None:
        for path in paths:
            self.add(Method(path, batch=handler))

    def unary(self, path: str, handler: Callable[[UnaryCall], Awaitable[bytes]]) -> None:
        self.add(Method(path, unary=handler))

    def stream(
        self,
        path: str,
        handler: Callable[[ServerStream], Awaitable[None]],
        kind: str,
        *,
        long_lived: bool = False,
        each_message: BatchHandler | None = None,
    ) -> None:
        self.add(
            Method(
                path, stream=handler, kind=kind, long_lived=long_lived, each_message=each_message
            )
        )

    def unreadable_response(self) -> EtcdError:
        """The error for a caller in this process that cannot parse a handler's response."""
        return Refused(Status.INTERNAL, "the response is malformed")

    def admit(self, context: Context, abort: Callable[[EtcdError], None]) -> bool:
        """Whether a stream may go to `each_message` directly; if not, `Method.stream` serves it.

        Until `release`, the registry may end an admitted stream with `abort`.
        """
        return self.admits_streams

    def release(self, abort: Callable[[EtcdError], None]) -> None:
        """An admitted stream has closed."""

    def unknown(self, path: str) -> Refused:
        """Return the error for a path that has no method, with grpc-go's message."""
        service, _, method = path.removeprefix("/").rpartition("/")
        if not path.startswith("/") or not service:
            return Refused(Status.RESOURCE_EXHAUSTED, f'malformed method name: "{path}"')
        if service in self._services:
            text = f"unknown method {method} for service {service}"
        else:
            text = f"unknown service {service}"
        return Refused(Status.UNIMPLEMENTED, text)


def bad_request(error: Exception) -> Refused:
    """Return the error for a request that is not an encoded message of its type."""
    return Refused(Status.INTERNAL, f"grpc: error unmarshalling request: {error}")
