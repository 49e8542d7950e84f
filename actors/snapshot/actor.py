"""The snapshotter: records from time to time what the database has, so that old log can be deleted.

Inbox     one notice (how far entries are applied).
Waits on  backend, to make what is applied durable; wal, for its snapshot record; the executor, to
          write the file; the removal of the log's obsolete segments.
Restarts  no: after a failed fsync of its file nothing on that disk can be trusted.

The order makes it safe: first the database is durable up to an index, then a file says so, then the
log records that the file is complete, and only then is anything deleted.
Source: etcd server/etcdserver/server.go (triggerSnapshot, snapshot), storage.go (SaveSnap).
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.kernel import Continuation, Executor, Inbox, Notice
from trioetcd.actors.raft.types import ConfState, Snapshot, SnapshotMetadata
from trioetcd.actors.snapshot import files
from trioetcd.actors.wal.actor import WalActor
from trioetcd.actors.wal.disk import Disk, DiskFull
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segments import Segment
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.timing import Histogram

FULL_DISK_PAUSE = 1.0  # seconds before the next attempt to save a file


@dataclass(frozen=True, slots=True)
class AppliedThrough(Notice):
    """Everything through the entry at `index` is applied, with the configuration there."""

    index: int
    term: int
    conf_state: ConfState


@dataclass(frozen=True)
class Retention:
    """How much of its Raft log a member keeps, for `NodeSettings.retention`.

    The defaults are etcd's.  To limit the history of keys, use `CompactionSettings` instead.
    """

    snapshot_count: int = 10_000  # The largest number of log entries between two snapshots.
    catchup_entries: int = 5_000  # The entries to keep in memory for followers that lag.
    max_snapshots: int = 5  # The snapshot files to keep. 0 keeps all of them.
    max_wals: int = 5  # The log segments to keep. 0 keeps all of them.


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
        # The next snapshot is made as soon as possible, and raft keeps no entry before it.
        self.is_forced = False
        # Disk space is short, so a snapshot is due as soon as it lets a segment be removed, and
        # `max_wals` is ignored.
        self.frees_log = False
        self.saves = Histogram()  # durations of saving a file, fsync included

    def drop_log(self) -> None:
        """Make a snapshot soon, and keep no entry before it: a new member could not apply them."""
        self.is_forced = True

    def snapshot_saved(self, index: int) -> None:
        """A snapshot is on disk, this member's or a leader's; the next one is counted from it."""
        self.last_index = max(self.last_index, index)

    @property
    def can_free_log(self) -> bool:
        """Whether disk space is short, and the last snapshot has made a segment obsolete."""
        return self.frees_log and self._is_past_oldest_segment(self.last_index)

    def _is_past_oldest_segment(self, index: int) -> bool:
        """Whether a snapshot at `index` makes the oldest segment obsolete."""
        second = self._segments[1:2]  # if any; in one access, because a thread removes segments
        return any(one.first_index <= index for one in second)

    def applied(self, index: int, term: int, conf_state: ConfState) -> None:
        """Report progress after a slice of entries. Wakes the actor only when a snapshot is due."""
        if self.is_forced or self.is_due(index):
            self.inbox.notify(AppliedThrough(index, term, conf_state))

    def is_due(self, applied: int) -> bool:
        """Whether the log after the last snapshot is too long, in entries or in bytes.

        The limit in bytes is one segment: a snapshot makes all segments before its own obsolete.
        """
        last = self.last_index
        if self.frees_log and self._is_past_oldest_segment(applied):
            return applied > last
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
    executor: Executor,
    compact: Callable[[int], None],
    remove_segments: Callable[[list[Segment]], Awaitable[None]],
    log: Log,
    *,
    task_status: trio.TaskStatus[Snapshotter] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Make snapshots until cancelled.

    `directory` holds the snapshot files; `compact` tells raft to drop entries.
    `remove_segments` must not use the wal's executor, or writes would wait for it.
    """
    with snapshotter.inbox:
        task_status.started(snapshotter)
        await snapshotter.inbox.serve(
            _Saver(
                snapshotter, disk, directory, wal, backend, executor, compact, remove_segments, log
            )
        )


@dataclass(frozen=True)
class _Saver:
    """The running actor."""

    handle: Snapshotter
    disk: Disk
    directory: str
    wal: WalActor
    backend: BackendActor
    executor: Executor
    compact: Callable[[int], None]
    remove_segments: Callable[[list[Segment]], Awaitable[None]]
    log: Log
    deadline: float = math.inf  # for `Inbox.serve`: no step is due without a message

    def step(self, messages: list[AppliedThrough]) -> Continuation | None:
        """Start a snapshot, unless the previous one or a leader's has made it unnecessary."""
        handle = self.handle
        if not messages or not (handle.is_forced or handle.is_due(messages[-1].index)):
            return None
        kept = 0 if handle.is_forced else handle.retention.catchup_entries
        handle.is_forced = False
        return partial(self._save, messages[-1], kept)

    async def _save(self, applied: AppliedThrough, kept_entries: int) -> None:
        handle, retention, index = self.handle, self.handle.retention, applied.index
        self.log.info(
            "triggering snapshot",
            local_member_applied_index=index,
            local_member_snapshot_index=handle.last_index,
            local_member_snapshot_count=retention.snapshot_count,
            snapshot_forced=False,
        )
        if await self.backend.flush() < index:
            # The database is damaged, or was replaced by an earlier one for that reason.  No call
            # of `drop_log` is lost: the repair drops the entries up to its snapshot, and applies
            # the later ones again, which repeats the call.
            return
        metadata = SnapshotMetadata(index, applied.term, applied.conf_state)
        began = trio.current_time()
        try:
            await self.executor.run(files.save, self.disk, self.directory, Snapshot(metadata))
        except DiskFull as error:  # nothing depends on the file yet
            self.log.warning("failed to save snapshot; retrying", error=str(error))
            handle.is_forced |= not kept_entries
            await trio.sleep(FULL_DISK_PAUSE)
            return
        handle.saves.note(trio.current_time() - began)
        segments = 1 if handle.frees_log else retention.max_wals
        obsolete = await self.wal.record_snapshot(SnapshotRecord(*metadata), segments)
        if obsolete:
            await self.remove_segments(obsolete)
            self._log_purged([segment.name for segment in obsolete])
        handle.snapshot_saved(index)
        self.log.info("saved snapshot to disk", snapshot_index=index)
        compacted = max(0, index - kept_entries)
        self.compact(compacted)
        self.log.info("compacted Raft logs", compact_index=compacted)
        purge = partial(files.purge, self.disk, self.directory, index, retention.max_snapshots)
        self._log_purged(await self.executor.run(purge))

    def _log_purged(self, names: list[str]) -> None:
        for name in names:
            self.log.info("purged", file=name)
