"""The catalog of `trioetcd ctl`, and what its commands are called with."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from trioetcd.cli import command
from trioetcd.cli.command import ETCD, Catalog, Entry

if TYPE_CHECKING:
    from trioetcd.cli.ctl.session import Session

PROGRAM = "trioetcd ctl"


@dataclass(frozen=True)
class Invocation(command.TypedCommand):
    """A command as it was typed, and the session in which it runs."""

    session: Session


Run = Callable[[Invocation], Awaitable[None]]
Command = command.Command[Run]


CATALOG = Catalog[Run](
    "trioetcd.cli.ctl",
    {
        "Read and write keys": (
            Entry("get", "commands.keys", since=ETCD),
            Entry("put", "commands.keys", since=ETCD),
            Entry("del", "commands.keys", since=ETCD),
            Entry("txn", "commands.txn", since=ETCD),
            Entry("watch", "commands.watch", since=ETCD),
        ),
        "See and undo changes": (
            Entry("history", "commands.history", since=(0, 1)),
            Entry("diff", "commands.diff", since=(0, 1)),
            Entry("undo", "undo.command", since=(0, 3)),
        ),
        "Check the cluster": (
            Entry("doctor", "doctor.examination", since=(0, 1)),
            Entry("endpoint", "commands.endpoint", since=ETCD),
            Entry("top", "monitor.top", since=(0, 1)),
            Entry("ui", "ui.command", since=(0, 2)),
            Entry("actors", "monitor.actors", since=(0, 1)),
            Entry("check", "commands.check", since=ETCD),
        ),
        "Manage disk space": (
            Entry("du", "du.command", since=(0, 8)),
            Entry("reclaim", "doctor.reclaim", since=(0, 2)),
            Entry("compaction", "commands.keys", since=ETCD),
            Entry("defrag", "commands.maintenance", since=ETCD),
            Entry("alarm", "commands.maintenance", since=ETCD),
            Entry("quota", "commands.maintenance", since=(0, 3)),
        ),
        "Back up and copy data": (
            Entry("snapshot", "commands.snapshot", since=ETCD),
            Entry("export", "commands.export_import", since=(0, 1)),
            Entry("import", "commands.export_import", since=(0, 1)),
            Entry("make-mirror", "commands.mirror", since=ETCD),
        ),
        "Manage members": (
            Entry("member", "commands.member", since=ETCD),
            Entry("move-leader", "commands.maintenance", since=ETCD),
            Entry("migrate", "doctor.migrate", since=(0, 2)),
            Entry("downgrade", "commands.maintenance", since=ETCD),
        ),
        "Manage users and roles": (
            Entry("auth", "commands.auth", since=ETCD),
            Entry("user", "commands.auth", since=ETCD),
            Entry("role", "commands.auth", since=ETCD),
        ),
        "Use leases, locks and elections": (
            Entry("lease", "commands.lease", since=ETCD),
            Entry("lock", "commands.lock", since=ETCD),
            Entry("elect", "commands.lock", since=ETCD),
            Entry("locks", "monitor.locks", since=(0, 4)),
        ),
        "Manage queues and scheduled jobs": (
            Entry("queue", "jobs.queue", since=(0, 6)),
            Entry("schedule", "jobs.schedule", since=(0, 6)),
            Entry("job-metrics", "jobs.metrics", since=(0, 6)),
        ),
        "About this program": (
            Entry("options", "commands.help", since=ETCD),
            Entry("completion", "..completion.commands:CTL_COMMANDS", since=ETCD),
            Entry("version", "commands.help", since=ETCD),
        ),
    },
)
all_commands, find = CATALOG.all_commands, CATALOG.find
