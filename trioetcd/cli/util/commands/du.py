"""du: shows what fills a snapshot file or the database of a stopped member."""

import json
import os.path
from collections.abc import Iterator
from contextlib import closing, contextmanager

from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.bolt.snapshot_file import (
    SnapshotRefused,
    check_digest,
    has_digest,
    open_database,
)
from trioetcd.actors.mvcc.rows import checked_rows
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES
from trioetcd.actors.mvcc.usage import DatabaseFile
from trioetcd.actors.wal.disk import Disk
from trioetcd.cli.du.ledger import Ledger, open_ledger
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
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.data_dir import as_snapshot, opened
from trioetcd.cli.util.messages.data_dir import explained
from trioetcd.cli.util.step_progress import StepProgress
from trioetcd.server.offline.data_dir import is_go, locked, places
from trioetcd.wire.net.network import reason

SCANNED_ROWS = 1000  # at a time
READING = "reading the database"


def du(invocation: Invocation) -> None:
    words = [*filter(None, [invocation.parsed.text("data-dir")]), *invocation.arguments]
    if not 1 <= len(words) <= 2:
        raise Misused("du needs a snapshot file or a data directory, and takes a prefix after it")
    path, prefix = (*words, "")[:2]
    tally = tally_for(prefix, invocation.parsed)
    with open_ledger(tally) as ledger, closing(StepProgress(only_if_long=True)) as progress:
        database = _read(invocation.disk, path, ledger, progress)
        for _ in ledger.settle():
            progress("adding up the keys", 0, 0)
    found = Measurement(tally, database)
    if invocation.format == "json":
        text = json.dumps(report_json(found), separators=(",", ":"), ensure_ascii=False) + "\n"
    else:
        text = prefix_table(found).draw() if invocation.format == "table" else report_text(found)
    invocation.print(text)


def _read(disk: Disk, path: str, ledger: Ledger, progress: StepProgress) -> DatabaseFile:
    """Raises CommandFailed."""
    with explained(), _naming_damage(path):
        if not os.path.isdir(path):
            with as_snapshot(path) as file:
                return _read_file(disk, file, ledger, progress)
        if not is_go(disk, path):
            return _read_directory(disk, path, ledger, progress)
        file = f"{places(path)[0]}/db"  # which a running etcd member locks
        with locked(disk, file, file):
            return _read_file(disk, file, ledger, progress)


@contextmanager
def _naming_damage(path: str) -> Iterator[None]:
    try:
        yield
    except (BoltCorrupt, SnapshotRefused, DatabaseDamaged) as error:
        raise CommandFailed(f"{path} is damaged, or is no database: {error}") from error
    except OSError as error:
        raise CommandFailed(f"read {path}: {reason(error)}") from error


def _read_file(disk: Disk, path: str, ledger: Ledger, progress: StepProgress) -> DatabaseFile:
    with closing(disk.open(path)) as source:
        if has_digest(source):
            check_digest(source)
        reader = open_database(source)
        for _ in ledger.add_file(reader):
            progress(READING, reader.size_read, reader.size)
        return DatabaseFile(reader.size, reader.size_read)


def _read_directory(disk: Disk, path: str, ledger: Ledger, progress: StepProgress) -> DatabaseFile:
    with opened(disk, path) as found:
        engine, start, done = found.engine, b"", 0
        if engine.damage:
            raise DatabaseDamaged(engine.damage)
        database = DatabaseFile(engine.size(), engine.size_in_use())
        while rows := engine.scan(KEY, start, None, SCANNED_ROWS, SLICE_BYTES):
            ledger.add_rows(checked_rows(rows))
            start, done = rows[-1][0] + b"\0", done + sum(len(row) + len(kv) for row, kv in rows)
            progress(READING, done, database.in_use)
        return database


COMMANDS = [
    Command(
        ("du",),
        "Shows what fills a snapshot file or a stopped member's database, by prefix",
        du,
        "<file or data dir> [prefix]",
        LONG,
        {**FLAGS, "data-dir": Flag("", "A data directory, in place of the first argument")},
    )
]
