"""Ended leases: which leases this member has seen end, and at which revision.

Clients may choose a lease's id, so an id does not tell whether a lease is still the one that an old
version of a key had.  `ctl undo` needs to know.
"""

from array import array
from bisect import bisect_right
from collections.abc import Collection, Sequence
from itertools import repeat

MAX_LEASES = 50_000  # 0.8 MB; the older half is then forgotten


class EndedLeases:
    """Ids of leases in the order of their ends."""

    def __init__(self) -> None:
        self._ids, self._revisions = array("q"), array("q")

    def note(self, lease_ids: Collection[int], revision: int) -> None:
        """Record leases that have ended by `revision`."""
        self._ids.extend(lease_ids)
        self._revisions.extend(repeat(revision, len(lease_ids)))
        if len(self._ids) > MAX_LEASES:
            del self._ids[: -MAX_LEASES // 2], self._revisions[: -MAX_LEASES // 2]

    def after(self, revision: int) -> Sequence[int]:
        """The ids of leases that ended after a revision."""
        return self._ids[bisect_right(self._revisions, revision) :]

    def clear(self) -> None:
        del self._ids[:], self._revisions[:]
