"""Writer for bbolt files as a stream: rows in, pages out, from the first byte to the last.

The meta pages are at the start of the file, but they name the root page and the number of pages,
which are known only at the end.  So the writer passes over the rows twice: first for the layout,
which needs only their sizes, then for the bytes.  Without a layout, the metas would have to
announce more pages than needed, and the file would be padded.  A temporary file takes longer to
write and to read than the first pass does, and it needs disk space.

Trees are built bottom-up.  Rows fill a leaf.  A full leaf gets the next page number, and its first
key goes to the branch above it, which fills in turn.  Only one page per level is in memory.

The rows come from the caller; nothing here does I/O.  A database compares a bucket's checksum after
the last row, so both passes read every bucket to its end.  The page that lists the buckets is the
file's last, so a file whose rows have raised an error is never complete.
Source: bbolt node.go (split, spill), bucket.go (inlineable).
"""

from array import array
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice

from trioetcd.actors.bolt.pages import (
    BUCKET,
    BUCKET_HEADER,
    ELEMENT_BYTES,
    HEADER,
    PAGE_BYTES,
    Child,
    Meta,
    Row,
    encode_branch,
    encode_freelist,
    encode_inline,
    encode_leaf,
    encode_meta,
)
from trioetcd.wire.support.invariant import invariant

PAGE_CAPACITY = PAGE_BYTES - HEADER.size
INLINE_BYTES = PAGE_BYTES // 4 - HEADER.size  # largest bucket that is kept in its row
FREELIST_PAGE = 2
FIRST_PAGE = 3  # the first page after the metas and the freelist
LAYOUT_PAGES = 64  # laid out in one step: some thousand rows, or one that is larger
MIN_CHILDREN = 2  # bbolt panics when it deletes a row below a branch that has only one child

type Leaf = tuple[bytes, int, list[Row] | None]
"""First key, size of the rows in the page, and the rows; None while the file is laid out."""

type Cutter = Callable[[Iterable[Row]], Iterator[Leaf]]
"""Divides the rows of a tree into leaves, at least one."""

type Buckets = Callable[[], Iterable[tuple[bytes, Iterable[Row]]]]
"""Returns bucket names in order, each with its rows in order.  Every call must return the same."""


@dataclass(slots=True)
class Page:
    """A page to be written.  Pages are made in the order of the file."""

    number: int
    overflow: int  # number of following pages that are part of this one
    rows: list[Row] | None  # rows of a leaf
    children: list[Child] | None  # children of a branch
    flags: int = 0  # flags of every row

    def encode(self) -> bytes:
        if self.rows is not None:
            page = encode_leaf(self.number, self.rows, self.flags, self.overflow)
        else:
            page = encode_branch(self.number, self.children or [], self.overflow)
        return page.ljust(PAGE_BYTES * (self.overflow + 1), b"\0")


class _PageNumbers:
    """Assigns page numbers."""

    def __init__(self) -> None:
        self.next = FIRST_PAGE

    def allocate(self, size: int) -> tuple[int, int]:
        """Return the number and overflow of a page for `size` bytes of elements."""
        number, overflow = self.next, max(HEADER.size + size - 1, 0) // PAGE_BYTES
        self.next += 1 + overflow
        return number, overflow


class BoltWriter:
    """One file.  First iterate over `layout`, then over `pages`."""

    def __init__(self, buckets: Buckets) -> None:
        self._buckets = buckets
        self._numbers = _PageNumbers()
        self._root = 0
        self._leaves: list[array[int]] = []  # by tree: the number of rows in each leaf

    @property
    def size(self) -> int:
        """Bytes of the file, known after `layout`."""
        return self._numbers.next * PAGE_BYTES

    def layout(self) -> Generator[None]:
        """Compute where everything will be.  Pauses after LAYOUT_PAGES."""
        trees = _trees(self._buckets(), self._numbers, self._measure)
        steps = 0
        while True:
            try:
                next(trees)
            except StopIteration as end:
                self._root = end.value
                return
            if self._numbers.next // LAYOUT_PAGES > steps:
                steps = self._numbers.next // LAYOUT_PAGES
                yield

    def pages(self) -> Iterator[bytes]:
        """Yield the file as whole pages: a few kilobytes, or one row's value, at a time."""
        meta = Meta(PAGE_BYTES, self._root, FREELIST_PAGE, self._numbers.next, transaction=2)
        yield encode_meta(0, meta)
        yield encode_meta(1, meta._replace(transaction=1))
        yield encode_freelist(FREELIST_PAGE).ljust(PAGE_BYTES, b"\0")
        cut = partial(_cut, iter(self._leaves))
        for page in _trees(self._buckets(), _PageNumbers(), cut):
            yield page.encode()

    def _measure(self, rows: Iterable[Row]) -> Iterator[Leaf]:
        """A Cutter that fills each leaf, and records its number of rows."""
        counts = array("I")
        self._leaves.append(counts)
        first, count, size = b"", 0, 0
        for key, value in rows:
            more = ELEMENT_BYTES + len(key) + len(value)
            size += more
            if not count:
                first = key
            elif size > PAGE_CAPACITY:
                counts.append(count)
                yield first, size - more, None
                first, count, size = key, 0, more
            count += 1
        counts.append(count)
        yield first, size, None


