"""A feed stream: one watch stream to the cluster, which carries feeds with the same credentials.

A feed is a watch of the proxy that outlasts failovers, and a `Watch` is its life on one stream.
The stream passes the member's responses to `Sharing`.  When a watch ends, `feeds.py` creates
another one for the feed.
"""

from collections import deque
from dataclasses import dataclass, field
from functools import partial
from itertools import count

import trio

from trioetcd.actors.watch.encoding import NO_ID
from trioetcd.client.transport.namespace import remove_prefix
from trioetcd.grpc_proxy.upstream import Member, Upstream, send_nowait
from trioetcd.grpc_proxy.watches.batches import Reassembler, merged
from trioetcd.grpc_proxy.watches.permission import WATCH
from trioetcd.grpc_proxy.watches.sharing import Client, Feed, Sharing
from trioetcd.wire.errors import EtcdError, Stopped
from trioetcd.wire.grpc.client.calls import ClientStreamingCall, SliceFormat
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.support.tasks import background_tasks

# Between two progress requests.  They let a quiet feed resume at a revision that is not compacted,
# and show when a catch-up is complete.
SHARED_POLL_SECONDS, CATCH_UP_POLL_SECONDS = 2.0, 0.1
STEP_BYTES = 64 << 10  # of responses that are handled together

_SLICING = SliceFormat(0x5A, more=b"\x38\x01")  # after field 11, events; with fragment = true


@dataclass(eq=False, slots=True)
class Watch:
    """A feed's watch on one stream."""

    stream: FeedStream
    watch_id: int
    feed: Feed
    ended: trio.Event = field(default_factory=trio.Event)
    refusal: str = ""  # the member's reason for not creating it


class FeedStream:
    """`run` must be running.  The stream closes when it fails, or has no watch left."""

    def __init__(
        self,
        upstream: Upstream,
        sharing: Sharing,
        namespace: bytes,
        credentials: Headers,
        owner: Client | None,
    ) -> None:
        """With an `owner`, it carries catch-ups, and is read as fast as that client reads."""
        self.error: EtcdError | None = None  # why it has closed
        self._upstream = upstream
        self._sharing = sharing
        self._namespace = namespace
        self._credentials = credentials
        self._owner = owner
        self._scope = trio.CancelScope()
        self._stream: ClientStreamingCall | None = None
        self._unsent: list[bytes] = []  # requests from before the stream was open
        self._ids = count(1)
        self._watches: dict[int, Watch] = {}
        self._unconfirmed: deque[int] = deque()  # in order, because a refusal has no id
        self._progress_wanted = trio.Event()
        self._has_asked_progress = False

    def accepts(self, request: pb.WatchCreateRequest) -> bool:
        """Whether a watch may be added.

        In Go's etcd, the confirmation of a watch can overtake the response to an earlier progress
        request.  That response would then seem to say that the watch has received its history.
        """
        is_ambiguous = request.start_revision and self._has_asked_progress
        return not (self._scope.cancel_called or is_ambiguous)

    def add(self, feed: Feed, request: pb.WatchCreateRequest) -> Watch:
        request.watch_id = next(self._ids)
        watch = self._watches[request.watch_id] = Watch(self, request.watch_id, feed)
        self._unconfirmed.append(watch.watch_id)
        self._send(pb.WatchRequest(create_request=request))
        return watch

    def remove(self, watch: Watch) -> None:
        if self._watches.pop(watch.watch_id, None) is None:
            return
        watch.feed.is_open = False
        watch.ended.set()
        if not self._watches:
            self._scope.cancel()
        elif self.error is None:
            cancel = pb.WatchCancelRequest(watch_id=watch.watch_id)
            self._send(pb.WatchRequest(cancel_request=cancel))

    def request_progress(self) -> None:
        self._progress_wanted.set()

    def _send(self, request: pb.WatchRequest) -> None:
        if self._stream is None:
            self._unsent.append(request.SerializeToString())
        else:
            send_nowait(self._stream, request.SerializeToString())

    async def run(self) -> None:
        with self._scope:
            try:
                await self._converse()
            except EtcdError as error:
                self.error = error
                for watch in list(self._watches.values()):
                    self.remove(watch)

    async def _converse(self) -> None:
        async with self._upstream.stream(WATCH, self._credentials) as stream:
            member, self._stream = self._upstream.current, stream
            stream.slice_messages(_SLICING)
            for request in self._unsent:
                send_nowait(stream, request)
            self._unsent.clear()
            reassembler = Reassembler()
            async with background_tasks(partial(self._poll_progress, stream, member)):
                while True:
                    responses = map(reassembler.add, await self._receive(stream))
                    for response in merged(filter(None, responses)):
                        self._handle(response, member)

    async def _receive(self, stream: ClientStreamingCall) -> list[bytes]:
        """The next message, and others that have arrived.  Raises EtcdError."""
        if (message := await stream.receive()) is None:
            raise Stopped
        if self._owner:
            await self._owner.sink.wait_for_capacity()
        messages, size = [message], len(message)
        while size < STEP_BYTES and (message := stream.receive_nowait()) is not None:
            messages.append(message)
            size += len(message)
        return messages

    def _handle(self, response: pb.WatchResponse, member: Member) -> None:
        watch_id = self._unconfirmed.popleft() if response.created else response.watch_id
        if watch_id == NO_ID:
            feeds = [watch.feed for watch in self._watches.values() if watch.feed.is_open]
            self._sharing.progress(feeds, response.header, bool(member.orders_progress))
        elif watch := self._watches.get(watch_id):
            if response.created and response.canceled:
                watch.refusal = response.cancel_reason
            if self._namespace:
                remove_prefix(self._namespace, response)
            self._sharing.receive(watch.feed, response)
            if not watch.feed.is_open:  # `receive` has closed it
                self.remove(watch)

    async def _poll_progress(self, stream: ClientStreamingCall, member: Member) -> None:
        while True:
            with trio.move_on_after(CATCH_UP_POLL_SECONDS if self._owner else SHARED_POLL_SECONDS):
                await self._progress_wanted.wait()
            if self._owner:
                await self._owner.sink.wait_for_capacity()
            await stream.wait_for_capacity()
            # A response that may overtake events is requested only on behalf of a client.
            if member.orders_progress or self._progress_wanted.is_set():
                self._progress_wanted, self._has_asked_progress = trio.Event(), True
                self._send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
