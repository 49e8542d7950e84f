"""Watchers, their streams with a sink for responses, and the schedule of progress notifications.

Source: etcd server/storage/mvcc/watcher.go, watchable_store.go.
"""

import random
from collections.abc import Iterator, Sequence
from enum import Enum
from typing import Protocol

from sortedcontainers import SortedDict

from trioetcd.actors.auth.permissions import ALL_KEYS
from trioetcd.actors.auth.usage import Access
from trioetcd.actors.watch.encoding import id_field
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb

NO_PUTS, NO_DELETIONS, WITH_PREVIOUS = 1, 2, 4  # options of a watcher, as bits
_NOPUT = etcdserverpb.WatchCreateRequest.NOPUT  # slow to look up
_NODELETE = etcdserverpb.WatchCreateRequest.NODELETE

DEFAULT_INTERVAL = 600.0  # seconds between progress notifications; etcd's
MIN_INTERVAL = 0.1  # seconds; etcd's
JITTER = 0.1  # random addition, as a part of the interval
NEVER = float("inf")


class ResponseSink(Protocol):
    """Receiver of the responses of one stream.  Its methods neither block nor raise."""

    def offer(self, frame: bytes, rest: Sequence[bytes] = ()) -> bool:
        """Accept a whole framed response, or refuse it (False) because the sink is full.

        A large one continues in `rest`, whose pieces other sinks get, too.
        After a refusal the hub must be notified when the sink accepts more; see `WatchHub.unblock`.
        """
        ...

    def push(self, frame: bytes, rest: Sequence[bytes] = ()) -> None:
        """Accept a response even when the sink is full.

        These are further fragments of an accepted response, responses to requests, and one
        cancellation for each watch.  A client's requests are read only while its sink has capacity.
        """
        ...

    def note_denial(self, access: Access) -> None:
        """A watch is cancelled, because its user has lost this access."""
        ...

    def stop(self, reason: EtcdError | None = None) -> None:
        """Close the stream; without a reason, because the hub has stopped."""
        ...


class Client(Protocol):
    """The owner of streams.  Clients take turns to read history."""

    used: float  # seconds of work, to which the hub adds its own


class State(Enum):
    """State of a watcher: its position in history, and the collection of the hub that it is in."""

    NEW = "new"  # in no collection yet
    SYNCED = "synced"  # has received everything, and receives changes as they happen
    FUTURE = "future"  # starts at a revision that does not exist yet
    BEHIND = "behind"  # reads history, or waits to do so (etcd: unsynced)
    BLOCKED = "blocked"  # cannot continue, because its sink is full (etcd: victim)
    COMPACTED = "compacted"  # cancelled by compaction; only its id is still in use


class Receiver(Enum):
    """The kind of client of a stream, which decides how it can be told that a watch has ended."""

    OWN = "own"  # trioetcd's client, which reads the reason of any cancellation
    OTHER = "other"  # it may drop a cancellation that has no compact revision, as Go's client does
    GO_PROXY = "go-proxy"  # it also drops a refusal, and leaves the watch of its client silent


class Reader:
    """The user of some streams; see `access.py`."""

    __slots__ = ("identity", "is_guessed", "readable", "streams")

    def __init__(self, identity: tuple[str, bool]) -> None:
        self.identity = identity  # the name, and whether it comes from a certificate
        # True from `auth enable` until its watches have been checked: the name is only that of a
        # certificate, and the client may log in as another user if its stream ends.
        self.is_guessed = False
        self.readable = ALL_KEYS  # for requests that were allowed, and have yet to reach the hub
        self.streams: dict[Stream, None] = {}


