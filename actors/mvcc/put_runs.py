"""Applies a run of puts without options or leases, each as a revision of its own.

The result is that of `Store.apply_plain_put` for one after the other.  Each part of the store is
changed for all of them at once, which saves up to a third of the time.
"""

from __future__ import annotations

from trioetcd.actors.mvcc.change_feed import Event
from trioetcd.actors.mvcc.keyvalue import encode_puts
from trioetcd.actors.mvcc.revision import first_row_keys
from trioetcd.actors.mvcc.store import Answer, Store

SHORTEST_RUN = 6  # fewer puts take less time one by one


def apply_put_run(store: Store, keys: list[bytes], values: list[bytes]) -> list[Answer]:
    """No value may be empty."""
    revisions = range(store.revision + 1, store.revision + 1 + len(keys))
    put = store.index.put
    lives = [put(key, main, 0) for key, main in zip(keys, revisions, strict=True)]
    rows = encode_puts(keys, values, lives, revisions)
    store.backend.put_rows(first_row_keys(revisions), rows)
    if store.feed.is_active:
        for main, key, row in zip(revisions, keys, rows, strict=True):
            store.feed.add(Event(main, 0, key, row, False))
    store.leases.detach_all(keys)
    store.revision += len(keys)
    return [(main, b"") for main in revisions]
