"""verify: checks that a member's database agrees with its log."""

import json
from contextlib import closing

from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.formatting import unsupported_format
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.data_dir import opened
from trioetcd.cli.util.step_progress import StepProgress
from trioetcd.cli.util.verification import DirectoryReport, verify
from trioetcd.wire.net.network import reason

TIMING = {  # the shortest TTL of a lease depends on them
    "heartbeat-interval": Flag(100, "The member's --heartbeat-interval, in milliseconds"),
    "election-timeout": Flag(1000, "The member's --election-timeout, in milliseconds"),
}


def run_verify(invocation: Invocation) -> None:
    path = invocation.only_argument("verify requires exactly one argument, a data directory")
    if invocation.format not in ("simple", "json"):
        raise unsupported_format(invocation.format)
    try:
        report = _check(invocation, path)
    except CommandFailed as error:
        if not isinstance(error.__cause__, DatabaseDamaged):
            raise
        report = DirectoryReport()
        report.fault(str(error))
    if invocation.format == "json":
        shown = {"ok": not report.fault_count, "notes": report.notes, "faults": report.faults}
        shown |= {"faultCount": report.fault_count, "replayed": report.is_replayed}
        invocation.print(json.dumps(shown) + "\n")
    else:
        invocation.print("".join(f"{note}\n" for note in report.notes))
    if report.fault_count:
        named = "\n       ".join(report.faults)
        more = report.fault_count - len(report.faults)
        raise CommandFailed(f"{named}{f' and {more} more' if more else ''}")
    if invocation.format == "simple":
        unknown = "has no damaged file, but it is unknown whether its database matches its log"
        invocation.print(f"{path} {'is whole' if report.is_replayed else unknown}\n")


def _check(invocation: Invocation, path: str) -> DirectoryReport:
    """Opening the database verifies its pages and checksums.  Raises CommandFailed."""
    parsed = invocation.parsed
    with (
        closing(StepProgress(only_if_long=True)) as progress,
        opened(invocation.disk, path, parsed.text("wal-dir")) as found,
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
