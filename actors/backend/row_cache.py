"""Cache of the rows of recent range requests: repeating a request costs half as much.

The row of a revision never changes.  Compaction removes rows, but first their revisions leave the
index, so that no reader requests them.

A framed row is a KeyValue as it appears in a RangeResponse, prefixed with its tag and length.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import cast

from trioetcd.wire.pb.varint import encode

MAX_ROWS = 20_000  # more would take milliseconds to free
MAX_BYTES = 16 << 20

type Entry = tuple[int, ...]
"""A revision as the key index has it: it needs neither encoding nor memory of its own."""

type Read = Callable[[Sequence[Entry], int], list[bytes]]
"""Reads the first of these rows, up to about the given bytes, and at least one."""


class RowCache:
    """Rows by revision, framed.  A full cache is cleared.

    Most pages of a long listing are read only once.  So a new list is kept as it is, and its rows
    are framed when they are read again.  A *list* is the rows of one request.  It waits in `_new`
    under its first and its last entry, and moves to `_rows` when another request begins or ends
    with one of the two.
    """

    def __init__(self) -> None:
        self._rows: dict[Entry, bytes] = {}
        self._new: dict[Entry, tuple[Sequence[Entry], list[bytes]]] = {}  # by first and last entry
        self._count = 0  # of all rows
        self._bytes = 0  # of all rows, as they were read

    def has_any(self, entries: Sequence[Entry]) -> bool:
        """Return whether rows of this list are cached.  If not, read it and call `add`."""
        new = self._new
        return entries[0] in new or entries[-1] in new or any(map(self._rows.get, entries))

    def add(self, entries: Sequence[Entry], kvs: list[bytes]) -> None:
        """Keep a list that was read for the first time."""
        self._reserve(kvs)
        self._new[entries[0]] = self._new[entries[-1]] = (entries, kvs)

    def _frame(self, entry: Entry) -> None:
        """Frame the rows of the new list that begins or ends with this entry, if there is one."""
        if entry in self._new:
            entries, kvs = self._new[entry]
            for end in {entries[0], entries[-1]}:
                del self._new[end]
            self._rows.update(zip(entries, frame_rows(kvs), strict=True))

    def rows(self, entries: Sequence[Entry], max_bytes: int, read: Read) -> tuple[list[bytes], int]:
        """Return the first rows, framed, until they have about `max_bytes`, and their size.

        There is at least one.  Missing rows are read.  They are kept, unless there were too many
        bytes: a long list would evict all others from the cache.
        """
        if self._new:
            self._frame(entries[0])
            self._frame(entries[-1])
        found = list(map(self._rows.get, entries))
        size = sum(map(len, filter(None, found)))
        if size > max_bytes and len(found) > 1:  # the cached rows alone are too many
            sizes = list(accumulate([len(row or b"") for row in found]))
            return self.rows(entries[: bisect_right(sizes, max_bytes) or 1], max_bytes, read)
        if all(found):
            return cast("list[bytes]", found), size
        missing = [entry for entry, row in zip(entries, found, strict=True) if row is None]
        kvs = read(missing, max_bytes - size)
        new = frame_rows(kvs)
        new_size = sum(map(len, new))
        if len(new) == len(missing):
            self._reserve(kvs)
            self._rows.update(zip(missing, new, strict=True))
        else:  # `read` has stopped early, so the result ends before the first unread row
            del found[entries.index(missing[len(new)]) :]
            size = sum(map(len, filter(None, found)))
        if size:  # some rows were cached, so the new ones fill the gaps between them
            rest = iter(new)
            new = [row or next(rest) for row in found]
        return new, size + new_size

    def _reserve(self, kvs: list[bytes]) -> None:
        """Count rows that will be kept.  If they are too many, drop all others."""
        count, size = len(kvs), sum(map(len, kvs))
        if self._count + count > MAX_ROWS or self._bytes + size > MAX_BYTES:
            self._rows, self._new, self._count, self._bytes = {}, {}, 0, 0
        self._count += count
        self._bytes += size


# -- Framing


@lru_cache(4096)  # the rows of a listing usually have few different lengths
def row_prefix(size: int) -> bytes:
    """Return the tag and length before a row in a RangeResponse: field 2, `kvs`."""
    return b"\x12" + encode(size)


def frame_rows(kvs: list[bytes]) -> list[bytes]:
    return [row_prefix(len(kv)) + kv for kv in kvs]


def unframe_rows(rows: list[bytes]) -> list[bytes]:
    return [row[_prefix_bytes(len(row)) :] for row in rows]


@lru_cache(4096)
def _prefix_bytes(framed: int) -> int:
    """Return the length of the prefix in a framed row of this length."""
    # Two passes, because the length of `framed` may need one more varint byte than the row's own.
    return len(row_prefix(framed - len(row_prefix(framed))))
