"""Measures a member's disks, and estimates what its database and its log will still take of them.

The file system's free space alone would mislead.  Some changes are not written yet, free pages and
the preallocated segment can take more, and old segments can be removed.
"""

from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.database_link import FILE_NAME
from trioetcd.actors.backend.lmdb_files import DAMAGED_SUFFIX, INCOMING_NAME, is_kept_name
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.core.log import Log as RaftLog
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.actors.wal.disk import Disk, Space
from trioetcd.actors.wal.segments import SEGMENT_BYTES
from trioetcd.server.storage.disk_policy import TIGHT_BYTES, UNLIMITED, Usage, margin
from trioetcd.server.storage.storage import Storage
from trioetcd.wire.support.log import Log

TOMBSTONE_BYTES = 64  # a typical row that records a deletion
# With the margin, this is what etcd spends on the spare segment that it preallocates.
MAX_TOMBSTONES_BYTES = 48 << 20


class FreePages:
    """Estimates how much of a database's free pages new rows can use.

    A long value needs adjacent pages, so the file may grow although it has free ones.  If that
    takes half of the disk's margin, they stop counting until a compaction frees more.
    """

    def __init__(self) -> None:
        self._in_use = UNLIMITED  # at the last call; a decrease shows a compaction
        self._max_size = UNLIMITED  # a file that grows beyond it has not used its free pages

    def usable(self, size: int, in_use: int, free: int, margin: int) -> int:
        """`size` and `in_use` describe the file, `free` and `margin` its disk."""
        limit = size + max(free, 0) // 2
        is_reset = free >= margin or in_use < self._in_use
        self._in_use, self._max_size = in_use, limit if is_reset else min(limit, self._max_size)
        return max(size - in_use, 0) if size <= self._max_size else 0


class DiskMeter:
    """Provides the figures on which `DiskPolicy` decides."""

    def __init__(
        self,
        disk: Disk,
        storage: Storage,
        store: Store,
        backend: BackendActor,
        snapshotter: Snapshotter,
        raft_log: RaftLog,
        log: Log,
        *,
        keeps_copy: bool,
    ) -> None:
        """With `keeps_copy`, space is kept free for a defragmentation."""
        self._disk = disk
        self._directory = storage.snapshot_directory
        self._wal = storage.log_writer
        self._backend = backend
        self._snapshotter = snapshotter
        self._raft_log = raft_log
        self._log = log
        self._keeps_copy = keeps_copy
        self._has_copy_fitted = False  # a copy of the database has fitted since the startup
        self._store = store
        self._free_pages = FreePages()
        self._spaces: tuple[Space, Space] | None = None  # the last that could be measured
        self._usage: Usage | None = None
        self.error = ""  # why the last measurement has failed

    def usage(self) -> Usage | None:
        """The present figures; None if the disks have no limit, or could never be measured.

        While the wal's executor creates a segment, the last figures count: new ones would show its
        space as taken, and the segment as still needed.
        """
        spaces = self._measure()
        if not self._wal.is_cutting:
            self._usage = None if spaces is None else self._usage_of(spaces)
        return self._usage

    def _usage_of(self, spaces: tuple[Space, Space]) -> Usage:
        """Compute the figures, and tell the snapshotter whether to remove old segments early.

        `log_surplus` is what removing those segments would free.  `copy_slack` is what then stays
        free on the database's disk, next to a copy of the database.
        """
        rows, log, (data, wal) = self._backend.backend, self._raft_log, spaces
        size, in_use = rows.engine.size(), rows.engine.size_in_use()
        # The segments before the last can be removed after a snapshot, unless all are to be kept.
        obsolete = len(self._wal.segments) - 1 if self._snapshotter.retention.max_wals else 0
        unapplied = log.size_bytes(max(log.applied, log.offset), log.last_index)
        unstable = log.size_bytes(max(log.stable, log.offset), log.last_index)
        usage = Usage(
            *spaces,
            copy=0,
            unwritten=rows.pending_bytes + unapplied,
            segment_left=self._wal.segment_left - unstable,
            log_surplus=obsolete * SEGMENT_BYTES - self._wal.unallocated_bytes,
            size=size,
            tombstones=min(len(self._store.index) * TOMBSTONE_BYTES, MAX_TOMBSTONES_BYTES),
        )
        # Old segments make way for a defragmentation, whether or not its space is reserved.
        copy_on_wal_disk = in_use if usage.is_shared else 0
        free_after_copy = wal.free - margin(wal) - copy_on_wal_disk
        self._snapshotter.frees_log = obsolete > 0 and free_after_copy < 2 * SEGMENT_BYTES
        if self._backend.is_stalled:  # no free page has helped, and no snapshot can free the log
            usage = usage._replace(log_surplus=min(usage.log_surplus, 0))
        else:
            usable = self._free_pages.usable(size, in_use, usage.copy_slack, margin(data))
            usage = usage._replace(free_pages=usable)
        return self._with_copy(usage, in_use) if self._keeps_copy else usage

    def _with_copy(self, usage: Usage, size: int) -> Usage:
        """Reserve space for a defragmentation.

        A member that has started without that space has nothing to protect.  A second database may
        take the space, because it will give it back.
        """
        reserved = usage._replace(copy=size)
        self._has_copy_fitted |= reserved.copy_slack >= 0
        is_lent = reserved.room().data < TIGHT_BYTES and self._has_second_database()
        return reserved if self._has_copy_fitted and not is_lent else usage

    def _measure(self) -> tuple[Space, Space] | None:
        """The space for the database and for the log.  After an error the last figures count."""
        try:
            data, wal = self._disk.space(self._directory), self._disk.space(self._wal.directory)
        except OSError as error:
            self._failed(error)
        else:
            if data is not None and wal is not None and data.device == wal.device:
                wal = data  # which includes what XFS has preallocated for the database
            self._spaces = None if data is None or wal is None else (data, wal)
            self.error = ""
        return self._spaces

    def _failed(self, error: OSError) -> None:
        if not self.error:
            self._log.warning("cannot measure the free disk space", error=str(error))
        self.error = str(error)

    def data_space(self) -> Space | None:
        """The space on the database's disk.  Any thread may call it."""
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
        others = INCOMING_NAME, FILE_NAME + DAMAGED_SUFFIX
        return any(name in others or is_kept_name(name) for name in names)
