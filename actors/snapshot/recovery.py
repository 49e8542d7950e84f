"""Recovers a member's state at startup: the newest valid snapshot, and the log after it.

Source: etcd server/etcdserver/bootstrap.go (bootstrapSnapshot, bootstrapWALFromSnapshot).
"""

from dataclasses import dataclass

from trioetcd.actors.raft.types import Entry, HardState, Snapshot, SnapshotMetadata
from trioetcd.actors.snapshot import files
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.reader import LogContents, SnapshotUnknown, read_log, snapshot_records
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken


@dataclass(frozen=True)
class Recovered:
    """What the log and the snapshot files hold."""

    metadata: bytes  # an etcdserverpb.Metadata: the ids of member and cluster
    hard_state: HardState
    snapshot: Snapshot | None  # the newest valid one, or None
    # All entries after the snapshot; those beyond the commit index may yet be replaced.
    entries: list[Entry]
    log: LogContents  # for `LogWriter.resume`

    @property
    def position(self) -> SnapshotMetadata:
        """The position before `entries`."""
        return SnapshotMetadata() if self.snapshot is None else self.snapshot.metadata


def recover(disk: Disk, wal: str, snap: str, *, applied: int = 0) -> Recovered:
    """Read the log in the directory `wal` and the snapshot files in `snap`.

    Nothing there changes; see `tidy_snapshots`.  For `applied`, see `read_log`.

    Only the segments from the newest snapshot on are read, and nearly always once. A snapshot file
    is skipped if the member crashed before it wrote the snapshot's record to the log, or before a
    leader's snapshot was committed.  A file that is damaged or missing is not needed: the
    log's record says the same.

    Raises:
        LogCorrupt: the log is damaged; names the file and offset.
        SegmentsBroken: a part of the log is missing, or all of it.
    """
    try:
        recovered = recover_from_files(disk, wal, snap, applied)
    except LogCorrupt, SegmentsBroken:
        recorded = _from_records(disk, wal, snapshot_records(disk, wal), applied)
        if recorded is None:
            raise
        return recorded
    return _from_records(disk, wal, recovered.log.later_snapshots[::-1], applied) or recovered


def tidy_snapshots(disk: Disk, snap: str, recovered: Recovered) -> None:
    """Quarantine damaged snapshot files, and write the one that the log needs if it is gone."""
    intact = files.tidy(disk, snap)
    if recovered.snapshot is not None and recovered.position not in intact:
        files.save(disk, snap, recovered.snapshot)


def _from_records(
    disk: Disk, wal: str, records: list[SnapshotRecord], applied: int
) -> Recovered | None:
    """Read the log from the first of these snapshots that is committed."""
    for record in records:
        if record.conf_state is None:
            continue  # the log's beginning, or a snapshot of etcd 3.4
        log = read_log(disk, wal, record, applied)
        if record.index <= log.hard_state.commit:
            snapshot = Snapshot(SnapshotMetadata(record.index, record.term, record.conf_state))
            return Recovered(log.metadata, log.hard_state, snapshot, log.entries, log)
    return None


def recover_from_files(disk: Disk, wal: str, snap: str, applied: int = 0) -> Recovered:
    """Like `recover`, but from the newest snapshot that has an intact file, as etcd 3.5 does."""
    for snapshot in files.newest_first(disk, snap):
        try:
            log = read_log(disk, wal, SnapshotRecord(*snapshot.metadata), applied)
        except SnapshotUnknown:
            continue
        if snapshot.metadata.index <= log.hard_state.commit:
            return Recovered(log.metadata, log.hard_state, snapshot, log.entries, log)
    log = read_log(disk, wal, SnapshotRecord(0, 0), applied)
    return Recovered(log.metadata, log.hard_state, None, log.entries, log)


def reach_back(disk: Disk, wal: str, snap: str, recovered: Recovered) -> Recovered:
    """Read the log again from the snapshot before, if the disk still has it without a gap.

    For a member that continues from another member's database: that member may be a little behind
    the newest snapshot.
    """
    if recovered.snapshot is None:
        return recovered
    newest = recovered.position.index
    snapshots = files.newest_first(disk, snap)
    earlier = next((one for one in snapshots if one.metadata.index < newest), None)
    start = SnapshotRecord(0, 0) if earlier is None else SnapshotRecord(*earlier.metadata)
    try:
        log = read_log(disk, wal, start)
    except LogCorrupt, SegmentsBroken:  # released, or a leader's snapshot came in between
        return recovered
    return Recovered(log.metadata, log.hard_state, earlier, log.entries, log)
