"""Applied entries that wait to be shipped: in memory, or else in the log on disk."""

from collections.abc import Iterator
from typing import NamedTuple

from google.protobuf.message import DecodeError

from trioetcd.actors.backup.layout import UNKNOWN_REQUEST, Position, is_request, request_digest
from trioetcd.actors.raft.core.log import ENTRY_BYTES
from trioetcd.actors.raft.types import Entry, data_bytes
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt
from trioetcd.actors.wal.tail import committed_entries

MAX_BYTES = 64 << 20  # of memory; beyond it, entries are read from the log instead
LOOK_BACK = 100  # entries that are searched for the last request before a position


class Point(NamedTuple):
    """The end of an applied slice."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    term: int
    revision: int
    request: Entry | None  # the last one up to here, if this member has applied it since startup


class UnshippedEntries:
    """Follows the state machine, and keeps its entries between `start` and `stop`.

    Invariant: while `is_complete`, it has every entry after the point that was last returned.
    """

    def __init__(self) -> None:
        self.is_complete = False
        self._applied = 0, 0, 0  # index, term and revision
        self._request: Entry | None = None
        self._entries: list[Entry] = []
        self._ends: dict[int, tuple[int, Entry | None]] = {}  # by index: revision, last request
        self._bytes = 0

    @property
    def latest(self) -> Point:
        return Point(*self._applied, self._request)

    @property
    def is_half_full(self) -> bool:
        return 2 * self._bytes > MAX_BYTES

    def may_follow(self, position: Position) -> bool:
        """Whether the latest point has no lower index, term or revision than a position."""
        index, term, revision = self._applied
        is_later = position.term <= term and position.revision <= revision
        return is_later and 0 < position.index <= index

    def applied(self, index: int, term: int, revision: int, entries: list[Entry]) -> None:
        """Note a slice, or without entries a leader's snapshot.  It is on the write path."""
        self._applied = index, term, revision
        if not entries:
            self._request = None
        for entry in reversed(entries):
            if is_request(entry):
                self._request = entry
                break
        if self.is_complete:
            self._entries += entries
            self._ends[index] = revision, self._request
            self._bytes += data_bytes(entries) + ENTRY_BYTES * len(entries)
            if self._bytes > MAX_BYTES or not entries:  # a snapshot may also repair the database
                self.stop()

    def start(self) -> Point:
        """Keep the entries that follow the latest point, which is returned."""
        self.stop()
        self.is_complete = True
        return self.latest

    def stop(self) -> None:
        self.is_complete = False
        self._entries, self._ends, self._bytes = [], {}, 0

    def take(self, index: int) -> tuple[Point, list[Entry]] | None:
        """Remove the entries through `index`, the end of a slice; None if there are none."""
        if index not in self._ends:
            return None
        count = index - self._entries[0].index + 1
        taken, self._entries = self._entries[:count], self._entries[count:]
        point = Point(index, taken[-1].term, *self._ends[index])
        self._ends = {end: state for end, state in self._ends.items() if end > index}
        self._bytes = data_bytes(self._entries) + ENTRY_BYTES * len(self._entries)
        return point, taken


class OtherLog(Exception):
    """The archive's position is not in this cluster's past."""


class LogMovedOn(Exception):
    """The log on disk lacks entries that the archive needs."""


def entries_after(
    disk: Disk, directory: str, position: Position, last: Point
) -> Iterator[list[Entry]]:
    """Yield the entries after an archive's position from the log on disk, one step at a time.

    Lists are empty until the position has been found in the log.

    Raises:
        OtherLog, LogMovedOn
    """
    first = max(position.index - LOOK_BACK, 1)
    index, request, is_found = 0, None, False
    try:
        for entries in committed_entries(disk, directory, first, last.index, last.term):
            later = []
            for entry in entries:
                if entry.index != index + 1:
                    if entry.index > position.index:
                        raise LogMovedOn
                    request = None
                index = entry.index
                if is_found:
                    later.append(entry)
                    continue
                request = entry if is_request(entry) else request
                if index == position.index:
                    _check(position, entry, request)
                    is_found = True
            yield later
    except (LogCorrupt, DecodeError, OSError) as error:
        raise LogMovedOn from error
    if index != last.index:
        raise LogMovedOn


def _check(position: Position, entry: Entry, request: Entry | None) -> None:
    if entry.term != position.term:
        raise OtherLog
    if request is None or position.request == UNKNOWN_REQUEST:
        raise LogMovedOn
    if request_digest(request) != position.request:
        raise OtherLog
