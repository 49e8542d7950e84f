"""Finds the lines that two texts share, in a time that grows with their length, not its square.

difflib's own search is quadratic or worse if the changes are spread evenly or the lines repeat.
Here, lines that occur once in each text are matched first, and Myers' algorithm matches the lines
between them.  That algorithm has a limited horizon, so a text with many repeated lines may get a
longer difference than necessary, but never a wrong one.

Sources: Bram Cohen's patience diff; the greedy algorithm of Eugene Myers (Algorithmica, 1986).
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from difflib import Match, SequenceMatcher
from itertools import pairwise
from typing import NamedTuple

HORIZON_EDITS = 64  # after so many, the search keeps its best path and starts again from its end

type Pair = tuple[int, int]
"""The positions of a shared line in the old and in the new text."""


class LineMatcher(SequenceMatcher[str]):
    """difflib's opcodes and groups of opcodes, made from this module's matches."""

    def __init__(self, old: Sequence[str], new: Sequence[str]) -> None:
        super().__init__()
        self._old, self._new = old, new

    def get_matching_blocks(self) -> list[Match]:
        blocks: list[Match] = []
        for i, j in _shared(self._old, self._new):
            if blocks and (last := blocks[-1]).a + last.size == i and last.b + last.size == j:
                blocks[-1] = Match(last.a, last.b, last.size + 1)
            else:
                blocks.append(Match(i, j, 1))
        return [*blocks, Match(len(self._old), len(self._new), 0)]


def _shared(old: Sequence[str], new: Sequence[str]) -> Iterator[Pair]:
    """The matched lines, in ascending order."""
    i = j = 0
    for next_i, next_j in [*_anchors(old, new), (len(old), len(new))]:
        if i < next_i and j < next_j:
            yield from ((i + x, j + y) for x, y in _between_anchors(old[i:next_i], new[j:next_j]))
        if next_i < len(old):
            yield next_i, next_j
        i, j = next_i + 1, next_j + 1


def _anchors(old: Sequence[str], new: Sequence[str]) -> list[Pair]:
    """The longest series of lines that occur once in each text, and in the same order."""
    in_old, in_new = Counter(old), Counter(new)
    unique = {line: j for j, line in enumerate(new) if in_old[line] == in_new[line] == 1}
    ends: list[int] = []  # for each length, the lowest position in `new` at which a series ends
    previous: dict[int, tuple[int, int]] = {}  # by position in `new`: that in `old`, and a link
    for i, line in enumerate(old):
        if (j := unique.get(line)) is not None:
            length = bisect_left(ends, j)
            previous[j] = i, ends[length - 1] if length else -1
            ends[length : length + 1] = [j]
    series, last = [], ends[-1] if ends else -1
    while last >= 0:
        i, before = previous[last]
        series.append((i, last))
        last = before
    return series[::-1]


def _between_anchors(old: Sequence[str], new: Sequence[str]) -> Iterator[Pair]:
    """Match the common end directly, and search only the lines that both texts have."""
    n, m = len(old), len(new)
    while n and m and old[n - 1] == new[m - 1]:
        n, m = n - 1, m - 1
    common = set(old[:n]).intersection(new[:m])
    xs = [i for i in range(n) if old[i] in common]
    ys = [j for j in range(m) if new[j] in common]
    left, right = [old[i] for i in xs], [new[j] for j in ys]
    x = y = 0
    while x < len(left) and y < len(right):
        path = _best_path(left, right, x, y)
        yield from ((xs[i], ys[j]) for i, j in path.matches())
        x, y = path.x, path.y
    yield from zip(range(n, len(old)), range(m, len(new)), strict=True)


class _Path(NamedTuple):
    """A way through both texts, which ends with `equal` matched lines before `x` and `y`."""

    x: int
    y: int
    equal: int
    before: _Path | None  # one edit earlier

    def matches(self) -> Iterator[Pair]:
        if self.before is not None:
            yield from self.before.matches()
        yield from ((self.x - back, self.y - back) for back in range(self.equal, 0, -1))


def _best_path(old: Sequence[str], new: Sequence[str], x: int, y: int) -> _Path:
    """The path from `x` and `y`, of at most HORIZON_EDITS edits, that leaves the fewest lines."""

    def extended(x: int, y: int, before: _Path | None) -> _Path:
        start = x
        while x < len(old) and y < len(new) and old[x] == new[y]:
            x, y = x + 1, y + 1
        return _Path(x, y, x - start, before)

    def remove(path: _Path) -> _Path:
        return extended(path.x + 1, path.y, path)

    def add(path: _Path) -> _Path:
        return extended(path.x, path.y + 1, path)

    paths = [extended(x, y, None)]  # the furthest on each diagonal, from most added to most removed
    for _ in range(HORIZON_EDITS):
        if any(path.x >= len(old) and path.y >= len(new) for path in paths):
            break
        inner = [remove(one) if one.x >= other.x else add(other) for one, other in pairwise(paths)]
        paths = [add(paths[0]), *inner, remove(paths[-1])]
    return min(paths, key=lambda path: max(len(old) - path.x, len(new) - path.y))
