"""The number of rows of each revision since the compaction, by which a scan notices lost rows.

The key index cannot tell that, because it is ordered by key.  A revision takes one byte, at most,
unless it has hundreds of rows.

Pure.
"""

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

    def is_empty(self, start: Position, stop: Position) -> bool:
        """Return whether `stop` is not before `start`, and no counted row is in [start, stop).

        The revisions of that range must exist.
        """
        main, sub = start
        if main < self._first <= stop[0]:
            main, sub = self._first, 0
        while main < stop[0] and main >= self._first:
            if sub < self.get(main):
                return False
            main, sub = main + 1, 0
        return start <= stop and (sub >= stop[1] or sub >= self.get(main))
