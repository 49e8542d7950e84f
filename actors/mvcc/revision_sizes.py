"""The number of rows of each revision since the compaction, by which a scan notices lost rows.

The key index cannot tell that, because it is ordered by key.  Nearly all revisions take one byte.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator

Position = tuple[int, int]
"""The place of a row among all rows: main and sub."""

_LARGE = 255  # in place of a size that a byte may not hold


class RevisionSizes:
    """For each revision, how many rows it has from sub-revision 0 on, without a gap.

    Only unusual data have gaps: salvaged rows, and the compact revision, of which etcd may have
    removed some.  Rows after a gap in their revision are not counted, and neither are revisions
    before one that is missing altogether.
    """

    def __init__(self) -> None:
        self._first = 0  # the revision of `_sizes[0]`
        self._sizes = bytearray()
        self._large: dict[int, int] = {}  # by revision

    def get(self, main: int) -> int:
        at = main - self._first
        size = self._sizes[at] if 0 <= at < len(self._sizes) else 0
        return self._large[main] if size == _LARGE else size

    def set(self, main: int, size: int) -> None:
        """Add a revision after all others, or change the size of one that was added."""
        if size >= _LARGE:
            self._large[main], size = size, _LARGE
        at = main - self._first
        if at == len(self._sizes):
            self._sizes.append(size)
        elif 0 <= at < len(self._sizes):
            self._sizes[at] = size
        else:
            self._first, self._sizes = main, bytearray([size])

    def drop_before(self, revision: int) -> None:
        if revision > self._first:
            del self._sizes[: revision - self._first]
            self._first = revision
            self._large = {main: size for main, size in self._large.items() if main >= revision}

    def positions(self, start: Position, stop: Position) -> Iterator[Position]:
        """Yield the counted rows in [start, stop), in order."""
        end = self._first + len(self._sizes)
        for main in range(max(start[0], self._first), min(stop[0] + 1, end)):
            size = self.get(main)
            first = start[1] if main == start[0] else 0
            for sub in range(first, min(size, stop[1]) if main == stop[0] else size):
                yield main, sub
