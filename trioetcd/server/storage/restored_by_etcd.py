"""Converts a data directory that etcd's `snapshot restore` has written, and that has never run.

Managers such as Kubermatic, k0s and etcdadm link that code in, and then start the member.  The log
and the snapshot file already have our format, so only the database is converted, with the result of
`util migrate --in-place`: the member can share its cluster with others that run etcd.

etcd's database is replaced last, in one step.  After a crash before that, the next startup begins
again.
Source: etcd etcdutl/snapshot/v3_snapshot.go (Restore, saveWALAndSnap, updateCIndex).
"""

from contextlib import ExitStack, closing
from pathlib import Path

from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, META, is_quota
from trioetcd.actors.backend.database_link import LINK_NAME
from trioetcd.actors.backend.lmdb_engine import converted_database
from trioetcd.actors.bolt.reader import BoltCorrupt, BoltReader
from trioetcd.actors.bolt.snapshot_contents import rows_of_member, small_bucket
from trioetcd.actors.bolt.snapshot_file import open_database
from trioetcd.actors.cluster.origin import FIRST_TERM
from trioetcd.actors.cluster.v2_store import HasV2Keys, read_v2_store
from trioetcd.actors.raft.types import Snapshot
from trioetcd.actors.snapshot import files
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.snapshot.transfer import store_all
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.server.errors import StartError, as_start_error
from trioetcd.server.storage.data_directory import DataDirectory
from trioetcd.wire.support.log import Log


def convert_if_never_run(directory: DataDirectory, log: Log) -> None:
    """Convert etcd's database if it is fresh from a restore, or else change nothing.  Blocks.

    Raises:
        StartError: the database is damaged or in use, or the disk has failed.
    """
    disk, path = directory.disk, f"{directory.paths.snap}/{LINK_NAME}"
    failure = "cannot convert the directory that etcd has restored: "
    with as_start_error(failure), ExitStack() as stack:
        if _start_of_restore(directory) is None:
            return
        stack.callback(disk.lock(path).release)  # the lock that etcd takes
        start = _start_of_restore(directory)  # another process may have been faster
        if start is None:
            return
        try:
            reader = open_database(stack.enter_context(closing(disk.open(path))))
            if _applied_index(reader) == start.metadata.index:  # the restore's last step sets it
                log.info("converting the database that etcd has restored", path=path)
                _convert(reader, start, Path(directory.paths.snap), log)
        except (BoltCorrupt, HasV2Keys, ValueError) as error:
            raise StartError(
                f"cannot convert the directory that etcd has restored: {path}: {error}; restore "
                "the snapshot again"
            ) from error


def _start_of_restore(directory: DataDirectory) -> Snapshot | None:
    """The snapshot with which a restore's log ends, if etcd's database lies next to such a log."""
    if not directory.has_foreign_database():
        return None
    try:
        log = recover(directory.disk, directory.paths.wal, directory.paths.snap)
    except LogCorrupt, SegmentsBroken:
        return None
    # Only a restore votes in the first term, and only ours writes a snapshot file without data.
    is_restore = log.hard_state.term == FIRST_TERM and log.hard_state.vote and not log.entries
    is_ours = any(not one.data for one in files.newest_first(directory.disk, directory.paths.snap))
    return log.snapshot if is_restore and not is_ours else None


def _applied_index(reader: BoltReader) -> int:
    return int.from_bytes(small_bucket(reader, META).get(CONSISTENT_INDEX, b""), "big")


def _convert(reader: BoltReader, start: Snapshot, snap: Path, log: Log) -> None:
    members = read_v2_store(start.data) if start.data else None
    if any(map(is_quota, small_bucket(reader, META).items())):
        log.warning(
            "etcd's restore does not keep quotas; set them again with `trioetcd ctl quota set`"
        )
    with converted_database(snap) as engine:
        store_all(engine, rows_of_member(reader, start.metadata, members))
