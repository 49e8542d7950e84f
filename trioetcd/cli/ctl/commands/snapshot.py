"""snapshot save; also status and restore, which are deprecated for those of `trioetcd util`.

Source: etcd etcdctl/ctlv3/command/snapshot_command.go, client/v3/snapshot/v3_snapshot.go.
"""

from contextlib import closing
from math import inf

import trio

from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.bolt.snapshot_file import SnapshotRefused, Status
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.console import ProgressBar
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.endpoints import reason_of, reports_other_keys, wait_until_current
from trioetcd.cli.ctl.output.answer import Answer
from trioetcd.cli.ctl.session import TIMED_OUT, Session, check_style
from trioetcd.cli.ctl.watchdog import unless_stalled
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.formatting import Table
from trioetcd.cli.util.command import Invocation as OfflineInvocation
from trioetcd.cli.util.command import require_right_checksums
from trioetcd.cli.util.commands.snapshot import RESTORE, checked_status, restore_snapshot
from trioetcd.cli.util.data_dir import as_snapshot
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.go import show_size
from trioetcd.wire.net.network import reason
from trioetcd.wire.support.sandbox import sandbox_hint

CHECK_SECONDS = 5.0  # for a member to show that it has the cluster's state
_COLUMNS = ("hash", "revision", "total keys", "total size")  # as in etcdctl up to 3.5


# save


async def save(invocation: Invocation) -> None:
    """Save a snapshot; while it advances, only a limit that the user has set applies.

    A member without a quorum may have the last copy of the data, so its snapshot is saved, too.
    """
    session = invocation.session
    named = "" if session.style.layout == "3.5" else " <filename>"
    path = invocation.only_argument(f"snapshot save expects one argument{named}")
    if len(session.endpoints) != 1:
        raise CommandFailed(
            "snapshot must be requested to one selected node, not multiple "
            f"[{' '.join(session.endpoints)}]",
            Exit.INTERRUPTED,
        )
    client = await session.client()
    seconds = max(session.parsed.seconds("command-timeout"), 0) if session.has_own_limit else inf
    doubt = await _doubt_about_member(session, seconds)  # first, so that the file has all writes
    limit = trio.move_on_after(seconds)
    version = ""

    def report(done: int, total: int) -> None:
        bar.reach(done, total)
        watchdog.note_progress()

    try:
        with ProgressBar(session.console, 0, show=show_size) as bar, limit:
            async with unless_stalled(session, session.endpoints, "Snapshot") as watchdog:
                version = (await client.maintenance.save_snapshot(path, progress=report)).version
    except (EtcdError, CommandFailed) as error:
        raise CommandFailed(reason_of(error), Exit.INTERRUPTED) from error
    except OSError as error:
        part = f"{path}.part"
        why = f"could not write {path} ({reason(error)})"
        if error.filename == part:
            why = f"could not open {part} (open {part}: {reason(error)})"
        raise CommandFailed(why + sandbox_hint(error, path), Exit.INTERRUPTED) from error
    if limit.cancelled_caught:
        raise CommandFailed(TIMED_OUT, Exit.INTERRUPTED)
    session.console.print(f"Snapshot saved at {path}\n")
    if version:
        session.console.print(f"Server version {version}\n")
    if doubt:
        text = f"{path} has this member's data, which may not be the cluster's: {doubt}"
        if invocation.program != "etcdctl":  # Kubespray's recovery stops at any status but 0
            raise CommandFailed(text, Exit.UNCONFIRMED)
        session.console.complain(f"Warning: {text}")


async def _doubt_about_member(session: Session, limit: float) -> str:
    """Return why the member may lack writes or have other data; empty if it has neither fault.

    The check has its own client, because a client ends its streams at a member that has stalled.

    Raises:
        CommandFailed: the member has not responded at all within the user's `limit`, in seconds.
    """
    seconds, status = min(CHECK_SECONDS, limit), None
    try:
        async with session.another_client() as client:
            with trio.move_on_after(seconds):
                status = await client.maintenance.status()
                if reports_other_keys(status.errors):
                    return "its keys differ from those of the majority"
                await wait_until_current(client.call)
                return ""
    except (EtcdError, CommandFailed) as error:
        return f"it has refused a linearizable read ({reason_of(error)})"
    if status is None and seconds == limit:
        raise CommandFailed(TIMED_OUT, Exit.INTERRUPTED)
    return f"it has not reached a majority and caught up within {seconds:g}s"


# status


async def status(invocation: Invocation) -> None:
    _deprecated(invocation, "status")
    path = invocation.only_argument("snapshot status requires exactly one argument")
    check_style(invocation.parsed)
    require_right_checksums()
    try:
        with as_snapshot(path) as file, closing(RealDisk().open(file)) as source:
            found = checked_status(source, invocation.session.console.complain)
    except (BoltCorrupt, SnapshotRefused) as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:
        step = "stat" if isinstance(error, FileNotFoundError) else "open"
        raise CommandFailed(f"{step} {path}: {reason(error)}") from error
    invocation.session.show(_shown(found))


def _shown(status: Status) -> Answer:
    """The status as in etcdctl up to 3.5: it counts rows as keys, and has no storage version."""
    row = (f"{status.hash:x}", str(status.revision), str(status.rows), show_size(status.size))
    rows = [
        ("Hash", status.hash),
        ("Revision", status.revision),
        ("Keys", status.rows),
        ("Size", status.size),
    ]
    return Answer(
        None,
        ", ".join(row) + "\n",
        fields=lambda: rows,
        json=lambda: {
            "hash": status.hash,
            "revision": status.revision,
            "totalKey": status.rows,
            "totalSize": status.size,
        },
        table=Table(_COLUMNS, [row]),
        is_message=False,
    )


# restore


async def restore(invocation: Invocation) -> None:
    _deprecated(invocation, "restore")
    require_right_checksums()
    restore_snapshot(OfflineInvocation(invocation.parsed, invocation.program, RealDisk()))


def _deprecated(invocation: Invocation, command: str) -> None:
    invocation.session.console.complain(
        f"Deprecated: Use `trioetcd util snapshot {command}` instead.\n"
    )


COMMANDS = [
    Command(("snapshot",), "Manages etcd node snapshots", usage="<subcommand>"),
    Command(
        ("snapshot", "restore"),
        "Restores an etcd member snapshot to an etcd directory",
        restore,
        "<filename> [options]",
        "The same as `trioetcd util snapshot restore`.",
        RESTORE,
        is_offline=True,
    ),
    Command(
        ("snapshot", "save"),
        "Stores an etcd node backend snapshot to a given file",
        save,
        "<filename>",
    ),
    Command(
        ("snapshot", "status"),
        "[deprecated] Gets backend snapshot status of a given file",
        status,
        "<filename>",
        "A line has hash, revision, total keys and total size; every row of the database counts.\n"
        "`trioetcd util snapshot status` counts keys, and shows the storage's version, too.",
        is_offline=True,
    ),
]
