"""salvage: saves what is readable of a damaged member as a snapshot, and says what is in doubt."""

import json
import os.path

from trioetcd.actors.backend.database_link import HOW_TO_USE
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.formatting import unsupported_format
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.commands.verify import TIMING
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.cli.util.messages.data_dir import explained
from trioetcd.server.offline.salvage import Salvaged
from trioetcd.server.offline.salvage_output import salvage_to_file

MAX_DOUBTS = 50  # shown as text; JSON has all


def run_salvage(invocation: Invocation) -> None:
    path = invocation.only_argument("salvage requires exactly one argument, a data directory")
    output, parsed = invocation.required("output"), invocation.parsed
    if invocation.format not in ("simple", "json"):
        raise unsupported_format(invocation.format)
    if os.path.lexists(output):
        raise CommandFailed(f"{output} exists")
    with unwinding_on_signals(), explained():
        found, spares = salvage_to_file(
            invocation.disk,
            path,
            parsed.text("wal-dir"),
            output,
            election_timeout=parsed.number("election-timeout") / 1000,
            heartbeat_interval=parsed.number("heartbeat-interval") / 1000,
        )
    unread = [f"{spare.path} was not read ({spare.why}): {HOW_TO_USE}" for spare in spares]
    if found is None:
        raise CommandFailed("; ".join([f"nothing in {path} is readable", *unread]))
    _report(invocation, found, [*unread, *found.doubts] if found.doubts else [], output)


def _report(invocation: Invocation, found: Salvaged, doubts: list[str], output: str) -> None:
    """Raises CommandFailed if there are doubts."""
    if invocation.format == "json":
        shown = {"ok": not doubts, "revision": found.revision, "index": found.index}
        invocation.print(json.dumps({**shown, "term": found.term, "doubts": doubts}) + "\n")
    else:
        position = f"log entry {found.index} of term {found.term}"
        lines = [f"saved revision {found.revision}, at {position}, as {output}"]
        lines += [f"in doubt: {doubt}" for doubt in doubts[:MAX_DOUBTS]] or ["nothing is in doubt"]
        if len(doubts) > MAX_DOUBTS:
            lines.append(f"in doubt: {len(doubts) - MAX_DOUBTS} more, which `-w json` shows")
        invocation.print("".join(f"{line}\n" for line in lines))
    if doubts:
        raise CommandFailed(
            f"{output} was written, but its data could not be fully verified; restore it with "
            "`snapshot restore`, and check the items that are reported as in doubt",
            Exit.INVALID_INPUT,
        )


COMMANDS = [
    Command(
        ("salvage",),
        "Saves a damaged member's readable data as a snapshot, and reports what may be "
        "wrong or missing",
        run_salvage,
        "<data dir> --output {file}",
        flags={
            "output": Flag("", "The snapshot file to write"),
            "wal-dir": Flag("", "The directory of the log, if it is not in the data directory"),
            **TIMING,
        },
    )
]
