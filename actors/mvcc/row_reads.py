"""Reads rows of bucket KEY, and checks each against the key index, so that no wrong row is used.

A put takes the CRC from the row that it has just encoded, and a startup takes it from rows that
add up to the stored checksum.  So a row that has changed since, on the disk or in the page cache,
does not match.  All functions raise DatabaseDamaged then, and also if a row is missing.
"""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, Protocol, cast

from trioetcd.actors.backend.backend import Backend, may_be_cut
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.row_cache import RowCache
from trioetcd.actors.mvcc.index import KeyIndex, KeyRevision
from trioetcd.actors.mvcc.revision_sizes import Position
from trioetcd.actors.mvcc.rows import (
    CRC_BITS,
    CRC_MASK,
    TOMBSTONE_BYTES,
    checked_rows,
    key_of,
    pack_row_key,
    parse_row_key,
    row_key,
    seal_of,
    sub_of,
    tombstone_key,
)
from trioetcd.wire.support.crc import crc32c

type Entry = tuple[int, ...]
"""A put as the index has it: a tuple that begins with main and seal."""


class RowReader(Protocol):
    """The part of the backend that reads use."""

    def row(self, revision: bytes) -> bytes | None: ...

    def rows_up_to(self, revisions: list[bytes], max_bytes: int) -> list[bytes | None]: ...

    def wrong_row(self) -> DatabaseDamaged: ...

    @property
    def listed(self) -> RowCache: ...


class Event(NamedTuple):
    """A change of a key: revision (main and sub), key, stored KeyValue, and whether it deletes."""

    main: int
    sub: int
    key: bytes
    keyvalue: bytes
    dead: bool


_new_event = partial(tuple.__new__, Event)  # half the time of `Event(...)`


def read_row(rows: RowReader, entry: Entry) -> bytes:
    """Return the stored KeyValue of a put."""
    seal = entry[1]
    row = rows.row(pack_row_key(entry[0], b"_", seal >> CRC_BITS))
    if row is None or crc32c(row) != seal & CRC_MASK:
        raise rows.wrong_row()
    return row


def read_rows(rows: RowReader, entries: Sequence[Entry], max_bytes: int) -> list[bytes]:
    """Like `read_row` for the first entries, up to the one that brings them to `max_bytes`."""
    keys = [pack_row_key(entry[0], b"_", entry[1] >> CRC_BITS) for entry in entries]
    found = rows.rows_up_to(keys, max_bytes)
    for row, entry in zip(found, entries, strict=False):
        if row is None or crc32c(row) != entry[1] & CRC_MASK:
            raise rows.wrong_row()
    return cast("list[bytes]", found)


def read_event(rows: RowReader, key: bytes, change: KeyRevision) -> Event:
    """Return a put or a deletion of `key`."""
    main, seal, is_deletion = change
    sub = sub_of(seal)
    row = rows.row(tombstone_key(main, sub) if is_deletion else row_key(main, sub))
    if row is None or seal_of(sub, row) != seal:
        raise rows.wrong_row()
    return Event(main, sub, key, row, is_deletion)


def scan_events(
    index: KeyIndex, rows: Backend, start: Position, stop: Position, limit: int, max_bytes: int
) -> tuple[list[Event], bool]:
    """Return the first changes in [start, stop), and whether the limits may have left out some.

    The limits are those of `Backend.scan`.  On damaged pages, a scan can also skip rows, repeat
    them, or return intact ones from another place.
    """
    found = checked_rows(rows.scan(KEY, row_key(*start), row_key(*stop), limit, max_bytes))
    events: list[Event] = []
    has, sizes = index.has, index.sizes
    # The rows must ascend within [start, stop), and include all that the index has counted in the
    # part that was scanned.  (next_main, next_sub) follows the last row.
    next_main, next_sub = start
    for row, keyvalue in found:
        main, _, sub = parse_row_key(row)
        key, is_deletion = key_of(keyvalue), len(row) == TOMBSTONE_BYTES
        if not has(key, main, sub << CRC_BITS | crc32c(keyvalue), is_deletion):
            raise rows.wrong_row()
        is_next = main == next_main and sub == next_sub
        if not (is_next or sizes.is_empty((next_main, next_sub), (main, sub))):
            raise rows.wrong_row()
        next_main, next_sub = main, sub + 1
        events.append(_new_event((main, sub, key, keyvalue, is_deletion)))
    is_cut, after = may_be_cut(found, limit, max_bytes), (next_main, next_sub)
    end = min(stop, (index.last + 1, 0))
    if (events and after > stop) or not (is_cut or after > end or sizes.is_empty(after, end)):
        raise rows.wrong_row()
    return events, is_cut
