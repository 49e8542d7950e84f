"""LMDB format check: whether a file is an intact LMDB database, without using LMDB.

LMDB trusts its files.  It maps them and follows page numbers wherever they lead, so a truncated or
altered file kills the process with SIGBUS instead of an error, and LMDB has no function that
validates a file.  Therefore every reachable page is checked first: it is inside the file, it has
the expected kind, and its contents lie within it.  This takes less than a second for a million
rows.  No row is ever read this way, and files of another format version are rejected.

Format (0.9, 64-bit, little-endian): pages 0 and 1 have a meta record each, and the one with the
higher transaction number counts.  It names the root pages of two B-trees: the free list, and the
main tree, whose rows are the named databases, each again a tree with a root. Pages contain nodes.
The table of their offsets grows from the front of the page, and the nodes grow from the back.  A
value that is too large for a node has pages of its own. The order of keys and the list of free
pages are not checked.

Pure.  Source: LMDB libraries/liblmdb/mdb.c (MDB_page, MDB_node, MDB_db, MDB_meta).
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

MAGIC = 0xBEEFC0DE
DATA_VERSION = 1  # LMDB 0.9; py-lmdb also includes 1.0, which writes another version
NO_PAGE = (1 << 64) - 1  # the root of an empty tree

_META = struct.Struct("<16xII8xQ48s48sQQ")  # magic, version, map size, free list, main, last, txn
_TREE = struct.Struct("<IHHQQQQQ")  # pad, flags, depth, branch, leaf, overflow pages, rows, root
_PAGE = struct.Struct("<QHHHH")  # number, pad, flags, lower, upper
_OVERFLOW = struct.Struct("<QHHI")  # number, pad, flags, pages
_NODE = struct.Struct("<HHHH")  # low, high, flags, key size
_PAGE_NUMBER = struct.Struct("<Q")

_BRANCH, _LEAF, _LARGE, _DIRTY = 0x01, 0x02, 0x04, 0x10  # flags of a page
_VALUE_ELSEWHERE, _IS_TREE = 0x01, 0x02  # flags of a node


class UnusableDatabase(Exception):
    """A file that LMDB must not open.  The message says why, and names a remedy if there is one."""


class _Tree(NamedTuple):
    """A B-tree, as described by the row that names it."""

    depth: int
    root: int

    @staticmethod
    def of(record: bytes) -> _Tree:
        _, _, depth, _, _, _, _, root = _TREE.unpack(record)
        return _Tree(depth, root)


def _check_kind(head: bytes) -> int:
    """Return the page size of the database that begins with `head` (100 bytes or more).

    Raises:
        UnusableDatabase: the file is not an LMDB database, or has another data version.
    """
    if len(head) < _META.size or _META.unpack_from(head)[0] != MAGIC:
        raise UnusableDatabase("is not an LMDB database")
    version = _META.unpack_from(head)[1]
    if version != DATA_VERSION:
        raise UnusableDatabase(
            f"was written by an LMDB with data version {version}; "
            f"this release reads version {DATA_VERSION} (LMDB 0.9)"
        )
    page_bytes: int = _TREE.unpack(_META.unpack_from(head)[3])[0]
    if page_bytes < 512 or page_bytes > 65536 or page_bytes & (page_bytes - 1):
        raise UnusableDatabase(f"is damaged: it claims pages of {page_bytes} bytes")
    return page_bytes


def check_database(data: memoryview) -> int:
    """Check every reachable page of a file, and return the number of bytes in use.

    Raises:
        UnusableDatabase: the file is not an LMDB database, or is damaged.
    """
    page_bytes = _check_kind(bytes(data[: _META.size]))
    check = _Checker(data, page_bytes)
    try:
        free, main = check.newest_trees()
        for _ in check.rows(free):
            pass
        for record in check.rows(main):
            for _ in check.rows(_Tree.of(record)):
                pass
    except struct.error as error:
        raise UnusableDatabase(f"is damaged: {error}") from error
    return (check.seen.count(1) + 2) * page_bytes


class _Checker:
    """A walk through all trees of a file."""

    def __init__(self, data: memoryview, page_bytes: int) -> None:
        self._data = data
        self._page_bytes = page_bytes
        self._pages = len(data) // page_bytes
        self.seen = bytearray(self._pages)  # 1 for pages that were reached

    def newest_trees(self) -> tuple[_Tree, _Tree]:
        """Return the free list and the main tree of the newer meta page."""
        if self._pages < 2:
            raise UnusableDatabase("is damaged: it ends inside its first two pages")
        found = []
        for number in (0, 1):
            magic, version, _, free, main, _, transaction = _META.unpack_from(
                self._data, number * self._page_bytes
            )
            if (magic, version) != (MAGIC, DATA_VERSION):
                raise UnusableDatabase(f"is damaged: page {number} is no meta page")
            found.append((transaction, _Tree.of(free), _Tree.of(main)))
        _, free_list, main_tree = max(found, key=lambda each: each[0])
        return free_list, main_tree

    def rows(self, tree: _Tree) -> Iterator[bytes]:
        """Walk a tree, and yield the rows in it that are trees themselves."""
        if tree.root == NO_PAGE:
            return
        level = [tree.root]
        for _ in range(tree.depth - 1):
            level = [child for number in level for child in self._children(number)]
        for number in level:
            yield from self._leaf(number)

    def _page(self, number: int, kind: int) -> int:
        """Mark a page as reached, and return its position in the file."""
        if not 2 <= number < self._pages:
            raise UnusableDatabase(
                f"is damaged: page {number} is needed, but it ends after {self._pages} pages"
            )
        at = number * self._page_bytes
        own, _, flags, *_ = _PAGE.unpack_from(self._data, at)
        if own != number or flags & ~_DIRTY != kind or self.seen[number]:
            raise UnusableDatabase(f"is damaged: page {number} is not what it should be")
        self.seen[number] = 1
        return at

    def _nodes(self, number: int, kind: int) -> tuple[int, tuple[int, ...]]:
        """Return the position of a page, and the offsets of its nodes."""
        at = self._page(number, kind)
        _, _, _, lower, upper = _PAGE.unpack_from(self._data, at)
        if not _PAGE.size <= lower <= upper <= self._page_bytes:
            raise UnusableDatabase(f"is damaged: the bounds of page {number}")
        nodes = struct.unpack_from(f"<{(lower - _PAGE.size) // 2}H", self._data, at + _PAGE.size)
        if nodes and (min(nodes) < upper or max(nodes) > self._page_bytes - _NODE.size):
            raise UnusableDatabase(f"is damaged: a node of page {number}")
        return at, nodes

    def _children(self, number: int) -> Iterator[int]:
        at, nodes = self._nodes(number, _BRANCH)
        for node in nodes:
            low, high, top, key_bytes = _NODE.unpack_from(self._data, at + node)
            if node + _NODE.size + key_bytes > self._page_bytes:
                raise UnusableDatabase(f"is damaged: a node of page {number}")
            yield low | high << 16 | top << 32

    def _leaf(self, number: int) -> Iterator[bytes]:
        at, nodes = self._nodes(number, _LEAF)
        data, page_bytes, unpack = self._data, self._page_bytes, _NODE.unpack_from
        for node in nodes:
            low, high, flags, key_bytes = unpack(data, at + node)
            size = low | high << 16
            value = node + 8 + key_bytes
            if not flags:
                if value + size > page_bytes:
                    raise UnusableDatabase(f"is damaged: a row of page {number}")
            elif flags == _VALUE_ELSEWHERE and value + _PAGE_NUMBER.size <= page_bytes:
                self._large(_PAGE_NUMBER.unpack_from(data, at + value)[0], size)
            elif flags == _IS_TREE and size == _TREE.size and value + size <= page_bytes:
                yield bytes(data[at + value : at + value + size])
            else:
                raise UnusableDatabase(f"is damaged: a row of page {number}")

    def _large(self, number: int, size: int) -> None:
        """Check a value that has pages of its own, after one page header."""
        at = self._page(number, _LARGE)
        pages = _OVERFLOW.unpack_from(self._data, at)[3]
        rest = slice(number + 1, number + pages)
        if (
            pages * self._page_bytes < _PAGE.size + size
            or rest.stop > self._pages
            or any(self.seen[rest])
        ):
            raise UnusableDatabase(f"is damaged: a large value in page {number}")
        self.seen[rest] = b"\1" * (pages - 1)
