"""Reads the versions of one key from a backup archive, with their times and authors.

The archive is replayed from its first snapshot, because only the applier can tell which entries
changed a key: a transaction's comparison may fail, and a request may be refused.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from trioetcd.actors.apply.authors import Author
from trioetcd.actors.backup.archive import open_archive
from trioetcd.actors.backup.destination import BackupError
from trioetcd.actors.backup.time_search import TimeSearch
from trioetcd.actors.mvcc.ranges import NO_LIMIT
from trioetcd.actors.mvcc.row_reads import read_row
from trioetcd.actors.mvcc.rows import parse_row
from trioetcd.cli.util.archive_histories import (
    RunningCluster,
    choose_history,
    histories_of,
    named_history,
    shown_end,
    shown_position,
    summary,
)
from trioetcd.cli.util.archive_points import explained
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.server.offline.archive_replay import Replay, open_replay
from trioetcd.wire.pb import mvccpb


class ArchivedVersion(NamedTuple):
    kv: mvccpb.KeyValue  # of a deletion, only the key and the revision
    is_delete: bool
    author: Author | None  # None if the version is from a snapshot
    time: float | None = None


def archived_versions(
    url: str,
    key_file: str,
    history: str | RunningCluster,
    key: bytes,
    note: Callable[[str], None],
) -> list[ArchivedVersion]:
    """The versions in a named history, or in a cluster's latest one, the oldest first.

    Blocks.  `note` gets lines about the revisions that were read.  Raises CommandFailed.
    """
    with unwinding_on_signals(), explained():
        archive = open_archive(url, key_file, note)
        chains = archive.chains(skip_newer=isinstance(history, str))
        if isinstance(history, str):
            chain = named_history(chains, history)
        else:
            chain = choose_history(histories_of(history, chains), None)
        if len(chains) > 1:
            note(f"using history {summary(chain)}, one of {len(chains)}; see --history")
        if not chain.snapshots:
            raise BackupError(f"history {chain.history.id} has no snapshot yet")
        found: dict[int, ArchivedVersion] = {}
        with open_replay(archive, chain, lambda what, done, total: None) as replay:
            for stretch in chain.stretches:
                if stretch.snapshots:
                    first = shown_position(chain, stretch.snapshots[0].end)
                    note(f"reading the archive from {first} to {shown_end(chain, stretch.end)}")
                    replay.follow(stretch, partial(_collect, replay, key, found))
        times = TimeSearch(archive, chain).times_of(list(found), time.time())
        return [one._replace(time=when) for one, when in zip(found.values(), times, strict=True)]


def _collect(replay: Replay, key: bytes, found: dict[int, ArchivedVersion]) -> None:
    """Add the key's versions that follow those found so far."""
    state = replay.offline.state
    store, first = state.store, next(reversed(found), 0) + 1
    for main, seal, is_delete in store.index.changes(key, first, store.revision, NO_LIMIT):
        if is_delete:
            kv = mvccpb.KeyValue(key=key, mod_revision=main)
        else:
            kv = parse_row(read_row(store.backend, (main, seal)))
        found[main] = ArchivedVersion(kv, is_delete, state.applier.authors.of(main))
