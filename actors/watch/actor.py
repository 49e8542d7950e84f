"""Watch hub actor: sends every watcher the changes that it asked for.

Inbox     256 calls (requests of clients, which wait when it is full); four notices.
Waits on  nothing: it reads the store's published state.
Restarts  yes: its streams end, and clients open new ones with the revision they need next.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NoReturn

import trio

from trioetcd.actors.kernel import Call, Inbox, Notice
from trioetcd.actors.watch.encoding import Header
from trioetcd.actors.watch.hub import FRAGMENT_BYTES, WatchableStore, WatchSet
from trioetcd.actors.watch.progress_schedule import ProgressSchedule
from trioetcd.actors.watch.watcher import ResponseSink, Stream
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.long_steps import long_steps

INBOX_CALLS = 256


# Messages


@dataclass(frozen=True, slots=True)
class Create(Call[None]):
    stream: Stream
    request: etcdserverpb.WatchCreateRequest


@dataclass(frozen=True, slots=True)
class Refuse(Call[None]):
    """A watch that must not be created.  Its refusal is sent in the order of the requests."""

    stream: Stream
    reason: str


@dataclass(frozen=True, slots=True)
class Cancel(Call[None]):
    stream: Stream
    watch_id: int


@dataclass(frozen=True, slots=True)
class Progress(Call[None]):
    stream: Stream


@dataclass(frozen=True, slots=True)
class RevisionExists(Notice):
    """The store has a new revision, which the hub reads from the store."""


@dataclass(frozen=True, slots=True)
class StreamsClosed(Notice):
    streams: tuple[Stream, ...]

    def merge(self, older: StreamsClosed) -> StreamsClosed:
        return StreamsClosed(older.streams + self.streams)


@dataclass(frozen=True, slots=True)
class StreamsWritable(Notice):
    """The sinks of these streams refused a response before, and accept more again."""

    streams: tuple[Stream, ...]

    def merge(self, older: StreamsWritable) -> StreamsWritable:
        return StreamsWritable(older.streams + self.streams)


@dataclass(frozen=True, slots=True)
class StoreReplaced(Notice):
    store: WatchableStore


# Handle


class WatchHub:
    """Handle of the hub, for other tasks.  It outlives restarts of the actor; streams do not.

    Requests return when the hub has received them.  Their answers come through the stream's sink,
    in the order of the requests.
    """

    def __init__(self) -> None:
        self.inbox = Inbox("watch-hub", calls=INBOX_CALLS)
        self.watches: WatchSet | None = None  # also read by the metrics
        # What a step in another task has left to the hub's own: the rest of it, or its error.
        self.unfinished: Iterator[None] | None = None
        self.failure: Exception | None = None
        self._opened = 0

    def open(self, sink: ResponseSink) -> Stream:
        """Open a stream.  The caller closes it when its client has gone."""
        self._opened += 1
        return Stream(sink, self._opened)

    def close(self, stream: Stream) -> None:
        """Close a stream.

        After this returns, the sink receives at most what is being sent already.
        """
        if not stream.is_closed:
            stream.is_closed = True
            self.inbox.notify(StreamsClosed((stream,)))

    def unblock(self, stream: Stream) -> None:
        """Report that a sink which refused a response accepts more again."""
        self.inbox.notify(StreamsWritable((stream,)))

    async def create(self, stream: Stream, request: etcdserverpb.WatchCreateRequest) -> None:
        """Create a watch.

        Raises:
            ActorStopped: the hub has stopped, and the stream with it.
        """
        await self.inbox.send(Create(stream, request))

    async def refuse(self, stream: Stream, reason: str) -> None:
        """Answer a creation with a refusal, in the order of the requests.  Raises as `create`."""
        await self.inbox.send(Refuse(stream, reason))

    async def cancel(self, stream: Stream, watch_id: int) -> None:
        """Cancel a watch.  Raises as `create`."""
        await self.inbox.send(Cancel(stream, watch_id))

    async def progress(self, stream: Stream) -> None:
        """Ask for the revision that the stream's watches have reached.  Raises as `create`."""
        await self.inbox.send(Progress(stream))

    def revision_exists(self) -> None:
        """Report that the store has a new revision.

        If the hub is idle, the changes are sent in the current task, as far as one step goes.
        """
        inbox, watches = self.inbox, self.watches
        if watches is None or not inbox.begin_inline_step():
            inbox.notify(RevisionExists())
            return
        try:
            publication = watches.publish()
            for _ in publication:  # its first pause
                self.unfinished = publication
                break
        except Exception as error:
            self.failure = error
        if self.unfinished or self.failure or watches.behind:
            inbox.wake()
        inbox.end_inline_step()

    def store_replaced(self, store: WatchableStore) -> None:
        """Report that a snapshot from the leader has replaced the store."""
        self.inbox.notify(StoreReplaced(store))


