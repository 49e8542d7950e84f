"""Calls on a node's services, as a connection makes them, without a connection."""

from collections import deque
from collections.abc import Sequence

import trio

from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.framing import PREFIX_BYTES
from trioetcd.wire.grpc.metadata import Metadata
from trioetcd.wire.grpc.server.service import Context, Method, UnaryCall
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb


def submit(method: Method, calls: list[UnaryCall]) -> None:
    """Submit the calls of one chunk."""
    assert method.batch is not None
    method.batch.submit(calls)
    method.batch.flush()


class Caller:
    """Makes calls as a connection does."""

    def __init__(
        self, node: RunningNode, metadata: Metadata | None = None, peer: Peer | None = None
    ) -> None:
        self.node = node
        self.backlog = Backlog()
        self.metadata = metadata or {}
        self.peer = peer or Peer()
        self._answers: dict[int, tuple[Status, bytes, str]] = {}
        self._answered: dict[int, trio.Event] = {}
        self._number = 0

    def answer(self, call: UnaryCall, message: bytes) -> None:
        self._answers[call.stream_id] = Status.OK, message, ""
        self._answered[call.stream_id].set()

    def refuse(self, call: UnaryCall, error: EtcdError) -> None:
        self._answers[call.stream_id] = error.status, b"", str(error)
        self._answered[call.stream_id].set()

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        self.answer(call, b"".join(pieces))

    def cancelled(self, call: UnaryCall) -> None:
        pass

    def cork(self) -> None:
        pass

    def uncork(self) -> None:
        pass

    async def call(self, path: str, request, response):
        """The response, or the error's words."""
        self._number += 1
        method = self.node.registry.methods[path.encode()]
        context = Context(path, self.metadata, self.peer)
        call = UnaryCall(self, self._number, method, context, request.SerializeToString(), None)
        answered = self._answered[call.stream_id] = trio.Event()
        if method.batch is not None:
            submit(method, [call])
            await answered.wait()
        else:
            try:
                call.reply(await method.unary(call))
            except EtcdError as refusal:
                call.refuse(refusal)
        status, message, text = self._answers.pop(call.stream_id)
        return response.FromString(message) if status is Status.OK else text

    async def put_together(self, values: Sequence[bytes]) -> list[int | str]:
        """Puts of one chunk, to keys that are their numbers; the revision or words of each."""
        path = "/etcdserverpb.KV/Put"
        method, context = self.node.registry.methods[path.encode()], Context(path, {}, self.peer)
        calls = []
        for value in values:
            self._number += 1
            self._answered[self._number] = trio.Event()
            request = etcdserverpb.PutRequest(key=b"%d" % self._number, value=value)
            payload = request.SerializeToString()
            calls.append(UnaryCall(self, self._number, method, context, payload, None))
        assert method.batch is not None
        submit(method, calls)
        for call in calls:
            await self._answered[call.stream_id].wait()
        return [
            text or etcdserverpb.PutResponse.FromString(message).header.revision
            for _, message, text in (self._answers.pop(call.stream_id) for call in calls)
        ]

    async def put(self, key: bytes, value: bytes = b"v", **fields):
        request = etcdserverpb.PutRequest(key=key, value=value, **fields)
        return await self.call("/etcdserverpb.KV/Put", request, etcdserverpb.PutResponse)

    async def get(self, key: bytes, end: bytes = b"", **fields):
        request = etcdserverpb.RangeRequest(key=key, range_end=end, **fields)
        return await self.call("/etcdserverpb.KV/Range", request, etcdserverpb.RangeResponse)

    async def stream(self, path: str, *requests) -> FakeStream:
        """A server-streaming call, run to its end."""
        stream = FakeStream([request.SerializeToString() for request in requests])
        stream.context = Context(path, self.metadata, self.peer)
        handler = self.node.registry.methods[path.encode()].stream
        assert handler is not None
        await handler(stream)
        return stream


class Nobody:
    """Where no answer goes."""

    backlog = Backlog()

    def answer(self, call: UnaryCall, message: bytes) -> None: ...

    def refuse(self, call: UnaryCall, error: EtcdError) -> None: ...

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None: ...

    def cancelled(self, call: UnaryCall) -> None: ...

    def cork(self) -> None: ...

    def uncork(self) -> None: ...


def call_of(payload: bytes, path: str = "/etcdserverpb.Any/Any") -> UnaryCall:
    """For who looks at its request alone."""
    return UnaryCall(Nobody(), 1, Method(path), Context(path, {}, Peer()), payload, None)


class FakeStream:
    """A client that takes everything at once."""

    unsent = 0

    def __init__(self, messages: list[bytes]) -> None:
        self.context = Context("", {}, Peer())
        self.sent: list[bytes] = []
        self._messages = deque(messages)

    async def receive(self) -> bytes | None:
        await trio.lowlevel.checkpoint()
        return self._messages.popleft() if self._messages else None

    @property
    def unread(self) -> int:
        return len(self._messages)

    async def send(self, message: bytes) -> None:
        await trio.lowlevel.checkpoint()
        self.sent.append(message)

    def send_framed(self, data: bytes, rest=()) -> None:
        self.sent.append(b"".join((data, *rest))[PREFIX_BYTES:])

    async def drained(self, below: int) -> None:
        pass

    def accepts(self, size: int) -> bool:
        return True

    async def wait_for_capacity(self) -> None:
        pass
