"""verify: checks that a member's database agrees with its log."""

import json
from collections.abc import Iterator
from contextlib import closing

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.formatting import unsupported_format
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.messages.data_dir import describe, explained
from trioetcd.cli.util.step_progress import StepProgress
from trioetcd.server.offline.data_dir import open_data_dir
from trioetcd.server.offline.errors import NoUsableDatabase
from trioetcd.server.offline.verification import (
    Compared,
    DirectoryReport,
    LogExtent,
    NotReplayed,
    verify,
)
from trioetcd.wire.net.network import reason

TIMING = {  # the shortest TTL of a lease depends on them
    "heartbeat-interval": Flag(100, "The member's --heartbeat-interval, in milliseconds"),
    "election-timeout": Flag(1000, "The member's --election-timeout, in milliseconds"),
}
_NOT_REPLAYED = {
    NotReplayed.USERS_CHANGED: (
        "users or roles have changed since the snapshot, and their earlier state is not stored"
    ),
    NotReplayed.QUOTAS_CHANGED: "quotas have changed since the snapshot",
    NotReplayed.COMPACTED: "history is compacted beyond the snapshot",
}


def run_verify(invocation: Invocation) -> None:
    path = invocation.only_argument("verify requires exactly one argument, a data directory")
    if invocation.format not in ("simple", "json"):
        raise unsupported_format(invocation.format)
    with explained():
        try:
            report = _check(invocation, path)
        except NoUsableDatabase as error:
            if not error.is_damaged:
                raise
            report = DirectoryReport()
            report.fault(describe(error))
    notes = list(_notes(report))
    if invocation.format == "json":
        shown = {"ok": not report.fault_count, "notes": notes, "faults": report.faults}
        shown |= {"faultCount": report.fault_count, "replayed": report.is_replayed}
        invocation.print(json.dumps(shown) + "\n")
    else:
        invocation.print("".join(f"{note}\n" for note in notes))
    if report.fault_count:
        named = "\n       ".join(report.faults)
        more = report.fault_count - len(report.faults)
        raise CommandFailed(f"{named}{f' and {more} more' if more else ''}")
    if invocation.format == "simple":
        unknown = "has no damaged file, but it is unknown whether its database matches its log"
        invocation.print(f"{path} {'is whole' if report.is_replayed else unknown}\n")


def _check(invocation: Invocation, path: str) -> DirectoryReport:
    """Opening the database verifies its pages and checksums.

    Raises CommandFailed or DataDirError.
    """
    parsed = invocation.parsed
    with (
        closing(StepProgress(only_if_long=True)) as progress,
        open_data_dir(invocation.disk, path, parsed.text("wal-dir")) as found,
    ):
        try:
            return verify(
                invocation.disk,
                found.wal,
                found.snap,
                found.engine,
                progress,
                since_snapshot=parsed.is_on("since-snapshot"),
                election_timeout=parsed.number("election-timeout") / 1000,
                heartbeat_interval=parsed.number("heartbeat-interval") / 1000,
            )
        except OSError as error:
            raise CommandFailed(f"open {error.filename or path}: {reason(error)}") from error


def _notes(report: DirectoryReport) -> Iterator[str]:
    """A line for each check that was reached."""
    if (rows := report.rows) is not None:
        yield f"rows: {rows.rows} of {rows.keys} keys, {rows.alive} of them alive"
    if report.log is not None:
        yield _log_note(report.log)
    match report.replay:
        case Compared(count, None):
            yield f"replayed from the first entry: {count} rows compared"
        case Compared(count, revision):
            yield f"replayed from the snapshot on: {count} rows since revision {revision} compared"
        case NotReplayed() as why:
            yield f"not replayed: {_NOT_REPLAYED[why]}"


def _log_note(log: LogExtent) -> str:
    start, last, committed, applied = log
    entries = f"entries {start + 1} to {last}" if last > start else f"no entry after {start}"
    qualified = "up to" if committed == last else "at least up to"
    return f"log: {entries}, committed {qualified} {committed}; database: up to {applied}"


COMMANDS = [
    Command(
        ("verify",),
        "Replays a member's log, and compares the result with its database",
        run_verify,
        "<data dir>",
        flags={
            "wal-dir": Flag("", "The directory of the log, if it is not in the data directory"),
            "since-snapshot": Flag(False, "Replay only the entries after the newest snapshot"),
            **TIMING,
        },
    )
]
