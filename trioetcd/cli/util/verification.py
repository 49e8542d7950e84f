"""Verifies that a member's database agrees with its log, without any other member.

Pure but for the disk that callers pass, which is only read.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from trioetcd.actors.backend.buckets import ALL, CONSISTENT_INDEX, META
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.raft.types import ConfState, EntryType, Snapshot, conf_change_of
from trioetcd.actors.snapshot import files
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.reader import LogContents, SnapshotUnknown, read_log
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segment_scan import LogCorrupt
from trioetcd.actors.wal.segments import SegmentsBroken
from trioetcd.cli.util.replay import Replay
from trioetcd.cli.util.row_checks import Verdict, check_rows
from trioetcd.server.node.restore import FIRST_TERM
from trioetcd.wire.pb import etcdserverpb


def verify(
    disk: Disk,
    wal: str,
    snap: str,
    engine: Engine,
    *,
    since_snapshot: bool = False,
    election_timeout: float = 1.0,
    heartbeat_interval: float = 0.1,
) -> Verdict:
    """Replay the log and compare; `since_snapshot`: from the newest snapshot, even if all is there.

    The times are the member's, in seconds: the shortest TTL of leases follows from them.
    """
    verdict = Verdict()
    snapshots = list(_snapshots(disk, snap, verdict))
    log = _read(disk, wal, snapshots, verdict, since_snapshot and bool(snapshots))
    check_rows(engine, verdict)
    if log is None:
        return verdict
    start, last = log.snapshot.index, log.snapshot.index + len(log.entries)
    applied = int.from_bytes(engine.get(META, CONSISTENT_INDEX) or b"", "big")
    shown = f"entries {start + 1} to {last}" if last > start else f"no entry after {start}"
    # The log records its commit index only at times; applied entries are committed, too.
    committed = max(log.hard_state.commit, start, min(applied, last))
    qualified = "up to" if committed == last else "at least up to"
    verdict.notes.append(
        f"log: {shown}, committed {qualified} {committed}; database: up to {applied}"
    )
    if not start <= applied <= last:
        verdict.fault(f"the database is at entry {applied}, the log has {start + 1} to {last}")
        return verdict
    if not applied and not any(engine.scan(name, b"", None, 1) for name in ALL if name != META):
        return verdict  # the member was killed before its first commit: the log has everything
    entries = log.entries[: applied - start]
    metadata = etcdserverpb.Metadata.FromString(log.metadata)
    replay = Replay(engine, metadata.ClusterID, election_timeout, heartbeat_interval)
    if start == 0:
        replay.compare_all(entries, verdict)
    else:
        assert log.snapshot.conf_state is not None
        replay.compare_since(entries, log.snapshot.conf_state, verdict)
    return verdict


# The log and its snapshots


def _snapshots(disk: Disk, snap: str, verdict: Verdict) -> Iterator[Snapshot]:
    """The snapshots, newest first; a file that cannot be read is a fault."""
    for name in sorted(disk.list(snap), reverse=True):
        if name.endswith(".snap"):
            try:
                yield files.read(disk, f"{snap}/{name}")
            except files.SnapshotBroken as error:
                verdict.fault(str(error))


def _read(
    disk: Disk, wal: str, snapshots: Iterable[Snapshot], verdict: Verdict, since_snapshot: bool
) -> LogContents | None:
    """Read the log from its first entry, or else from the newest valid snapshot."""
    try:
        if since_snapshot:
            raise SegmentsBroken("as asked for")
        return _since_restoration(disk, wal, read_log(disk, wal, SnapshotRecord(0, 0)))
    except LogCorrupt as error:
        verdict.fault(str(error))
        return None
    except SegmentsBroken as beginning:
        for snapshot in snapshots:
            try:
                return read_log(disk, wal, SnapshotRecord(*snapshot.metadata))
            except SnapshotUnknown:
                continue
            except (LogCorrupt, SegmentsBroken) as error:
                verdict.fault(str(error))
                return None
        verdict.fault(f"no snapshot leads into the log: {beginning}")
        return None


def _since_restoration(disk: Disk, wal: str, whole: LogContents) -> LogContents:
    """The entries after the restoration, if the member was restored from a snapshot file.

    Such a log begins with entries that add the members, and a snapshot of them; all other rows of
    the database are older than the first entry.
    """
    members = []
    for entry in whole.entries:
        if entry.type != EntryType.CONF_CHANGE or entry.term != FIRST_TERM:
            break
        members += [change.node_id for change in conf_change_of(entry).as_v2().changes]
    if not members:
        return whole
    beginning = SnapshotRecord(len(members), FIRST_TERM, ConfState(tuple(members)))
    try:
        return read_log(disk, wal, beginning)
    except SnapshotUnknown:
        return whole
