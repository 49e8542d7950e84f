"""migrate: converts a member's data between etcd and trioetcd.

With `--in-place` it stays the same member of the same cluster; see `in_place_move.py`.  Otherwise
the data are converted as by a snapshot: keys, revisions, leases, users and roles are the same, in a
new cluster.  That includes the writes that are only in the log; see `log_tail.py`.
"""

import shutil
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace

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
from trioetcd.actors.backend.lmdb_engine import LMDBEngine, NewDatabase
from trioetcd.actors.backup.destination import BackupError
from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.bolt.snapshot_contents import rows_of_member, small_bucket
from trioetcd.actors.bolt.snapshot_file import SnapshotRefused, file_pieces
from trioetcd.actors.cluster.initial_cluster import BadInitialCluster
from trioetcd.actors.cluster.membership import VERSION_KEY
from trioetcd.actors.cluster.v2_store import V2Store
from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.raft.types import SnapshotMetadata
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.actors.wal.disk import Disk, write_file
from trioetcd.actors.wal.reader import LogContents
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.cli.errors import CommandFailed, Exit, Misused
from trioetcd.cli.log_output import LineLog
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.commands.snapshot import RESTORE
from trioetcd.cli.util.conversion import CannotMove, find_database, read_database
from trioetcd.cli.util.data_dir import DataDir, is_go, locked, opened, places
from trioetcd.cli.util.in_place_move import Move, check_log, move
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.cli.util.log_tail import LogTail, read_since_snapshot, replayed, tail_after
from trioetcd.cli.util.read_progress import with_read_progress
from trioetcd.cli.util.second_process import begun
from trioetcd.server.offline.restore import RestoreTask, check_task, reserved, write_member
from trioetcd.server.offline.scratch import scratch_directory
from trioetcd.wire.errors import BadURL
from trioetcd.wire.go import go_quote
from trioetcd.wire.net.network import reason
from trioetcd.wire.support.durable_files import copy_owner
from trioetcd.wire.version import STORAGE_VERSION

