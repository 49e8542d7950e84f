"""Usage of a store: what its keys and their old revisions take, added up by prefix.

Pure.  `du`, the web page, `doctor` and `reclaim` all get their figures from a `Tally`, which is
given each key once.  The keys may come from a member's index, from a file or from etcd's API.

A database has a row for each put and each deletion.  The last row of a key is *live* unless it is a
deletion, and all other rows are *history*, which a compaction to the current revision removes.  The
bytes of a row are those of its key and its value.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

# What a row takes besides key and value: its revision, the other fields, and its slot in a page.
ROW_OVERHEAD_BYTES = 42
# What a database may use however few rows it has: its headers, and the first page of each table.
FIXED_OVERHEAD_BYTES = 64 << 10


class KeyUsage(NamedTuple):
    """The rows of one key."""

    key: bytes
    live_bytes: int  # 0 if the key is deleted
    history_revisions: int
    history_bytes: int


@dataclass(slots=True)
class Usage:
    """The rows of any number of keys."""

    keys: int = 0  # that exist
    live_bytes: int = 0
    history_revisions: int = 0
    history_bytes: int = 0

    @property
    def bytes(self) -> int:
        return self.live_bytes + self.history_bytes

    @property
    def stored_history(self) -> int:
        """The bytes that the history takes in full pages of a database."""
        return self.history_bytes + ROW_OVERHEAD_BYTES * self.history_revisions

    @property
    def history_share(self) -> float:
        """The history's part of the pages that these rows take."""
        stored = self.stored_history + self.live_bytes + ROW_OVERHEAD_BYTES * self.keys
        return self.stored_history / stored if stored else 0.0

    def add(self, other: Usage) -> None:
        self.keys += other.keys
        self.live_bytes += other.live_bytes
        self.history_revisions += other.history_revisions
        self.history_bytes += other.history_bytes


class Group(NamedTuple):
    """The keys of one line of a report.  No key is in two groups."""

    prefix: bytes
    is_whole: bool  # False: only those keys of the prefix that have no further separator


class Tally:
    """Adds up the keys under a prefix.  Its memory grows with the groups, not with the keys."""

    def __init__(
        self, prefix: bytes = b"", *, depth: int = 1, separator: bytes = b"/", top: int = 0
    ) -> None:
        """Groups are `depth` levels below the prefix.  The `top` keys of each ranking are kept."""
        self.prefix = prefix
        self._depth = depth
        self._top = top
        self._separator = separator
        self.clear()

    def clear(self) -> None:
        self._groups = defaultdict[tuple[bytes, bool], Usage](Usage)
        # Heaps, whose first item is the next to be displaced.
        self._largest: list[tuple[int, KeyUsage]] = []
        self._most_rewritten: list[tuple[int, KeyUsage]] = []

    def add(self, keys: Iterable[KeyUsage]) -> None:
        for one in keys:
            key, live_bytes, revisions, history_bytes = one
            usage = self._groups[self.group_of(key)]
            usage.keys += live_bytes > 0
            usage.live_bytes += live_bytes
            usage.history_revisions += revisions
            usage.history_bytes += history_bytes
            self._rank(self._largest, live_bytes, one)
            self._rank(self._most_rewritten, revisions, one)

    def group_of(self, key: bytes) -> tuple[bytes, bool]:
        """The fields of a key's `Group`.

        A level is a name and its separator, so `/registry/` is one level and not two.
        """
        separator, end = self._separator, len(self.prefix)
        for _ in range(self._depth):
            name = end
            while key.startswith(separator, name):
                name += len(separator)
            if (found := key.find(separator, name)) < 0:
                return key[:end], False
            end = found + len(separator)
        return key[:end], True

    def _rank(self, heap: list[tuple[int, KeyUsage]], figure: int, one: KeyUsage) -> None:
        if figure and len(heap) < self._top:
            heapq.heappush(heap, (figure, one))
        elif heap and figure > heap[0][0]:
            heapq.heapreplace(heap, (figure, one))

    @property
    def groups(self) -> list[tuple[Group, Usage]]:
        """The groups, the largest first by live bytes and history together."""
        found = [(Group(*group), usage) for group, usage in self._groups.items()]
        return sorted(found, key=lambda pair: (-pair[1].bytes, pair[0]))

    @property
    def total(self) -> Usage:
        total = Usage()
        for usage in self._groups.values():
            total.add(usage)
        return total

    @property
    def largest(self) -> list[KeyUsage]:
        """The keys with the most live bytes."""
        return _ranking(self._largest)

    @property
    def most_rewritten(self) -> list[KeyUsage]:
        """The keys with the most revisions in their history."""
        return _ranking(self._most_rewritten)


def _ranking(heap: list[tuple[int, KeyUsage]]) -> list[KeyUsage]:
    return [one for _, one in sorted(heap, key=lambda item: (-item[0], item[1].key))]


class DatabaseFile(NamedTuple):
    """The database of one member, in bytes."""

    size: int
    in_use: int

    @property
    def free(self) -> int:
        """What a defragmentation gives back without a compaction."""
        return max(self.size - self.in_use, 0)


def freed_by_compaction(tally: Tally, database: DatabaseFile | None) -> int:
    """Estimate the bytes of the database that the tally's history takes.

    Pages are never quite full.  Only a tally of all keys shows by how much, so the estimate for a
    prefix is rather too low.
    """
    total = tally.total
    if tally.prefix or database is None:
        return total.stored_history
    in_pages = round(total.history_share * (database.in_use - FIXED_OVERHEAD_BYTES))
    # Rows leave at most half of their pages empty; the rest belongs to leases, users and the like.
    return min(max(in_pages, total.stored_history), 2 * total.stored_history)