def _cut(leaves: Iterator[array[int]], rows: Iterable[Row]) -> Iterator[Leaf]:
    """A Cutter that repeats what `_measure` has found, for the next tree in `leaves`."""
    rest = iter(rows)
    for count in next(leaves):
        found = list(islice(rest, count))
        key, value = found[0] if found else (b"", b"")
        # The size only decides on overflow pages, which a leaf of several rows never needs.
        yield key, ELEMENT_BYTES + len(key) + len(value), found
    # Only the end of the rows shows whether they were intact, and the counts stop just before it.
    surplus = sum(1 for _ in rest)
    invariant(not surplus, "both passes see the same rows", surplus=surplus)


def _trees(
    buckets: Iterable[tuple[bytes, Iterable[Row]]],
    numbers: _PageNumbers,
    cut: Cutter,
) -> Generator[Page, None, int]:
    """Yield the pages of all buckets and of the bucket that lists them.  Returns its root."""
    roots: list[Row] = []
    for name, rows in buckets:
        rest = iter(rows)
        first, is_all = _first_rows(rest)
        if is_all:
            roots.append((name, encode_inline(first)))
        else:
            root = yield from _tree(cut(chain(first, rest)), numbers, flags=0)
            roots.append((name, BUCKET_HEADER.pack(root, 0)))
    return (yield from _tree(cut(roots), numbers, BUCKET))


def _first_rows(rows: Iterator[Row]) -> tuple[list[Row], bool]:
    """Return the first rows, and whether they are all, and fit into their bucket's row."""
    found, size = [], 0
    for row in rows:
        found.append(row)
        size += ELEMENT_BYTES + len(row[0]) + len(row[1])
        if size > INLINE_BYTES:
            return found, False
    return found, True


def _tree(leaves: Iterable[Leaf], numbers: _PageNumbers, flags: int) -> Generator[Page, None, int]:
    """Yield the pages of one tree.  Returns its root."""
    parent = _OpenBranch()
    levels = [parent]  # the open branch at each height, the lowest first
    for key, size, rows in leaves:
        number, overflow = numbers.allocate(size)
        # While the file is laid out, only `BoltWriter.layout` has to see a page from time to time.
        if rows is not None or overflow or number % LAYOUT_PAGES == 0:
            yield Page(number, overflow, rows, None, flags)
        if parent.has_space(key):
            parent.add((key, number))
        else:
            yield from _add_to_parent(levels, 0, (key, number), numbers)
    # Close the open branches from the bottom up, until the top one has a single child: the root.
    height = 0
    while height < len(levels) - 1 or len(levels[height].children) > 1:
        branch = levels[height].close(numbers, keep=0)
        yield branch
        yield from _add_to_parent(levels, height + 1, _child(branch), numbers)
        height += 1
    _, root = levels[height].children[0]
    return root


class _OpenBranch:
    """The branch that is being filled at one level of the tree."""

    def __init__(self) -> None:
        self.children: list[Child] = []
        self.size = 0

    def has_space(self, key: bytes) -> bool:
        return self.size + ELEMENT_BYTES + len(key) <= PAGE_CAPACITY

    def add(self, child: Child) -> None:
        self.children.append(child)
        self.size += ELEMENT_BYTES + len(child[0])

    def close(self, numbers: _PageNumbers, keep: int) -> Page:
        """Return a page of all children except the last `keep`, which begin the next page."""
        count = len(self.children) - keep
        done, rest = self.children[:count], self.children[count:]
        size = sum(ELEMENT_BYTES + len(key) for key, _ in done)
        self.children, self.size = [], 0
        for child in rest:
            self.add(child)
        return Page(*numbers.allocate(size), None, done)


def _add_to_parent(
    levels: list[_OpenBranch], height: int, child: Child, numbers: _PageNumbers
) -> Generator[Page]:
    """Add a page to the branch above it, and yield the branches that become full.

    Invariant: a level that has yielded a page has two children or more, so no branch ends with one.
    """
    while True:
        if height == len(levels):
            levels.append(_OpenBranch())
        level = levels[height]
        if level.has_space(child[0]) or len(level.children) <= MIN_CHILDREN:
            level.add(child)
            return
        branch = level.close(numbers, keep=1)
        level.add(child)
        yield branch
        height, child = height + 1, _child(branch)


def _child(branch: Page) -> Child:
    assert branch.children is not None
    return branch.children[0][0], branch.number
