"""The Watch service: connects gRPC streams to the watch hub.

A client usually waits for each watch before it creates the next.  So requests are checked in the
step that reads them, and those of all connections go to the hub as one batch.  A stream's task
runs only for a request that has to wait.  A watch without a start revision begins at the revision
that the store had when its request arrived, however long the request waits.

Each stream is registered with its user, so that the hub ends a watch with its permission; see
`actors/watch/access.py`.
Source: etcd server/etcdserver/api/v3rpc/watch.go.
"""

from collections.abc import Callable, Sequence
from functools import partial

import trio

from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.auth.usage import Access
from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.kernel import ActorStopped, Continuation
from trioetcd.actors.watch.actor import Requests, WatchHub
from trioetcd.actors.watch.encoding import go_error_text
from trioetcd.actors.watch.hub import FromArrival, Request
from trioetcd.actors.watch.watcher import Receiver, Stream
from trioetcd.server.api.pipeline.clients import Client
from trioetcd.server.api.pipeline.permissions import NotYetApplied, Permissions
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.request_parser import parse_streamed
from trioetcd.wire.errors import Compacted, EtcdError, Stopped
from trioetcd.wire.grpc.go_clients import is_go_proxy
from trioetcd.wire.grpc.health_probe import EMPTY_RANGE
from trioetcd.wire.grpc.metadata import Metadata, is_own_client
from trioetcd.wire.grpc.server.service import Registry, ServerStream, Stamped
from trioetcd.wire.grpc.server.streaming_call import consume
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.invariant import invariant
from trioetcd.wire.version import ETCD_VERSION

UNSENT_BYTES = 1 << 20  # on one stream; its watchers then pause
RESUME_BYTES = UNSENT_BYTES // 2  # unsent bytes at which they resume
BATCH_REQUESTS = 128  # in one message to the hub

_CreateRequest = etcdserverpb.WatchCreateRequest


class WatchService:
    def __init__(
        self, hub: WatchHub, reads: Reads, permissions: Permissions, release: str = ETCD_VERSION
    ) -> None:
        self._hub = hub
        self._reads = reads
        self._permissions = permissions
        self._rejects_negative_revisions = not is_below(release, "3.6.0")
        permissions.auth.listener = hub.readers
        self._batch: list[tuple[Stream, Request]] = []

    def register(self, registry: Registry) -> None:
        registry.stream("/etcdserverpb.Watch/Watch", self.watch, "bidi_stream", long_lived=True)
        registry.stamp = self._hub.revision

    async def watch(self, stream: ServerStream) -> None:
        client = self._reads.clients.of(stream.context)
        async with trio.open_nursery() as nursery:
            sink = StreamSink(stream, client, nursery, lambda: self._hub.unblock(hub_stream))
            hub_stream: Stream = self._hub.open(sink, client)
            hub_stream.receiver = _receiver(stream.context.metadata)
            client.watch_streams += 1
            try:
                self._hub.readers.add(hub_stream, self._permissions.certified_name(stream.context))
                receive = partial(self._receive, stream, hub_stream, client)
                await consume(stream, receive, self._flush)
                await trio.sleep_forever()  # watches outlast the client's sending side
            except EtcdError as error:
                sink.reason = error
            except ActorStopped:
                pass
            finally:
                client.watch_streams -= 1
                sink.stop()
                self._hub.close(hub_stream)
        await trio.lowlevel.checkpoint_if_cancelled()
        raise sink.reason

    def _receive(
        self, stream: ServerStream, hub_stream: Stream, client: Client, message: bytes
    ) -> Continuation | None:
        """Add a request to the batch, or return what the stream's task has to do for it instead.

        A watch that must not be created goes to the hub as a text, which is the reason.  The hub
        then refuses it in the order of the stream's requests.
        """
        client.calls += 1
        client.bytes += len(message)
        parsed = parse_streamed(etcdserverpb.WatchRequest, message)
        if (kind := parsed.WhichOneof("request_union")) is None:
            return trio.lowlevel.checkpoint
        request = getattr(parsed, kind)
        if kind == "create_request":
            create = request
            if not create.start_revision and isinstance(message, Stamped):
                request = FromArrival(create, message.stamp)
            if create.start_revision < 0 and self._rejects_negative_revisions:
                request = Compacted.text
            elif not self._allow_now(stream, hub_stream, create):
                return partial(self._check_and_send, stream, hub_stream, create, request)
        has_capacity = len(self._batch) < BATCH_REQUESTS and self._hub.inbox.has_capacity
        if stream.unsent >= UNSENT_BYTES or not has_capacity:
            return partial(self._send, stream, hub_stream, request)
        self._batch.append((hub_stream, request))
        return None

    def _flush(self, inline: bool) -> None:
        """Send the batch.  No other task has run since `_receive` saw that the hub has capacity."""
        if self._batch:
            batch, self._batch = self._batch, []
            is_sent = self._hub.inbox.try_send(Requests(batch), inline=inline)
            invariant(is_sent, "the watch hub has refused a batch")

    async def _send(self, stream: ServerStream, hub_stream: Stream, request: Request) -> None:
        """Send a request when the client has read enough responses, and wait for the hub."""
        await stream.drained(UNSENT_BYTES)
        await self._hub.inbox.call(Requests([(hub_stream, request)]))

    def _allow_now(self, stream: ServerStream, hub_stream: Stream, request: _CreateRequest) -> bool:
        """Allow a watch if `_check_and_send` would do that without waiting."""
        if not self._permissions.auth.enabled and hub_stream in self._hub.readers:
            return True
        try:
            user = self._permissions.identify(stream.context)
            self._permissions.auth.require_read(user, request.key or b"\0", request.range_end)
        except EtcdError, NotYetApplied:
            return False
        if self._reads.is_lagging_leader:
            return False
        self._note_user(stream, hub_stream, user)
        return True

    def _note_user(self, stream: ServerStream, hub_stream: Stream, user: Principal) -> None:
        """Call it in the step that has checked a request of this user."""
        auth, readers = self._permissions.auth, self._hub.readers
        certified = self._permissions.certified_name(stream.context)
        if auth.enabled:
            name = user.username
            readers.identify(hub_stream, name, bool(certified), auth.readable(name))
        else:
            readers.add(hub_stream, certified)

    async def _check_and_send(
        self, stream: ServerStream, hub_stream: Stream, create: _CreateRequest, request: Request
    ) -> None:
        """Check a watch after the changes of permissions that are committed and not applied yet."""
        await self._reads.leader_applied()  # an error closes the stream, which the client reopens
        key, end = create.key or b"\0", create.range_end
        try:
            user = await self._permissions.require_read(stream.context, key, end)
        except EtcdError as refusal:
            if (key, end) != EMPTY_RANGE:
                context = stream.context
                context.peer.record.refused(refusal, context.path, context.metadata)
            await self._send(stream, hub_stream, go_error_text(refusal))
        else:
            self._note_user(stream, hub_stream, user)
            await self._send(stream, hub_stream, request)


