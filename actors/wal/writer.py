"""Writes the log: appends records, begins new segments, and removes old ones.

Every method that reaches the disk may block; `sync` takes longest.

A segment is preallocated, so that the log can be written even if the disk fills up.  On a disk
without space for that, it grows with its records until older segments have been removed.
Source: etcd server/storage/wal/wal.go (Create, cut, ReleaseLockTo), file_pipeline.go.
"""

import os.path
from collections.abc import Callable, Sequence
from contextlib import suppress

from trioetcd.actors.raft.types import NO_HARD_STATE, Entry, HardState
from trioetcd.actors.wal.disk import Disk, DiskFull, WritableFile, write_file
from trioetcd.actors.wal.log_end import LogEnd
from trioetcd.actors.wal.reader import LogContents
from trioetcd.actors.wal.records import Encoder, Kind, SnapshotRecord
from trioetcd.actors.wal.segments import (
    CHUNK_BYTES,
    SEGMENT_BYTES,
    LogCorrupt,
    Segment,
    SegmentScan,
    segments,
)
from trioetcd.wire.support.invariant import InvariantBroken, invariant

TORN_END = "torn-end"  # the file with what the last startup has cut off
SPARE_BYTES = 32 << 20  # that preallocating a segment must leave free for the database
MIN_SEGMENT_BYTES = 1 << 20  # are preallocated in any case


class NotWritten(DiskFull):
    """The disk was full before any sync, and the call can be repeated."""


