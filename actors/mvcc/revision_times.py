"""Revision times: which revision the store had at a given second, as seen by this member.

Pure: callers pass the time and the revision.  etcd has no such record.  Each second with changes
has an entry with the revision at its end.  When there are too many entries, every other one of the
older half is dropped, so the distant past is known less exactly.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from typing import NamedTuple

MAX_ENTRIES = 100_000  # 1.6 MB; enough for a day of writes in every second


class KnownRevision(NamedTuple):
    """A revision, and since when the store was at it."""

    revision: int
    since: int  # unix seconds; the revision lasted until the next entry


class RevisionTimes:
    """Revisions by time.  Invariant: times grow strictly, and revisions do not decrease."""

    def __init__(self, unix_seconds: float, revision: int) -> None:
        """Start with the store's current revision.  Earlier ones are not known."""
        self._seconds = array("q", [int(unix_seconds)])
        self._revisions = array("q", [revision])

    @property
    def known_since(self) -> int:
        """The earliest time for which a revision is known, in unix seconds."""
        return self._seconds[0]

    def note(self, unix_seconds: float, revision: int) -> None:
        """Record the store's revision.  A clock that was set back is treated as stopped."""
        if unix_seconds < self._seconds[-1] + 1:
            self._revisions[-1] = revision
            return
        self._seconds.append(int(unix_seconds))
        self._revisions.append(revision)
        if len(self._seconds) > MAX_ENTRIES:
            self._thin_out()

    def at(self, unix_seconds: float) -> KnownRevision | None:
        """Return the revision at the end of a second, or None if it lies before the first entry."""
        position = bisect_right(self._seconds, int(unix_seconds)) - 1
        if position < 0:
            return None
        return KnownRevision(self._revisions[position], self._seconds[position])

    def _thin_out(self) -> None:
        half = len(self._seconds) // 2
        for kept in (self._seconds, self._revisions):
            kept[:half] = kept[:half:2]
