"""Converts a stopped member's data for a new cluster, as a snapshot and its restore would.

Keys, revisions, leases, users and roles stay the same.  That includes the writes that are only in
the log; see `log_tail.py`.  Each direction has a step that reads and a step that writes, so that
the caller can show the log's position in between.  The caller holds the member's lock.

Raises CannotMove, or the errors of the files that are read and written.
"""

import shutil
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import dataclass, replace

from trioetcd.actors.backend.buckets import (
    ALARM,
    ALL,
    CLUSTER,
    CONSISTENT_INDEX,
    META,
    TERM,
    is_quota,
)
from trioetcd.actors.backend.engine import Engine, Row
from trioetcd.actors.backend.lmdb_engine import NewDatabase
from trioetcd.actors.bolt.snapshot_contents import rows_of_member, small_bucket
from trioetcd.actors.cluster.membership import VERSION_KEY
from trioetcd.actors.cluster.v2_store import V2Store
from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.raft.types import SnapshotMetadata
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.actors.wal.disk import Disk
from trioetcd.server.offline.data_dir import DataDir, places
from trioetcd.server.offline.migration.conversion import check_log, find_database, read_database
from trioetcd.server.offline.migration.errors import UncommittedTail
from trioetcd.server.offline.migration.log_tail import (
    LogTail,
    read_since_snapshot,
    replayed,
    tail_after,
)
from trioetcd.server.offline.restore import Check, RestoreTask, check_task, reserved, write_member
from trioetcd.server.offline.scratch import scratch_directory
from trioetcd.server.offline.snapshot_output import write_snapshot
from trioetcd.wire.support.durable_files import copy_owner
from trioetcd.wire.support.log import Log

# -- From a data directory of etcd to one of trioetcd


@dataclass(frozen=True)
class EtcdData:
    data_dir: str
    database: str  # path
    cluster_version: str  # empty before the first decision
    tail: LogTail


def read_etcd_data(disk: Disk, data_dir: str, wal_dir: str) -> EtcdData:
    snap, wal = places(data_dir, wal_dir)
    check_log(disk, wal)
    log = read_since_snapshot(disk, wal)
    database, applied = find_database(disk, snap, log.snapshot.index)
    with read_database(disk, database) as reader:
        version = small_bucket(reader, CLUSTER).get(VERSION_KEY, b"").decode()
        term = int.from_bytes(small_bucket(reader, META).get(TERM, b""), "big")
    if not version or is_below(version, "3.5.0"):
        term = 0  # etcd 3.4 leaves that row as it was in a restored snapshot
    return EtcdData(data_dir, database, version, tail_after(log, applied, term))


def write_data_dir(
    source: EtcdData,
    task: RestoreTask,
    disk: Disk,
    restore_disk: Disk,
    log: Log,
    run_concurrently: Callable[[Check], AbstractContextManager[Check]],
) -> None:
    """Restore the data as `task` says, which needs no snapshot file.

    `restore_disk`, `log` and `run_concurrently` are for the last step, `write_member`.
    """
    task = replace(task, snapshot=source.database, skip_hash_check=True)
    if source.tail.uncommitted and len(check_task(task, disk)) > 1:
        raise UncommittedTail(
            "the log ends with requests that may not be committed, so members that are converted "
            "separately could differ"
        )

    def keep_owner(_wal: str) -> None:
        copy_owner(source.data_dir, task.data_dir)

    with reserved(task, disk, shutil.rmtree), ExitStack() as stack:
        if source.tail.requests:
            task = replace(task, snapshot=f"{stack.enter_context(scratch_directory())}/db")
            _replay_into(task.snapshot, disk, source)
        write_member(
            task, restore_disk, NewDatabase, shutil.rmtree, log, run_concurrently, keep_owner
        )


def _replay_into(file: str, disk: Disk, source: EtcdData) -> None:
    """Write a snapshot file of etcd's database and the rest of its log."""
    with read_database(disk, source.database) as reader:
        rows = rows_of_member(reader, SnapshotMetadata(), V2Store((), (), source.cluster_version))
        with replayed(rows, source.tail) as engine:
            # etcd has not enforced the quotas of a restored backup, so they must refuse no request.
            quotas = list(filter(is_quota, small_bucket(reader, META).items()))
            store_rows(engine, {ALARM: quotas}, append_only=False)
            write_snapshot(disk, engine, file)


# -- From a data directory of trioetcd to a snapshot file, which etcdutl can restore


def read_tail(disk: Disk, source: DataDir) -> LogTail:
    check_log(disk, source.wal)
    applied, term = (
        int.from_bytes(source.engine.get(META, row) or b"", "big")
        for row in (CONSISTENT_INDEX, TERM)
    )
    return tail_after(read_since_snapshot(disk, source.wal), applied, term)


def write_snapshot_with_tail(disk: Disk, engine: Engine, tail: LogTail, file: str) -> None:
    with ExitStack() as stack:
        if tail.requests:
            rows = stack.enter_context(closing(_all_rows(engine)))
            engine = stack.enter_context(replayed(rows, tail))
        write_snapshot(disk, engine, file)


def _all_rows(engine: Engine) -> Generator[tuple[str, list[Row]]]:
    with closing(engine.snapshot()) as snapshot:
        yield from ((bucket, [row]) for bucket in ALL for row in snapshot.rows(bucket))
