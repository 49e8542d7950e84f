"""An ordered set of keys, which counts and lists the keys of a range.

Pure.  The keys are in sorted blocks, so that an insertion moves only a few thousand pointers.
`sortedcontainers.SortedList` works in the same way, but takes several times as long for a short
range, because it translates each bound into a position in the whole list.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from itertools import chain, pairwise

BLOCK_KEYS = 2000  # of a new block; it is split at twice as many, and merged below half as many
INSERTION_COST = 10  # sorting a block takes as long as inserting a tenth of its keys one by one


class KeySet:
    """An ordered set of keys.  A `stop` of None is the end of the key space.

    Invariant: there is one more block than there are cuts.  The keys of block n are below cut n,
    and those of block n + 1 are not.
    """

    def __init__(self) -> None:
        self._blocks: list[list[bytes]] = [[]]
        self._cuts: list[bytes] = []

    def __len__(self) -> int:
        return sum(map(len, self._blocks))

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._blocks)

    # -- Reads

    def count(self, start: bytes, stop: bytes | None) -> int:
        """Return the number of keys in [start, stop)."""
        blocks, cuts = self._blocks, self._cuts
        first = bisect_right(cuts, start)
        before = bisect_left(blocks[first], start)
        if stop is None:
            return sum(map(len, blocks[first:])) - before
        last = bisect_right(cuts, stop, first)
        if last == first:
            return bisect_left(blocks[first], stop, before) - before
        return sum(map(len, blocks[first:last])) + bisect_left(blocks[last], stop) - before

    def between(self, start: bytes, stop: bytes | None, limit: int) -> list[bytes]:
        """Return the first `limit` keys in [start, stop), in order."""
        blocks = self._blocks
        number = bisect_right(self._cuts, start)
        at = bisect_left(blocks[number], start)
        found: list[bytes] = []
        while number < len(blocks) and len(found) < limit:
            block = blocks[number]
            end = len(block) if stop is None else bisect_left(block, stop, at)
            found += block[at : min(end, at + limit - len(found))]
            if end < len(block):
                break
            number, at = number + 1, 0
        return found

    def before(self, stop: bytes | None, distance: int) -> bytes:
        """Return the key that is so many places before `stop`.  There must be one."""
        blocks = self._blocks
        number = len(self._cuts) if stop is None else bisect_right(self._cuts, stop)
        at = len(blocks[number]) if stop is None else bisect_left(blocks[number], stop)
        while at < distance:
            number -= 1
            at += len(blocks[number])
        return blocks[number][at - distance]

    # -- Changes

    def add(self, key: bytes) -> None:
        """Add a key that is not in the set."""
        number = bisect_right(self._cuts, key)
        block = self._blocks[number]
        insort(block, key)
        if len(block) >= 2 * BLOCK_KEYS:
            self._split(number)

    def update(self, keys: list[bytes]) -> None:
        """Add sorted keys that are not in the set."""
        cuts, at = self._cuts, 0
        while at < len(keys):
            number = bisect_right(cuts, keys[at])
            end = bisect_left(keys, cuts[number], at) if number < len(cuts) else len(keys)
            block = self._blocks[number]
            if (end - at) * INSERTION_COST < len(block):
                for key in keys[at:end]:
                    insort(block, key)
            else:
                block += keys[at:end]
                block.sort()
            self._split(number)
            at = end

    def remove(self, keys: list[bytes]) -> None:
        """Remove sorted keys.  Raises KeyError at the first one that is not in the set."""
        cuts, at = self._cuts, 0
        while at < len(keys):
            number = bisect_right(cuts, keys[at])
            end = bisect_left(keys, cuts[number], at) if number < len(cuts) else len(keys)
            block = self._blocks[number]
            _remove(block, keys[at:end])
            at = end
            if 2 * len(block) < BLOCK_KEYS and self._cuts:
                self._merge(max(0, number - 1))

    def _merge(self, number: int) -> None:
        """Merge a block with the next one."""
        self._blocks[number] += self._blocks.pop(number + 1)
        del self._cuts[number]
        self._split(number)

    def _split(self, number: int) -> None:
        """Cut a block into equal parts of at least BLOCK_KEYS, if it is long enough."""
        block = self._blocks[number]
        parts = len(block) // BLOCK_KEYS
        if parts > 1:
            edges = [len(block) * part // parts for part in range(parts + 1)]
            self._blocks[number : number + 1] = [block[start:end] for start, end in pairwise(edges)]
            self._cuts[number:number] = [block[at] for at in edges[1:-1]]


def _remove(block: list[bytes], keys: list[bytes]) -> None:
    """Remove sorted keys from a block, at once if they follow each other."""
    at = bisect_left(block, keys[0])
    if block[at : at + len(keys)] == keys:
        del block[at : at + len(keys)]
        return
    for key in keys:
        at = bisect_left(block, key, at)
        if at == len(block) or block[at] != key:
            raise KeyError(key)
        del block[at]
