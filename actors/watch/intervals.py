"""Interval tree: finds the ranges that contain a key, once for every change of the store.

It is a balanced (AVL) search tree of half-open ranges [start, end), ordered by start and then end.
Every node also has the greatest end of its subtree.  A search starts at the root.  It skips each
subtree whose greatest end is not past the key, and everything to the right of a node that starts
past the key.  So it takes O(log n) steps for a key in no range, and as many again for each range
that is found.  Ranges without an end would make every subtree worth a visit.  They are in a sorted
list of their own, where those that contain a key are the first ones.

Pure.  Source: Cormen et al., Introduction to Algorithms, "Interval trees"; etcd pkg/adt.
"""

from collections.abc import Iterable
from typing import Any

from trioetcd.actors.mvcc.key_set import KeySet


class _Node[T]:
    """A range and its subtree.

    Invariant: `height` and `max_end` are right for the subtree, and the heights of its two sides
    differ by at most 1.
    """

    __slots__ = ("end", "height", "left", "max_end", "right", "start", "value")

    def __init__(self, start: bytes, end: bytes, value: T) -> None:
        self.start = start
        self.end = end
        self.value = value
        self.left: _Node[T] = _EMPTY
        self.right: _Node[T] = _EMPTY
        self.height = 1
        self.max_end = end

    def refresh(self) -> None:
        """Restore the invariant after a child has changed.  Calls of `max` would be slower."""
        left, right = self.left, self.right
        self.height = 1 + (left.height if left.height > right.height else right.height)
        below = left.max_end if left.max_end > right.max_end else right.max_end
        self.max_end = below if below > self.end else self.end


# The subtree without ranges.  It never changes, and has only the attributes that a parent reads.
_EMPTY: _Node[Any] = _Node.__new__(_Node)
_EMPTY.height, _EMPTY.max_end = 0, b""


class IntervalTree[T]:
    """A map from ranges to values.  An end of None means that the range has no end."""

    def __init__(self) -> None:
        self._root: _Node[T] = _EMPTY
        self._endless: dict[bytes, T] = {}  # by start
        self._endless_starts = KeySet()
        self._values: dict[tuple[bytes, bytes | None], T] = {}

    def __len__(self) -> int:
        return len(self._values)

    def values(self) -> Iterable[T]:
        """Return all values, the oldest first."""
        return self._values.values()

    def get(self, start: bytes, end: bytes | None) -> T | None:
        return self._values.get((start, end))

    def add(self, start: bytes, end: bytes | None, value: T) -> None:
        """Add a range that is not in the tree."""
        self._values[start, end] = value
        if end is None:
            self._endless[start] = value
            self._endless_starts.add(start)
        else:
            self._root = _insert(self._root, _Node(start, end, value))

    def remove(self, start: bytes, end: bytes | None) -> None:
        """Remove a range that is in the tree."""
        del self._values[start, end]
        if end is None:
            del self._endless[start]
            self._endless_starts.remove([start])
        else:
            self._root = _remove(self._root, start, end)

    def containing(self, key: bytes) -> list[T]:
        """Return the values of ranges that contain `key`, by start, those without an end last."""
        found: list[T] = []
        waiting: list[_Node[T]] = []  # nodes whose left side was searched
        node = self._root
        while True:
            # Go down the left side as long as a range there ends past the key.
            while node.max_end > key:
                waiting.append(node)
                node = node.left
            if not waiting:
                break
            node = waiting.pop()
            if node.start > key:  # all nodes to its right and in `waiting` also start past the key
                break
            if node.end > key:
                found.append(node.value)
            node = node.right
        if self._endless:
            starts = self._endless_starts.between(b"", key + b"\0", len(self._endless))
            found += map(self._endless.__getitem__, starts)
        return found


def _insert[T](node: _Node[T], new: _Node[T]) -> _Node[T]:
    if node is _EMPTY:
        return new
    if new.end > node.max_end:
        node.max_end = new.end
    if new.start < node.start or (new.start == node.start and new.end < node.end):
        child = node.left = _insert(node.left, new)
    else:
        child = node.right = _insert(node.right, new)
    # Above the lowest few levels the height rarely grows, and then the balance holds, too.
    return node if child.height < node.height else _balanced(node)


def _remove[T](node: _Node[T], start: bytes, end: bytes) -> _Node[T]:
    if start == node.start and end == node.end:
        if node.left is _EMPTY:
            return node.right
        if node.right is _EMPTY:
            return node.left
        heir = node.right
        while heir.left is not _EMPTY:
            heir = heir.left
        node.right = _remove(node.right, heir.start, heir.end)
        node.start, node.end, node.value = heir.start, heir.end, heir.value
    elif start < node.start or (start == node.start and end < node.end):
        node.left = _remove(node.left, start, end)
    else:
        node.right = _remove(node.right, start, end)
    return _balanced(node)


def _balanced[T](node: _Node[T]) -> _Node[T]:
    """Return the root of the subtree after balancing it."""
    lean = node.left.height - node.right.height
    if lean > 1:
        if node.left.left.height < node.left.right.height:
            node.left = _rotated_left(node.left)
        return _rotated_right(node)
    if lean < -1:
        if node.right.right.height < node.right.left.height:
            node.right = _rotated_right(node.right)
        return _rotated_left(node)
    node.refresh()
    return node


def _rotated_right[T](node: _Node[T]) -> _Node[T]:
    top = node.left
    node.left, top.right = top.right, node
    node.refresh()
    top.refresh()
    return top


def _rotated_left[T](node: _Node[T]) -> _Node[T]:
    top = node.right
    node.right, top.left = top.left, node
    node.refresh()
    top.refresh()
    return top
