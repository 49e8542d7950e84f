"""The clients' side of the Watch service: handles the requests of each stream in their order."""

from collections.abc import Sequence

import trio

from trioetcd.actors.watch.encoding import NO_ID, id_field, refused_fields
from trioetcd.actors.watch.hub import DUPLICATE_ID, WATCHERS_PER_STREAM
from trioetcd.grpc_proxy.forwarding import Requests
from trioetcd.grpc_proxy.metadata import credentials_of
from trioetcd.grpc_proxy.upstream import RETRY_SECONDS, Upstream
from trioetcd.grpc_proxy.watches.feeds import Feeds
from trioetcd.grpc_proxy.watches.permission import WATCH, Verdict, check, identify
from trioetcd.grpc_proxy.watches.sharing import Client, Range
from trioetcd.server.api.pipeline.request_parser import parse_streamed
from trioetcd.wire.errors import Compacted, EtcdError, Refused, Stopped, TooManyRequests
from trioetcd.wire.grpc.metadata import is_own_client
from trioetcd.wire.grpc.server.service import Method, ServerStream
from trioetcd.wire.pb import etcdserverpb as pb

UNSENT_BYTES = 1 << 20  # on one stream; its watchers then leave the shared feeds
RESUME_BYTES = UNSENT_BYTES // 2  # unsent bytes at which they catch up
PROGRESS_SECONDS = 5.0  # for which a progress request is repeated


def watch_method(upstream: Upstream, feeds: Feeds, requests: Requests) -> Method:
    async def serve(stream: ServerStream) -> None:
        with upstream.leader_check(stream.context):
            async with trio.open_nursery() as nursery:
                handler = WatchStream(stream, upstream, feeds, requests, nursery)
                await handler.run()
            raise Refused(handler.error.status, str(handler.error))  # streams may share the error

    return Method(WATCH, stream=serve, kind="bidi_stream", long_lived=True)


class WatchStream:
    """One stream of a client, and its `Sink`."""

    def __init__(
        self,
        stream: ServerStream,
        upstream: Upstream,
        feeds: Feeds,
        requests: Requests,
        nursery: trio.Nursery,
    ) -> None:
        self.error: EtcdError = Stopped()  # why the nursery was cancelled
        self._stream = stream
        self._upstream = upstream
        self._feeds = feeds
        self._sharing = feeds.sharing
        self._requests = requests
        self._nursery = nursery
        self._client = Client(
            self, credentials_of(stream.context), is_own_client(stream.context.metadata)
        )
        self._opening = trio.lowlevel.ParkingLot()  # where `_create` waits for a shared feed
        self._polling = trio.CancelScope()  # of the latest `_poll_progress`

    async def run(self) -> None:
        """Serve until cancelled.  Watches continue after the client's last request."""
        try:
            while (message := await self._stream.receive()) is not None:
                await self._stream.drained(UNSENT_BYTES)
                await trio.lowlevel.checkpoint()
                request = parse_streamed(pb.WatchRequest, self._requests.prepare(WATCH, message))
                match request.WhichOneof("request_union"):
                    case "create_request":
                        await self._create(request.create_request)
                    case "cancel_request":
                        await self._cancel(request.cancel_request.watch_id)
                    case "progress_request":
                        await self._progress()
            await trio.sleep_forever()
        finally:
            self._sharing.close(self._client)

    async def _check(self, range_: Range, start: int = 0) -> Verdict:
        """Each request needs this call, at least for the current revision in its response."""
        verdict = await check(self._upstream, self._client.credentials, range_, start)
        await trio.lowlevel.checkpoint_if_cancelled()  # `end` may have been called
        return verdict

    async def _create(self, request: pb.WatchCreateRequest) -> None:
        # Only a user's name is kept for the whole stream.  Without one, the member is asked again.
        if not self._client.user or self._client.user == self._client.credentials:
            self._client.user = await identify(self._upstream, self._client.credentials)
        verdict = await self._check(Range.of(request), request.start_revision)
        if refusal := self._refusal(request, verdict):
            fields = id_field(NO_ID) + refused_fields(refusal)
            return self._client.respond(verdict.header, verdict.header.revision, fields)
        watcher = self._sharing.add(self._client, request)
        while not watcher.shared.is_open:
            await self._opening.park()
            await trio.lowlevel.checkpoint_if_cancelled()
        self._sharing.start(watcher, verdict.header, verdict.may_be_compacted)

    def _refusal(self, request: pb.WatchCreateRequest, verdict: Verdict) -> str:
        """The reasons are in the order in which etcd 3.6 checks them."""
        if request.start_revision < 0:
            return Compacted.text
        if verdict.refusal:
            return verdict.refusal
        if request.watch_id and request.watch_id in self._client.watchers:
            return DUPLICATE_ID
        return TooManyRequests.text if len(self._client.watchers) >= WATCHERS_PER_STREAM else ""

    async def _cancel(self, watch_id: int) -> None:
        """An unknown id gets no response, as in etcd."""
        if watcher := self._client.watchers.get(watch_id):
            verdict = await self._check(watcher.shared.range)
            self._sharing.cancel(self._client, watch_id, verdict.header)

    async def _progress(self) -> None:
        ranges = (watcher.shared.range for watcher in self._client.watchers.values())
        # The check only serves to learn the current revision, so any range will do.
        first_key = Range(self._requests.namespace + b"\0", end=b"", filters=())
        verdict = await self._check(next(ranges, first_key))
        self._sharing.request_progress(self._client, verdict.header)
        if self._client.progress_requests:
            self._feeds.request_progress(self._client)
            self._polling.cancel()
            self._polling = trio.CancelScope(deadline=trio.current_time() + PROGRESS_SECONDS)
            self._nursery.start_soon(self._poll_progress, self._polling)

    async def _poll_progress(self, scope: trio.CancelScope) -> None:
        """Repeat the request, which a member ignores while any watch on the stream is behind."""
        with scope:
            while True:
                await trio.sleep(RETRY_SECONDS)
                if not self._client.progress_requests:
                    return
                self._feeds.request_progress(self._client)

    # -- See `Sink`

    def accepts(self, size: int) -> bool:
        return self._stream.unsent < UNSENT_BYTES and self._stream.accepts(size)

    def send(self, data: bytes, rest: Sequence[bytes] = ()) -> None:
        self._stream.send_framed(data, rest)

    def wake(self) -> None:
        self._opening.unpark()

    def end(self, error: EtcdError) -> None:
        self.error = error
        self._nursery.cancel_scope.cancel()

    async def wait_for_capacity(self) -> None:
        await self._stream.drained(RESUME_BYTES)
        await self._stream.wait_for_capacity()
