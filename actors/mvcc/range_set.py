"""A set of key ranges, for the keys that a transaction deletes or changes."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator


class RangeSet:
    """A union of key ranges, as the sorted list of their alternating starts and stops."""

    def __init__(self) -> None:
        self._edges: list[tuple[bool, bytes]] = []  # (True, b"") is after all keys

    def add(self, start: bytes, stop: bytes | None) -> None:
        """Add [start, stop), which must not be empty.  None is the end of the key space."""
        low, high = (False, start), (stop is None, stop or b"")
        first, last = bisect_left(self._edges, low), bisect_right(self._edges, high)
        # An edge at an odd position lies within a range, which then includes it.
        self._edges[first:last] = [edge for edge, at in ((low, first), (high, last)) if at % 2 == 0]

    def __len__(self) -> int:
        return len(self._edges) // 2

    def __contains__(self, key: bytes) -> bool:
        return bisect_right(self._edges, (False, key)) % 2 == 1

    def __iter__(self) -> Iterator[tuple[bytes, bytes | None]]:
        edges = self._edges
        for (_, start), (is_open, stop) in zip(edges[::2], edges[1::2], strict=True):
            yield start, None if is_open else stop
