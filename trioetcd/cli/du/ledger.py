"""Turns rows in the order of their revisions into the usage of each key.

Files and watches give rows in that order, in which a row's fate is unknown until the end.  So the
sums of each key are kept in a temporary SQLite database, which spills to TMPDIR when it exceeds a
few megabytes.  It has the names of the keys, but no values.
"""

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import islice
from typing import TYPE_CHECKING

from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.bolt.reader import BoltReader
from trioetcd.actors.bolt.snapshot_contents import check_keys
from trioetcd.actors.mvcc.rows import is_tombstone, parse_row
from trioetcd.actors.mvcc.usage import KeyUsage, Tally
from trioetcd.cli.errors import CommandFailed

if TYPE_CHECKING:
    import sqlite3

SLICE_KEYS = 2000  # tallied between two yields: a few milliseconds

# For each key: the number and the bytes of its rows, and the bytes of the last row if it is a put.
# With max(), SQLite takes the other plain columns from the row that has the maximum.
_BY_KEY = "SELECT key, count(*), sum(size), size * is_put, max(rowid) FROM rows GROUP BY key"


class NoLedger(CommandFailed):
    """Python lacks SQLite, or the temporary database cannot be written."""


class Ledger:
    def __init__(self, database: sqlite3.Connection, tally: Tally) -> None:
        self._database = database
        self._tally = tally
        database.execute("CREATE TABLE rows (key BLOB, size INTEGER, is_put INTEGER)")

    def add(self, changes: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Add keys with their new values, or None for deletions.  Other prefixes are ignored."""
        prefix = self._tally.prefix
        rows = [
            (key, len(key) + len(value or b""), value is not None)
            for key, value in changes
            if key and key.startswith(prefix)  # a restore with --bump-revision writes no key
        ]
        self._database.executemany("INSERT INTO rows VALUES (?, ?, ?)", rows)

    def add_rows(self, rows: list[Row]) -> None:
        """Add rows of bucket KEY.  Raises DatabaseDamaged."""
        parsed = ((is_tombstone(row), parse_row(keyvalue)) for row, keyvalue in rows)
        self.add((kv.key, None if is_deletion else kv.value) for is_deletion, kv in parsed)

    def add_file(self, reader: BoltReader) -> Iterator[None]:
        """Read all pages of a file in etcd's format, one for each item.  Raises BoltCorrupt."""
        for bucket in reader.buckets:
            for rows in reader.leaves(bucket):
                if bucket == KEY.encode():
                    check_keys(rows)
                    self.add_rows(rows)
                yield

    def settle(self) -> Iterator[None]:
        """Give all keys to the tally, a slice for each item."""
        found = self._database.execute(_BY_KEY)
        while keys := list(islice(found, SLICE_KEYS)):
            self._tally.add(
                KeyUsage(key, live, history_revisions=rows - bool(live), history_bytes=total - live)
                for key, rows, total, live, _ in keys
            )
            yield


@contextmanager
def open_ledger(tally: Tally) -> Iterator[Ledger]:
    """Raises NoLedger."""
    try:
        import sqlite3  # an optional part of Python
    except ImportError as error:
        raise NoLedger(
            "this Python was built without the module sqlite3, which is needed to sort the keys: "
            "use a Python that has it"
        ) from error
    try:
        with closing(sqlite3.connect("")) as database:
            yield Ledger(database, tally)
    except sqlite3.OperationalError as error:
        raise NoLedger(
            f"cannot sort the keys in a temporary file ({error}): set TMPDIR to a writable "
            "directory with free space"
        ) from error
