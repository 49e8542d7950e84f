"""Restoration: reads from a database what a store keeps in memory.

It works in slices, because the member may serve clients from its previous state meanwhile.
Source: etcd server/storage/mvcc/kvstore.go (restore).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import FINISHED_COMPACTION, KEY, META, SCHEDULED_COMPACTION
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.revision import (
    FIRST_REVISION,
    NEVER_COMPACTED,
    is_tombstone,
    parse_row_key,
)
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, Slices
from trioetcd.wire.pb import mvccpb

RESTORED_ROWS = 5000  # read and indexed in one step: about 8 ms


@dataclass(slots=True)
class StoredState:
    """Result of `read_state`.  The attributes have the same meaning as those of `Store`."""

    index: KeyIndex = field(default_factory=KeyIndex)
    revision: int = FIRST_REVISION
    compact_revision: int = NEVER_COMPACTED
    finished_compaction: int = NEVER_COMPACTED
    leased: dict[bytes, int] = field(default_factory=dict)  # key -> lease, maybe revoked


def read_state(rows: Backend, *, is_alone: bool = False) -> Slices[StoredState]:
    """Read everything that `rows` has, in slices.

    `is_alone`: no clients have to be served meanwhile.  The keys are then sorted in one step, which
    saves about a second for each million.
    """
    found = StoredState()
    scheduled = rows.get(META, SCHEDULED_COMPACTION)
    finished = rows.get(META, FINISHED_COMPACTION)
    if finished is not None:
        found.finished_compaction = parse_row_key(finished)[0]
    if scheduled is not None:
        found.compact_revision = parse_row_key(scheduled)[0]
    found.compact_revision = max(found.compact_revision, found.finished_compaction)
    start = b""
    newest = FIRST_REVISION
    while some := rows.scan(KEY, start, None, RESTORED_ROWS, SLICE_BYTES):
        found.index.restore(_parse_rows(some, found.leased))
        newest = parse_row_key(some[-1][0])[0]
        start = some[-1][0] + b"\0"
        yield
    if is_alone:
        found.index.sort_keys()
    else:
        yield from found.index.sort_keys_incrementally()
    # After a compaction, the newest row may be older than the store's revision.
    found.revision = max(newest, found.compact_revision, FIRST_REVISION)
    return found


def _parse_rows(
    rows: list[tuple[bytes, bytes]], leased: dict[bytes, int]
) -> Iterable[tuple[bytes, int, int, int, int]]:
    """Parse rows for `KeyIndex.restore`, and keep the last lease of each key in `leased`."""
    parse = mvccpb.KeyValue.FromString
    for row, keyvalue in rows:
        main, _, sub = parse_row_key(row)
        parsed = parse(keyvalue)
        key = parsed.key
        if is_tombstone(row):
            leased.pop(key, None)
            yield key, main, sub, 0, 0
            continue
        lease = parsed.lease
        if lease:
            leased[key] = lease
        elif leased:
            leased.pop(key, None)
        # `etcdutl snapshot restore --bump-revision` writes a put with an empty KeyValue at the new
        # revision. It is not a deletion, so it needs a version.
        yield key, main, sub, parsed.create_revision, parsed.version or 1
