"""Leaves of an LMDB tree as the file has them, for programs that copy millions of rows.

A cursor hands out one row after the other.  Whole pages take a tenth of the time.  The pages that a
snapshot can see do not change, and they have the same numbers in its copy.

Pure.  Source: LMDB libraries/liblmdb/mdb.c (MDB_page, MDB_node, LEAFSIZE).
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Callable, Iterator

from trioetcd.actors.backend.lmdb_format import (
    BRANCH,
    DIRTY,
    LEAF,
    NODE,
    PAGE,
    PAGE_NUMBER,
    Tree,
)
from trioetcd.wire.errors import Refused, Status

GROUP_BYTES = 64 << 10  # of leaves that are handled together: a tenth of a millisecond

Read = Callable[[int, int], bytes]
"""Reads from a file: position, and number of bytes."""


class StoredLeaves:
    """The leaves of a tree that has branches, in order and in groups."""

    def __init__(self, read: Read, page_bytes: int, tree: Tree, *, has_large: bool) -> None:
        """`has_large`: some values have pages of their own."""
        self._read = read
        self._page_bytes = page_bytes
        self._tree = tree
        self._has_large = has_large

    def __iter__(self) -> Iterator[LeafGroup]:
        """Yield groups of up to GROUP_BYTES.

        Raises:
            Refused: a page is not what it should be.
        """
        most = max(GROUP_BYTES // self._page_bytes, 1)
        for leaves in self._siblings(self._tree.root, self._tree.depth):
            for start in range(0, len(leaves), most):
                some = leaves[start : start + most]
                read = self._read if self._has_large else None
                yield LeafGroup(some, self._pages(some), self._page_bytes, read)

    def _siblings(self, page: int, depth: int) -> Iterator[list[int]]:
        """Yield the numbers of the leaves below each branch."""
        children = _children(page, self._pages([page]))
        if depth == 2:
            yield children
            return
        for child in children:
            yield from self._siblings(child, depth - 1)

    def _pages(self, numbers: list[int]) -> bytes:
        size, first, count = self._page_bytes, numbers[0], len(numbers)
        if numbers == list(range(first, first + count)):
            found = self._read(first * size, count * size)
        else:
            found = b"".join([self._read(number * size, size) for number in numbers])
        if len(found) < count * size:
            raise _damage(numbers[-1])
        return found


def _damage(page: int) -> Refused:
    return Refused(
        Status.DATA_LOSS, f"the database is damaged: page {page} is not what it should be"
    )


def _children(number: int, page: bytes) -> list[int]:
    found, _, flags, lower, _ = PAGE.unpack_from(page)
    if found != number or flags & ~DIRTY != BRANCH:
        raise _damage(number)
    children = []
    for node in struct.unpack_from(f"<{(lower - PAGE.size) // 2}H", page, PAGE.size):
        low, high, top, _ = NODE.unpack_from(page, node)
        children.append(low | high << 16 | top << 32)
    return children


class LeafGroup:
    """Some neighbouring leaves."""

    def __init__(
        self, numbers: list[int], pages: bytes, page_bytes: int, read: Read | None
    ) -> None:
        """`read` reads large values, and is None if the tree has none."""
        self._pages = pages
        self._page_bytes = page_bytes
        self._read = read
        self._nodes: Nodes | None = None
        self.count = 0  # of rows
        self.bytes = 0  # of nodes
        for number, at in zip(numbers, range(0, len(pages), page_bytes), strict=True):
            found, _, flags, lower, upper = PAGE.unpack_from(pages, at)
            if found != number or flags & ~DIRTY != LEAF:
                raise _damage(number)
            self.count += (lower - PAGE.size) >> 1
            self.bytes += page_bytes - upper

    @property
    def first_key(self) -> bytes:
        (node,) = struct.unpack_from("<H", self._pages, PAGE.size)
        start = node + NODE.size
        return self._pages[start : start + NODE.unpack_from(self._pages, node)[3]]

    @property
    def has_large(self) -> bool:
        """Whether a value is not in these pages."""
        return self._read is not None and any(self.nodes.flags)

    @property
    def nodes(self) -> Nodes:
        if self._nodes is None:
            self._nodes = self._take_nodes()
        return self._nodes

    def _take_nodes(self) -> Nodes:
        """Join the nodes of all pages, without headers and free space."""
        pages, parts, starts, size = self._pages, [], [], 0
        for at in range(0, len(pages), self._page_bytes):
            _, _, _, lower, upper = PAGE.unpack_from(pages, at)
            table = struct.unpack_from(f"<{(lower - PAGE.size) >> 1}H", pages, at + PAGE.size)
            shift = size - upper
            starts += [shift + node for node in table]
            parts.append(pages[at + upper : at + self._page_bytes])
            size += self._page_bytes - upper
        return Nodes(b"".join(parts), starts)

    def rows(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows, with their large values."""
        data = self.nodes.data
        for start in self.nodes.starts:
            low, high, flags, key_bytes = NODE.unpack_from(data, start)
            key, size = start + NODE.size, low | high << 16
            value = key + key_bytes
            if flags:
                assert self._read is not None
                (page,) = PAGE_NUMBER.unpack_from(data, value)
                yield data[key:value], self._read(page * self._page_bytes + PAGE.size, size)
            else:
                yield data[key:value], data[value : value + size]


class Nodes:
    """Nodes in the order of their keys.  Each is a header, a key, and a value."""

    def __init__(self, data: bytes, starts: list[int]) -> None:
        self.data = data
        self.starts = starts  # of each node in `data`; even numbers
        self._numbers = array("H", data)
        self._places = [start >> 1 for start in starts]

    def _field(self, number: int) -> Iterator[int]:
        """Return one of the four numbers in each header."""
        numbers = self._numbers[number:] if number else self._numbers
        return map(numbers.__getitem__, self._places)

    @property
    def value_sizes(self) -> Iterator[int]:
        """Bytes of each value; not of large ones."""
        return self._field(0)

    @property
    def flags(self) -> Iterator[int]:
        return self._field(2)

    @property
    def key_sizes(self) -> Iterator[int]:
        return self._field(3)
