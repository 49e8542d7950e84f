"""Watcher set: decides which watcher receives which change, and when.

Pure.  A change reaches a watcher in one of two ways.  Synced watchers share one position in
history, and the changes after it, which the store's feed keeps, are matched against all of them at
once.  A watcher that starts in the past, or whose sink was full, is behind: it reads history from
the store in bounded steps (`catchup.py`) until it has reached that position.  For a watcher whose
sink is full only a revision is stored, so slow clients cost no memory.

Source: etcd server/storage/mvcc/watchable_store.go, watcher.go; api/v3rpc/watch.go.
"""

import math
from collections.abc import Collection, Iterable, Iterator
from itertools import filterfalse
from typing import NamedTuple, Protocol

from sortedcontainers import SortedDict

from trioetcd.actors.auth.permissions import OPEN_END, KeyRanges
from trioetcd.actors.auth.usage import Access, Action
from trioetcd.actors.mvcc.change_feed import ChangeFeed, Event
from trioetcd.actors.mvcc.revision_jump import is_abandoned
from trioetcd.actors.watch.catchup import CatchUp, EventSource, send_in_parts
from trioetcd.actors.watch.encoding import (
    CANCELED,
    CREATED,
    DENIED,
    NO_ID,
    Header,
    compacted_fields,
    cut,
    ending_fields,
    frame,
    frames,
    id_field,
    refused_fields,
)
from trioetcd.actors.watch.key_interest import Interest, Interests
from trioetcd.actors.watch.shared_pieces import PIECE_BYTES, SharedPieces
from trioetcd.actors.watch.watcher import ProgressSchedule, Reader, Receiver, State, Stream, Watcher
from trioetcd.wire.back_pressure.backlog import SHARED_BYTES
from trioetcd.wire.errors import Refused, Status, TooManyRequests
from trioetcd.wire.pb import etcdserverpb

FRAGMENT_BYTES = 1_572_864 + 512 * 1024  # etcd's: the request limit plus 512 KiB
BATCH_BYTES = 1 << 20  # of changes in one response; only a single revision may have more
MATCHED_PER_TURN = 1000  # changes matched between two passes of the event loop: 1 to 3 ms
OFFERS_PER_TURN = 500  # responses offered between two passes of the event loop: about a millisecond
PLACED_PER_TURN = 1000  # watchers moved or checked between two passes of the loop: 1 to 2 ms
SHARED_FRAMES = 16  # of one batch, kept while it is sent; one for each watch id
WATCHERS_PER_STREAM = 1_000_000
DEFERRED_PROGRESS = 100  # requests of one stream that wait for a catch-up; further ones are ignored

EMPTY_RANGE = "mvcc: watcher range is empty"
DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"
UNIDENTIFIED = "etcdserver: authentication has changed; log in and watch again"


class FromArrival(NamedTuple):
    """A request for a watch without a start revision, and the store's revision at its arrival.

    The watch begins there, so it does not miss a write that its client has sent after it.
    """

    request: etcdserverpb.WatchCreateRequest
    revision: int


type Request = (
    FromArrival
    | etcdserverpb.WatchCreateRequest
    | etcdserverpb.WatchCancelRequest
    | etcdserverpb.WatchProgressRequest
    | str  # the reason why a watch must not be created
)
# The pieces of each fragment of a response, by the size of its other fields and the fragment limit.
type _Bodies = dict[tuple[int, float], list[list[bytes]]]


class WatchableStore(EventSource, Protocol):
    """The store, as far as watches read it."""

    @property
    def change_feed(self) -> ChangeFeed: ...

    def row_at(self, key: bytes, revision: int) -> bytes | None: ...


