"""A hash of the replicated state that is cheap enough to record with every log file.

HashKV reads every row.  This hash covers the latest rows and counters of everything else, so a
replay that goes astray differs within a file or two.  `backup verify` compares all rows wherever
the archive has a snapshot.
"""

from itertools import chain

from trioetcd.actors.apply.applier import Applier
from trioetcd.actors.mvcc.row_reads import scan_events
from trioetcd.actors.mvcc.rows import row_key, tombstone_key
from trioetcd.wire.support.crc import crc32c

HASHED_ROWS = 256
HASHED_BYTES = 256 << 10


def state_hash(applier: Applier) -> int | None:
    """Return None while a long entry is half applied.  Raises DatabaseDamaged."""
    store = applier.store
    if not store.backend.is_whole:
        return None
    # Compaction removes earlier rows at its own pace.
    start = max(store.revision - HASHED_ROWS, store.compact_revision, 0) + 1, 0
    stop = store.revision + 1, 0
    events, _ = scan_events(store.index, store.backend, start, stop, HASHED_ROWS, HASHED_BYTES)
    rows = [
        (tombstone_key(main, sub) if is_deletion else row_key(main, sub), keyvalue)
        for main, sub, _, keyvalue, is_deletion in events
    ]
    counters = b"%d %d %d %d %d" % (
        store.revision,
        store.compact_revision,
        len(store.index),
        len(applier.leases),
        applier.auth.revision,
    )
    parts = (counters, *applier.alarms.get(), *chain(*rows))
    return crc32c(b"".join(parts))
