"""The snapshotter: records from time to time what the database has, so that old log can be deleted.

Inbox     one notice (how far entries are applied).
Waits on  backend, to make what is applied durable; wal, for its snapshot record and to release
          segments; the worker, to write the file.
Restarts  no: after a failed fsync of its file nothing on that disk can be trusted.

The order makes it safe: first the database is durable up to an index, then a file says so, then the
log records that the file is complete, and only then is anything deleted.
Source: etcd server/etcdserver/server.go (triggerSnapshot, snapshot), storage.go (SaveSnap).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import trio

from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.kernel import Inbox, Notice, Worker
from trioetcd.actors.raft.types import ConfState, Snapshot, SnapshotMetadata
from trioetcd.actors.snapshot import files
from trioetcd.actors.wal.actor import WalActor
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segments import Segment
from trioetcd.wire.support.timing import Histogram


@dataclass(frozen=True, slots=True)
class AppliedThrough(Notice):
    """Everything through the entry at `index` is applied, with the configuration there."""

    index: int
    term: int
    conf_state: ConfState


@dataclass(frozen=True)
class Retention:
    """When a snapshot is made and what is kept: etcd's flags and defaults."""

    snapshot_count: int = 10_000  # entries between snapshots, at most
    catchup_entries: int = 5_000  # kept in memory for followers that are a little behind
    max_snapshots: int = 5  # files; 0: all
    max_wals: int = 5  # segments; 0: all


class Snapshotter:
    """Handle of the snapshotter."""

    def __init__(self, last_index: int, retention: Retention, segments: Sequence[Segment]) -> None:
        """`last_index` is that of the snapshot from which the member started.

        `segments` is the WAL's own list, which changes as the WAL grows.
        """
        self._segments = segments
        self.inbox = Inbox("snapshotter", calls=0)
        self.last_index = last_index
        self.retention = retention
        # The next snapshot is made as soon as possible, and drops the log before it.
        self.drops_log = False
        self.saves = Histogram()  # durations of saving a file, fsync included
        self.on_saving: Callable[[int], None] = lambda _: None  # called with the last applied index
        self.on_saved: Callable[[int], None] = lambda _: None  # called with the snapshot's index
        # Called with the last index that raft drops.
        self.on_compacted: Callable[[int], None] = lambda _: None

    def drop_log(self) -> None:
        """Make a snapshot soon, and keep no entry before it: a new member could not apply them."""
        self.drops_log = True

    def snapshot_saved(self, index: int) -> None:
        """A snapshot is on disk, this member's or a leader's; the next one is counted from it."""
        self.last_index = max(self.last_index, index)

    def applied(self, index: int, term: int, conf_state: ConfState) -> None:
        """Report progress after a slice of entries. Wakes the actor only when a snapshot is due."""
        if self.drops_log or self.is_due(index):
            self.inbox.notify(AppliedThrough(index, term, conf_state))

    def is_due(self, applied: int) -> bool:
        """Whether the log after the last snapshot is too long, in entries or in bytes.

        The limit in bytes is one segment: a snapshot makes all segments before its own obsolete.
        """
        last = self.last_index
        return applied - last >= self.retention.snapshot_count or (
            self._segments[-1].first_index > last
            and any(last < segment.first_index <= applied for segment in self._segments)
        )


async def run_snapshotter(
    snapshotter: Snapshotter,
    disk: Disk,
    directory: str,
    wal: WalActor,
    backend: BackendActor,
    worker: Worker,
    compact: Callable[[int], None],
    *,
    task_status: trio.TaskStatus[Snapshotter] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Make snapshots until cancelled.

    `directory` holds the snapshot files; `compact` tells raft to drop entries.
    """
    retention = snapshotter.retention
    with snapshotter.inbox:
        task_status.started(snapshotter)
        while True:
            reached: AppliedThrough = await snapshotter.inbox.receive()
            drops_log, snapshotter.drops_log = snapshotter.drops_log, False
            if not drops_log and not snapshotter.is_due(reached.index):
                continue
            metadata = SnapshotMetadata(reached.index, reached.term, reached.conf_state)
            snapshotter.on_saving(reached.index)
            await backend.flush()
            began = trio.current_time()
            await worker.run(files.save, disk, directory, Snapshot(metadata))
            snapshotter.saves.note(trio.current_time() - began)
            await wal.save_snapshot_record(
                SnapshotRecord(reached.index, reached.term, reached.conf_state)
            )
            snapshotter.snapshot_saved(reached.index)  # a leader's snapshot may have come meanwhile
            snapshotter.on_saved(reached.index)
            kept = 0 if drops_log else retention.catchup_entries
            compacted = max(0, reached.index - kept)
            compact(compacted)
            snapshotter.on_compacted(compacted)
            await wal.release(reached.index, retention.max_wals)
            await worker.run(files.purge, disk, directory, reached.index, retention.max_snapshots)
