"""The catalog of `trioetcd util`, and what its commands are called with."""

from collections.abc import Callable
from dataclasses import dataclass

from trioetcd.actors.wal.disk import Disk
from trioetcd.cli import command
from trioetcd.cli.command import ETCD, Catalog, Entry
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.formatting import printable, printable_json
from trioetcd.cli.standard_streams import say
from trioetcd.wire.support.crc import crc_fault


@dataclass(frozen=True)
class Invocation(command.TypedCommand):
    """A command as it was typed, and the disk that it works on."""

    disk: Disk

    def required(self, name: str) -> str:
        """The value of a flag that must be given.  Raises CommandFailed if it is missing."""
        value = self.parsed.text(name)
        if not value:
            raise CommandFailed(f'required flag(s) "{name}" not set')
        return value

    @property
    def format(self) -> str:
        return self.parsed.text("write-out")

    def print(self, text: str) -> None:
        """Write to standard output; what files contain is escaped."""
        say(printable_json(text) if self.format == "json" else printable(text))


def require_right_checksums() -> None:
    """Call it before any data are checked or written.  Raises CommandFailed."""
    if fault := crc_fault():
        raise CommandFailed(fault)


type Run = Callable[[Invocation], None]
Command = command.Command[Run]


CATALOG = Catalog[Run](
    "trioetcd.cli.util.commands",
    {
        "Snapshots and backups": (
            Entry("snapshot", "snapshot", since=ETCD),
            Entry("backup", "backup", since=(0, 3)),
        ),
        "A stopped member's data": (
            Entry("defrag", "database", since=ETCD),
            Entry("hashkv", "database", since=ETCD),
            Entry("migrate", "migrate", since=ETCD),
            Entry("verify", "verify", since=(0, 1)),
            Entry("du", "du", since=(0, 8)),
            Entry("salvage", "salvage", since=(0, 4)),
            Entry("wal", "wal", since=(0, 1)),
        ),
        "Setting up a cluster": (
            Entry("cluster", "cluster", since=(0, 12)),
            Entry("certs", "certs", since=(0, 1)),
        ),
        "This program": (
            Entry("completion", "...completion.commands:UTIL_COMMANDS", since=ETCD),
            Entry("link", "program", since=(0, 3)),
            Entry("link-etcd3", "link_etcd3", since=(0, 6)),
            Entry("version", "program", since=ETCD),
        ),
    },
)
all_commands, find = CATALOG.all_commands, CATALOG.find
