"""Framed rows: KeyValues as they stand in a RangeResponse, each behind a tag and its length."""

from __future__ import annotations

from functools import lru_cache

from trioetcd.wire.pb.varint import encode


@lru_cache(4096)  # the rows of a listing usually have few different lengths
def row_prefix(size: int) -> bytes:
    """Return the tag and length before a row in a RangeResponse: field 2, `kvs`."""
    return b"\x12" + encode(size)


def frame_rows(kvs: list[bytes]) -> list[bytes]:
    return [row_prefix(len(kv)) + kv for kv in kvs]


def unframe_rows(rows: list[bytes]) -> list[bytes]:
    return [row[_prefix_bytes(len(row)) :] for row in rows]


@lru_cache(4096)
def _prefix_bytes(framed: int) -> int:
    """Return the length of the prefix in a framed row of this length."""
    # The longest row whose prefix is shorter than that of `framed` itself needs the second look.
    return len(row_prefix(framed - len(row_prefix(framed))))
