"""Watch hub actor: sends every watcher the changes that it asked for.

Inbox     256 calls (batches of requests; clients wait when it is full); five notices.
Waits on  nothing: it reads the store's published state.
Restarts  yes: its streams close, and clients open new ones with the revision they need next.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.kernel import Call, Continuation, Inbox, Notice
from trioetcd.actors.watch.access import Readers
from trioetcd.actors.watch.encoding import Header
from trioetcd.actors.watch.hub import FRAGMENT_BYTES, Request, WatchableStore, WatchSet
from trioetcd.actors.watch.watcher import Client, ProgressSchedule, ResponseSink, Stream
from trioetcd.wire.support.timing import long_steps

INBOX_CALLS = 256
REQUESTS_PER_TURN = 256  # handled between two passes of the event loop: a few milliseconds


# Messages


@dataclass(frozen=True, slots=True)
class Requests(Call[None]):
    """Requests that arrived together.  Their responses go to the streams' sinks, in this order."""

    requests: Sequence[tuple[Stream, Request]]


@dataclass(frozen=True, slots=True)
class RevisionExists(Notice):
    """The store has a new revision, which the hub reads from the store."""


@dataclass(frozen=True, slots=True)
class AccessLost(Notice):
    """Some streams have to be checked, which the hub reads from `Readers.losses`."""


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
    """Handle of the hub, for other tasks.  It outlives restarts of the actor; streams do not."""

    def __init__(self, *, inline_steps: bool = False) -> None:
        self.inbox = Inbox("watch-hub", calls=INBOX_CALLS, inline_steps=inline_steps)
        self.watches: WatchSet | None = None  # for the metrics
        self.readers = Readers(partial(self.inbox.notify, AccessLost()))
        self._opened = 0

    def revision(self) -> int:
        """The store's current revision; 0 before the actor has started."""
        return 0 if self.watches is None else self.watches.store.revision

    def open(self, sink: ResponseSink, client: Client) -> Stream:
        """Open a stream.  The caller closes it when its client has gone."""
        self._opened += 1
        return Stream(sink, self._opened, client)

    def close(self, stream: Stream) -> None:
        """Close a stream.

        After this returns, the sink receives at most what is being sent already.
        """
        self.readers.remove(stream)
        if not stream.is_closed:
            stream.is_closed = True
            self.inbox.notify(StreamsClosed((stream,)))

    def unblock(self, stream: Stream) -> None:
        """Report that a sink which refused a response accepts more again."""
        self.inbox.notify(StreamsWritable((stream,)))

    def revision_exists(self) -> None:
        """Report that the store has a new revision."""
        self.inbox.notify(RevisionExists(), inline=True)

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
) -> None:
    """Run the actor.

    `progress_schedule` must be new; it says how often watches receive progress.
    """
    hub.watches = WatchSet(store, header, progress_schedule, fragment_bytes=fragment_bytes)
    actor = _Hub(hub.watches, hub.readers, progress_schedule)
    with hub.inbox:
        task_status.started(hub)
        try:
            await hub.inbox.serve(actor)
        finally:
            stop(hub.watches, actor.messages + hub.inbox.drain())


# Steps


class _Hub:
    """The running actor."""

    def __init__(
        self, watches: WatchSet, readers: Readers, progress_schedule: ProgressSchedule
    ) -> None:
        self._watches = watches
        self._losses = readers.losses
        self._progress_schedule = progress_schedule
        self._now = trio.lowlevel.current_clock().current_time
        self._long_steps = long_steps()
        self.messages: list[object] = []  # of the latest step

    @property
    def deadline(self) -> float:
        return self._progress_schedule.next_time

    def step(self, messages: list[object]) -> Continuation | None:
        self.messages, began = messages, self._now()
        work = self._work(began)
        for _ in work:  # it pauses: there is more to do than one step may take
            self._charge(began)
            return partial(self._finish, work)
        self._charge(began)
        # A catch-up waits for no turn, which would delay new changes, too.
        return trio.lowlevel.checkpoint if self._watches.behind else None

    async def _finish(self, work: Iterator[None]) -> None:
        await trio.lowlevel.checkpoint()
        began = self._now()
        for _ in work:
            self._charge(began)
            await trio.lowlevel.checkpoint()
            began = self._now()
        self._charge(began)

    def _work(self, now: float) -> Iterator[None]:
        """Send new changes, then handle requests, then let watchers catch up.

        So when a request is handled, all changes that the store had at its arrival have been sent.
        """
        watches, handled = self._watches, 0
        yield from self._publish()
        for message in self.messages:
            handle(message, watches, now)
            handled += len(message.requests) if isinstance(message, Requests) else 0
            if handled >= REQUESTS_PER_TURN:
                handled = 0
                yield
                yield from self._publish()
        if now >= self._progress_schedule.next_time:
            watches.send_progress(now)
        watches.catch_up()

    def _publish(self) -> Iterator[None]:
        """Send new changes to the watches that are still permitted.

        Entries are applied during the pauses, so permissions are enforced afterwards, too.
        """
        if self._losses:
            yield from self._watches.enforce(self._losses)
        yield from self._watches.publish()
        if self._losses:
            yield from self._watches.enforce(self._losses)

    def _charge(self, began: float) -> None:
        """Divide the time of a step among the clients of the watchers that it has served."""
        if served := self._watches.served:
            share = (self._now() - began) / len(served)
            for stream in served:
                stream.client.used += share
            served.clear()
        self._long_steps.ended("watches", began)


def handle(message: object, watches: WatchSet, now: float) -> None:
    match message:
        case RevisionExists() | AccessLost():
            pass  # `_publish` has dealt with it
        case Requests():
            watches.serve(message.requests, now)
            message.reply.answer(None)
        case StreamsWritable(streams=streams):
            for stream in streams:
                if not stream.is_closed:
                    watches.unblock(stream)
        case StreamsClosed(streams=streams):
            for stream in streams:
                watches.close(stream)
        case StoreReplaced(store=store):
            watches.restore(store)


def stop(watches: WatchSet, unread: list[object]) -> None:
    """Close every stream, including those of requests that were not handled."""
    watches.store.change_feed.deactivate()
    for message in unread:
        if isinstance(message, Requests):
            for stream, _ in message.requests:
                watches.open(stream)
    for stream in watches.streams.values():
        if not stream.is_closed:
            stream.is_closed = True
            stream.sink.stop()