class Stream:
    """One client's stream of responses, and its watchers by id."""

    __slots__ = (
        "blocked",
        "client",
        "deferred_progress",
        "is_closed",
        "next_id",
        "next_progress",
        "notified",
        "number",
        "reader",
        "receiver",
        "sink",
        "watchers",
    )

    def __init__(self, sink: ResponseSink, number: int, client: Client) -> None:
        self.sink = sink
        self.client = client
        self.number = number
        self.reader: Reader | None = None
        self.receiver = Receiver.OTHER
        self.is_closed = False  # the client has gone, or the hub has stopped
        self.watchers: dict[int, Watcher] = {}
        self.next_id = 0
        self.blocked: dict[Watcher, None] = {}  # if there are any, the sink counts as full
        self.notified: dict[Watcher, None] = {}  # watchers that want progress messages
        self.deferred_progress = 0  # progress requests that wait for a catch-up
        self.next_progress = 0.0  # time of the next progress message, if there are such watchers

    def free_id(self) -> int:
        """Return the next id (0, 1, 2, …) not in use, for a client that did not choose one."""
        while self.next_id in self.watchers:
            self.next_id += 1
        self.next_id += 1
        return self.next_id - 1


class Watcher:
    """One watch of a client.

    Invariant: everything it wants below `next_revision` was sent; while it is SYNCED, everything.
    """

    __slots__ = (
        "end",
        "fragment",
        "id_field",
        "is_quiet",
        "key",
        "next_revision",
        "options",
        "start_revision",
        "state",
        "stream",
        "watch_id",
    )

    def __init__(
        self,
        stream: Stream,
        watch_id: int,
        key: bytes,
        end: bytes | None,
        next_revision: int,
        request: etcdserverpb.WatchCreateRequest,
    ) -> None:
        """Make a watcher of [key, end).  An empty `end` means the key alone, and None means no end.

        `next_revision` is the first revision that it receives.  `request` has its options.
        """
        self.stream = stream
        self.watch_id = watch_id
        self.id_field = id_field(watch_id)
        self.key = key
        self.end = end
        self.options = options_of(request)
        self.fragment = request.fragment
        self.start_revision = request.start_revision
        self.next_revision = next_revision
        self.state = State.NEW
        self.is_quiet = True  # nothing was sent since the last progress message was due


def options_of(request: etcdserverpb.WatchCreateRequest) -> int:
    """The options that a client asks for, as bits."""
    options = WITH_PREVIOUS if request.prev_kv else 0
    unwanted = request.filters[:]  # there may be a million
    if _NOPUT in unwanted:
        options |= NO_PUTS
    if _NODELETE in unwanted:
        options |= NO_DELETIONS
    return options


class ProgressSchedule:
    """Streams by the time of their next progress notification.

    Each stream has its own interval with some jitter.  Otherwise all watchers that a client creates
    when it reconnects would be due together.
    Source: etcd server/etcdserver/api/v3rpc/watch.go (GetProgressReportInterval).

    Invariant: a stream is in `_streams` exactly while it has watchers that want such messages.
    """

    def __init__(self, rng: random.Random, interval: float = DEFAULT_INTERVAL) -> None:
        """Make an empty schedule.  `interval` is in seconds, and at least MIN_INTERVAL."""
        self._rng = rng
        self._interval = max(interval, MIN_INTERVAL)
        self._streams: SortedDict = SortedDict()  # (time, stream number) -> stream
        self.next_time = NEVER  # of the first of them; the hub reads it in every step

    def add(self, watcher: Watcher, now: float) -> None:
        stream = watcher.stream
        if not stream.notified:
            self._plan(stream, now)
        stream.notified[watcher] = None

    def remove(self, watcher: Watcher) -> None:
        """Remove a watcher if it is in the schedule."""
        stream = watcher.stream
        if watcher in stream.notified:
            del stream.notified[watcher]
            if not stream.notified:
                del self._streams[stream.next_progress, stream.number]
                self._update_next_time()

    def due(self, now: float) -> Iterator[Watcher]:
        """Yield the watchers of every stream that is due, and plan the stream's next time."""
        while self._streams and self.next_time <= now:
            stream = self._streams.popitem(0)[1]
            self._plan(stream, now)
            yield from stream.notified

    def _plan(self, stream: Stream, now: float) -> None:
        stream.next_progress = now + self._interval * (1 + JITTER * self._rng.random())
        self._streams[stream.next_progress, stream.number] = stream
        self._update_next_time()

    def _update_next_time(self) -> None:
        self.next_time = self._streams.peekitem(0)[0][0] if self._streams else NEVER
