"""Revisions, and the keys of the rows that store them.

A revision is (main, sub): main counts the transactions that changed something, and sub the changes
within one.  The row key is etcd's: both numbers in big-endian form with `_` between them, followed
by `t` for a deletion.  Rows are therefore sorted by revision.
Source: etcd server/storage/mvcc/revision.go.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable
from typing import cast

_ROW = struct.Struct(">Q1sQ")

FIRST_REVISION = 1  # of an empty store
NEVER_COMPACTED = -1

ROW_BYTES = _ROW.size
TOMBSTONE_BYTES = _ROW.size + 1

_pack = _ROW.pack


def row_key(main: int, sub: int) -> bytes:
    """Return the row key of a put."""
    return _pack(main, b"_", sub)


def row_keys(places: Iterable[tuple[int, ...]]) -> list[bytes]:
    """Return the row key of each revision, which is a tuple that begins with main and sub."""
    return [_pack(place[0], b"_", place[1]) for place in places]


def first_row_keys(mains: Iterable[int]) -> list[bytes]:
    """Return the row key of the first put in each of these main revisions."""
    return [_pack(main, b"_", 0) for main in mains]


def tombstone_key(main: int, sub: int) -> bytes:
    """Return the row key of a deletion."""
    return _pack(main, b"_", sub) + b"t"


parse_row_key = cast("Callable[[bytes], tuple[int, bytes, int]]", _ROW.unpack_from)
"""Return (main, b"_", sub) of the row key of a put or a deletion."""


def is_tombstone(row: bytes) -> bool:
    return len(row) == TOMBSTONE_BYTES
