"""Authors of revisions: which user made each one, and which ones the end of a lease caused.

Pure, and only in memory.  The applier reads the user from each entry anyway, to check permissions,
so a member and the replay of a backup get the same record.  A run of revisions by one user takes
one item, and without authentication only the ends of leases are noted.

A leader revokes an expired lease in the name of root, as in etcd.  So the log cannot tell an expiry
from a revocation by root, or from any revocation while authentication is off.
"""

from array import array
from bisect import bisect_left, bisect_right
from typing import NamedTuple

# Compacted revisions stay in the record, because a key's current version may be one of them.
KEPT_ITEMS = 500_000  # of each kind, 14 MB together; the key index takes more for the others


class Author(NamedTuple):
    user: str  # empty while authentication is off
    ended_lease: int  # the lease whose end has deleted the keys; 0 for other changes


class Authors:
    """Invariant: the revisions ascend, and there is at least one run."""

    def __init__(self, revision: int) -> None:
        self.begin(revision)

    def begin(self, revision: int) -> None:
        """Start over with a store that is at `revision`, such as one from a snapshot."""
        self._user = ""  # of the last run
        self._names, self._numbers = [""], {"": 0}
        self._run_starts, self._run_users = array("q", [revision + 1]), array("I", [0])
        self._lease_revisions, self._lease_ids = array("q"), array("q")
        self._first = revision + 1  # of the revisions whose author is known

    def note_user(self, revision: int, user: str) -> None:
        """Record who makes the revisions from this one on.  A refused request makes none."""
        if user == self._user:
            return
        self._user = user
        number = self._numbers.get(user)
        if number is None:
            number = self._numbers[user] = len(self._names)
            self._names.append(user)
        if self._run_starts[-1] == revision:
            self._run_users[-1] = number
        else:
            self._run_starts.append(revision)
            self._run_users.append(number)

    def note_lease_end(self, revision: int, lease_id: int) -> None:
        """Record that a revision deletes the keys of a lease."""
        self._lease_revisions.append(revision)
        self._lease_ids.append(lease_id)

    def of(self, revision: int) -> Author | None:
        """The author of an applied revision; None if it is older than the record."""
        if revision < self._first:
            return None
        user = self._names[self._run_users[bisect_right(self._run_starts, revision) - 1]]
        at = bisect_left(self._lease_revisions, revision)
        has_ended = at < len(self._lease_ids) and self._lease_revisions[at] == revision
        return Author(user, self._lease_ids[at] if has_ended else 0)

    def compact(self, revision: int) -> None:
        """Forget all but the latest KEPT_ITEMS before a compacted revision."""
        for revisions, values in (
            (self._run_starts, self._run_users),
            (self._lease_revisions, self._lease_ids),
        ):
            if (excess := bisect_left(revisions, revision) - KEPT_ITEMS) > 0:
                del revisions[:excess], values[:excess]
                self._first = max(self._first, revisions[0])
