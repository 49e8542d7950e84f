"""LMDB format check: validates a file's pages and computes its checksums, without using LMDB.

LMDB trusts its files.  It maps them and follows page numbers wherever they lead, so a truncated or
altered file kills the process with SIGBUS instead of an error, and LMDB has no function that
validates a file.  Therefore every reachable page is checked first: it is inside the file, it has
the expected kind, its contents lie within it, and a search finds its keys.  Every other page must
be in the free list, once.  Files of another format version are rejected.

Format (0.9, 64-bit, little-endian): pages 0 and 1 have a meta record each, and the one with the
higher transaction number counts.  It names the root pages of two B-trees: the free list, and the
main tree, whose rows are the named databases, each again a tree with a root. Pages contain nodes.
The table of their offsets grows from the front of the page, and the nodes grow from the back.  A
value that is too large for a node has pages of its own.

Pure.  Source: LMDB libraries/liblmdb/mdb.c (MDB_page, MDB_node, MDB_db, MDB_meta, mdb_audit).
"""

import struct
from collections import Counter
from collections.abc import Iterator
from mmap import mmap
from typing import NamedTuple

from trioetcd.actors.backend import checksums
from trioetcd.actors.backend.buckets import ALL
from trioetcd.actors.backend.checksums import Part, StoredSums, Sums
from trioetcd.actors.backend.errors import DatabaseDamaged, UnusableDatabase, damaged
from trioetcd.wire.support.crc import crc32c

MAGIC = 0xBEEFC0DE
DATA_VERSION = 1  # LMDB 0.9; py-lmdb also includes 1.0, which writes another version
NO_PAGE = (1 << 64) - 1  # the root of an empty tree
META_PAGES = 2
TREES = (*ALL, checksums.TREE)  # the named databases

META_RECORD = struct.Struct("<16xII8xQ48s48sQQ")  # the fields of `MetaRecord`
_TREE = struct.Struct("<IHHQQQQQ")
PAGE = struct.Struct("<QHHHH")  # number, pad, flags, lower, upper
OVERFLOW = struct.Struct("<QHHI")  # number, pad, flags, pages
NODE = struct.Struct("<IHH")  # size of the value or low bits of the child, flags, key size
NUMBER = struct.Struct("<Q")

PAGE_SIZES = [1 << bits for bits in range(9, 17)]
BRANCH, LEAF, LARGE, _IS_META = 0x01, 0x02, 0x04, 0x08  # flags of a page
VALUE_ELSEWHERE, IS_TREE = 0x01, 0x02  # flags of a node
_TREE_FLAGS, _INTEGER_KEYS = 0x7E, 0x08  # the free list's other flags are the environment's
MAX_DEPTH = 32  # LMDB's limit
_ROWS = 0  # no kind of page, so rows can be counted together with pages


class MetaRecord(NamedTuple):
    """The contents of a meta page.  The two trees are still encoded."""

    magic: int
    version: int
    map_bytes: int
    free_list: bytes
    main_tree: bytes
    last_page: int
    transaction: int

    @staticmethod
    def at(data: bytes | mmap, position: int) -> MetaRecord:
        return MetaRecord(*META_RECORD.unpack_from(data, position))


class Tree(NamedTuple):
    """A B-tree, as described by the row that names it."""

    pad: int  # the page size, in the record of the free list
    flags: int
    depth: int
    branch_pages: int
    leaf_pages: int
    large_pages: int
    rows: int
    root: int

    @staticmethod
    def of(record: bytes) -> Tree:
        if len(record) != _TREE.size:
            raise damaged("a B-tree record has the wrong size")
        return Tree(*_TREE.unpack(record))


_EMPTY = Tree(0, 0, 0, 0, 0, 0, 0, NO_PAGE)


def check_database(data: bytes | mmap) -> Sums:
    """Check every page of a file, and return the checksums of its rows.

    They are compared with the stored ones, unless the file has none yet.

    Raises:
        DatabaseDamaged: the file is damaged.
        UnusableDatabase: the file has another format version.
    """
    file = DatabaseFile(data)
    sums = {name: file.checksum(name) for name in ALL}
    for row in file.rows(checksums.TREE):
        checksums.compare(sums, StoredSums.decode(*row).sums)
    file.check_free_list()
    return sums


def _page_size(data: bytes | mmap) -> int:
    """Raises UnusableDatabase."""
    if not is_meta(data, 0):
        if any(is_meta(data, size) for size in PAGE_SIZES):
            raise damaged("page 0 is not a meta page")
        if len(data) < META_RECORD.size or MetaRecord.at(data, 0).magic != MAGIC:
            raise DatabaseDamaged("is not an LMDB database")
        raise UnusableDatabase(
            f"was written by an LMDB with data version {MetaRecord.at(data, 0).version}; "
            f"this release reads version {DATA_VERSION} (LMDB 0.9)"
        )
    page_bytes = Tree.of(MetaRecord.at(data, 0).free_list).pad
    if page_bytes not in PAGE_SIZES:
        raise damaged(f"its page size of {page_bytes} bytes is invalid")
    return page_bytes


