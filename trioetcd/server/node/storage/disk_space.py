"""Disk space: measures a member's disks, and passes the figures to `DiskPolicy`.

They are measured every second, after each commit, and after each MiB that a follower appends.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.lmdb_engine import DAMAGED_SUFFIX, INCOMING_NAME, KEPT_SUFFIX
from trioetcd.actors.raft.core.log import Log as RaftLog
from trioetcd.actors.raft.types import Entry, data_bytes
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.actors.wal.disk import Disk, Space
from trioetcd.actors.wal.segments import SEGMENT_BYTES
from trioetcd.server.node.storage.disk_policy import (
    TIGHT_BYTES,
    UNLIMITED,
    Decision,
    DiskPolicy,
    Peers,
    Report,
    Usage,
    lack_of_room,
    second_database_room,
)
from trioetcd.server.node.storage.recovery import Storage
from trioetcd.wire.support.log import Log

MEASURED_BYTES = 1 << 20  # that a follower appends between two measurements
FULL_BYTES = 1 << 20  # a write that has failed with less than this to spare has met a full disk


class DiskSpace:
    """The space on one member's disks; the backend's `Room`."""

    def __init__(
        self,
        disk: Disk,
        storage: Storage,
        backend: BackendActor,
        snapshotter: Snapshotter,
        raft_log: RaftLog,
        policy: DiskPolicy,
        log: Log,
        *,
        peers: Callable[[], Peers],
        proposed_bytes: Callable[[], int],
        on_change: Callable[[], None],
    ) -> None:
        """`proposed_bytes` returns the size of the writes that wait for their results.

        `on_change` is called when there is something to do or to report; it must only notify.
        """
        self._disk = disk
        self._directory = storage.snapshot_directory
        self._wal = storage.log
        self._backend = backend
        self._snapshotter = snapshotter
        self._raft_log = raft_log
        self._log = log
        self._peers = peers
        self._proposed_bytes = proposed_bytes
        self._on_change = on_change
        self._spaces: tuple[Space, Space] | None = None  # the last that could be measured
        self._usage: Usage | None = None
        self._unmeasured = 0  # bytes that may be appended before the next measurement
        self.policy = policy
        self.decision = Decision()
        self.error = ""  # why the last measurement has failed

    # -- Decisions

    def check(self) -> Decision:
        """Measure and decide."""
        before, standing = self.decision, self.policy.report.standing
        applied = self._backend.backend.applied_index
        after = self.policy.step(self.usage(), self._peers(), self._wal.written_bytes, applied)
        self.decision, self._unmeasured = after, MEASURED_BYTES
        if _actions(before) != _actions(after) or standing != self.policy.report.standing:
            self._on_change()
        return after

    def heard(self, peer: int, report: Report | None) -> None:
        self.policy.heard(peer, report, self._wal.written_bytes)

    def room(self) -> int:
        """The bytes that this member's clients may still write."""
        return self.check().allowance - self._proposed_bytes()

    def has_room_for(self, entries: Sequence[Entry]) -> bool:
        """Whether a follower may append these entries."""
        self._unmeasured -= data_bytes(entries)
        return not (self.check() if self._unmeasured < 0 else self.decision).is_aside

    # -- A second database

    def admit_snapshot(self, index: int, size: int) -> str:
        """Why the snapshot at `index` does not fit; empty if it does.  `size` 0: unknown."""
        self.policy.snapshot_announced(index, size, self._second_database_room())
        self.check()
        return self.lack_of_room("a snapshot", max(size, MEASURED_BYTES))

    def lack_of_room(self, what: str, size: int) -> str:
        """Why `size` more bytes of a second database do not fit; empty if they do.  Any thread."""
        return lack_of_room(what, self._directory, size, self._second_database_room())

    def fits_next_to_reserve(self, size: int) -> bool:
        """Whether the member would still have room for writes with `size` bytes less."""
        usage = self.usage()
        return usage is None or size < usage.room()[0]

    def _second_database_room(self) -> int:
        data = self._data_space()
        return UNLIMITED if data is None else second_database_room(data)

    def is_full(self, size: int) -> bool:
        """Whether the database's disk cannot take `size` bytes."""
        self.check()  # a commit has failed, so it does not lead to a measurement
        data = self._data_space()
        return data is not None and data.free < size + FULL_BYTES

    # -- Measurements

    def usage(self) -> Usage | None:
        """The present figures; None if the disks have no limit, or could never be measured.

        While the log's worker creates a segment, the last figures count: new ones would show its
        space as taken, and the segment as still needed.
        """
        spaces = self._measure()
        if not self._wal.is_cutting:
            self._usage = None if spaces is None else self._usage_of(spaces)
        return self._usage

    def _usage_of(self, spaces: tuple[Space, Space]) -> Usage:
        rows, log = self._backend.backend, self._raft_log
        size, in_use = rows.engine.size(), rows.engine.size_in_use()
        obsolete = len(self._wal.segments) - 1 if self._snapshotter.retention.max_wals else 0
        stable = max(log.stable, log.offset)
        measured = Usage(
            *spaces,
            copy=in_use,
            unwritten=rows.pending_bytes,
            segment_left=self._wal.segment_left - log.size_bytes(stable, log.last_index),
            obsolete=obsolete * SEGMENT_BYTES,
            size=size,
            free_pages=max(size - in_use, 0),
            unapplied=log.size_bytes(max(log.applied, log.offset), log.last_index),
        )
        usage = self.policy.reserve(measured)
        self._snapshotter.frees_log = usage.needs_obsolete
        if usage.room()[0] < TIGHT_BYTES and self._has_second_database():
            return self.policy.reserve(measured, has_second_database=True)
        return usage

    def _measure(self) -> tuple[Space, Space] | None:
        """The space for the database and for the log.  After an error the last figures count."""
        try:
            data, wal = self._disk.space(self._directory), self._disk.space(self._wal.directory)
        except OSError as error:
            self._failed(error)
        else:
            self._spaces = None if data is None or wal is None else (data, wal)
            self.error = ""
        return self._spaces

    def _failed(self, error: OSError) -> None:
        if not self.error:
            self._log.warning("cannot measure the free disk space", error=str(error))
        self.error = str(error)

    def _data_space(self) -> Space | None:
        try:
            return self._disk.space(self._directory)
        except OSError:  # `_measure` reports it
            return self._spaces[0] if self._spaces else None

    def _has_second_database(self) -> bool:
        engine = self._backend.backend.engine
        # A second reader is a slow snapshot, which is copied.
        if self._backend.is_defragmenting or engine.has_unused_files() or engine.readers() > 1:
            return True
        try:
            names = self._disk.list(self._directory)
        except OSError as error:
            self._failed(error)
            return False
        return any(
            one == INCOMING_NAME or one.endswith((KEPT_SUFFIX, DAMAGED_SUFFIX)) for one in names
        )


def _actions(decision: Decision) -> tuple[object, ...]:
    """A decision without its figures, which change with every write."""
    return decision.is_aside, decision.allowance > 0, decision.alarm, decision.asks_peers
