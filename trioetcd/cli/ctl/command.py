"""The catalog of `trioetcd ctl`, and what its commands are called with."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from trioetcd.cli import command
from trioetcd.cli.command import Catalog

if TYPE_CHECKING:
    from trioetcd.cli.ctl.session import Session

PROGRAM = "trioetcd ctl"


@dataclass(frozen=True)
class Invocation(command.TypedCommand):
    """A command as it was typed, and the session in which it runs."""

    session: Session


Run = Callable[[Invocation], Awaitable[None]]
Command = command.Command[Run]


_ADDITIONS = frozenset(
    (
        "actors",
        "diff",
        "doctor",
        "export",
        "history",
        "import",
        "job-metrics",
        "locks",
        "migrate",
        "queue",
        "quota",
        "reclaim",
        "schedule",
        "top",
        "ui",
        "undo",
    )
)
CATALOG = Catalog[Run](
    "trioetcd.cli.ctl",
    {
        "put": "commands.keys",
        "get": "commands.keys",
        "del": "commands.keys",
        "compaction": "commands.keys",
        "txn": "commands.txn",
        "watch": "commands.watch",
        "lease": "commands.lease",
        "lock": "commands.lock",
        "elect": "commands.lock",
        "member": "commands.member",
        "endpoint": "commands.endpoint",
        "alarm": "commands.maintenance",
        "check": "commands.check",
        "completion": "..completion.commands:CTL_COMMANDS",
        "defrag": "commands.maintenance",
        "make-mirror": "commands.mirror",
        "move-leader": "commands.maintenance",
        "downgrade": "commands.maintenance",
        "auth": "commands.auth",
        "user": "commands.auth",
        "role": "commands.auth",
        "snapshot": "commands.snapshot",
        "actors": "monitor.actors",
        "diff": "commands.diff",
        "doctor": "doctor.examination",
        "export": "commands.export_import",
        "history": "commands.history",
        "import": "commands.export_import",
        "job-metrics": "jobs.metrics",
        "locks": "monitor.locks",
        "migrate": "doctor.migrate",
        "queue": "jobs.queue",
        "quota": "commands.maintenance",
        "reclaim": "doctor.reclaim",
        "schedule": "jobs.schedule",
        "top": "monitor.top",
        "ui": "ui.command",
        "undo": "undo.command",
        "options": "commands.help",
        "version": "commands.help",
    },
    additions=_ADDITIONS,
)
all_commands, find = CATALOG.all_commands, CATALOG.find
