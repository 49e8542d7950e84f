"""`migrate --in-place`: converts a stopped member's data directory between etcd and trioetcd.

The new files are written next to the old ones, and replace them last; see `directory_swap.py`.
"""

import os.path
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from trioetcd.actors.backend import database_link
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME
from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.cluster.member import format_id
from trioetcd.actors.cluster.versions import cluster_version_of, is_below
from trioetcd.actors.raft.types import HardState
from trioetcd.actors.snapshot import files
from trioetcd.actors.snapshot.recovery import recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken, segments
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.conversion import (
    CannotMove,
    read_member,
    target_version,
    write_for_etcd,
    write_for_trioetcd,
)
from trioetcd.cli.util.data_dir import (
    check_depth,
    is_go,
    listed,
    locked,
    opened,
    places,
    spare_hint,
)
from trioetcd.cli.util.directory_swap import Exchange
from trioetcd.server.storage.leftovers import MOVING
from trioetcd.wire.net.network import reason
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.durable_files import copy_owner
from trioetcd.wire.version import ETCD_VERSION


@dataclass(frozen=True)
class Move:
    """The command's arguments."""

    data_dir: str
    wal_dir: str = ""  # if the log is not in the data directory
    back: bool = False  # to etcd
    target_version: str = ""
    force: bool = False


def move(task: Move, disk: Disk, open_engine: Callable[[Path], Engine]) -> str:
    """Convert the directory, or finish an interrupted run; return the lines to print.

    Raises CommandFailed.
    """
    data_dir = task.data_dir.rstrip("/") or "/"
    check_depth(disk, data_dir)
    task = replace(task, data_dir=data_dir, wal_dir=_elsewhere(data_dir, task.wal_dir))
    exchange = Exchange.of(data_dir, task.wal_dir)
    program = "etcd" if task.back else "trioetcd"
    try:
        exchange.repair(disk)
        if _holds_target(disk, data_dir, task.back):
            said = f"{data_dir} is already a data directory of {program}\n"
        else:
            check_log(disk, places(data_dir, task.wal_dir)[1])
            said = (_to_etcd if task.back else _to_trioetcd)(task, disk, exchange, open_engine)
    except (CannotMove, BoltCorrupt, LogCorrupt, SegmentsBroken) as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:
        raise CommandFailed(f"{error.filename or data_dir}: {reason(error)}") from error
    return f"{said}{data_dir} is ready: start {program} with the flags of this member\n"


def _elsewhere(data_dir: str, wal_dir: str) -> str:
    """The directory in --wal-dir, if the member has one.  Raises CommandFailed."""
    if not wal_dir or os.path.realpath(wal_dir) == os.path.realpath(places(data_dir)[1]):
        return ""
    if os.path.ismount(wal_dir):
        raise CommandFailed(
            f"{wal_dir} is a mount point, so it cannot be renamed: while the member is stopped, "
            "move the log's files into a subdirectory and set --wal-dir to that directory, "
            "or replace the member with a new one if the other members have a leader"
        )
    return wal_dir.rstrip("/")


def _holds_target(disk: Disk, data_dir: str, back: bool) -> bool:
    """Raises CommandFailed: there is no member's database of either kind."""
    snap = places(data_dir)[0]
    if is_go(disk, data_dir):
        return back
    if FILE_NAME not in listed(disk, snap):
        if hint := spare_hint(disk, snap):
            raise CommandFailed(f"{snap}/{FILE_NAME} is missing{hint}")
        raise CommandFailed(f"{data_dir} is not a data directory: {snap}/db is missing")
    return not back


def check_log(disk: Disk, wal: str) -> None:
    """Raise CommandFailed if a directory has no log."""
    if not segments(listed(disk, wal)):
        raise CommandFailed(
            f"no WAL files in {wal}: if the member runs with --wal-dir, pass the same flag to this "
            "command"
        )


def _to_trioetcd(
    task: Move, disk: Disk, exchange: Exchange, open_engine: Callable[[Path], Engine]
) -> str:
    snap, wal = places(task.data_dir, task.wal_dir)
    database = f"{snap}/db"  # the file that a running etcd member locks
    with locked(disk, database, database):
        with _making(disk, exchange):
            member = read_member(disk, wal, snap)
            write_for_trioetcd(member, disk, exchange.snap, exchange.wal, open_engine)
            database_link.create_first(Path(exchange.snap))
        last = member.log_start.index + len(member.entries)
        words = _summary(member.metadata, member.hard_state, last, member.applied.index)
        return words + _swap(disk, exchange, ".etcd") + _version_hint(member.cluster_version)


def _version_hint(version: str) -> str:
    """Name the flag that holds the cluster's version, and so keeps the way back to etcd."""
    if not version or version == cluster_version_of(ETCD_VERSION):
        return ""
    if is_below(ETCD_VERSION, version):
        return (
            f"add --reported-version={version} to the member's flags: the cluster already has that "
            "version\n"
        )
    return (
        f"add --reported-version={version} to the member's flags for as long as you may want to go "
        "back to etcd\n"
    )


def _to_etcd(task: Move, disk: Disk, exchange: Exchange, _: object) -> str:
    with opened(disk, task.data_dir, task.wal_dir) as found:
        with _making(disk, exchange):
            recovered = recover(disk, found.wal, found.snap)
            engine = found.engine
            version = target_version(task.target_version, engine, force=task.force)
            begins = write_for_etcd(recovered, engine, disk, exchange.snap, exchange.wal, version)
            if task.wal_dir:  # it is replaced first, and must fit the old snapshots until then
                files.save(disk, found.snap, begins, access_of=f"{found.snap}/{FILE_NAME}")
        start = 0 if recovered.snapshot is None else recovered.snapshot.metadata.index
        last = start + len(recovered.entries)
        words = _summary(recovered.metadata, recovered.hard_state, last, begins.metadata.index)
        return f"{words}cluster version {version}: for etcd {version[:3]} or later\n" + _swap(
            disk, exchange, ".trioetcd"
        )


@contextmanager
def _making(disk: Disk, exchange: Exchange) -> Iterator[None]:
    """Make empty new directories; remove them if the block fails."""
    for path in exchange.clear(disk):
        print(f"deleted {path}, which an interrupted migration has left", file=sys.stderr)
    try:
        yield
        for directory in exchange.directories:
            copy_owner(directory, directory + MOVING)  # the user that runs the member
    except BaseException:
        with suppress(OSError):
            exchange.clear(disk)  # it may have filled the disk
        raise


def _swap(disk: Disk, exchange: Exchange, suffix: str) -> str:
    return "".join(
        f"{path} holds the old data: remove it when the member has caught up\n"
        for path in exchange.swap(disk, suffix)
    )


def _summary(metadata: bytes, state: HardState, last: int, applied: int) -> str:
    ids = etcdserverpb.Metadata.FromString(metadata)
    commit = max(state.commit, applied)
    return (
        f"member {format_id(ids.NodeID)} of cluster {format_id(ids.ClusterID)}, term {state.term}: "
        f"log up to entry {last}, committed up to {commit}, applied up to {applied}\n"
    )
