"""Remembers how many keys follow a page that was read at an older revision.

Each response to a range has the number of all keys in that range.  At an older revision, counting
them costs as much as the keys that were created or deleted since.  A client that lists a range
page by page would pay that for each page, which is quadratic.  But its next request begins right
after the last key of its page, and the count from there on is already known.

Pure.  The keys at a past revision never change, so an entry never becomes wrong.
"""

MAX_PAGES = 256  # the oldest entry is forgotten; its client's next page is counted again
MAX_KEY_BYTES = 8192  # of both bounds of an entry


class PageCounts:
    """The number of keys in [start, stop) at a revision, for the ranges that recent pages left."""

    def __init__(self) -> None:
        self._counts: dict[tuple[int, bytes, bytes | None], int] = {}

    def get(self, revision: int, start: bytes, stop: bytes | None) -> int | None:
        return self._counts.get((revision, start, stop))

    def add(self, revision: int, start: bytes, stop: bytes | None, count: int) -> None:
        if len(start) + len(stop or b"") > MAX_KEY_BYTES:
            return
        self._counts[revision, start, stop] = count
        if len(self._counts) > MAX_PAGES:
            del self._counts[next(iter(self._counts))]
