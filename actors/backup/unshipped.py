"""Applied entries that wait to be shipped: in memory, or else in the log on disk.

Entries may be added to an archive only if it has this cluster's past.  An index and a term do not
prove that, since a copy of the cluster can have the same ones.  A *request* does: it is a normal
entry with data, which contains a unique id.  So each position in an archive has a digest of the
last request up to there, and this module keeps track of the last request in the member's log.
"""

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
    # The last request up to here; None if none was applied since startup or a leader's snapshot.
    request: Entry | None


class UnshippedEntries:
    """Follows the state machine, and keeps its entries between `start` and `stop`.

    Invariant: while `is_complete`, it has every entry after the point that was last returned.
    """

    def __init__(self) -> None:
        self.is_complete = False
        # The fields of the latest point.  `applied` makes no `Point`, since it runs for each write.
        self._index = self._term = self._revision = 0
        self._request: Entry | None = None
        self._entries: list[Entry] = []
        # By the last index of each kept slice: the revision and the last request at that index.
        self._slice_ends: dict[int, tuple[int, Entry | None]] = {}
        self._bytes = 0

    @property
    def latest(self) -> Point:
        return Point(self._index, self._term, self._revision, self._request)

    @property
    def is_half_full(self) -> bool:
        return 2 * self._bytes > MAX_BYTES

    def may_follow(self, position: Position) -> bool:
        """Whether the latest point has no lower index, term or revision than a position."""
        is_later = position.term <= self._term and position.revision <= self._revision
        return is_later and 0 < position.index <= self._index

    def applied(self, index: int, term: int, revision: int, entries: list[Entry]) -> None:
        """Note a slice, or without entries a leader's snapshot.  It is on the write path."""
        self._index, self._term, self._revision = index, term, revision
        is_snapshot = not entries
        if is_snapshot:
            self._request = None
        for entry in reversed(entries):
            if is_request(entry):
                self._request = entry
                break
        if self.is_complete:
            self._entries += entries
            self._slice_ends[index] = revision, self._request
            self._bytes += data_bytes(entries) + ENTRY_BYTES * len(entries)
            # A leader's snapshot skips entries, or goes back to repair the database.
            if self._bytes > MAX_BYTES or is_snapshot:
                self.stop()

    def start(self) -> Point:
        """Keep the entries that follow the latest point, which is returned."""
        self.stop()
        self.is_complete = True
        return self.latest

    def stop(self) -> None:
        self.is_complete = False
        self._entries, self._slice_ends, self._bytes = [], {}, 0

    def take(self, index: int) -> tuple[Point, list[Entry]] | None:
        """Remove the entries through `index`, the end of a slice; None if there are none."""
        if index not in self._slice_ends:
            return None
        count = index - self._entries[0].index + 1
        taken, self._entries = self._entries[:count], self._entries[count:]
        revision, request = self._slice_ends[index]
        point = Point(index, taken[-1].term, revision, request)
        self._slice_ends = {end: state for end, state in self._slice_ends.items() if end > index}
        self._bytes = data_bytes(self._entries) + ENTRY_BYTES * len(self._entries)
        return point, taken


class OtherLog(Exception):
    """The archive's position is not in this cluster's past."""


class LogMovedOn(Exception):
    """The log on disk lacks entries that the archive needs, or those that would identify it."""


def entries_after(
    disk: Disk, directory: str, position: Position, last: Point
) -> Iterator[list[Entry]]:
    """Yield the entries after an archive's position from the log on disk, one step at a time.

    Lists are empty until the position has been found in the log.

    Raises:
        OtherLog, LogMovedOn
    """
    first = max(position.index - LOOK_BACK, 1)
    read_index = 0  # of the last entry that was read
    request: Entry | None = None  # the last request that was read
    is_found = False
    try:
        for entries in committed_entries(disk, directory, first, last.index, last.term):
            later = []
            for entry in entries:
                if entry.index != read_index + 1:
                    # The reading begins here, or a leader's snapshot has replaced entries.  Those
                    # before the position are not needed, but may have included the last request.
                    if entry.index > position.index:
                        raise LogMovedOn
                    request = None
                read_index = entry.index
                if is_found:
                    later.append(entry)
                    continue
                request = entry if is_request(entry) else request
                if entry.index == position.index:
                    _check_same_log(position, entry, request)
                    is_found = True
            yield later
    except (LogCorrupt, DecodeError, OSError) as error:
        raise LogMovedOn from error
    if read_index != last.index:
        raise LogMovedOn


def _check_same_log(position: Position, entry: Entry, request: Entry | None) -> None:
    """Raise unless `entry` and the last request up to it are those at the archive's position."""
    if entry.term != position.term:
        raise OtherLog
    if request is None or position.request == UNKNOWN_REQUEST:
        raise LogMovedOn  # the logs are proven neither equal nor different
    if request_digest(request) != position.request:
        raise OtherLog