async def run_watch_hub(
    hub: WatchHub,
    store: WatchableStore,
    header: Header,
    progress_schedule: ProgressSchedule,
    *,
    fragment_bytes: int = FRAGMENT_BYTES,
    task_status: trio.TaskStatus[WatchHub] = trio.TASK_STATUS_IGNORED,
) -> NoReturn:
    """Run the actor.

    `progress_schedule` must be new; it says how often watches receive progress.
    """
    watches = WatchSet(store, header, progress_schedule, fragment_bytes=fragment_bytes)
    hub.watches, hub.unfinished, hub.failure = watches, None, None
    messages: list[object] = []
    steps = long_steps()
    with hub.inbox:
        task_status.started(hub)
        try:
            while True:
                until = trio.current_time() if watches.behind else progress_schedule.next_time
                messages = await hub.inbox.batch(until)
                # Changes are sent before requests are answered. So when a request is handled, all
                # changes have been sent that the store had when the request came.
                for _ in publish(hub, watches):
                    await trio.lowlevel.checkpoint()
                now = trio.current_time()
                for message in messages:
                    handle(message, watches, now)
                watches.send_progress(now)
                watches.catch_up()
                steps.ended("watches", now)
        finally:
            stop(watches, messages + hub.inbox.drain())


# Steps


def publish(hub: WatchHub, watches: WatchSet) -> Iterator[None]:
    """Finish what another task has begun, then send the newer changes; pauses between steps."""
    if hub.failure is not None:
        raise hub.failure
    unfinished, hub.unfinished = hub.unfinished, None
    yield from unfinished or ()
    yield from watches.publish()


def handle(message: object, watches: WatchSet, now: float) -> None:
    match message:
        case RevisionExists():
            pass  # `publish` reads the new revision from the store
        case StreamsWritable(streams=streams):
            for stream in streams:
                if not stream.is_closed:
                    watches.unblock(stream)
        case StreamsClosed(streams=streams):
            for stream in streams:
                watches.close(stream)
        case StoreReplaced(store=store):
            watches.restore(store)
        case Create() | Refuse() | Cancel() | Progress():
            # A stream that was closed while its request waited must not be opened again: the notice
            # of its end may have come first.
            if not message.stream.is_closed:
                answer(message, watches, now)
            message.reply.answer(None)


def answer(message: Create | Refuse | Cancel | Progress, watches: WatchSet, now: float) -> None:
    stream = message.stream
    watches.open(stream)
    match message:
        case Create(request=request):
            watches.create(stream, request, now)
        case Refuse(reason=reason):
            watches.refuse(stream, reason)
        case Cancel(watch_id=watch_id):
            watches.cancel(stream, watch_id)
        case Progress():
            watches.progress(stream)


def stop(watches: WatchSet, unread: list[object]) -> None:
    """End every stream, including those of requests that were not handled."""
    watches.store.feed.deactivate()
    for message in unread:
        if isinstance(message, Create | Refuse | Cancel | Progress):
            watches.open(message.stream)
    for stream in watches.streams.values():
        if not stream.is_closed:
            stream.is_closed = True
            stream.sink.stop()
