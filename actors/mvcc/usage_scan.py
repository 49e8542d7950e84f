"""Reads the usage of a running store's keys, in key order and in very short slices.

The store may change between slices, and nothing is pinned, so a scan delays no compaction.  Each
key counts as it is when the scan reaches it.
"""

from typing import NamedTuple

from trioetcd.actors.mvcc.row_reads import read_row
from trioetcd.actors.mvcc.rows import parse_row
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.usage import KeyUsage

# A slice takes about as long as one small request, so that it hardly delays any.
SLICE_ROWS, SLICE_BYTES = 40, 256 << 10


class Place(NamedTuple):
    """Where a scan continues: at this key, with its rows from this revision on."""

    key: bytes
    revision: int = 0


def read_slice(
    store: Store, place: Place, stop: bytes | None
) -> tuple[list[KeyUsage], Place | None]:
    """The next keys before `stop`, also deleted ones, and the following place unless they are all.

    A key with many rows comes in parts, one in each slice, which add up.

    Raises:
        DatabaseDamaged: a row is missing or wrong.
    """
    found: list[KeyUsage] = []
    rows_left, bytes_left = SLICE_ROWS, SLICE_BYTES
    keys = store.index.all_keys(place.key, stop, SLICE_ROWS)
    for key in keys:
        first = place.revision if key == place.key else 0
        rows = total = live = 0
        for change in store.index.changes(key, first, store.revision, SLICE_ROWS + 1):
            main, _, is_deletion = change
            if rows_left <= 0 or bytes_left <= 0:
                if rows:
                    found.append(KeyUsage(key, 0, history_revisions=rows, history_bytes=total))
                return found, Place(key, main)
            value = b"" if is_deletion else parse_row(read_row(store.backend, change)).value
            size = len(key) + len(value)
            rows, total, live = rows + 1, total + size, 0 if is_deletion else size
            rows_left, bytes_left = rows_left - 1, bytes_left - size
        if rows:  # none if a large write is creating the key
            old_rows = rows - 1 if live else rows  # all but the live one are history
            found.append(KeyUsage(key, live, old_rows, history_bytes=total - live))
    return found, Place(keys[-1] + b"\0") if len(keys) == SLICE_ROWS else None
