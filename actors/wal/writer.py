"""Writes the log: appends records, begins new segments, and removes old ones.

Every method that reaches the disk may block; `sync` takes longest.
Source: etcd server/storage/wal/wal.go (Create, cut, ReleaseLockTo), file_pipeline.go.
"""

from __future__ import annotations

import os.path
from collections.abc import Callable, Sequence

from trioetcd.actors.raft.types import Entry, HardState
from trioetcd.actors.wal.disk import Disk, WritableFile
from trioetcd.actors.wal.reader import LogContents
from trioetcd.actors.wal.records import Encoder, Kind, SnapshotRecord
from trioetcd.actors.wal.segments import (
    CHUNK_BYTES,
    SEGMENT_BYTES,
    LogCorrupt,
    Segment,
    SegmentScan,
)
from trioetcd.wire.support.invariant import invariant


class LogWriter:
    """The end of a log. `append` buffers, `write` passes to the kernel, `sync` makes durable."""

    def __init__(
        self,
        disk: Disk,
        directory: str,
        segments: list[Segment],
        file: WritableFile,
        offset: int,
        crc: int,
        metadata: bytes,
        state: HardState,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> None:
        """Use `create` or `resume` instead."""
        self._disk = disk
        self.directory = directory
        self._segments = segments
        self._file = file
        self._offset = offset
        self._encoder = Encoder(crc)
        self._metadata = metadata
        self._state = state
        self._last_index = 0  # of the entries written; a new segment is named after the next index
        self._segment_bytes = segment_bytes
        self._pending: list[bytes] = []
        self.written_bytes = 0

    @classmethod
    def create(
        cls,
        disk: Disk,
        directory: str,
        metadata: bytes,
        segment_bytes: int = SEGMENT_BYTES,
        *,
        entries: Sequence[Entry] = (),
        state: HardState | None = None,
    ) -> LogWriter:
        """Create the log of the member in `metadata`, beginning with `entries`.

        It is made in another directory, which is then renamed, so that a crash leaves all of it or
        nothing.
        """
        scratch = directory + ".tmp"
        for name in disk.list(scratch):
            disk.unlink(f"{scratch}/{name}")
        disk.mkdir(scratch)
        first = Segment(0, 0)
        file = disk.create(f"{scratch}/{first.name}", segment_bytes)
        writer = cls(disk, directory, [first], file, 0, 0, metadata, HardState(), segment_bytes)
        writer._write_segment_header()
        writer._pending.append(writer._encoder.snapshot(SnapshotRecord(0, 0)))
        writer.append(entries, state)
        writer.write()
        file.datasync()
        disk.sync_directory(scratch)
        disk.rename(scratch, directory)
        disk.sync_directory(os.path.dirname(directory) or ".")
        writer._reopen()
        return writer

    @classmethod
    def resume(
        cls,
        disk: Disk,
        directory: str,
        contents: LogContents,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> LogWriter:
        """Continue a log after what was read, which is durable when this returns.

        The rest of the last segment is wiped. It may hold records that were never acknowledged and
        could later be mistaken for new ones.

        Raises:
            LogCorrupt: the last segment differs from what was read.
        """
        for name in disk.list(directory):
            if name.endswith(".tmp"):
                disk.unlink(f"{directory}/{name}")  # a segment that was not finished
        rewrite_tail(disk, directory, contents)
        path = f"{directory}/{contents.segments[-1].name}"
        file = disk.append(path, contents.end)
        file.truncate(contents.end)
        if contents.end < segment_bytes:
            file.truncate(segment_bytes)
        writer = cls(
            disk,
            directory,
            list(contents.segments),
            file,
            contents.end,
            contents.crc,
            contents.metadata,
            contents.hard_state,
            segment_bytes,
        )
        writer._last_index = contents.snapshot.index + len(contents.entries)
        return writer

    @property
    def segments(self) -> Sequence[Segment]:
        return self._segments

    @property
    def path(self) -> str:
        """Path of the segment that is written to."""
        return f"{self.directory}/{self._segments[-1].name}"

    def append(
        self,
        entries: Sequence[Entry],
        state: HardState | None = None,
        snapshot: SnapshotRecord | None = None,
    ) -> None:
        """Add records to the next `write`: the snapshot's first, the hard state's last.

        A crash may keep any of them without those that follow. So that none is kept without what it
        depends on, a new term, and the commit index of a leader's snapshot, are written before the
        entries, too.
        """
        if snapshot is not None:
            self._pending.append(self._encoder.snapshot(snapshot))
            self._last_index = max(self._last_index, snapshot.index)
        if entries:
            if state is not None and (snapshot is not None or state[:2] != self._state[:2]):
                committed = min(snapshot.index, state.commit) if snapshot is not None else 0
                self._append_state(state._replace(commit=max(committed, self._state.commit)))
            self._encoder.entries(entries, self._pending)
            self._last_index = entries[-1].index
        if state is not None:
            self._append_state(state)

    def committed(self, index: int) -> HardState:
        """The hard state with everything through `index` committed."""
        return self._state._replace(commit=max(index, self._state.commit))

    def _append_state(self, state: HardState) -> None:
        if state != self._state:
            self._state = state
            self._pending.append(self._encoder.state(state))

    def write(self) -> None:
        """Pass everything appended to the kernel, in one write."""
        data = b"".join(self._pending)
        self._pending.clear()
        self._file.write(data)
        self._offset += len(data)
        self.written_bytes += len(data)

    def sync(self) -> None:
        """Make everything written durable."""
        self._file.datasync()

    def is_disk_busy(self) -> bool:
        """Whether the next `sync` may take long; see `DeviceLoad`."""
        return self._file.is_disk_busy()

    @property
    def is_full(self) -> bool:
        """Whether a new segment should begin once this one is synced."""
        return self._offset >= self._segment_bytes

    @property
    def segment_left(self) -> int:
        """The bytes that can be written before a new segment is needed."""
        return max(self._segment_bytes - self._offset, 0)

    def cut(self) -> None:
        """Begin a new segment; durable when this returns."""
        self._start_next_segment(self._last_index + 1)

    def replace(
        self,
        metadata: bytes,
        snapshot: SnapshotRecord,
        entries: Sequence[Entry],
        state: HardState,
    ) -> None:
        """Replace all entries of the log by `entries`, which follow `snapshot`.

        They go into a new segment, and from that snapshot on only this one is read. So a crash
        leaves either the old log or the new one. The new one may differ in what is committed, and
        in the member it belongs to; in that case the earlier segments are removed. Durable when
        this returns.
        """
        invariant(state.commit >= self._state.commit, "the commit index never falls", state=state)
        is_same = metadata == self._metadata
        self._metadata = metadata
        self._start_next_segment(snapshot.index, lambda: self.append(entries, state, snapshot))
        if not is_same:
            self.release(self._last_index, keep=1)

    def _start_next_segment(
        self, first_index: int, fill: Callable[[], None] = lambda: None
    ) -> None:
        """Begin a new segment with the records that `fill` appends."""
        invariant(not self._pending, "a segment is cut between writes")
        if not self.is_full:  # else it ends where the last write did
            self._file.truncate(self._offset)
        segment = Segment(self._segments[-1].sequence + 1, first_index)
        scratch = f"{self.directory}/{segment.sequence % 2}.tmp"
        full, self._file = self._file, self._disk.create(scratch, self._segment_bytes)
        # Closed only after the new one is open, so that `close` always has an open file.
        full.close()
        self._offset = 0
        self._write_segment_header()
        fill()
        self.write()
        self._file.datasync()
        self._disk.rename(scratch, f"{self.directory}/{segment.name}")
        self._disk.sync_directory(self.directory)
        self._segments.append(segment)
        self._reopen()

    def _reopen(self) -> None:
        """Open the segment under its final name, so that errors name it correctly."""
        scratch, self._file = self._file, self._disk.append(self.path, self._offset)
        scratch.close()

    def _write_segment_header(self) -> None:
        encoder = self._encoder
        self._pending += (encoder.crc_record(), encoder.record(Kind.METADATA, self._metadata))
        if self._state != HardState():
            self._pending.append(encoder.state(self._state))

    def release(self, index: int, keep: int) -> list[str]:
        """Remove segments that hold nothing after `index`, while more than `keep` are left.

        `keep` 0 removes none. Returns the removed names.
        """
        removed: list[str] = []
        while keep and len(self._segments) > keep and self._segments[1].first_index <= index:
            segment = self._segments.pop(0)
            self._disk.unlink(f"{self.directory}/{segment.name}")
            removed.append(segment.name)
        if removed:
            self._disk.sync_directory(self.directory)
        return removed

    def close(self) -> None:
        self._file.close()


def rewrite_tail(disk: Disk, directory: str, contents: LogContents) -> None:
    """Write the last segment's records again in place, and sync them and the file names. Blocks.

    After a failed fsync Linux marks the pages as written. They stay readable until they are
    evicted, no later fsync writes them, and after a power failure they are gone. Only writing the
    same bytes again makes them dirty. It is not known how much has reached the disk, so all records
    of the last segment are rewritten at startup. The bytes are the same, so a crash does no harm.

    Earlier segments are durable: a new segment begins only after the old one was synced, by a
    process that had rewritten it at its own startup. File names only need a sync of their
    directory, since file systems journal them and stop when the journal fails.
    Source: Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020.

    Raises:
        LogCorrupt: the segment differs from what was read, so pages have been lost since. The next
            startup reads what the disk has.
    """
    path = f"{directory}/{contents.segments[-1].name}"
    _write_back(disk, path, contents.end)
    disk.sync_directory(directory)
    disk.sync_directory(os.path.dirname(directory) or ".")
    scan = SegmentScan(disk, path, None, is_last=True)
    try:
        for _ in scan.records():
            pass
    finally:
        scan.close()
    if (scan.offset, scan.crc) != (contents.end, contents.crc):
        raise LogCorrupt(path, scan.offset, "the disk has lost what was read from it; start again")


def _write_back(disk: Disk, path: str, end: int) -> None:
    source = disk.open(path)
    try:
        file = disk.append(path, 0)
        try:
            for offset in range(0, end, CHUNK_BYTES):
                file.write(source.read(offset, min(CHUNK_BYTES, end - offset)))
            file.datasync()
        finally:
            file.close()
    finally:
        source.close()