def is_meta(data: bytes | mmap, at: int) -> bool:
    if at + META_RECORD.size > len(data):
        return False
    meta = MetaRecord.at(data, at)
    _, _, flags, _, _ = PAGE.unpack_from(data, at)
    return (meta.magic, meta.version, flags) == (MAGIC, DATA_VERSION, _IS_META)


class DatabaseFile:
    """One walk through the trees of a file's last commit.  All methods raise DatabaseDamaged.

    Each tree can be read only once, because a page that is reached twice counts as damage.  Trees
    are walked from their last leaf to their first, as the scrub needs it.  Throughout, `at` is a
    page's position in the file, and `node` an offset within that page.
    """

    def __init__(self, data: bytes | mmap) -> None:
        self._data = data
        self._page_bytes = _page_size(data)
        self._pages = len(data) // self._page_bytes
        self._seen = bytearray(self._pages)  # 1 for pages that were reached
        self._counts: Counter[int] = Counter()  # of the present tree: pages by kind, and _ROWS
        meta = self._newest_meta()
        self.transaction, self._last_page = meta.transaction, meta.last_page
        self._free, main = Tree.of(meta.free_list), Tree.of(meta.main_tree)
        self._trees = {name: Tree.of(row) for name, row in self._rows(main, IS_TREE)}
        names = {name.encode() for name in TREES}
        # An older file may lack a tree, and a newer one may have more.  Both at once is damage.
        if self._trees.keys() - names and names - self._trees.keys():
            raise damaged("a B-tree has an unexpected name")

    def _newest_meta(self) -> MetaRecord:
        if self._pages < META_PAGES:
            raise damaged("the file is truncated within its first two pages")
        if not is_meta(self._data, self._page_bytes):
            raise damaged("page 1 is not a meta page")
        even, odd = (MetaRecord.at(self._data, at) for at in (0, self._page_bytes))
        # Commits write the pages in turn; a new file has 0 in both.
        is_new = even.transaction == odd.transaction == 0
        if not is_new and (even.transaction % 2 or abs(even.transaction - odd.transaction) != 1):
            raise damaged("its meta pages have inconsistent transaction numbers")
        newest = odd if odd.transaction > even.transaction else even
        if Tree.of(newest.free_list).pad != self._page_bytes:
            raise damaged("its meta pages have different page sizes")
        return newest

    # -- Trees

    def checksum(self, bucket: str) -> int:
        """Check a whole bucket, and return the checksum of its rows."""
        return sum(part.checksum for part in self.parts(bucket, None))

    def rows(self, name: str) -> Iterator[tuple[bytes, bytes]]:
        """Check a whole tree, and yield its rows."""
        return self._rows(self._trees.get(name.encode(), _EMPTY))

    def parts(self, bucket: str, before: bytes | None) -> Iterator[Part]:
        """Read rows for their checksums; a `checksums.Parts`.  The hot loop of a startup."""
        data, page_bytes, unpack = self._data, self._page_bytes, NODE.unpack_from
        for at, nodes in self._leaves(self._trees.get(bucket.encode(), _EMPTY), before):
            page, checksum = data[at : at + page_bytes], 0
            for node in reversed(nodes):
                size, flags, key_bytes = unpack(page, node)
                end = node + 8 + key_bytes + size
                if not flags and end <= page_bytes:
                    checksum += crc32c(page[node + 8 : end])  # the key, then the value
                else:  # a part of its own, since a page may have hundreds of large values
                    key, value = self._row(at, node)
                    yield Part(key, checksum + crc32c(key + value), len(value))
                    checksum = 0
            yield Part(self._key(at, nodes[0]), checksum, page_bytes)

    def check_free_list(self) -> None:
        """Check that the free pages are exactly those that no tree has.  Call it last."""
        for name in self._trees.keys() - {name.encode() for name in TREES}:
            for _ in self._rows(self._trees[name]):  # a later release's
                pass
        free: list[int] = []
        for key, value in self._rows(self._free):
            count = int.from_bytes(value[: NUMBER.size], "little")
            if int.from_bytes(key, "little") > self.transaction or len(value) < 8 * (count + 1):
                raise damaged("its free list has an invalid row")
            free += struct.unpack_from(f"<{count}Q", value, NUMBER.size)
        seen = self._seen
        # The last pages may be free without ever having been written.
        if (
            META_PAGES + seen.count(1) + len(free) != self._last_page + 1
            or len(set(free)) != len(free)
            or not all(META_PAGES <= page <= self._last_page for page in free)
            or any(seen[page] for page in free if page < len(seen))
        ):
            raise damaged("its free list does not match the pages in use")

    def _rows(self, tree: Tree, flags: int = 0) -> Iterator[tuple[bytes, bytes]]:
        for at, nodes in self._leaves(tree, None):
            for node in nodes:
                yield self._row(at, node, flags)

    def _leaves(self, tree: Tree, before: bytes | None) -> Iterator[tuple[int, tuple[int, ...]]]:
        """Yield the position and the nodes of each leaf, the last first.

        Keys from `before` on are left out.  Only a walk over the whole tree checks its counts.
        """
        is_free_list = tree is self._free
        counts = self._counts
        counts.clear()
        if (
            tree.flags & _TREE_FLAGS != (_INTEGER_KEYS if is_free_list else 0)
            or (tree.root == NO_PAGE) != (tree.depth == 0)
            or tree.depth > MAX_DEPTH
        ):
            raise damaged("a B-tree record is invalid")
        if tree.depth:
            order = -1 if is_free_list else 1  # little-endian numbers compare from their end
            yield from self._subtree(tree.root, tree.depth, b"", None, before, order)
        found = counts[BRANCH], counts[LEAF], counts[LARGE], counts[_ROWS]
        expected = tree.branch_pages, tree.leaf_pages, tree.large_pages, tree.rows
        if before is None and found != expected:
            raise damaged(f"the tree at page {tree.root} has lost or gained rows or pages")

    def _subtree(
        self,
        number: int,
        depth: int,
        low: bytes,
        high: bytes | None,
        before: bytes | None,
        order: int,
    ) -> Iterator[tuple[int, tuple[int, ...]]]:
        """Like `_leaves`, below a page to which searches for low <= key < high lead.

        `order` is the step with which a key is sliced for comparisons: 1, or -1 to reverse it.
        """
        at, nodes = self._nodes(number, BRANCH if depth > 1 else LEAF)
        if depth == 1:
            first, last = self._key(at, nodes[0])[::order], self._key(at, nodes[-1])[::order]
            if not low <= first <= last or (high is not None and last >= high):
                raise damaged(f"the keys of page {number} are out of order")
            self._counts[_ROWS] += len(nodes)
            if before is not None and last >= before:
                nodes = tuple(node for node in nodes if self._key(at, node) < before)
            if nodes:
                yield at, nodes
            return
        children = [NODE.unpack_from(self._data, at + node) for node in nodes]
        used = sum(NODE.size + key_bytes + key_bytes % 2 for _, _, key_bytes in children)
        if min(nodes) + used != self._page_bytes:
            raise damaged(f"page {number} has an invalid node")
        for position in reversed(range(len(nodes))):
            # A branch's first node has no key of its own.
            key = self._key(at, nodes[position])[::order] if position else low
            if before is None or key < before:
                low_bits, high_bits, _ = children[position]
                child = low_bits | high_bits << 32
                yield from self._subtree(child, depth - 1, key, high, before, order)
            high = key

    # -- Pages

    def _page(self, number: int, kind: int) -> int:
        """Mark a page as reached, and return its position in the file."""
        if not META_PAGES <= number < self._pages:
            raise damaged(f"page {number} is out of range: the file has {self._pages} pages")
        at = number * self._page_bytes
        own, _, flags, _, _ = PAGE.unpack_from(self._data, at)
        if own != number or flags != kind or self._seen[number] or number > self._last_page:
            raise damaged(f"page {number} has an invalid header or is referenced incorrectly")
        self._seen[number] = 1
        self._counts[kind] += 1
        return at

    def _nodes(self, number: int, kind: int) -> tuple[int, tuple[int, ...]]:
        """Return the position of a page, and the offsets of its nodes."""
        at = self._page(number, kind)
        _, _, _, lower, upper = PAGE.unpack_from(self._data, at)
        if not PAGE.size < lower <= upper <= self._page_bytes or lower % 2:
            raise damaged(f"page {number} has invalid bounds")
        nodes = struct.unpack_from(f"<{(lower - PAGE.size) // 2}H", self._data, at + PAGE.size)
        if min(nodes) != upper or max(nodes) > self._page_bytes - NODE.size:
            raise damaged(f"page {number} has an invalid node")
        return at, nodes

    def _key(self, at: int, node: int) -> bytes:
        start = at + node + NODE.size
        return self._data[start : start + NODE.unpack_from(self._data, at + node)[2]]

    def _row(self, at: int, node: int, expected_flags: int = 0) -> tuple[bytes, bytes]:
        size, flags, key_bytes = NODE.unpack_from(self._data, at + node)
        value, end = at + node + NODE.size + key_bytes, at + self._page_bytes
        if flags == VALUE_ELSEWHERE and value + NUMBER.size <= end:
            value = self._large(NUMBER.unpack_from(self._data, value)[0], size)
        elif flags != expected_flags or value + size > end:
            raise damaged(f"page {at // self._page_bytes} has an invalid row")
        return self._key(at, node), self._data[value : value + size]

    def _large(self, number: int, size: int) -> int:
        """Check a value that has pages of its own, and return its position."""
        at = self._page(number, LARGE)
        _, _, _, pages = OVERFLOW.unpack_from(self._data, at)
        rest = slice(number + 1, number + pages)
        if (
            pages * self._page_bytes < PAGE.size + size
            or rest.stop > min(self._pages, self._last_page + 1)
            or any(self._seen[rest])
        ):
            raise damaged(f"the large value in page {number} has invalid overflow pages")
        self._seen[rest] = b"\1" * (pages - 1)
        self._counts[LARGE] += pages - 1
        return at + PAGE.size