def _receiver(metadata: Metadata) -> Receiver:
    if is_own_client(metadata):
        return Receiver.OWN
    return Receiver.GO_PROXY if is_go_proxy(metadata) else Receiver.OTHER


class StreamSink:
    """A gRPC stream as the hub sees it; see `trioetcd.actors.watch.watcher.ResponseSink`."""

    def __init__(
        self,
        stream: ServerStream,
        client: Client,
        nursery: trio.Nursery,
        unblock: Callable[[], None],
    ) -> None:
        """`nursery` is the call's; `unblock` tells the hub that a full stream accepts more."""
        self.reason: EtcdError = Stopped()
        self._stream = stream
        self._client = client
        self._nursery = nursery
        self._unblock = unblock
        self._limit = UNSENT_BYTES  # 0 once it has stopped
        self._is_waiting = False  # a task waits until the stream has drained

    def offer(self, frame: bytes, rest: Sequence[bytes] = ()) -> bool:
        size = len(frame) + sum(map(len, rest)) if rest else len(frame)
        if self._stream.unsent < self._limit and self._stream.accepts(size):
            self._stream.send_framed(frame, rest)
            self._client.bytes += size
            return True
        if not self._is_waiting and not self._nursery.cancel_scope.cancel_called:
            self._is_waiting = True
            self._nursery.start_soon(self._unblock_when_drained)
        return False

    async def _unblock_when_drained(self) -> None:
        await self._stream.drained(RESUME_BYTES)
        await self._stream.wait_for_capacity()
        self._is_waiting = False
        self._unblock()

    def push(self, frame: bytes, rest: Sequence[bytes] = ()) -> None:
        self._stream.send_framed(frame, rest)
        self._client.bytes += len(frame) + sum(map(len, rest)) if rest else len(frame)

    def note_denial(self, access: Access) -> None:
        self._stream.context.peer.record.lost_watch(access.denial())

    def stop(self, reason: EtcdError | None = None) -> None:
        self.reason, self._limit = reason or self.reason, 0
        self._nursery.cancel_scope.cancel()
        self._unblock = lambda: None  # a reference cycle would keep the connection's memory