_CLUSTER = ("name", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls")
MIGRATE = {
    "in-place": Flag("", "The data directory of a stopped member, which keeps its identity"),
    "back": Flag(False, "With --in-place: convert from trioetcd back to etcd"),
    "wal-dir": Flag("", "The member's --wal-dir, if it has one"),
    "data-dir": Flag("", "The data directory of a stopped member"),
    "output": Flag(
        "",
        "What to create: a data directory from etcd's data, or a snapshot file from "
        "trioetcd's data",
    ),
    "target-version": Flag("", "With --back: the release of etcd, 3.4 to 3.7"),
    "force": Flag(False, "With --back: lower the cluster version; only if all members are stopped"),
    **{name: RESTORE[name] for name in _CLUSTER},
}


def migrate(invocation: Invocation) -> None:
    invocation.no_arguments("migrate command takes no arguments")
    if invocation.parsed.text("in-place"):
        invocation.print(move(_move(invocation), invocation.disk, LMDBEngine))
        return
    if invocation.parsed.is_on("back"):
        raise CommandFailed("--back requires --in-place {data dir}", Exit.BAD_ARGUMENTS)
    _validate_target(invocation.parsed.text("target-version"))
    path, output = invocation.required("data-dir"), invocation.parsed.text("output")
    if is_go(invocation.disk, path):
        needed = invocation.required("output")
        database = f"{places(path)[0]}/db"  # the file that a running etcd member locks
        with locked(invocation.disk, database, database), _converting(database):
            _from_go(invocation, path, needed)
        return
    with opened(invocation.disk, path, invocation.parsed.text("wal-dir")) as found:
        if output:
            with _converting(output):
                _to_go(invocation, found, output)
        else:
            invocation.print(f"storage version {STORAGE_VERSION} needs no migration\n")


def _validate_target(version: str) -> None:
    """Reject a --target-version that etcdutl rejects, with its messages."""
    if not version:
        return
    if version.count(".") != 1:
        raise Misused(f'wrong target version format, expected "X.Y", got {go_quote(version)}')
    for part in version.split("."):
        if not part.isdecimal():
            why = f"strconv.ParseInt: parsing {go_quote(part)}: invalid syntax"
            raise Misused(f"failed to parse target version: {why}")


def _move(invocation: Invocation) -> Move:
    parsed = invocation.parsed
    return Move(
        parsed.text("in-place"),
        parsed.text("wal-dir"),
        parsed.is_on("back"),
        parsed.text("target-version"),
        parsed.is_on("force"),
    )


@contextmanager
def _converting(path: str) -> Iterator[None]:
    """Raise the block's errors as CommandFailed; `path` is for those that name no file."""
    try:
        with unwinding_on_signals():
            yield
    except (
        BackupError, BadInitialCluster, BadURL, BoltCorrupt, CannotMove, LogCorrupt, SegmentsBroken,
        SnapshotRefused,
    ) as error:  # fmt: skip
        raise CommandFailed(str(error)) from error
    except OSError as error:
        raise CommandFailed(f"open {error.filename or path}: {reason(error)}") from error


def _from_go(invocation: Invocation, path: str, output: str) -> None:
    disk, parsed = invocation.disk, invocation.parsed
    snap, wal = places(path, parsed.text("wal-dir"))
    check_log(disk, wal)
    log = read_since_snapshot(disk, wal)
    database, applied = find_database(disk, snap, log.snapshot.index)
    with read_database(disk, database) as reader:
        version = small_bucket(reader, CLUSTER).get(VERSION_KEY, b"").decode()
        term = int.from_bytes(small_bucket(reader, META).get(TERM, b""), "big")
    if not version or is_below(version, "3.5.0"):
        term = 0  # etcd 3.4 leaves that row as it was in a restored snapshot
    tail = _announced_tail(invocation, log, applied, term)
    task = RestoreTask(
        snapshot=database,
        data_dir=output,
        wal_dir=f"{output}/member/wal",
        name=parsed.text("name"),
        initial_cluster=parsed.text("initial-cluster"),
        cluster_token=parsed.text("initial-cluster-token"),
        peer_urls=tuple(parsed.text("initial-advertise-peer-urls").split(",")),
        skip_hash_check=True,
    )
    if tail.uncommitted and len(check_task(task, disk)) > 1:
        raise CommandFailed(
            "the log ends with requests that may not be committed, so members that are converted "
            "separately could differ: convert only the member with the highest term and index, "
            "with an --initial-cluster that lists no other member; then start it, and start each "
            "other member with an empty data directory and --join"
        )
    with reserved(task, disk, shutil.rmtree), ExitStack() as stack:
        if tail.requests:
            task = replace(task, snapshot=f"{stack.enter_context(scratch_directory())}/db")
            _replay_into(task.snapshot, disk, database, version, tail)
        write_member(
            task,
            with_read_progress(disk),
            NewDatabase,
            shutil.rmtree,
            LineLog([sys.stderr], as_json=False),
            begun,
            lambda _: copy_owner(path, output),  # the new data belong to the user of the old ones
        )
    invocation.print(f"{output} is ready for `trioetcd serve --data-dir {output}`\n")


def _replay_into(file: str, disk: Disk, database: str, version: str, tail: LogTail) -> None:
    """Write a snapshot file of etcd's database and the rest of its log."""
    with read_database(disk, database) as reader:
        rows = rows_of_member(reader, SnapshotMetadata(), V2Store((), (), version))
        with replayed(rows, tail) as engine:
            # etcd has not enforced the quotas of a restored backup, so they must refuse no request.
            quotas = list(filter(is_quota, small_bucket(reader, META).items()))
            store_rows(engine, {ALARM: quotas}, append_only=False)
            _write_snapshot(disk, engine, file)


def _to_go(invocation: Invocation, found: DataDir, output: str) -> None:
    """Write a snapshot file, which etcdutl can restore."""
    disk, engine = invocation.disk, found.engine
    check_log(disk, found.wal)
    applied, term = (
        int.from_bytes(engine.get(META, row) or b"", "big") for row in (CONSISTENT_INDEX, TERM)
    )
    tail = _announced_tail(invocation, read_since_snapshot(disk, found.wal), applied, term)
    with ExitStack() as stack:
        if tail.requests:
            rows = stack.enter_context(closing(_all_rows(engine)))
            engine = stack.enter_context(replayed(rows, tail))
        _write_snapshot(disk, engine, output)
    invocation.print(f"{output} is ready for `etcdutl snapshot restore {output}`\n")


def _all_rows(engine: Engine) -> Generator[tuple[str, list[Row]]]:
    with closing(engine.snapshot()) as snapshot:
        yield from ((bucket, [row]) for bucket in ALL for row in snapshot.rows(bucket))


def _write_snapshot(disk: Disk, engine: Engine, file: str) -> None:
    with closing(engine.snapshot()) as snapshot:
        write_file(disk, file, f"{file}.part", file_pieces(snapshot))


def _announced_tail(invocation: Invocation, log: LogContents, applied: int, term: int) -> LogTail:
    """Like `tail_after`, and print what is needed to choose among the members."""
    tail = tail_after(log, applied, term)
    invocation.print(
        f"the last log entry has term {tail.last_term} and index {tail.last_index}\n"
        "if the cluster has several members, stop them all, and use the one with the highest term "
        "and, if the terms are equal, the highest index: the others may lack acknowledged writes\n"
    )
    return tail


COMMANDS = [
    Command(
        ("migrate",),
        "Converts a stopped member's data from etcd to trioetcd, or back",
        migrate,
        "--in-place {data dir} [--back] | --data-dir {data dir} --output {data dir or file}",
        flags=MIGRATE,
    )
]
