"""Changes for watchers: the newest ones from a feed in memory, and older ones from the rows.

The store adds events to the feed, and the watch hub drains them.  The feed has a limit in bytes.  A
hub that is further behind, or has been restarted, reads the rest from the rows, like a watcher that
starts at an old revision.
"""

from bisect import bisect_left, bisect_right
from operator import attrgetter

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.mvcc.index import KeyIndex, KeyRevision
from trioetcd.actors.mvcc.row_reads import Event as Event
from trioetcd.actors.mvcc.row_reads import read_event, scan_events

LIMIT_BYTES = 32 << 20
EVENT_BYTES = 200  # memory of one event, in addition to its key and value


class ChangeFeed:
    """Events in the order of their revisions.

    Invariant: while `is_active`, `events` has every change of the revisions from `start` on.
    """

    def __init__(self) -> None:
        self.is_active = False
        # A revision that is not published yet, whose events `drain` leaves here; 0: none.
        self.unpublished = 0
        self.start = 0
        self.events: list[Event] = []
        self._bytes = 0

    def activate(self, revision: int) -> None:
        """Begin to keep changes after `revision`, the store's current one."""
        self.is_active = True
        self._reset(max(revision, self.unpublished) + 1)

    def skip_to(self, revision: int) -> None:
        """Drop all events up to `revision`, the store's current one.

        Used when the store was replaced, or when the hub does not need these changes.
        """
        self._reset(max(revision, self.unpublished) + 1)

    def deactivate(self) -> None:
        """Keep no changes, because there are no watchers."""
        self.is_active = False
        self._reset(0)

    def add(self, event: Event) -> None:
        """Add a change.  Called only while `is_active`."""
        if event.main < self.start:
            return  # rest of a revision whose first events were dropped
        self.events.append(event)
        self._bytes += len(event.keyvalue) + EVENT_BYTES
        if self._bytes > LIMIT_BYTES:
            self._reset(event.main + 1)

    def drain(self, revision: int) -> tuple[int, list[Event]]:
        """Return the first revision that is complete here, and the events up to `revision`.

        `revision` is the store's current one.  The feed continues after it.
        """
        start, events = self.start, self.events
        # A transaction that has met a damaged row leaves a part of its revision, too.
        if self.unpublished or (events and events[-1].main > revision):
            shown = bisect_right(events, revision, key=_main)
            self.start, self.events = max(start, revision + 1), events[shown:]
            return start, events[:shown]
        self._reset(revision + 1)
        return start, events

    def _reset(self, start: int) -> None:
        self.start = start
        self.events = []
        self._bytes = 0


_main = attrgetter("main")


# -- History
#
# A scan of all changes costs the same for one watcher as for hundreds.  But a single transaction
# may have changed a million keys, so the changes of a few keys are looked up in the index instead.

FEW_KEYS = 1000  # that are looked up in the index, in less than a millisecond
FEW_CHANGES = 16  # of those keys; for more, one pass over all rows that watchers share is cheaper
FEW_BYTES = 1 << 20  # of those changes, read in one step; their previous values may have as many


def changes_between(
    index: KeyIndex, rows: Backend, first: int, last: int, limit: int, sub: int, max_bytes: int
) -> list[Event]:
    """Return the earliest changes with first <= main <= last; see `Store.events`."""
    events, is_cut = scan_events(index, rows, (first, sub), (last + 1, 0), limit, max_bytes)
    if is_cut and events:
        return events[: bisect_left(events, events[-1].main, key=_main)] or events
    return events


def keys_to_look_up(index: KeyIndex, key: bytes, end: bytes | None) -> list[bytes] | None:
    """Return the keys for `changes_of`; see `Store.keys_with_history`."""
    if end == b"":
        return [key] if index.get(key) else []
    count = index.count_all(key, end)
    return index.all_keys(key, end, count) if count <= FEW_KEYS else None


def changes_of(
    index: KeyIndex, rows: Backend, keys: list[bytes], first: int, last: int
) -> list[Event] | None:
    """Return the changes of a few keys, found in the index; see `Store.events_of`."""
    found: list[tuple[KeyRevision, bytes]] = []
    for key in index.changed_since(first, keys):
        for entry in index.changes(key, first, last, FEW_CHANGES + 1):
            found.append((entry, key))
        if len(found) > FEW_CHANGES:
            return None
    found.sort()
    events: list[Event] = []
    size = 0
    for change, key in found:
        if size >= FEW_BYTES and change[0] != events[-1].main:
            break
        events.append(read_event(rows, key, change))
        size += len(events[-1].keyvalue)
    return events