class WatchSet:
    """Every watcher of this member.

    Invariant: SYNCED watchers have been sent everything they want up to `position`, and nothing
    after it.  A FUTURE watcher starts after `position` + 1.  While there is a watcher of either
    state, the feed has the changes after `position`, or knows that it has dropped some.
    Without such watchers the feed is off, and `position` simply follows the store's revision.

    A watcher's state says which collection it is in: SYNCED in `_synced`, FUTURE in `_future`,
    BEHIND in `behind`, and BLOCKED in its stream's `blocked`.  `_place` chooses among the first
    three.  A full sink blocks a watcher, and `unblock` always puts it behind.  The `next_revision`
    of a SYNCED watcher is not kept up to date, so it is set when the watcher leaves that state.
    """

    def __init__(
        self,
        store: WatchableStore,
        header: Header,
        progress_schedule: ProgressSchedule,
        *,
        fragment_bytes: int = FRAGMENT_BYTES,
    ) -> None:
        self.store = store
        self.header = header
        self.progress_schedule = progress_schedule
        self.position = store.revision
        self.streams: dict[int, Stream] = {}  # number -> stream
        self.behind = CatchUp()
        self._fragment_bytes = fragment_bytes
        self._synced = Interests()
        self._pieces = SharedPieces()
        self._offers = 0  # since `publish` last paused; each piece of a large response counts
        self._future: SortedDict = SortedDict()  # revision -> watchers that start at it
        # A stream for each response or read.  The actor charges their clients, and clears the list.
        self.served: list[Stream] = []
        self.events_total = 0
        self.watchers = 0

    @property
    def slow_watchers(self) -> int:
        """The number of watchers that are behind or blocked."""
        blocked = sum(len(stream.blocked) for stream in self.streams.values())
        return len(self.behind) + blocked

    # -- Requests, answered in the order they come

    def open(self, stream: Stream) -> None:
        self.streams[stream.number] = stream

    def serve(self, requests: Iterable[tuple[Stream, Request]], now: float) -> None:
        for stream, request in requests:
            # A stream that was closed while its request waited must not be opened again: the notice
            # of its end may have come first.
            if stream.is_closed:
                continue
            self.open(stream)
            if isinstance(request, FromArrival):
                self.create(stream, request.request, now, request.revision)
            elif isinstance(request, etcdserverpb.WatchCreateRequest):
                self.create(stream, request, now)
            elif isinstance(request, etcdserverpb.WatchCancelRequest):
                self.cancel(stream, request.watch_id)
            elif isinstance(request, str):
                self.refuse(stream, request)
            else:
                self.progress(stream)

    def create(
        self, stream: Stream, request: etcdserverpb.WatchCreateRequest, now: float, arrival: int = 0
    ) -> None:
        """Create a watch, or send the reason why it is refused.

        `arrival` is the revision of a `FromArrival`, or else 0.  The watch begins after it, unless
        a compaction has removed the changes since then.
        """
        key, end = request.key or b"\0", request.range_end
        if end not in (b"", b"\0") and end <= key:
            return self.refuse(stream, EMPTY_RANGE)
        if stream.reader is not None and not stream.reader.readable.cover(key, end):
            return self.refuse(stream, DENIED)
        watch_id = request.watch_id
        if watch_id and watch_id in stream.watchers:
            return self.refuse(stream, DUPLICATE_ID)
        # Go's proxy would drop a refusal, so its excess watch is created and then cancelled.
        is_excess = len(stream.watchers) >= WATCHERS_PER_STREAM
        if is_excess and stream.receiver is not Receiver.GO_PROXY:
            return self.refuse(stream, TooManyRequests.text)
        watch_id = watch_id or stream.free_id()
        present = self.store.revision
        if 0 < arrival < present and arrival + 1 >= self.store.compact_revision:
            present = arrival
        first = self._first_revision(request.start_revision, present)
        watcher = Watcher(stream, watch_id, key, None if end == b"\0" else end, first, request)
        stream.watchers[watch_id] = watcher
        self.watchers += 1
        if request.progress_notify:
            self.progress_schedule.add(watcher, now)
        self._answer(stream, watcher.id_field + CREATED, present)  # clients resume after it
        self._place(watcher)
        if is_excess:
            self._end(watcher, TooManyRequests.text)

    def _first_revision(self, start: int, present: int) -> int:
        """Return the first revision that a watch receives.

        A negative start is below any compaction, like other old revisions.  On a store that was
        never compacted -1 is not, and such a watch receives no history (as in 3.4.23 and 3.5.1).
        """
        if start == 0 or 0 > start >= self.store.compact_revision:
            return present + 1
        return start

    def refuse(self, stream: Stream, reason: str) -> None:
        """Refuse the creation of a watch."""
        self._answer(stream, id_field(NO_ID) + refused_fields(reason))

    def cancel(self, stream: Stream, watch_id: int) -> None:
        """Cancel a watch.  An unknown id gets no response, as in etcd."""
        watcher = stream.watchers.get(watch_id)
        if watcher is not None:
            self._forget(watcher)
            self._answer(stream, watcher.id_field + CANCELED)

    def progress(self, stream: Stream) -> None:
        """Send the revision that the stream's watches have reached, if all of them are up to date.

        Watches that compaction has cancelled do not count, and a stream without watches gets a
        response, as in 3.4.23 and 3.5.1.  A watch that has yet to start prevents the response, as
        in 3.6, because its client could resume too early otherwise.

        A client cannot know that a watch without a start revision is behind (see `FromArrival`), so
        the response then follows the catch-up.
        """
        stream.deferred_progress = min(stream.deferred_progress + 1, DEFERRED_PROGRESS)
        self._answer_progress(stream)

    def _answer_progress(self, stream: Stream) -> None:
        """Answer the stream's progress requests, keep them for after a catch-up, or drop them."""
        unsettled = next(filterfalse(self._is_settled, stream.watchers.values()), None)
        if unsettled is None:
            for _ in range(stream.deferred_progress):
                stream.sink.push(frame(self.header(self.position), id_field(NO_ID)))
        elif unsettled.state is State.BEHIND and not unsettled.start_revision:
            return
        stream.deferred_progress = 0

    def _is_settled(self, watcher: Watcher) -> bool:
        """Return whether a watcher has started and received everything up to `position`.

        A watch that starts at the present revision is FUTURE while changes wait to be published.
        """
        if watcher.state in (State.SYNCED, State.FUTURE):
            return watcher.start_revision <= self.position
        return watcher.state is State.COMPACTED

    def close(self, stream: Stream) -> None:
        """Remove a stream whose client has gone."""
        if self.streams.pop(stream.number, None) is not None:
            for watcher in list(stream.watchers.values()):
                self._forget(watcher)

    def unblock(self, stream: Stream) -> None:
        """Let the watchers of a stream continue, whose sink was full and accepts more again."""
        blocked, stream.blocked = stream.blocked, {}
        for watcher in blocked:
            self.behind.add(watcher)

    def _answer(self, stream: Stream, fields: bytes, revision: int = 0) -> None:
        self.served.append(stream)
        stream.sink.push(frame(self.header(revision or self.store.revision), fields))

    # -- Permissions

    def enforce(self, losses: dict[Reader, KeyRanges | None]) -> Iterator[None]:
        """End the watches that have lost their permission, until `Readers.losses` is empty.

        Pauses as `publish` does.  The caller must not pause between this and reading the store.
        """
        checked = 0
        while losses:
            reader, readable = losses.popitem()
            is_guessed, reader.is_guessed = reader.is_guessed, False
            for stream in list(reader.streams):
                for _ in self._restrict(stream, reader.identity[0], readable, is_guessed):
                    checked += 1
                    if checked % PLACED_PER_TURN == 0:
                        yield

    def _restrict(
        self, stream: Stream, user: str, readable: KeyRanges | None, is_guessed: bool
    ) -> Iterator[None]:
        """Cancel a stream's watches of other keys; None ends the stream.  Yields for each check.

        A cancellation is final.  So if `auth enable` has only guessed the user from a certificate,
        the stream ends instead, and its client can log in and resume.
        """
        if stream.is_closed:
            return
        if readable is None:
            yield from self._end_unidentified(stream)
            return
        for watcher in list(stream.watchers.values()):
            end = OPEN_END if watcher.end is None else watcher.end
            if watcher.state is not State.COMPACTED and not readable.cover(watcher.key, end):
                if is_guessed:
                    yield from self._end_unidentified(stream)
                    return
                stream.sink.note_denial(Access(user, Action.READ, watcher.key, end))
                self._end(watcher, DENIED)
            yield

    def _end_unidentified(self, stream: Stream) -> Iterator[None]:
        """End a stream in such a way that its client logs in, and resumes its watches.

        Go's proxy cannot log in, and would drop the refusals.  So its watches are cancelled first.
        """
        if stream.receiver is Receiver.GO_PROXY:
            for watcher in list(stream.watchers.values()):
                if watcher.state is not State.COMPACTED:
                    self._end(watcher, UNIDENTIFIED)
                yield
        stream.is_closed = True
        stream.sink.stop(Refused(Status.UNAVAILABLE, UNIDENTIFIED))
        self.close(stream)
        yield

    def _end(self, watcher: Watcher, reason: str) -> None:
        """Cancel a watch for a reason that etcd does not have, so that its client notices."""
        unsent = self.position + 1 if watcher.state is State.SYNCED else watcher.next_revision
        fields = ending_fields(reason, unsent, reads_reason=watcher.stream.receiver is Receiver.OWN)
        self._forget(watcher)
        self._answer(watcher.stream, watcher.id_field + fields)

    # -- Collections of watchers

    def _place(self, watcher: Watcher) -> None:
        """Put a watcher, which is in no collection, where its next revision belongs."""
        feed = self.store.change_feed
        if not feed.is_active:
            self.position = self.store.revision
        if watcher.next_revision <= self.position:
            return self.behind.add(watcher)
        if watcher.start_revision and is_abandoned(watcher.next_revision, self.position):
            return self._cancel_compacted(watcher, self.store.revision)
        if not feed.is_active:
            feed.activate(self.position)
        if watcher.next_revision == self.position + 1:
            watcher.state = State.SYNCED
            self._synced.add(watcher)
        else:
            watcher.state = State.FUTURE
            self._future.setdefault(watcher.next_revision, {})[watcher] = None

    def _block(self, watcher: Watcher) -> None:
        """Keep a watcher, which is in no collection, until its sink accepts more."""
        watcher.state = State.BLOCKED
        watcher.stream.blocked[watcher] = None

    def _forget(self, watcher: Watcher) -> None:
        """Remove a watcher from its collection and its stream."""
        stream = watcher.stream
        del stream.watchers[watcher.watch_id]
        self.progress_schedule.remove(watcher)
        match watcher.state:
            case State.SYNCED:
                self._synced.remove(watcher)
            case State.FUTURE:
                starting = self._future[watcher.next_revision]
                del starting[watcher]
                if not starting:
                    del self._future[watcher.next_revision]
            case State.BEHIND:
                self.behind.remove(watcher)
            case State.BLOCKED:
                del stream.blocked[watcher]
        if watcher.state is not State.COMPACTED:
            self.watchers -= 1
        self._release_feed()

    def _release_feed(self) -> None:
        """Stop the feed if no watcher needs it, because it costs every put a little."""
        if not self._synced and not self._future and self.store.change_feed.is_active:
            self.store.change_feed.deactivate()

    # -- Changes of the store

    def publish(self) -> Iterator[None]:
        """Send synced watchers the new changes.  Pauses after about OFFERS_PER_TURN offers.

        The caller must run it to its end before it calls another method.
        """
        store = self.store
        last = store.revision
        if not store.change_feed.is_active:
            self.position = last
        if self.position == last:
            return
        start, changes = store.change_feed.drain(last)
        if start > self.position + 1:  # the feed has dropped changes that were too many for it
            yield from self._place_anew(last)
            return
        self._offers = 0
        for batch in _batches(changes):
            matched = self._synced.gather(batch[:MATCHED_PER_TURN], self.previous)
            for at in range(MATCHED_PER_TURN, len(batch), MATCHED_PER_TURN):
                yield
                matched += self._synced.gather(batch[at : at + MATCHED_PER_TURN], self.previous)
            for interest in matched:
                for watchers in _slices(interest.watchers):
                    self._publish_to(watchers, interest)
                    self._offers += len(watchers)
                    if self._offers >= OFFERS_PER_TURN:
                        self._offers = 0
                        yield
                interest.clear()
            self._pieces.clear()
            self._reach(batch[-1].main)
        self._release_feed()

    def _publish_to(self, watchers: Collection[Watcher], interest: Interest) -> None:
        for watcher in send_in_parts(interest, watchers, 0, self.send, interest.revisions[-1]):
            watcher.next_revision = max(watcher.next_revision, self.position + 1)
            self._synced.remove(watcher)
            self._block(watcher)

    def _reach(self, revision: int) -> None:
        """Advance `position`, up to which synced watchers have everything.

        Future watchers may join them.
        """
        self.position = revision
        while self._future and self._future.peekitem(0)[0] <= revision + 1:
            for watcher in self._future.popitem(0)[1]:
                self._place(watcher)

    def _place_anew(self, revision: int) -> Iterator[None]:
        """Let synced watchers read what they miss up to `revision` from the store.

        Pauses as `publish` does.
        """
        synced, self._synced = self._synced, Interests()
        future, self._future = self._future, SortedDict()
        missed, self.position = self.position + 1, revision
        for count, watcher in enumerate(synced, 1):
            watcher.next_revision = missed
            self._place(watcher)
            if count % PLACED_PER_TURN == 0:
                yield
        for starting in future.values():
            for watcher in starting:
                self._place(watcher)
        self._release_feed()

    def restore(self, store: WatchableStore) -> None:
        """Continue with a store that was replaced by a snapshot from the leader."""
        self.store = store
        revision = store.revision
        if store.change_feed.is_active:
            store.change_feed.skip_to(revision)  # all watchers read these changes from the store
        for _ in self._place_anew(revision):
            pass

    def catch_up(self) -> None:
        """Do one step for the watchers that are behind.

        Synced watchers come first; see `publish`.
        """
        if not self.behind:
            return
        outcome = self.behind.step(self.store, self.previous, self.send)
        self._pieces.clear()
        self.served += [watcher.stream for watcher in outcome.served]
        for watcher in outcome.caught_up:
            self._place(watcher)
        for watcher in outcome.blocked:
            self._block(watcher)
        for watcher in outcome.compacted:
            self._cancel_compacted(watcher, self.store.compact_revision)
        for stream in dict.fromkeys(watcher.stream for watcher in outcome.caught_up):
            if stream.deferred_progress:
                self._answer_progress(stream)

    def _cancel_compacted(self, watcher: Watcher, available: int) -> None:
        """Cancel a watch whose history is gone, and name a revision that is `available` instead.

        Its id stays in use until the client cancels it, as in etcd.
        """
        fields = watcher.id_field + compacted_fields(available)
        if not watcher.stream.sink.offer(frame(self.header(0), fields)):
            return self._block(watcher)
        watcher.state = State.COMPACTED
        self.progress_schedule.remove(watcher)
        self.watchers -= 1

    def send_progress(self, now: float) -> None:
        """Send the reached revision to watchers that want it and have received nothing since."""
        head = self.header(self.position)
        for watcher in self.progress_schedule.due(now):
            if watcher.is_quiet and self._is_settled(watcher) and not watcher.stream.blocked:
                watcher.stream.sink.offer(frame(head, watcher.id_field))
            watcher.is_quiet = True

    # -- Sending

    def previous(self, key: bytes, revision: int) -> bytes | None:
        """Return the KeyValue of `key` before `revision`; None if it was compacted or absent."""
        before = revision - 1
        return None if before < self.store.compact_revision else self.store.row_at(key, before)

    def send(
        self, watchers: Iterable[Watcher], events: list[bytes], revision: int
    ) -> list[Watcher]:
        """Offer the same events to many watchers.  Returns those whose sink is full."""
        head, size = self.header(revision), sum(map(len, events))
        is_large = size >= SHARED_BYTES  # too large for a copy for each id
        body = b"" if is_large else b"".join(events)
        made: dict[bytes, bytes] = {}  # id field -> frame; watchers with the same id share it
        bodies: _Bodies = {}
        full = []
        refusing: set[Stream] = set()  # no further frames are built for them
        sent = 0
        for watcher in watchers:
            stream, fields = watcher.stream, watcher.id_field
            if stream.blocked or stream in refusing:
                full.append(watcher)
                continue
            self.served.append(stream)
            if is_large or (
                watcher.fragment and len(head) + len(fields) + size >= self._fragment_bytes
            ):
                self._offers += size // PIECE_BYTES
                taken = self._offer_pieces(watcher, head, events, bodies)
            else:
                data = made.get(fields)
                if data is None:
                    if len(made) == SHARED_FRAMES:
                        made.clear()
                    data = made[fields] = frame(head, fields, body)
                taken = stream.sink.offer(data)
            if taken:
                sent += 1
                watcher.is_quiet = False
            else:
                full.append(watcher)
                refusing.add(stream)
        self.events_total += sent * len(events)
        return full

    def _offer_pieces(
        self, watcher: Watcher, head: bytes, events: list[bytes], bodies: _Bodies
    ) -> bool:
        """Offer a large response, in fragments if the watcher wants them."""
        sink, fields = watcher.stream.sink, watcher.id_field
        shape = len(head) + len(fields), self._fragment_bytes if watcher.fragment else math.inf
        if shape not in bodies:
            bodies[shape] = [self._pieces.join(part) for part in cut(events, *shape)]
        first, *others = frames(head, fields, bodies[shape])
        if not sink.offer(*first):
            return False
        for other in others:
            sink.push(*other)
        return True


def _slices(watchers: Collection[Watcher]) -> list[Collection[Watcher]]:
    """Cut the watchers of an interest into slices of OFFERS_PER_TURN."""
    every = list(watchers)
    if len(every) <= OFFERS_PER_TURN:
        return [every]
    return [every[at : at + OFFERS_PER_TURN] for at in range(0, len(every), OFFERS_PER_TURN)]


def _batches(changes: list[Event]) -> Iterator[list[Event]]:
    """Yield the changes in batches of BATCH_BYTES, cut between revisions."""
    start = size = 0
    for at, change in enumerate(changes):
        if size >= BATCH_BYTES and change.main != changes[at - 1].main:
            yield changes[start:at]
            start, size = at, 0
        size += len(change.keyvalue)
    if changes:
        yield changes[start:]
