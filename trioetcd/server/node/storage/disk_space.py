"""Disk space: how much clients may still write before the member raises NOSPACE.

A member exits when it cannot write its log or its database.  So it refuses writes while its disks
still hold what it takes to delete, compact and defragment:

    a margin          for deletions, and for writes that are under way at other members
    a second copy     of the pages that the database uses, which a defragmentation writes
    the next segment  of the log, once the present one is nearly full

The copy and the segment may share their space: the rest of the present segment lasts for the
deletions and the defragmentation.  When space is short, the log keeps no obsolete segments.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.lmdb_engine import DAMAGED_SUFFIX, INCOMING_NAME, KEPT_SUFFIX
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.actors.wal.disk import Disk, Space
from trioetcd.actors.wal.segments import SEGMENT_BYTES
from trioetcd.server.node.storage.recovery import Storage

MARGIN_PART, MAX_MARGIN_BYTES = 16, 128 << 20  # the margin is this part of a disk, up to the limit
LOG_MARGIN_BYTES = 16 << 20  # of the last segment that fits
UNLIMITED = 1 << 62


class Usage(NamedTuple):
    """The disks of a member, and what it keeps there; in bytes."""

    data: Space
    wal: Space
    copy: int  # that a defragmentation needs
    unwritten: int  # changes that the database will get with its next commits
    segment_left: int
    obsolete: int  # segments that can be removed

    @property
    def copy_slack(self) -> int:
        """What is free on the database's disk next to a copy; negative if none fits."""
        is_shared = self.data.device == self.wal.device
        return self.data.free + self.obsolete * is_shared - self.copy

    def room(self) -> tuple[int, int]:
        """What may still be written by the disk of the database, and by that of the log."""
        data, wal = (one.free - _margin(one) for one in (self.data, self.wal))
        if self.copy:  # each byte is written twice
            data = min(data, (self.copy_slack - _margin(self.data)) // 2)
        in_segment = self.segment_left - LOG_MARGIN_BYTES
        if self.data.device == self.wal.device:  # the database grows with the log
            wal = min(wal, max(in_segment, wal - self.unwritten - SEGMENT_BYTES))
        elif wal + self.obsolete >= 0:
            wal = in_segment + self.wal.free // SEGMENT_BYTES * SEGMENT_BYTES
        return data - self.unwritten, wal

    def disks(self) -> list[tuple[str, Space, int]]:
        """Each file system with its room, named after the first directory that it holds."""
        data, wal = self.room()
        if self.data.device == self.wal.device:
            return [("data", self.data, min(data, wal))]
        return [("data", self.data, data), ("wal", self.wal, wal)]

    @property
    def is_short(self) -> bool:
        """Whether the log's disk soon needs the space of obsolete segments."""
        copy = self.copy if self.data.device == self.wal.device else 0
        return self.wal.free - _margin(self.wal) - copy < 2 * SEGMENT_BYTES


def _margin(space: Space) -> int:
    return min(space.size // MARGIN_PART, MAX_MARGIN_BYTES)


class DiskSpace:
    """Measures a member's disks, and has the snapshotter remove segments when space is short."""

    def __init__(
        self,
        disk: Disk,
        storage: Storage,
        backend: BackendActor,
        snapshotter: Snapshotter,
        proposed_bytes: Callable[[], int],
    ) -> None:
        """`proposed_bytes` returns the size of the writes that wait for their results."""
        self._disk = disk
        self._directory = storage.snapshot_directory
        self._log = storage.log
        self._backend = backend
        self._snapshotter = snapshotter
        self._proposed_bytes = proposed_bytes
        # A member that starts on a disk without space for a copy has nothing to protect.
        self._has_copy_fitted = False

    def usage(self) -> Usage | None:
        """The present figures; None if the disks have no limit, or do not tell it."""
        data, wal = self._disk.space(self._directory), self._disk.space(self._log.directory)
        if data is None or wal is None:
            return None
        rows = self._backend.backend
        obsolete = len(self._log.segments) - 1 if self._snapshotter.retention.max_wals else 0
        usage = Usage(
            data,
            wal,
            rows.engine.size_in_use(),
            rows.pending_bytes,
            self._log.segment_left,
            obsolete * SEGMENT_BYTES,
        )
        self._snapshotter.frees_log = usage.is_short and obsolete > 0
        self._has_copy_fitted |= usage.copy_slack >= 0
        if not self._has_copy_fitted or (usage.room()[0] <= 0 and self._has_copy()):
            return usage._replace(copy=0)
        return usage

    def room(self) -> int:
        """The bytes that clients may still write; NOSPACE is due unless it is positive."""
        usage = self.usage()
        return UNLIMITED if usage is None else min(usage.room()) - self._proposed_bytes()

    def _has_copy(self) -> bool:
        """Whether a second database takes the space of the copy, and can give it back."""
        engine = self._backend.backend.engine
        return (
            self._backend.is_defragmenting
            or engine.has_unused_files()
            or engine.readers() > 1  # a slow snapshot is copied
            or any(
                name == INCOMING_NAME or name.endswith((KEPT_SUFFIX, DAMAGED_SUFFIX))
                for name in self._disk.list(self._directory)
            )
        )
