"""Converts a stopped member's data directory between etcd and trioetcd; the member stays the same.

The new files are written next to the old ones, and replace them last; see `directory_swap.py`.
"""

import os.path
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from trioetcd.actors.backend import database_link
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME
from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.raft.types import HardState
from trioetcd.actors.snapshot import files
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.server.offline.data_dir import (
    check_depth,
    is_go,
    listed,
    locked,
    normalized,
    open_data_dir,
    places,
    spares_in,
)
from trioetcd.server.offline.errors import DataDirError, NoUsableDatabase
from trioetcd.server.offline.migration.conversion import (
    check_log,
    read_member,
    target_version,
    write_for_etcd,
    write_for_trioetcd,
)
from trioetcd.server.offline.migration.directory_swap import Exchange
from trioetcd.server.offline.migration.errors import CannotMove, LogAtMountPoint
from trioetcd.server.storage.leftovers import MOVING
from trioetcd.wire.net.network import reason
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.durable_files import copy_owner


@dataclass(frozen=True)
class Move:
    """Which member to convert, and in which direction."""

    data_dir: str
    wal_dir: str = ""  # if the log is not in the data directory
    back: bool = False  # to etcd
    target_version: str = ""  # of etcd, with `back`; empty keeps the cluster's version
    force: bool = False  # lower the cluster's version although it has other members


@dataclass(frozen=True)
class Moved:
    """A member that has been converted."""

    ids: etcdserverpb.Metadata  # of member and cluster
    hard_state: HardState
    last_index: int
    applied_index: int
    cluster_version: str  # empty before the first decision
    old_directories: list[str]  # where the data of before the conversion are kept


def move(
    task: Move,
    disk: Disk,
    open_engine: Callable[[Path], Engine],
    on_deleted: Callable[[str], None],
) -> Moved | None:
    """Convert the directory, or finish an interrupted run.  None if nothing was left to convert.

    `on_deleted` gets the path of each file that an interrupted run has left.

    Raises:
        CannotMove, DataDirError
    """
    data_dir = normalized(task.data_dir)
    check_depth(disk, data_dir)
    task = replace(task, data_dir=data_dir, wal_dir=_elsewhere(data_dir, task.wal_dir))
    exchange = Exchange.of(data_dir, task.wal_dir)
    try:
        exchange.repair(disk)
        if _holds_target(disk, data_dir, task.back):
            return None
        check_log(disk, places(data_dir, task.wal_dir)[1])
        if task.back:
            return _to_etcd(task, disk, exchange, on_deleted)
        return _to_trioetcd(task, disk, exchange, open_engine, on_deleted)
    except (BoltCorrupt, LogCorrupt, SegmentsBroken) as error:
        raise CannotMove(str(error)) from error
    except OSError as error:
        raise CannotMove(f"{error.filename or data_dir}: {reason(error)}") from error


def _elsewhere(data_dir: str, wal_dir: str) -> str:
    """The directory of the log if it is not the usual one, or else empty."""
    if not wal_dir or os.path.realpath(wal_dir) == os.path.realpath(places(data_dir)[1]):
        return ""
    if os.path.ismount(wal_dir):
        raise LogAtMountPoint(f"{wal_dir} is a mount point, so it cannot be renamed")
    return wal_dir.rstrip("/")


def _holds_target(disk: Disk, data_dir: str, back: bool) -> bool:
    """Whether the directory has the wanted format already, which is etcd's with `back`.

    Raises DataDirError if there is no member's database of either kind.
    """
    snap = places(data_dir)[0]
    if is_go(disk, data_dir):
        return back
    if FILE_NAME not in listed(disk, snap):
        if spares := spares_in(disk, snap):
            raise NoUsableDatabase(f"{snap}/{FILE_NAME} is missing", spares)
        raise DataDirError(f"{data_dir} is not a data directory: {snap}/db is missing")
    return not back


def _to_trioetcd(
    task: Move,
    disk: Disk,
    exchange: Exchange,
    open_engine: Callable[[Path], Engine],
    on_deleted: Callable[[str], None],
) -> Moved:
    snap, wal = places(task.data_dir, task.wal_dir)
    database = f"{snap}/db"  # the file that a running etcd member locks
    with locked(disk, database, database):
        with _making(disk, exchange, on_deleted):
            member = read_member(disk, wal, snap)
            write_for_trioetcd(member, disk, exchange.snap, exchange.wal, open_engine)
            database_link.create_first(Path(exchange.snap))
        old_directories = exchange.swap(disk, ".etcd")
    return Moved(
        etcdserverpb.Metadata.FromString(member.metadata),
        member.hard_state,
        last_index=member.log_start.index + len(member.entries),
        applied_index=member.applied.index,
        cluster_version=member.cluster_version,
        old_directories=old_directories,
    )


def _to_etcd(
    task: Move, disk: Disk, exchange: Exchange, on_deleted: Callable[[str], None]
) -> Moved:
    with open_data_dir(disk, task.data_dir, task.wal_dir) as found:
        with _making(disk, exchange, on_deleted):
            recovered = recover(disk, found.wal, found.snap)
            engine = found.engine
            version = target_version(task.target_version, engine, force=task.force)
            begins = write_for_etcd(recovered, engine, disk, exchange.snap, exchange.wal, version)
            if task.wal_dir:  # it is replaced first, and must fit the old snapshots until then
                files.save(disk, found.snap, begins, access_of=f"{found.snap}/{FILE_NAME}")
        old_directories = exchange.swap(disk, ".trioetcd")
    start = 0 if recovered.snapshot is None else recovered.snapshot.metadata.index
    return Moved(
        etcdserverpb.Metadata.FromString(recovered.metadata),
        recovered.hard_state,
        last_index=start + len(recovered.entries),
        applied_index=begins.metadata.index,
        cluster_version=version,
        old_directories=old_directories,
    )


@contextmanager
def _making(disk: Disk, exchange: Exchange, on_deleted: Callable[[str], None]) -> Iterator[None]:
    """Make empty new directories; remove them if the block fails."""
    for path in exchange.clear(disk):
        on_deleted(path)
    try:
        yield
        for directory in exchange.directories:
            copy_owner(directory, directory + MOVING)  # the user that runs the member
    except BaseException:
        with suppress(OSError):
            exchange.clear(disk)  # it may have filled the disk
        raise