class LogWriter:
    """The end of a log. `append` buffers, `write` passes to the kernel, `sync` makes durable.

    Each hard state on disk also says how far its segment had been synced before.  A reader that
    finds an unreadable record before that offset knows that it is damage, and no torn write.

    A log that has lost entries is *abandoned*: its `end` then lies in a segment that does not exist
    yet, so every startup finds the log too short.  `restart` begins a new log there.

    Invariant: `_synced <= _offset`; `_state` and the encoder's checksum include `_pending`.
    """

    def __init__(
        self,
        disk: Disk,
        directory: str,
        segments: list[Segment],
        file: WritableFile,
        metadata: bytes,
        segment_bytes: int,
        *,
        offset: int = 0,
        crc: int = 0,
        state: HardState = NO_HARD_STATE,
    ) -> None:
        """Use `create`, `resume` or `without_log` instead."""
        self._disk = disk
        self.directory = directory
        self._segments = segments
        self._file = file
        self._offset = self._synced = offset  # how far the last segment is written, and durable
        self._encoder = Encoder(crc)
        self._metadata = metadata
        self._has_new_state = False  # a hard state is among the pending records
        self._next_log: LogEnd | None = None  # where the next log begins, if this one is abandoned
        self._state = state  # the last one that was appended
        self._last_index = 0  # of the entries written; a new segment is named after the next index
        self._segment_bytes = segment_bytes
        self._allocated = segment_bytes  # the preallocated part of the last segment
        self._pending: list[bytes] = []
        self.written_bytes = 0
        self.is_cutting = False  # the next segment takes space, but is not in `segments` yet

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
        scratch, first = directory + ".tmp", Segment(0, 0)
        if others := [name for name in disk.list(scratch) if name != first.name]:
            raise OSError(f"{scratch} is needed for a new log, but holds {others[0]}: move it away")
        disk.mkdir(scratch)
        file = disk.create(f"{scratch}/{first.name}", segment_bytes)
        writer = cls(disk, directory, [first], file, metadata, segment_bytes)
        writer._write_segment_header()
        writer._pending.append(writer._encoder.snapshot(SnapshotRecord(0, 0)))
        writer.append(entries, state)
        writer.write()
        writer.sync()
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

        The rest of the last segment is moved to the file TORN_END. It may hold records that were
        never acknowledged and could later be mistaken for new ones.

        Raises:
            LogCorrupt: the last segment differs from what was read.
        """
        rewrite_tail(disk, directory, contents)
        if contents.cut_off:
            kept = f"{directory}/{TORN_END}"
            with suppress(DiskFull):  # the write that was torn may have filled the disk
                write_file(disk, kept, f"{kept}.tmp", [contents.cut_off])
        path = f"{directory}/{contents.segments[-1].name}"
        file = disk.append(path, contents.end)
        file.truncate(contents.end)
        writer = cls(
            disk,
            directory,
            list(contents.segments),
            file,
            contents.metadata,
            segment_bytes,
            offset=contents.end,
            crc=contents.crc,
            state=contents.hard_state,
        )
        writer._last_index = contents.last_index
        writer._allocated = contents.end
        if writer.unallocated_bytes:
            writer._preallocate()
        return writer

    @classmethod
    def without_log(
        cls,
        disk: Disk,
        directory: str,
        metadata: bytes,
        reached: LogEnd,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> LogWriter:
        """The writer of a log that cannot be continued; it changes nothing until `restart`.

        `reached` is how far that log is known to have come.
        """
        last = max([Segment(reached.sequence, 0), *segments(disk.list(directory))])
        writer = cls(disk, directory, [last], _NoFile(), metadata, segment_bytes)
        writer.abandon()
        return writer

    @property
    def metadata(self) -> bytes:
        return self._metadata

    @property
    def end(self) -> LogEnd:
        """How far the log is synced.  After `abandon`, where the next log will begin."""
        return self._next_log or LogEnd(self._segments[-1].sequence, self._synced)

    @property
    def is_abandoned(self) -> bool:
        return self._next_log is not None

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
            # The first two fields of a hard state are the term and the vote.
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
            self._state, self._has_new_state = state, True
            self._pending.append(self._encoder.state(state, self._synced))

    def write(self) -> None:
        """Pass everything appended to the kernel, in one write.

        Each write has a hard state, as a witness that the writes before it were synced.
        """
        if self._allocated < self._segment_bytes and self._can_spare(self.unallocated_bytes):
            self._preallocate()
        if self._pending and not self._has_new_state and self._state.term:
            self._pending.append(self._encoder.state(self._state, self._synced))
        self._has_new_state = False
        data = b"".join(self._pending)
        try:
            self._file.write(data)
        except DiskFull as error:
            raise NotWritten(error.filename) from error
        self._pending.clear()
        self._offset += len(data)
        self.written_bytes += len(data)

    def _can_spare(self, size: int) -> bool:
        try:
            space = self._disk.space(self.directory)
        except OSError:  # the allocation itself will tell
            return True
        return space is None or space.free >= size + SPARE_BYTES

    def _preallocate(self) -> None:
        """Allocate the rest of the segment, if that fits."""
        size = max(self._segment_bytes, self._offset)
        try:
            self._file.truncate(size)
        except DiskFull:  # release the part that did fit
            self._file.truncate(max(self._allocated, self._offset))
        else:
            self._allocated = size

    def sync(self) -> None:
        """Make everything written durable."""
        self._file.datasync()
        self._synced = self._offset

    def is_disk_busy(self) -> bool:
        """Whether the next `sync` may take long; see `DeviceLoad`."""
        return self._file.is_disk_busy()

    @property
    def is_full(self) -> bool:
        """Whether a new segment should begin once this one is synced."""
        return self._offset >= self._segment_bytes

    @property
    def segment_left(self) -> int:
        """The bytes that can be written without any free disk space."""
        return max(self._allocated - self._offset, 0)

    @property
    def unallocated_bytes(self) -> int:
        """The disk space that the last segment will still take."""
        return max(self._segment_bytes - max(self._allocated, self._offset), 0)

    def cut(self) -> None:
        """Begin a new segment; durable when this returns."""
        self.is_cutting = True
        try:
            self._start_next_segment(self._last_index + 1)
        finally:
            self.is_cutting = False

    def replace(
        self,
        metadata: bytes,
        snapshot: SnapshotRecord,
        entries: Sequence[Entry],
        state: HardState,
    ) -> list[str]:
        """Replace all entries of the log by `entries`, which follow `snapshot`.

        They go into a new segment, and from that snapshot on only this one is read. So a crash
        leaves either the old log or the new one. The new one may differ in what is committed, and
        in the member it belongs to; in that case the earlier segments are removed, and their names
        returned. Durable when this returns.
        """
        invariant(state.commit >= self._state.commit, "the commit index never falls", state=state)
        is_same = metadata == self._metadata
        self._metadata = metadata
        self._start_next_segment(snapshot.index, lambda: self.append(entries, state, snapshot))
        return [] if is_same else self.release(self._last_index, keep=1)

    def abandon(self) -> None:
        """Declare the log incomplete.  Once `end` is recorded, every startup finds it too short."""
        # One sequence number is left out, so that no reader takes the two logs for one.
        self._next_log = self._next_log or LogEnd(self._segments[-1].sequence + 2, 0)

    def restart(self, snapshot: SnapshotRecord, entries: Sequence[Entry], state: HardState) -> None:
        """Replace an abandoned log by one that begins with a snapshot, whose file is saved.

        The old segments stay as they are, until they are released like any others.
        """
        assert self._next_log is not None
        self._disk.mkdir(self.directory)
        self._encoder, self._state, self._last_index = Encoder(), HardState(), 0
        sequence = max(self._next_log.sequence, self._segments[-1].sequence + 2)
        first = Segment(sequence, snapshot.index)
        self._start_segment(first, lambda: self.append(entries, state, snapshot))
        self._segments[:] = segments(self._disk.list(self.directory))
        self._next_log = None

    def _start_next_segment(
        self, first_index: int, fill: Callable[[], None] = lambda: None
    ) -> None:
        if not self.is_full:  # else it ends where the last write did
            self._file.truncate(self._offset)
        self._start_segment(Segment(self._segments[-1].sequence + 1, first_index), fill)

    def _start_segment(self, segment: Segment, fill: Callable[[], None]) -> None:
        """Begin a new segment with the records that `fill` appends."""
        invariant(not self._pending, "a segment is cut between writes")
        scratch = f"{self.directory}/{segment.sequence % 2}.tmp"  # etcd's two names for it
        size = self._segment_bytes
        if not self._can_spare(size):
            size = min(size, MIN_SEGMENT_BYTES)
        try:
            full, self._file = self._file, self._disk.create(scratch, size)
        except DiskFull as error:
            with suppress(FileNotFoundError):
                self._disk.unlink(scratch)  # it may have taken all that was left
            raise NotWritten(scratch) from error
        # Closed only after the new one is open, so that `close` always has an open file.
        full.close()
        self._offset = self._synced = 0
        self._allocated = size
        self._write_segment_header()
        fill()
        try:
            self.write()
        except NotWritten as error:  # the old segment is closed, so this call cannot be repeated
            raise DiskFull(scratch) from error
        self._file.datasync()
        self._disk.rename(scratch, f"{self.directory}/{segment.name}")
        self._disk.sync_directory(self.directory)
        self._segments.append(segment)
        self._synced = self._offset
        self._reopen()

    def _reopen(self) -> None:
        """Open the segment under its final name, so that errors name it correctly."""
        scratch, self._file = self._file, self._disk.append(self.path, self._offset)
        scratch.close()

    def _write_segment_header(self) -> None:
        encoder = self._encoder
        self._pending += (encoder.crc_record(), encoder.record(Kind.METADATA, self._metadata))
        if self._state != HardState():
            self._pending.append(encoder.state(self._state, 0))
            self._has_new_state = True

    def release(self, index: int, keep: int) -> list[str]:
        """Remove the `obsolete` segments, and return their names."""
        obsolete = self.obsolete(index, keep)
        self.remove(obsolete)
        return [segment.name for segment in obsolete]

    def obsolete(self, index: int, keep: int) -> list[Segment]:
        """The segments that hold nothing after `index`, except the last `keep`; 0 keeps all."""
        listed, count = self._segments[:], 0
        while keep and len(listed) - count > keep and listed[count + 1].first_index <= index:
            count += 1
        return listed[:count]

    def remove(self, obsolete: Sequence[Segment]) -> None:
        """Remove segments, which takes tens of milliseconds each.

        Unlike the other methods it may run on another thread while the log is written.  A `restart`
        at the same time may list a removed segment again, or drop it from the list first.
        """
        for segment in obsolete:
            with suppress(FileNotFoundError):
                self._disk.unlink(f"{self.directory}/{segment.name}")
            with suppress(ValueError):
                self._segments.remove(segment)  # listed for as long as it takes space
        if obsolete:
            self._disk.sync_directory(self.directory)

    def close(self) -> None:
        self._file.close()


class _NoFile:
    """Stands in for the last segment of a log that cannot be continued."""

    def write(self, data: bytes) -> None:
        invariant(not data, "an abandoned log is restarted before it is written")

    def datasync(self) -> None:
        pass

    def is_disk_busy(self) -> bool:
        return False

    def truncate(self, size: int) -> None:
        raise InvariantBroken("an abandoned log is restarted before it is cut", {})

    def close(self) -> None:
        pass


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
        raise LogCorrupt(
            path,
            scan.offset,
            "restart the member: data that were just read from the WAL are missing on disk",
        )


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
