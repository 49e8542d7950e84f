"""The Watch service: connects gRPC streams to the watch hub.

Source: etcd server/etcdserver/api/v3rpc/watch.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import trio

from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.watch.actor import WatchHub
from trioetcd.actors.watch.watcher import Stream
from trioetcd.server.api.pipeline.clients import Client, Clients
from trioetcd.server.api.pipeline.request_parser import parse_streamed
from trioetcd.wire.errors import Compacted, EtcdError, Status, Stopped
from trioetcd.wire.grpc.server.service import Context, Registry, ServerStream
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.version import ETCD_VERSION

UNSENT_BYTES = 1 << 20  # on one stream; its watchers then pause
RESUME_BYTES = UNSENT_BYTES // 2  # unsent bytes at which they resume

Permit = Callable[[Context, bytes, bytes], Awaitable[object]]
"""Raises an EtcdError if the caller may not read [key, range_end)."""


class WatchService:
    def __init__(
        self,
        hub: WatchHub,
        clients: Clients,
        permit: Permit,
        catch_up: Callable[[], Awaitable[None]],
        release: str = ETCD_VERSION,
    ) -> None:
        """`catch_up` waits for changes of permissions that are committed and not applied yet."""
        self._catch_up = catch_up
        self._hub = hub
        self._clients = clients
        self._rejects_negative_revisions = not is_below(release, "3.6.0")
        self._permit = permit

    def register(self, registry: Registry) -> None:
        registry.stream("/etcdserverpb.Watch/Watch", self.watch, "bidi_stream", long_lived=True)

    async def watch(self, stream: ServerStream) -> None:
        client = self._clients.of(stream.context)
        async with trio.open_nursery() as nursery:
            sink = StreamSink(stream, client, nursery, lambda: self._hub.unblock(hub_stream))
            hub_stream: Stream = self._hub.open(sink, client)
            client.watch_streams += 1
            try:
                await self._forward(stream, hub_stream, client)
                await trio.sleep_forever()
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

    async def _forward(self, stream: ServerStream, hub_stream: Stream, client: Client) -> None:
        """Forward requests to the hub, as fast as the client reads the responses.

        Watches continue after the client has closed its sending side.
        """
        while (message := await stream.receive()) is not None:
            client.calls += 1
            client.bytes += len(message)
            await stream.drained(UNSENT_BYTES)
            request = parse_streamed(etcdserverpb.WatchRequest, message)
            match request.WhichOneof("request_union"):
                case "create_request":
                    await self._create(stream, hub_stream, request.create_request)
                case "cancel_request":
                    await self._hub.cancel(hub_stream, request.cancel_request.watch_id)
                case "progress_request":
                    await self._hub.progress(hub_stream)
                case None:
                    await trio.lowlevel.checkpoint()

    async def _create(
        self,
        stream: ServerStream,
        hub_stream: Stream,
        request: etcdserverpb.WatchCreateRequest,
    ) -> None:
        if request.start_revision < 0 and self._rejects_negative_revisions:
            await self._hub.refuse(hub_stream, Compacted.text)
            return
        await self._catch_up()  # an error closes the stream, which the client then reopens
        try:
            await self._permit(stream.context, request.key or b"\0", request.range_end)
        except EtcdError as refusal:
            await self._hub.refuse(hub_stream, go_error_text(refusal))
        else:
            await self._hub.create(hub_stream, request)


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
        self._is_waiting = False  # a task waits until the stream has drained

    def offer(self, frame: bytes, rest: Sequence[bytes] = ()) -> bool:
        size = len(frame) + sum(map(len, rest)) if rest else len(frame)
        if self._stream.unsent < UNSENT_BYTES and self._stream.accepts(size):
            self._stream.send_framed(frame, rest)
            self._client.bytes += size
            return True
        if not self._is_waiting and not self._nursery.cancel_scope.cancel_called:
            self._is_waiting = True
            self._nursery.start_soon(self._unblock_when_drained)
        return False

    async def _unblock_when_drained(self) -> None:
        await self._stream.drained(RESUME_BYTES)
        await self._stream.wait_for_room()
        self._is_waiting = False
        self._unblock()

    def push(self, frame: bytes, rest: Sequence[bytes] = ()) -> None:
        self._stream.send_framed(frame, rest)
        self._client.bytes += len(frame) + sum(map(len, rest))

    def stop(self) -> None:
        self._nursery.cancel_scope.cancel()
        self._unblock = lambda: None  # a reference cycle would keep the connection's memory


def go_error_text(error: EtcdError) -> str:
    """An error as Go's gRPC formats it, which etcd puts into cancel reasons."""
    if error.status is Status.CANCELLED:
        return f"rpc error: code = Canceled desc = {error}"
    name = "".join(word.capitalize() for word in error.status.name.split("_"))
    return f"rpc error: code = {name} desc = {error}"
