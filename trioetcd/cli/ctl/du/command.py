"""du: shows what fills the database of a running cluster."""

from __future__ import annotations

import os

import trio

from trioetcd.cli.console import REDRAW_SECONDS, REST_OF_LINE, Console
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.du.measure import measure
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.own_access import readable_prefixes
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
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.go import go_quote

QUIET_SECONDS = 0.5  # before any progress is shown
LOGGED_SECONDS = 5.0  # between lines about the progress, if they do not go to a terminal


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


async def _measure(invocation: Invocation, prefix: str) -> Measurement:
    tally = tally_for(prefix, invocation.parsed)
    progress = _Progress(invocation.session.console)
    try:
        return await measure(invocation.session, tally, progress.reach)
    finally:
        progress.clear()


class _Progress:
    """Shows progress on standard error: in one line of a terminal, or else in a line at times."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._is_terminal = console.stderr.isatty()
        self._due = trio.current_time() + (QUIET_SECONDS if self._is_terminal else LOGGED_SECONDS)
        self._is_drawn = False

    def reach(self, unit: str, done: int, total: int) -> None:
        now = trio.current_time()
        if now < self._due or not total:
            return
        self._due = now + (REDRAW_SECONDS if self._is_terminal else LOGGED_SECONDS)
        what = f"{total} keys" if unit == "keys" else "a snapshot"
        text = f"reading {what}: {100 * done // total} %"
        if self._is_terminal:
            self._draw(text)
        else:
            self._console.complain(text)

    def clear(self) -> None:
        if self._is_drawn:
            self._draw("")

    def _draw(self, text: str) -> None:
        self._is_drawn = True
        self._console.stderr.write(f"\r{REST_OF_LINE}{text}".encode())
        self._console.stderr.flush()


COMMANDS = [
    Command(("du",), "Shows what fills the database, by prefix", du, "[prefix]", LONG, FLAGS)
]
