"""The number of rows of each revision since the compaction, by which a scan notices lost rows.

The key index cannot tell that, because it is ordered by key.  A revision takes one byte, at most,
unless it has hundreds of rows.

Pure.
"""

from collections.abc import Iterator

from trioetcd.actors.mvcc.rows import FIRST_REVISION

type Position = tuple[int, int]
"""The place of a row among all rows: main and sub."""

_LARGE = 255  # in place of a size that a byte may not hold


class RevisionSizes:
    """For each revision, how many rows it has from sub-revision 0 on, without a gap.

    A revision has one row unless `set` says otherwise, so a put costs nothing here.

    Only unusual data have gaps: salvaged rows, and the compact revision, of which etcd may have
    removed some.  Rows after a gap in their revision are not counted, and neither are revisions
    before one that is missing altogether.
    """

    def __init__(self) -> None:
        self._first = FIRST_REVISION + 1  # the revision of `_sizes[0]`
        self._sizes = bytearray()
        self._large: dict[int, int] = {}  # by revision

    def begin_at(self, revision: int) -> None:
        """Count nothing before this revision, because the previous one has no rows."""
        self._first, self._sizes = revision, bytearray()

    def get(self, main: int) -> int:
        at = main - self._first
        size = 0 if at < 0 else self._sizes[at] if at < len(self._sizes) else 1
        return self._large[main] if size == _LARGE else size

    def set(self, main: int, size: int) -> None:
        if (at := main - self._first) >= 0:
            self._sizes += b"\1" * (at + 1 - len(self._sizes))
            self._sizes[at] = min(size, _LARGE)
            if size >= _LARGE:
                self._large[main] = size

    def drop_before(self, revision: int) -> None:
        if revision > self._first:
            del self._sizes[: revision - self._first]
            self._first = revision
            self._large = {main: size for main, size in self._large.items() if main >= revision}

    def positions(self, start: Position, stop: Position) -> Iterator[Position]:
        """Yield the counted rows in [start, stop), in order.  Those revisions must exist."""
        for main in range(max(start[0], self._first), stop[0] + (stop[1] > 0)):
            size = self.get(main)
            if size == 1 and main != start[0]:
                yield main, 0
            else:
                first = start[1] if main == start[0] else 0
                for sub in range(first, min(size, stop[1]) if main == stop[0] else size):
                    yield main, sub
