"""du: shows what fills the database of a running cluster."""

import os

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.session import error_text
from trioetcd.cli.du.report import (
    FLAGS,
    LONG,
    Measurement,
    prefix_table,
    report_json,
    report_text,
    tally_for,
)
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.progress import QUIET_SECONDS, Progress
from trioetcd.cli.tools.du.measure import measure
from trioetcd.cli.tools.own_access import readable_prefixes
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.go import go_quote


async def du(invocation: Invocation) -> None:
    """Without a prefix, a user who may read only one gets that one."""
    session = invocation.session
    if len(invocation.arguments) > 1:
        raise Misused("du takes one argument at most, a prefix")
    prefix = "".join(invocation.arguments)
    try:
        found = await _measure(invocation, prefix)
    except PermissionDenied as error:
        readable = await readable_prefixes(session, os.fsencode(prefix))
        names = ", ".join(map(go_quote, readable))
        if prefix or len(readable) != 1:
            hint = f"; give a prefix that this user may read: {names}" if readable else ""
            raise CommandFailed(error_text(error) + hint) from error
        session.console.complain(f"this user may read only the prefix {names}")
        found = await _measure(invocation, os.fsdecode(readable[0]))
    style = session.style.format
    text = report_text(found) if style == "simple" else ""
    table = prefix_table(found) if style == "table" else None
    session.show(own_answer(text, lambda: report_json(found), table))
    if found.doubt:
        session.console.complain(f"warning: these figures may be outdated, because {found.doubt}")


async def _measure(invocation: Invocation, prefix: str) -> Measurement:
    tally = tally_for(prefix, invocation.parsed)

    def reach(unit: str, done: int, total: int) -> None:
        what = f"{total} keys" if unit == "keys" else "a snapshot"
        progress.reach(f"reading {what}", done, total)

    with Progress(invocation.session.console, QUIET_SECONDS, is_logged=True) as progress:
        return await measure(invocation.session, tally, reach)


COMMANDS = [
    Command(("du",), "Shows what fills the database, by prefix", du, "[prefix]", LONG, FLAGS)
]
