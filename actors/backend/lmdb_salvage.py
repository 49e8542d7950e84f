"""Reads what is left of a damaged LMDB file; `lmdb_format.py` describes the format.

Nothing here raises DatabaseDamaged: pages and rows that make no sense are skipped.  Pure.
"""

import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from trioetcd.actors.backend import checksums
from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, KEY, META
from trioetcd.actors.backend.checksums import StoredSums, Sums
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.lmdb_format import (
    BRANCH,
    IS_TREE,
    LARGE,
    LEAF,
    META_PAGES,
    NO_PAGE,
    NODE,
    NUMBER,
    OVERFLOW,
    PAGE,
    PAGE_SIZES,
    VALUE_ELSEWHERE,
    MetaRecord,
    Tree,
    is_meta,
)

SAMPLED_PAGES = 1000  # from which the page size is inferred

type Read = Callable[[int, int], bytes]
"""Returns a number of bytes from an offset on; fewer if they cannot be read."""


class Commit(NamedTuple):
    """The trees that one transaction has left."""

    trees: dict[str, Tree]
    sums: Sums | None  # None: the file has none, or none of this commit
    free_list: int = NO_PAGE  # its root


class DamagedFile:
    """A database file, of which any part may be wrong."""

    def __init__(self, read: Read, size: int) -> None:
        self._read, self._size = read, size
        self._page_bytes = max(PAGE_SIZES, key=self._pages_in_place)

    def commits(self) -> list[Commit]:
        """The last two commits, the newest first: LMDB reuses no page of either.

        Without valid meta pages, every page is tried as a main tree, and the two with the highest
        log index count.
        """
        found: list[tuple[int, Commit]] = []  # each with a number that is higher if it is newer
        for number in range(META_PAGES):
            page = self._read(number * self._page_bytes, self._page_bytes)
            if is_meta(page, 0):
                meta = MetaRecord.at(page, 0)
                if commit := self._commit(Tree.of(meta.main_tree).root, meta.transaction):
                    free_list = Tree.of(meta.free_list).root
                    found.append((meta.transaction, commit._replace(free_list=free_list)))
        if not found:
            commits = filter(None, map(self._commit, range(self._size // self._page_bytes)))
            found = [(self._applied_index(commit), commit) for commit in commits]
        return [commit for _, commit in sorted(found, key=lambda one: -one[0])][:META_PAGES]

    def rows(self, commit: Commit, bucket: str) -> Iterator[Row | None]:
        """The rows of a bucket in order, with None wherever some are lost."""
        tree = commit.trees.get(bucket)
        return iter([None]) if tree is None else self._below(tree.root, set())

    def stray_rows(self, commit: Commit) -> Iterator[tuple[Row, bool]]:
        """The rows of all leaves, of whatever tree or commit, and whether their page is free."""
        free: set[int] = set()
        for _, value in filter(None, self._below(commit.free_list, set())):
            count = min(int.from_bytes(value[: NUMBER.size], "little"), len(value) // 8 - 1)
            free.update(struct.unpack_from(f"<{count}Q", value, NUMBER.size) if count > 0 else ())
        for number in range(self._size // self._page_bytes):
            kind, page, nodes = self._page(number)
            for node in nodes if kind == LEAF else ():
                if row := self._row(page, node):
                    yield row, number in free

    def _pages_in_place(self, size: int) -> int:
        """How many pages of this size begin with their own number."""
        pages = self._size // size
        sample = range(1, pages, max(pages // SAMPLED_PAGES, 1))
        return sum(self._read(at * size, NUMBER.size) == NUMBER.pack(at) for at in sample)

    def _commit(self, root: int, transaction: int | None = None) -> Commit | None:
        """The commit whose main tree is in a page; all buckets fit into one."""
        kind, page, nodes = self._page(root)
        trees = {}
        for node in nodes if kind == LEAF else ():
            if row := self._row(page, node, IS_TREE):
                with suppress(DatabaseDamaged):
                    trees[row[0].decode(errors="replace")] = Tree.of(row[1])
        if not trees.keys() & {KEY, META}:
            return None
        commit = Commit(trees, None)
        for row in filter(None, self.rows(commit, checksums.TREE)):
            with suppress(DatabaseDamaged):
                stored = StoredSums.decode(*row)
                if transaction in (None, stored.transaction):
                    return Commit(trees, stored.sums)
        return commit

    def _applied_index(self, commit: Commit) -> int:
        """The log index of a commit; 0 if its pages have been reused, or are damaged."""
        meta = dict(filter(None, self.rows(commit, META)))
        is_right = commit.sums and commit.sums[META] == checksums.checksum_of(meta.items())
        return int.from_bytes(meta.get(CONSISTENT_INDEX, b""), "big") if is_right else 0

    def _below(self, number: int, seen: set[int]) -> Iterator[Row | None]:
        """Like `rows`, below a page.  `seen` keeps a damaged branch from leading in a circle."""
        if number == NO_PAGE:
            return
        kind, page, nodes = self._page(number)
        if number in seen or not nodes:
            yield None
            return
        seen.add(number)
        for node in nodes:
            if kind == LEAF:
                yield self._row(page, node)
            elif node + NODE.size > len(page):
                yield None
            else:
                low, high, _ = NODE.unpack_from(page, node)
                yield from self._below(low | high << 32, seen)

    def _page(self, number: int) -> tuple[int, bytes, tuple[int, ...]]:
        """The kind of a page, its bytes, and the offsets of its nodes; none if it is invalid."""
        at = number * self._page_bytes
        page = self._read(at, self._page_bytes) if at < self._size else b""
        if len(page) > PAGE.size:
            own, _, kind, lower, _ = PAGE.unpack_from(page)
            if own == number and kind in (BRANCH, LEAF) and PAGE.size < lower <= len(page):
                count = (lower - PAGE.size) // 2
                return kind, page, struct.unpack_from(f"<{count}H", page, PAGE.size)
        return 0, page, ()

    def _row(self, page: bytes, node: int, expected_flags: int = 0) -> Row | None:
        if not PAGE.size < node <= len(page) - NODE.size:
            return None
        size, flags, key_bytes = NODE.unpack_from(page, node)
        start = node + NODE.size + key_bytes
        key, value = page[node + NODE.size : start], page[start : start + size]
        if flags == VALUE_ELSEWHERE:
            value = self._large(int.from_bytes(page[start : start + NUMBER.size], "little"), size)
        elif flags != expected_flags:
            return None
        return (key, value) if key and len(value) == size else None

    def _large(self, number: int, size: int) -> bytes:
        at = number * self._page_bytes
        data = self._read(at, PAGE.size + size) if at + size < self._size else b""
        if len(data) < PAGE.size:
            return b""
        own, _, kind, _ = OVERFLOW.unpack_from(data)
        return data[PAGE.size :] if own == number and kind == LARGE else b""
