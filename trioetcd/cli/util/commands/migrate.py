"""migrate: converts a member's data between etcd and trioetcd.

With `--in-place` it stays the same member of the same cluster; see `in_place_move.py`.  Otherwise
the database alone is converted, as by a snapshot: keys, revisions, leases, users and roles are the
same, in a new cluster.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Iterable, Iterator
from contextlib import closing
from hashlib import sha256

from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, META
from trioetcd.actors.backend.lmdb_engine import LMDBEngine, NewDatabase
from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.bolt.snapshot_file import SnapshotRefused, open_database
from trioetcd.actors.cluster.initial_cluster import BadInitialCluster
from trioetcd.actors.wal.disk import write_file
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.cli.errors import CommandFailed, Exit, Misused
from trioetcd.cli.log_output import LineLog
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.commands.snapshot import RESTORE
from trioetcd.cli.util.commands.wal import log_end
from trioetcd.cli.util.data_dir import DataDir, bolt_pages, is_go, locked, opened, places
from trioetcd.cli.util.in_place_move import Move, check_log, move
from trioetcd.cli.util.read_progress import with_read_progress
from trioetcd.cli.util.second_process import begun
from trioetcd.server.offline.restore import RestoreTask, reserved, write_member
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
        with locked(invocation.disk, database, database):
            _from_go(invocation, path, needed)
        return
    with opened(invocation.disk, path, invocation.parsed.text("wal-dir")) as found:
        applied = int.from_bytes(found.engine.get(META, CONSISTENT_INDEX) or b"", "big")
        _check_whole(invocation, found.wal, applied)
        if output:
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


def _from_go(invocation: Invocation, path: str, output: str) -> None:
    snap, wal = places(path, invocation.parsed.text("wal-dir"))
    database = f"{snap}/db"
    parsed = invocation.parsed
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
    try:
        source = invocation.disk.open(database)
        try:
            meta = dict(open_database(source).rows(META.encode()))
        finally:
            source.close()
        _check_whole(invocation, wal, int.from_bytes(meta.get(CONSISTENT_INDEX, b""), "big"))
        disk = with_read_progress(invocation.disk)
        log = LineLog([sys.stderr], as_json=False)
        with reserved(task, disk, shutil.rmtree):  # the new data belong to the user of the old ones
            write_member(
                task,
                disk,
                NewDatabase,
                shutil.rmtree,
                log,
                begun,
                lambda _: copy_owner(path, output),
            )
    except (BadURL, BadInitialCluster, BoltCorrupt, SnapshotRefused) as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:
        raise CommandFailed(f"open {error.filename or database}: {reason(error)}") from error
    invocation.print(f"{output} is ready for `trioetcd serve --data-dir {output}`\n")


def _check_whole(invocation: Invocation, wal: str, applied: int) -> None:
    """Check that the database has all acknowledged writes, since the log is not converted.

    The log records its commit index late, so a request after that index may be acknowledged, too.
    Raises CommandFailed.
    """
    is_converting = bool(invocation.parsed.text("output"))
    if is_converting:
        check_log(invocation.disk, wal)
    try:
        end = log_end(invocation.disk, wal)
    except (LogCorrupt, SegmentsBroken) as error:
        raise CommandFailed(str(error)) from error
    if end.commit > applied:
        ahead = f"the log is committed up to entry {end.commit}"
    elif end.last_request > applied and is_converting:
        ahead = f"the log may be committed up to entry {end.last_request}"
    else:
        return
    raise CommandFailed(
        f"{ahead}, but the database has applied it only up to entry {applied}: use --in-place, "
        "which also migrates the log, or start the member once more and stop it with SIGTERM"
    )


def _to_go(invocation: Invocation, found: DataDir, output: str) -> None:
    """Write a snapshot file, which etcdutl can restore."""
    try:
        with closing(bolt_pages(found.engine)) as pages:
            write_file(invocation.disk, output, f"{output}.part", _with_digest(pages))
    except OSError as error:
        raise CommandFailed(f"open {error.filename or output}: {reason(error)}") from error
    invocation.print(f"{output} is ready for `etcdutl snapshot restore {output}`\n")


def _with_digest(pages: Iterable[bytes]) -> Iterator[bytes]:
    digest = sha256()
    for page in pages:
        digest.update(page)
        yield page
    yield digest.digest()


COMMANDS = [
    Command(
        ("migrate",),
        "Converts a stopped member's data from etcd to trioetcd, or back",
        migrate,
        "--in-place {data dir} [--back] | --data-dir {data dir} --output {data dir or file}",
        flags=MIGRATE,
    )
]
