"""What the verdicts on peers need to know about this member's log and database.

`RequestDigests` and `DataDigests` in `trioetcd/server/integrity` implement these interfaces.
"""

from typing import Protocol


class DigestsOfLog(Protocol):
    """A request is named by its index and its digest; zeros stand for none."""

    def last(self) -> tuple[int, int]:
        """The last committed request that is known."""

    def last_write(self) -> tuple[int, int]:
        """The last request that may have changed data, committed or not."""

    async def has_committed(self, index: int, theirs: int) -> bool:
        """Whether this log proves that it has committed that request."""

    async def differs(self, index: int, theirs: int) -> bool:
        """Whether this log has another entry at `index`.  Raises Refused if it is unreadable."""


class DigestsOfDatabase(Protocol):
    @property
    def revision(self) -> int:
        """The database's current revision."""

    async def at(self, revision: int) -> int:
        """The digest of the data at a revision; 0 if it cannot be computed."""
