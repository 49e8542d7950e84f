"""Encoder and decoder for the pages of a bbolt file.

    file      pages of one size, numbered from 0: two metas, then everything else
    page      number u64, kind u16, count u16, overflow u32 (pages that follow and belong to it)
    leaf      per row: flags, position, key size, value size (u32 each); then keys and values
    branch    per child: position, key size (u32 each), page u64; then keys
    freelist  page numbers (u64); a count of 0xFFFF means that the first u64 is the count
    meta      see `Meta`; the one with the higher transaction and a right checksum counts

Positions count from the start of their own element.  All numbers are little-endian, as on the
machines that etcd supports.  A row with the flag BUCKET describes a bucket: the page of its root
and a sequence number.  If that page is 0, the bucket is small, and its only page follows in the
value.
Source: bbolt internal/common (page.go, meta.go, inode.go, bucket.go).
"""

import struct
from collections.abc import Sequence
from itertools import chain
from typing import NamedTuple

PAGE_BYTES = 4096  # of files written here; files of etcd may have any of PAGE_SIZES
PAGE_SIZES = tuple(1 << bits for bits in range(9, 17))

BRANCH, LEAF, META, FREELIST = 0x01, 0x02, 0x04, 0x10  # kinds
BUCKET = 0x01  # flag of a leaf's row
MAGIC, VERSION = 0xED0CDAED, 2
NO_FREELIST = (1 << 64) - 1  # the free pages are not listed, as in etcd's own files
MANY = 0xFFFF  # count of a freelist whose real count is its first u64

HEADER = struct.Struct("<QHHI")
BUCKET_HEADER = struct.Struct("<QQ")  # root page, sequence
_META = struct.Struct("<IIIIQQQQQ")
_CHECKSUM = struct.Struct("<Q")
META_BYTES = HEADER.size + _META.size + _CHECKSUM.size
ELEMENT_BYTES = 16  # of a leaf or a branch

type Row = tuple[bytes, bytes]
type Child = tuple[bytes, int]  # first key, page


class Meta(NamedTuple):
    """Contents of a meta page, which describe the file."""

    page_bytes: int
    root: int  # root page of the bucket that lists the buckets
    freelist: int  # page, or NO_FREELIST
    pages: int  # in the file
    transaction: int


def fnv1a(data: bytes) -> int:
    """Return the 64-bit FNV-1a hash, which is the checksum of a meta page."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return value


def encode_meta(number: int, meta: Meta) -> bytes:
    """Return a whole meta page."""
    size, root, freelist, pages, transaction = meta
    body = _META.pack(MAGIC, VERSION, size, 0, root, 0, freelist, pages, transaction)
    page = HEADER.pack(number, META, 0, 0) + body + _CHECKSUM.pack(fnv1a(body))
    return page.ljust(size, b"\0")


def decode_meta(page: bytes) -> Meta | None:
    """Decode the first META_BYTES of a page.  Returns None if they are not a valid meta record."""
    if len(page) < META_BYTES or HEADER.unpack_from(page)[1] != META:
        return None
    body = page[HEADER.size : HEADER.size + _META.size]
    magic, version, size, _, root, _, freelist, pages, transaction = _META.unpack(body)
    (checksum,) = _CHECKSUM.unpack_from(page, HEADER.size + _META.size)
    if magic != MAGIC or version != VERSION or size not in PAGE_SIZES or checksum != fnv1a(body):
        return None
    return Meta(size, root, freelist, pages, transaction)


def encode_leaf(number: int, rows: Sequence[Row], flags: int, overflow: int) -> bytes:
    """Return a leaf page without padding."""
    at = ELEMENT_BYTES * len(rows)
    elements: list[int] = []
    for key, value in rows:
        key_bytes, value_bytes = len(key), len(value)
        elements += (flags, at, key_bytes, value_bytes)
        at += key_bytes + value_bytes - ELEMENT_BYTES
    header = HEADER.pack(number, LEAF, len(rows), overflow)
    table = struct.pack(f"<{len(elements)}I", *elements)
    return b"".join((header, table, *chain.from_iterable(rows)))


def encode_branch(number: int, children: Sequence[Child], overflow: int) -> bytes:
    """Return a branch page without padding."""
    at = ELEMENT_BYTES * len(children)
    elements: list[int] = []
    for key, page in children:
        elements += (at, len(key), page)
        at += len(key) - ELEMENT_BYTES
    header = HEADER.pack(number, BRANCH, len(children), overflow)
    table = struct.pack("<" + "IIQ" * len(children), *elements)
    return b"".join([header, table, *(key for key, _ in children)])


def encode_inline(rows: Sequence[Row]) -> bytes:
    """Return a small bucket as the value of its row."""
    return BUCKET_HEADER.pack(0, 0) + encode_leaf(0, rows, 0, 0)


def encode_freelist(number: int) -> bytes:
    """Return an empty freelist page without padding."""
    return HEADER.pack(number, FREELIST, 0, 0)
